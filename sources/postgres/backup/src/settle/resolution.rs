//! Decides which relations keep their logged changes, and completes the changed rows of those relations.

use holdfast_postgres_log::fold::{KeepVersions, NetChanges, Sorter};
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_log::snapshot::{HeldSnapshot, import};
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::changes::{WindowChanges, WindowHistory};
use super::continuation::Trust;
use super::doubts::Doubts;
use super::final_snapshot::DatabaseSnapshot;
use super::fixup::{FixUpLimits, fix_up};
use super::source_database::SourceDatabase;
use super::window::WindowStart;
use crate::late_ddl::ColumnTypes;

/// Turns the logged changes of a window into the changes that the layer stores.
pub(super) struct ChangeResolver<'a> {
    pub(super) source: &'a SourceDatabase<'a>,
    pub(super) window: &'a WindowStart,
    pub(super) scratch: &'a ScratchDir,
}

impl ChangeResolver<'_> {
    /// Completes the changed rows of the relations that `doubts` leaves to the log. A relation gets a
    /// copy instead if that is smaller, or if its rows cannot be read by key.
    pub(super) async fn resolve(
        &self,
        doubts: Doubts,
        logged: NetChanges,
        rest: WindowHistory,
        view: &DatabaseSnapshot,
        held: &HeldSnapshot,
    ) -> Result<WindowChanges, Fault> {
        let mut replaced = doubts.replaced;
        let (logged, outweighed) = self.find_outweighed(logged, &rest).await?;
        replaced.extend(outweighed);
        let mut doubted = doubts.scanned;
        let untrusted = doubted.iter().filter(|table| table.trust != Trust::Whole);
        // The values of added columns stay empty until these tables are scanned.
        let carried: BTreeMap<_, _> = untrusted.map(|table| (table.now.oid, Vec::new())).collect();

        let now: BTreeMap<_, _> = view
            .relations
            .iter()
            .map(|layout| (layout.oid, Arc::clone(layout)))
            .collect();
        let env = self.source.env();
        let session = self.source.open_data_session().await?;
        import(&session, held.id()?).await?;
        let directory = self
            .scratch
            .blocking(|scratch| scratch.part("fixes"))
            .await?;
        self.source.begin_step("reading changed rows again");
        let fixes = Sorter::new(
            KeepVersions::Last,
            Arc::clone(&env.disk),
            &directory,
            self.source.member.limits.fold_memory,
        );
        let limits = FixUpLimits {
            replaced: replaced.iter().chain(carried.keys()).copied().collect(),
            linkable: self.list_linkable(&logged, view),
            throttle: Some(&self.source.member.throttle),
        };
        let fixed = fix_up(
            env,
            &session,
            &now,
            logged.clone(),
            limits,
            fixes,
            held.lsn(),
        );
        let (folded, failed) = fixed.await?;
        let kept = self
            .window
            .planned
            .keys()
            .filter(|oid| !replaced.contains(oid));
        let kept: Vec<&Layout> = kept
            .filter_map(|oid| now.get(oid))
            .map(AsRef::as_ref)
            .collect();
        let types = ColumnTypes::of(&session, kept).await?;
        types.check(&self.source.session).await?;
        for (oid, fault) in failed {
            let name = now.get(&oid).map(|layout| layout.display_name());
            self.source.backup.notes.add(format!(
                "database {}: {} is copied whole, because its changed rows cannot be looked up by key: {}",
                self.source.plan.name,
                name.unwrap_or_default(),
                fault.message
            ));
            replaced.insert(oid);
        }
        doubted.retain(|table| !replaced.contains(&table.now.oid));
        Ok(WindowChanges {
            folded,
            rest,
            replaced,
            carried,
            doubted,
            scans: Vec::new(),
            logged,
            touched: doubts.touched,
            counted: doubts.counted,
        })
    }

    /// Lists the tables whose unchanged values are certainly in the parent layer, under the same keys. A
    /// full has none, because a row that moved may be in no page range.
    fn list_linkable(&self, logged: &NetChanges, view: &DatabaseSnapshot) -> BTreeSet<Oid> {
        if self.window.parent.is_none() {
            return BTreeSet::new();
        }
        let linkable = self.window.planned.iter().filter(|(oid, then)| {
            let now = view.stamps.relations.get(oid);
            now.is_some_and(|now| !now.standing.may_hide_key_updates(&then.standing))
                && !logged.truncated().contains_key(oid)
        });
        linkable.map(|(oid, _)| *oid).collect()
    }

    /// Finds the tables without a key that are smaller than their changes, which never cancel out in a
    /// layer. A history needs those changes anyway.
    async fn find_outweighed(
        &self,
        folded: NetChanges,
        rest: &WindowHistory,
    ) -> Result<(NetChanges, Vec<Oid>), Fault> {
        let logs_old_rows = |oid: &Oid| {
            self.window
                .planned
                .get(oid)
                .is_some_and(|planned| planned.layout.logs_old_rows())
        };
        let tables: Vec<_> = rest.tallies.keys().copied().filter(logs_old_rows).collect();
        if tables.is_empty() || rest.history.is_some() {
            return Ok((folded, Vec::new()));
        }
        let sizes = system_catalog::sizes(&self.source.session, &tables).await?;
        let comparing = move || {
            let changes = folded.relations()?;
            let smaller = sizes.iter().filter(|(oid, (_, bytes))| {
                changes.get(oid).is_some_and(|range| range.bytes > *bytes)
            });
            Ok((folded, smaller.map(|(oid, _)| *oid).collect()))
        };
        self.source.env().blocking(comparing).await
    }
}
