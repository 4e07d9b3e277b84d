//! Places the hold of a new chain in one database, and reads the state of its relations at that time.

use holdfast_postgres_log::hold::{self, HoldNames, HoldWait, SlotState, WaitReporter, WalStatus};
use holdfast_postgres_schema::coverage::covered_relations;
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::Session;
use holdfast_source::LoggedBackup;
use holdfast_types::{ErrorCode, Fault};
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::omissions::OmittedObjects;
use crate::spans::{RelationSize, with_spans};
use crate::stamps::{self, DatabaseStamps};
use crate::{PostgresMember, wal_budget};

/// The covered relations, their stamps, and the position at which the slot starts.
type HoldStart = (Vec<RelationSize>, DatabaseStamps, WalPosition);

pub(super) struct HoldPlacer<'a> {
    pub(super) member: &'a PostgresMember,
    pub(super) backup: &'a LoggedBackup,
    /// A control session in the database.
    pub(super) session: &'a Session,
    pub(super) database: &'a str,
    pub(super) names: &'a HoldNames,
    pub(super) plugin: Plugin,
}

impl HoldPlacer<'_> {
    /// Takes over the hold of an earlier attempt, or places one for the relations that were `seen`.
    pub(super) async fn find_or_place(&self, seen: Vec<RelationSize>) -> Result<HoldStart, Fault> {
        let member = self.member;
        let backup = self.backup;
        let session = self.session;
        let reporter =
            WaitReporter::new(Arc::clone(&member.env.clock), &backup.notes, &backup.steps);
        let show = |waiting: &HoldWait| reporter.report(waiting);
        let found = hold::state(session, &self.names.slot).await?;
        if let Some(slot) = found.filter(|slot| self.is_ready(slot)) {
            let (seen, stamps) = self.read_relations().await?;
            if Plugin::of_publication(stamps.publication) == self.plugin {
                wal_budget::check(
                    member,
                    session,
                    backup.hold,
                    self.names,
                    Some(&backup.notes),
                )
                .await?;
                // The process that created the slot may not have waited for visibility.
                let waiting = hold::wait_for_writers(session, member.limits.hold_deadline, &show);
                session.unless_database_wanted(waiting).await?;
                return Ok((seen, stamps, slot.confirmed));
            }
        }
        self.place(seen, &show).await
    }

    /// Whether a slot was fully created and is usable.
    fn is_ready(&self, slot: &SlotState) -> bool {
        slot.database.as_deref() == Some(self.database)
            && slot.known_plugin() == Some(self.plugin)
            && slot.confirmed > WalPosition::ZERO
            && slot.invalidated.is_none()
            && slot.wal_status != WalStatus::Lost
    }

    /// Places a new hold. Relations that are read in spans are inspected again first.
    async fn place(
        &self,
        mut seen: Vec<RelationSize>,
        show: &(dyn Fn(&HoldWait) + Send + Sync),
    ) -> Result<HoldStart, Fault> {
        let member = self.member;
        let session = self.session;
        let names = self.names;
        hold::release(session, names).await?;
        let mut stamps = DatabaseStamps::default();
        if !with_spans(&seen, member.limits.small_relation).is_empty() {
            if let Some(layouts) = self.list_published(&seen) {
                let publishing = hold::publish(session, &names.publication, &layouts);
                publishing.await.map_err(make_retryable)?;
            }
            // This runs after publishing and before the slot is created, so the state is valid from
            // the slot's start.
            (seen, stamps) = self.read_relations().await?;
        }
        let dsn = member.dsn.with_database(self.database);
        let deadline = member.limits.hold_deadline;
        let published = self.list_published(&seen);
        let placing = hold::place(
            &member.env,
            &dsn,
            names,
            published.as_deref(),
            deadline,
            show,
        );
        let placed = session
            .unless_database_stays_wanted(placing)
            .await
            .map_err(make_retryable)?;
        for relation in stamps.relations.values_mut() {
            relation.is_recent = false;
        }
        if published.is_some() && stamps.publication.is_none() {
            let found = stamps::publication(session, &names.publication).await?;
            stamps.publication = Some(found.ok_or_else(|| {
                Fault::unavailable(
                    "the publication was dropped while the replication slot was being created",
                )
            })?);
        }
        Ok((seen, stamps, placed.start))
    }

    /// Returns the relations to publish, if the hold has a publication. Those that are copied in full
    /// at the end are only published if an incremental may follow.
    fn list_published(&self, seen: &[RelationSize]) -> Option<Vec<Layout>> {
        self.names.publication_for(self.plugin)?;
        let spanned = with_spans(seen, self.member.limits.small_relation);
        let layouts = seen.iter().map(|relation| &relation.layout);
        let published =
            layouts.filter(|layout| self.backup.keeps_hold || spanned.contains(&layout.oid));
        Some(published.cloned().collect())
    }

    /// Reads the covered relations that are not left out, with their stamps, under one snapshot.
    async fn read_relations(&self) -> Result<(Vec<RelationSize>, DatabaseStamps), Fault> {
        let session = self.session;
        let names = self.names;
        let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY";
        session.execute(begin).await?;
        let mut facts = system_catalog::read(session, self.plugin).await?;
        let stamps = stamps::read(session, names.publication_for(self.plugin), &names.slot).await?;
        session.execute("COMMIT").await?;
        let covered =
            covered_relations(&self.backup.target, self.database, &BTreeSet::new(), &facts);
        facts.retain(|facts| covered.contains(&facts.layout.oid));
        let omitted = OmittedObjects::of_backup(session, self.backup, self.database).await?;
        let left = facts
            .into_iter()
            .filter(|facts| !omitted.has(facts.layout.oid));
        Ok((left.map(RelationSize::from).collect(), stamps))
    }
}

/// Makes the error retryable if a relation was dropped or renamed while it was being published.
fn make_retryable(fault: Fault) -> Fault {
    match fault.code {
        ErrorCode::NotFound | ErrorCode::AlreadyExists => Fault {
            code: ErrorCode::Unavailable,
            ..fault
        },
        _ => fault,
    }
}
