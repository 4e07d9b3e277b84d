//! Reads everything except rows from a database's final snapshot.

use bytes::Bytes;
use futures::try_join;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::changes::UnplannedRelation;
use holdfast_postgres_log::hold::{HoldWait, WaitReporter};
use holdfast_postgres_log::snapshot::{HeldSnapshot, moved_since, oldest_running};
use holdfast_postgres_schema::definition_marks::{self, DefinitionState};
use holdfast_postgres_schema::expressions::{self, Expression};
use holdfast_postgres_schema::globals::{DatabaseFacts, Globals};
use holdfast_postgres_schema::pg_dump::money;
use holdfast_postgres_schema::sequences::{self, SequenceFacts, SequenceValue};
use holdfast_postgres_schema::{DumpOptions, MaterializedView, system_catalog};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::{LockBackoff, Purpose, Session};
use holdfast_postgres_server::value_shape::{ValueShape, read_recorded_shapes};
use holdfast_types::{ErrorCode, Fault, TargetIndex, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::checks::check_server;
use super::replica_snapshot::ReplicaSnapshot;
use super::schema::SnapshotSchema;
use super::source_database::SourceDatabase;
use super::standby_source;
use super::window::WindowStart;
use crate::notes;
use crate::omissions::OmittedObjects;
use crate::stamps::{self, DatabaseStamps};
use crate::yielding_dump::dump_yielding;

/// A database as the final snapshot shows it.
pub(super) struct DatabaseSnapshot {
    /// The covered relations.
    pub(super) relations: Vec<Arc<Layout>>,
    /// The OIDs of all relations, by their schemas and names.
    oids: BTreeMap<(String, String), Oid>,
    /// Each relation's heap size and total size, in bytes. They are estimates, because relations
    /// may grow. A relation that the window tracks must be [measured](Self::measure) before it is
    /// copied.
    pub(super) sizes: BTreeMap<Oid, (u64, u64)>,
    /// The stamps. They are empty if the backup has no hold.
    pub(super) stamps: DatabaseStamps,
    pub(super) facts: DatabaseFacts,
    pub(super) globals: Globals,
    pub(super) sequences: Vec<SequenceValue>,
    pub(super) matviews: Vec<MaterializedView>,
    pub(super) expressions: Vec<Expression>,
    pub(super) shapes: BTreeMap<Oid, ValueShape>,
    /// Each partition with its parent table.
    pub(super) partitions: Vec<(Oid, Oid)>,
    /// The state that shows whether definitions change, if the backup has a hold. The caller sets
    /// the snapshot's time.
    pub(super) definitions: Option<DefinitionState>,
    /// The low 32 bits of the oldest transaction id that may not be visible in the snapshot.
    pub(super) oldest_running: u32,
    /// The page size in bytes.
    pub(super) page_bytes: u64,
    pub(super) server_version: u32,
}

impl DatabaseSnapshot {
    /// Reads the database's metadata under `held`, while `schema` is compared.
    pub(super) async fn take<'a>(
        source: &SourceDatabase<'_>,
        window: &WindowStart,
        held: &HeldSnapshot,
        omitted: &OmittedObjects,
        schema: impl Future<Output = Result<SnapshotSchema<'a>, Fault>>,
    ) -> Result<Self, Fault> {
        let session = source.enter(&held.access()?, Purpose::Control).await?;
        // With many tables, these take about as long as the relations. One follows the other, so
        // that they share a session.
        let others = async {
            let schema = schema.await?;
            match source.plan.log {
                Some(_) => Ok((schema, read_stamps(source, held).await?)),
                None => Ok((schema, DatabaseStamps::default())),
            }
        };
        let relations = system_catalog::read_measuring(&session, source.plugin(), |layout| {
            !window.tracks(layout)
        });
        let (mut relations, (schema, stamps)) = try_join!(relations, others)?;
        let all = relations.iter().map(|facts| &facts.layout);
        let oids = all
            .map(|layout| ((layout.schema.clone(), layout.name.clone()), layout.oid))
            .collect();
        let covered = window.list_covered(&source.backup.target, &source.plan.name, &relations);
        let detached = relations.iter().map(|facts| &facts.layout);
        let detached = detached
            .filter(|layout| window.known.contains(&layout.oid) && !covered.contains(&layout.oid));
        let detached: Vec<String> = detached.map(Layout::display_name).collect();
        notes::detached(source.backup, &source.plan.name, &detached);
        relations
            .retain(|facts| covered.contains(&facts.layout.oid) && !omitted.has(facts.layout.oid));
        let sizes = relations
            .iter()
            .map(|facts| (facts.layout.oid, (facts.heap_bytes, facts.total_bytes)))
            .collect();
        let relations: Vec<_> = relations
            .into_iter()
            .map(|facts| Arc::new(facts.layout))
            .collect();
        let tables: BTreeSet<String> = relations
            .iter()
            .map(|relation| relation.display_name())
            .collect();
        let target = TargetIndex::of(&source.backup.target);
        let has_sequence = |facts: &SequenceFacts| {
            omitted.covers_sequence(&target, &source.plan.name, &tables, facts)
        };

        let definitions = match &source.plan.log {
            Some(_) => Some(DefinitionState {
                taken_at: Timestamp::default(),
                snapshot: definition_marks::snapshot(&session).await?,
                objects: schema.marks(&session).await?,
                excluded: omitted.excluded_keys(),
            }),
            None => None,
        };
        let sequences = sequences::capture(&session, &has_sequence);
        let snapshot = Self {
            stamps,
            definitions,
            facts: DatabaseFacts::capture(&session).await?,
            globals: if source.backup.options.globals {
                Globals::capture(&session).await?
            } else {
                Globals::default()
            },
            matviews: MaterializedView::capture(&session).await?,
            expressions: expressions::capture(&session).await?,
            shapes: read_recorded_shapes(&session, relations.iter().map(Arc::as_ref)).await?,
            partitions: system_catalog::partitions(&session).await?,
            oldest_running: oldest_running(&session).await?,
            // Read these last, because a sequence that was dropped after the snapshot aborts the
            // transaction.
            sequences: sequences.await?,
            relations,
            oids,
            sizes,
            page_bytes: session.info().page_bytes,
            server_version: session.info().version,
        };
        // Reuse the session, because small tables are read next and it has them cached.
        source.leave(session).await?;
        Ok(snapshot)
    }
}

/// Reads the stamps under `held`, in a session of their own.
pub(super) async fn read_stamps(
    source: &SourceDatabase<'_>,
    held: &HeldSnapshot,
) -> Result<DatabaseStamps, Fault> {
    let session = source.enter(&held.access()?, Purpose::Control).await?;
    let (publication, slot) = source.hold_names();
    let catalogs = &source.member.catalogs;
    let stamps = if catalogs.has_stamps(&session) {
        let digest = definition_marks::digest(&session).await?;
        catalogs
            .read_stamps(&session, &digest, publication, slot)
            .await?
    } else {
        stamps::read(&session, publication, slot).await?
    };
    source.leave(session).await?;
    Ok(stamps)
}

impl DatabaseSnapshot {
    /// Gives the relations that the log only names the OIDs that their names have now.
    pub(super) fn identify(&self, unplanned: &mut [UnplannedRelation]) {
        for relation in unplanned
            .iter_mut()
            .filter(|relation| relation.oid == Oid(0))
        {
            let name = (relation.schema.clone(), relation.name.clone());
            relation.oid = self.oids.get(&name).copied().unwrap_or_default();
        }
    }

    pub(super) fn forms_of(&self, layout: &Layout) -> RowForms {
        RowForms::new(layout, |column| {
            ValueShape::of_column(column, Some(&self.shapes))
        })
    }

    /// Whether a schema has any relation.
    pub(super) fn has_schema(&self, schema: &str) -> bool {
        let first = self.oids.range((schema.to_owned(), String::new())..).next();
        first.is_some_and(|((own, _), _)| own == schema)
    }

    /// Updates the sizes of relations.
    pub(super) async fn measure(
        &mut self,
        session: &Session,
        relations: &BTreeSet<Oid>,
    ) -> Result<(), Fault> {
        let relations: Vec<Oid> = relations.iter().copied().collect();
        self.sizes
            .extend(system_catalog::sizes(session, &relations).await?);
        Ok(())
    }

    /// Returns the size of a relation's heap and TOAST data, in bytes.
    pub(super) fn total_bytes(&self, layout: &Layout) -> u64 {
        let known = self.sizes.get(&layout.oid);
        known.map_or(0, |(_, total)| *total)
    }
}

/// Dumps the schema under the final snapshot with pg_dump.
pub(super) async fn schema(
    source: &SourceDatabase<'_>,
    held: &HeldSnapshot,
    major: u32,
    omitted: &OmittedObjects,
) -> Result<Bytes, Fault> {
    let without = omitted.dump_exclusions();
    let tool = source.member.dump_tool_for(major, &without).await?;
    let (snapshot, watcher) = if held.is_exported() {
        (Some(held.id()?), held.session().await?)
    } else {
        (None, source.member.control(&source.plan.name).await?)
    };
    let options = DumpOptions::of_database(source.session.info(), snapshot, without);

    let mut is_last = false;
    loop {
        let dsn = tool.prepare_login(source.env(), &source.dsn).await?;
        let dumping = dump_yielding(&tool, &dsn, &options, &watcher, LockBackoff::default());
        let fault = match Box::pin(dumping).await {
            Ok(archive) => {
                if !held.is_exported() {
                    standby_source::check_dump(&archive, &held.session().await?, &watcher).await?;
                }
                note_unreadable_money(source, &archive).await?;
                return Ok(archive.into());
            }
            Err(fault) => fault,
        };
        if fault.code != ErrorCode::FailedPrecondition {
            return Err(fault);
        }
        let code = classify_dump_failure(&fault, held).await?;
        if is_last || code != fault.code {
            return Err(Fault { code, ..fault });
        }
        // Retry once. A transient error does not repeat, whatever the language of its message.
        is_last = true;
    }
}

/// Notes that a restore may misread the archive's `money` constants, if so.
async fn note_unreadable_money(source: &SourceDatabase<'_>, archive: &[u8]) -> Result<(), Fault> {
    let env = source.env();
    let session = &source.session;
    if let Some(locale) = money::unreadable_locale(env, &source.dsn, session, archive).await? {
        source.backup.notes.add(format!(
            "database {}: a restore may misread money constants in definitions, because the pooler leaves pg_dump in the locale {}; \
             to fix it, connect directly or run: ALTER ROLE {} SET lc_monetary = 'C';",
            source.plan.name.escape_debug(),
            locale.escape_debug(),
            quote(&session.info().user)
        ));
    }
    Ok(())
}

/// Whether an error concerns an object that exists only in the snapshot's catalogs. Either it was
/// dropped after the snapshot, or the catalogs are damaged. This covers indexes, functions and
/// other non-table objects, whose errors are always in English.
pub(super) fn misses_object(fault: &Fault) -> bool {
    const DROPPED: [&str; 2] = [
        "cache lookup failed for",
        "could not open relation with OID",
    ];
    DROPPED.iter().any(|sign| fault.message.contains(sign))
}

/// Classifies a failure of pg_dump, which only reports errors as text. It fails on relations that
/// were dropped after the snapshot. It also fails on locks, cancellations, lost connections, and a
/// server or worker that is out of memory or disk space.
async fn classify_dump_failure(fault: &Fault, held: &HeldSnapshot) -> Result<ErrorCode, Fault> {
    const TRANSIENT_MESSAGES: [&str; 11] = [
        "out of memory",
        "out of shared memory",
        "No space left on device",
        "lock timeout",
        "canceling statement",
        "terminating connection",
        "server closed the connection",
        "connection to server",
        "could not receive data",
        "could not send data",
        "invalid snapshot identifier",
    ];
    let session = &held.session().await?;
    if misses_object(fault)
        || !moved_since(session).await?.is_empty()
        || is_renamed(session).await?
    {
        return Ok(ErrorCode::HistoryGone);
    }
    let is_transient = TRANSIENT_MESSAGES
        .iter()
        .any(|sign| fault.message.contains(sign));
    Ok(if is_transient {
        ErrorCode::Unavailable
    } else {
        fault.code
    })
}

/// Whether a table or its schema was renamed after the session's snapshot, so that locking it by
/// name fails. With an empty search path, `regclass` prints the current qualified name.
async fn is_renamed(session: &Session) -> Result<bool, Fault> {
    let rows = session
        .query(
            "SELECT 1 FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
             WHERE c.relkind IN ('r', 'p') AND c.relpersistence <> 't' AND n.nspname !~ '^pg_' AND n.nspname <> 'information_schema'
               AND c.oid::pg_catalog.regclass::pg_catalog.text <> pg_catalog.format('%I.%I', n.nspname, c.relname)
             LIMIT 1",
            &[],
        )
        .await?;
    Ok(!rows.is_empty())
}

/// Takes a snapshot, at an exact position if the plan needs that position.
pub(super) async fn take_snapshot<'a>(
    source: &'a SourceDatabase<'a>,
    replica: &mut ReplicaSnapshot<'a>,
) -> Result<HeldSnapshot, Fault> {
    let env = source.env();
    let dsn = &source.dsn;
    let held = if source.plan.log.is_some() || source.plan.is_exact {
        let notes = &source.backup.notes;
        let steps = &source.backup.steps;
        steps.begin("taking the final snapshot", 0, 0);
        let reporter = WaitReporter::new(Arc::clone(&env.clock), notes, steps);
        let show = |waiting: &HoldWait| reporter.report(waiting);
        match replica.take_final(source, &show).await {
            Err(fault) if source.plan.log.is_none() && Plugin::refused_by(&fault).is_some() => {
                notes.add(format!(
                    "snapshot mode is used, because output_plugin_libraries allows no plugin: {}",
                    fault.message
                ));
                HeldSnapshot::plain(env, dsn).await?
            }
            taken => taken?,
        }
    } else {
        HeldSnapshot::plain(env, dsn).await?
    };
    if !held.is_exported() {
        source.backup.notes.add(format!(
            "database {}: one session reads all tables, because a standby cannot share a snapshot safely while its primary has open transactions",
            source.plan.name.escape_debug()
        ));
    }
    if let Some(system_id) = held.system_id() {
        check_server(source.plan, system_id)?;
    }
    Ok(held)
}
