//! Reports objects that a user would expect in the backup, and that are missing although no read
//! has failed. An example is a subscription, which only a superuser may see.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::{Fault, Target};
use std::collections::{BTreeMap, BTreeSet};

use super::final_snapshot::DatabaseSnapshot;
use super::lacking_kinds::LackingKinds;
use super::source_database::SourceDatabase;
use crate::omissions::OmittedObjects;

/// The tables that inherit from some tables, other than partitions.
const CHILDREN: &str = include_str!("hidden_objects/children.sql");

/// The user mappings whose options the view hides from a role that is no superuser.
const HIDDEN_MAPPINGS: &str = include_str!("hidden_objects/hidden_mappings.sql");

const SUBSCRIPTIONS: &str = "
    SELECT s.subname::text FROM pg_catalog.pg_subscription s JOIN pg_catalog.pg_database d ON d.oid = s.subdbid
    WHERE d.datname = pg_catalog.current_database() ORDER BY 1";

/// The partitions whose `DETACH … CONCURRENTLY` has not ended. Their parents no longer show their rows.
const HALF_DETACHED: &str = "SELECT inhrelid::pg_catalog.regclass::text FROM pg_catalog.pg_inherits
    WHERE inhdetachpending AND inhrelid = ANY ($1) ORDER BY 1";

const HAS_CITUS: &str = "SELECT FROM pg_catalog.pg_extension WHERE extname = 'citus'";

/// The tables whose rows Citus keeps in shards.
const DISTRIBUTED: &str = "SELECT logicalrelid::text FROM pg_catalog.pg_dist_partition
    WHERE logicalrelid::oid = ANY ($1) ORDER BY 1";

/// Finds the objects that the role cannot see, or that the target does not include.
pub(super) struct HiddenObjects<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) lacks: &'a mut LackingKinds,
}

impl HiddenObjects<'_> {
    /// Reports each such object as a problem.
    ///
    /// # Errors
    /// A server error, or the first problem if the job is strict.
    pub(super) async fn report_unseen(
        &mut self,
        view: &DatabaseSnapshot,
        omitted: &OmittedObjects,
    ) -> Result<(), Fault> {
        let covered: Vec<u32> = view
            .relations
            .iter()
            .map(|relation| relation.oid.0)
            .collect();
        if !self.source.session.query(HAS_CITUS, &[]).await?.is_empty() {
            self.report_shards(&covered).await?;
        }
        if !view.partitions.is_empty() {
            self.note_half_detached(&covered).await?;
        }
        match self.source.backup.target {
            Target::Tables(_) => self.report_children(&covered, omitted).await,
            _ if self.source.session.info().superuser => Ok(()),
            _ => self.report_hidden_definitions().await,
        }
    }

    fn report(&mut self, what: &str, remedy: &str) -> Result<(), Fault> {
        let what = format!("database {}: {what}", self.source.plan.name.escape_debug());
        self.lacks.add("other objects");
        self.source.backup.notes.problem(what, Some(remedy))
    }

    async fn note_half_detached(&self, covered: &[u32]) -> Result<(), Fault> {
        let rows = self
            .source
            .session
            .query(HALF_DETACHED, &[&covered])
            .await?;
        let partitions: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        if !partitions.is_empty() {
            self.source.backup.notes.add(format!(
                "database {}: these partitions are being detached, and a restore has them attached: {}; end that with DETACH PARTITION … FINALIZE",
                self.source.plan.name.escape_debug(),
                list(&partitions)
            ));
        }
        Ok(())
    }

    async fn report_shards(&mut self, covered: &[u32]) -> Result<(), Fault> {
        let rows = self.source.session.query(DISTRIBUTED, &[&covered]).await?;
        let tables: Vec<String> = rows.iter().map(|row| row.get(0)).collect();
        if tables.is_empty() {
            return Ok(());
        }
        let what = format!(
            "the rows of {} may be missing or inconsistent: Citus keeps them in shards",
            list(&tables)
        );
        self.report(
            &what,
            "exclude these tables, and back up the nodes of Citus physically",
        )
    }

    async fn report_children(
        &mut self,
        covered: &[u32],
        omitted: &OmittedObjects,
    ) -> Result<(), Fault> {
        let known: BTreeSet<&u32> = covered.iter().collect();
        let mut children: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for row in self.source.session.query(CHILDREN, &[&covered]).await? {
            let child: u32 = row.get("child_oid");
            if !known.contains(&child) && !omitted.has(Oid(child)) {
                children
                    .entry(row.get("parent_name"))
                    .or_default()
                    .push(row.get("child_name"));
            }
        }
        for (parent, children) in &children {
            let what = format!(
                "{} also shows the rows of tables that inherit from it, which are not in the backup: {}",
                parent.escape_debug(),
                list(children)
            );
            self.report(
                &what,
                "name or exclude them too, or back up the whole database",
            )?;
        }
        Ok(())
    }

    async fn report_hidden_definitions(&mut self) -> Result<(), Fault> {
        for row in self.source.session.query(HIDDEN_MAPPINGS, &[]).await? {
            let role: &str = row.get("role");
            let server: &str = row.get("server");
            let what = format!(
                "the options of the user mapping for {} on server {} are not in the backup: the role may not see them",
                role.escape_debug(),
                server.escape_debug()
            );
            let remedy =
                "back up as a superuser, or set them after a restore with ALTER USER MAPPING";
            self.report(&what, remedy)?;
        }
        // A managed service may hide the catalog itself.
        let listing = self
            .source
            .session
            .attempt(self.source.session.query(SUBSCRIPTIONS, &[]));
        for row in listing.await?.unwrap_or_default() {
            let what = format!(
                "subscription {} is not in the backup: only a superuser may see its connection",
                quote(row.get(0))
            );
            self.report(
                &what,
                "back up as a superuser, or create it again after a restore",
            )?;
        }
        Ok(())
    }
}
