//! Moves a standby's rows to another state, in the caller's transaction.
//!
//! A table receives the increments that cover it. A table without such increments is *unknown*: the step compares
//! that table with the state, and writes the rows that differ. The comparison is slow but always right, so the
//! step falls back on it in every doubtful case.

mod table_states;

use holdfast_postgres_layer::catalog::split_relation_id;
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_restore::load::absent_tables::absent;
use holdfast_postgres_restore::load::generated_columns::compute_columns;
use holdfast_postgres_restore::resources::Resources;
use holdfast_postgres_restore::select::broken;
use holdfast_postgres_restore::{ComputedTable, Marks};
use holdfast_postgres_server::layout::{Handling, Oid, WholeReason};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_state::increment::{Increment, KnownState};
use holdfast_postgres_state::moment::ChainReader;
use holdfast_postgres_state::{DatabaseState, SelectedRelation, TableCheck, TableReader};
use holdfast_source::{LayerReader, LoggedRestore, ShortfallKind};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::table_states::{TableState, TableStates};
use super::large_objects::LargeObjectStep;
use super::position::{Route, StandbyPosition, TableRecord, mark_unlogged_rows};
use super::readers::{self, OldSnapshots};
use super::rejected_rows::RejectedRows;
use super::table_changes::TableChanges;
use super::table_writer::{ApplyOutcome, TableWriter};
use super::write_order::WriteOrder;
use super::{NextState, change, select_next, silence};

/// Makes the server look up each staged key in the table's index. The planner has no statistics of the staged
/// keys.
const USE_INDEXES: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off";

const USE_ANY_PLAN: &str = "SET LOCAL enable_seqscan = on; SET LOCAL enable_hashjoin = on; SET LOCAL enable_mergejoin = on";

pub(crate) struct Step<'a> {
    resources: &'a Resources,
    restore: &'a LoggedRestore,
    session: &'a Session,
    next: &'a NextState,
    layer_reader: &'a dyn LayerReader,
    /// The state `next`, read again with its whole log. The step reads this only when a table needs the earlier
    /// changes.
    whole: Option<NextState>,
    order: WriteOrder,
    tables: TableStates,
    rejected: RejectedRows,
}

impl<'a> Step<'a> {
    pub(crate) fn new(
        resources: &'a Resources,
        restore: &'a LoggedRestore,
        session: &'a Session,
        next: &'a NextState,
        layer_reader: &'a dyn LayerReader,
    ) -> Self {
        Self {
            resources,
            restore,
            session,
            next,
            layer_reader,
            whole: None,
            order: WriteOrder::default(),
            tables: TableStates::default(),
            rejected: RejectedRows::default(),
        }
    }

    fn state(&self) -> &'a DatabaseState {
        &self.next.database().state
    }

    fn relation(&self, oid: Oid) -> Result<&'a SelectedRelation, Fault> {
        self.state()
            .relation(oid)
            .ok_or_else(|| broken("a table that is not restored"))
    }

    fn is_promotion(&self) -> bool {
        self.restore.purpose.promotion().is_some()
    }

    /// Writes the rows, and updates `position`.
    pub(crate) async fn take(
        mut self,
        position: &mut StandbyPosition,
    ) -> Result<OldSnapshots, Fault> {
        self.order = WriteOrder::read(self.session, self.state()).await?;
        self.rejected = RejectedRows::read(self.session, self.state()).await?;
        let is_continued = position.find_route(self.next)? == Route::Increments;
        let large_objects = LargeObjectStep {
            restore: self.restore,
            session: self.session,
            database: self.next.database(),
            scratch_dirs: &self.resources.scratch_dirs,
            layer_reader: self.layer_reader,
            may_wait: !self.is_promotion() && !self.order.reads_anything(),
        };
        position.large_objects =
            Box::pin(large_objects.take(position.large_objects.take(), is_continued)).await?;
        change(self.session, USE_INDEXES).await?;
        if !is_continued {
            position.tables.clear();
            self.whole = Some(self.select_whole().await?);
        }
        self.sort_tables(position).await?;
        if is_continued {
            let new_layers = self.state().layers_after(position.layer_end);
            self.distrust_mended(new_layers);
            Box::pin(self.apply_increments(position.known())).await?;
            Box::pin(self.apply_copies()).await?;
            // Tables that lack rejected rows are compared again, because the cause of the rejection may be
            // gone.
            if self.is_promotion() || !new_layers.is_empty() {
                for table in self.rejected.lacking.keys() {
                    self.tables.give_up(*table);
                }
            }
            if !self.is_promotion() {
                let has_compared = Box::pin(self.find_drift(new_layers)).await?;
                if has_compared {
                    position.compared_at = self.next.time;
                }
            }
        }
        let snapshots = Box::pin(self.correct_unknown()).await?;
        change(self.session, USE_ANY_PLAN).await?;
        Box::pin(self.compute_columns()).await?;
        let unread = self.state().newest()?.catalog.left_out.unread.keys().next();
        let unread =
            unread.map(|table| format!("the backup could not read {}", table.escape_debug()));
        position.shortfall = self.rejected.lacking.values().next().cloned().or(unread);
        if self.is_promotion() {
            for oid in self.tables.select(TableState::is_continued) {
                self.judge(
                    TableCheck::of(self.state(), self.relation(oid)?)?.check_later_layers(),
                )?;
            }
        }
        self.restore.steps.clear();
        let reached = self.whole.as_ref().unwrap_or(self.next);
        position.move_to(&reached.database().state, reached.time)?;
        Ok(snapshots)
    }

    /// Finds the tables that increments may continue, and those that are unknown from the start.
    async fn sort_tables(&mut self, position: &StandbyPosition) -> Result<(), Fault> {
        let has_unlogged_rows = mark_unlogged_rows(self.session).await?;
        let absent = absent(&Marks::of_standby(), self.session).await?;
        let mut records = TableRecord::list(self.state())?;
        records.retain(|oid, _| !absent.contains(oid));
        for (oid, new) in records {
            let is_unlogged =
                self.relation(oid)?.layout.handling == Handling::Whole(WholeReason::Unlogged);
            let has_lost_rows = is_unlogged && !has_unlogged_rows;
            let state = TableState::at_start(position.tables.get(&oid), &new, has_lost_rows);
            self.tables.set(oid, state);
        }
        Ok(())
    }

    /// Gives up the tables for which a layer has found that the chain was wrong.
    fn distrust_mended(&mut self, layers: &[LayerCatalog]) {
        for mismatch in layers.iter().flat_map(|layer| &layer.catalog.mismatches) {
            match split_relation_id(mismatch.relation).1 {
                // This mismatch names no table, so any continued table may be wrong.
                Oid(0) => self.tables.distrust(None),
                table => self.tables.distrust(Some(table)),
            }
        }
    }

    async fn apply_increments(&mut self, mut known: KnownState) -> Result<(), Fault> {
        let log = self
            .layer_reader
            .whole_log()
            .ok_or_else(|| broken("it has no layers"))?;
        let chain = ChainReader {
            layer_reader: self.layer_reader,
            log: log.as_ref(),
            scratch_dirs: &self.resources.scratch_dirs,
        };
        let layers = self.state().stored_layers();
        for (place, layer) in layers.iter().enumerate() {
            if known.commits.whole_until() >= layer.catalog.end {
                continue;
            }
            let mut others = self.tables.select(TableState::is_continued);
            if others.is_empty() {
                break;
            }
            let exact =
                Box::pin(Increment::read_to_layer(chain, &layers[..=place], &known)).await?;
            others.retain(|oid| {
                exact
                    .as_ref()
                    .is_none_or(|exact| exact.table(*oid).is_none())
            });
            // A table without an exact increment gets all of the layer's changes. The standby may have some of
            // those already, but writing the last version of a row twice does no harm.
            let overlapping =
                Box::pin(Increment::read_overlapping(chain, layer, &known, &others)).await?;
            let increments: Vec<Increment> = exact.into_iter().chain(overlapping).collect();
            self.apply(&increments).await?;
            known.commits.fill_until(layer.catalog.end);
        }
        if let Some(increment) = self.state().increment_of_log()? {
            self.apply(&[increment]).await?;
        }
        Ok(())
    }

    /// Applies to each continued table the first of `increments` that covers the table.
    async fn apply(&mut self, increments: &[Increment]) -> Result<(), Fault> {
        for oid in self
            .order
            .sort(&self.tables.select(TableState::is_continued))
        {
            let layout = &self.relation(oid)?.layout;
            let outcome = match increments
                .iter()
                .find_map(|increment| TableChanges::find(increment, layout, self.state()))
            {
                Some(changes) if changes.is_empty() => continue,
                Some(changes) if self.can_change(oid) => {
                    Box::pin(self.open_writer(oid).await?.apply(&changes)).await?
                }
                _ => ApplyOutcome::Unable,
            };
            self.record(oid, outcome, !layout.is_tracked());
        }
        Ok(())
    }

    /// Moves each scanned table from its copies at an earlier complete point to its copies at the new one.
    async fn apply_copies(&mut self) -> Result<(), Fault> {
        for oid in self.order.sort(&self.tables.select(TableState::is_scanned)) {
            let outcome = match (self.tables.get(oid), self.state().point()) {
                (TableState::Scanned(old), Some(point)) if self.can_change(oid) => {
                    let writer = self.open_writer(oid).await?;
                    Box::pin(writer.apply_copies(old, point, self.layer_reader)).await?
                }
                _ => ApplyOutcome::Unable,
            };
            self.record(oid, outcome, true);
        }
        Ok(())
    }

    /// Whether a table's changes can be written now. One that reads other tables must come after them.
    fn can_change(&self, table: Oid) -> bool {
        let must_wait = self.order.reads_others(table) && self.tables.has_others_waiting(table);
        !must_wait && !self.rejected.mixed.contains(&table)
    }

    fn record(&mut self, table: Oid, outcome: ApplyOutcome, is_by_value: bool) {
        let state =
            self.tables
                .get(table)
                .after(outcome, is_by_value, self.rejected.concern(table));
        self.tables.set(table, state);
    }

    /// Sums the tables that the state's point has summed on the server, and those that new layers have found
    /// equal to the server's. Returns whether there are any.
    async fn find_drift(&mut self, new_layers: &[LayerCatalog]) -> Result<bool, Fault> {
        let of_point = self
            .state()
            .point()
            .map(|point| point.sums.clone())
            .unwrap_or_default();
        let mut tables: BTreeSet<Oid> = of_point.keys().copied().collect();
        for LayerCatalog { catalog, .. } in new_layers {
            let compared = catalog
                .relations
                .iter()
                .filter(|entry| entry.equal.is_some_and(|end| end.position == catalog.end.0));
            tables.extend(compared.map(|entry| entry.layout.oid));
        }
        let absent = absent(&Marks::of_standby(), self.session).await?;
        // The text of a value may depend on the session.
        let is_comparable = |table: &SelectedRelation| {
            !table.layout.has_text_columns() && table.layout.filter.is_none()
        };
        tables.retain(|oid| {
            self.state().relation(*oid).is_some_and(is_comparable)
                && !absent.contains(oid)
                && !self.rejected.concern(*oid)
        });
        for oid in &tables - &self.tables.select(TableState::is_unknown) {
            let writer = self.open_writer(oid).await?;
            let forms = writer.read_forms().await?;
            let own = writer.sum(&forms).await?;
            if of_point.get(&oid).is_some_and(|sum| own.has(sum)) {
                continue;
            }
            let expected = self
                .open_reader(oid)
                .await?
                .sum(forms, self.layer_reader)
                .await??;
            if own.padded() != expected.padded() {
                self.record(oid, ApplyOutcome::Drifted, false);
            }
        }
        Ok(!tables.is_empty())
    }

    /// Corrects the unknown tables. Returns whether a reader's older snapshot still shows the earlier rows, which
    /// it does not after a `TRUNCATE`.
    async fn correct_unknown(&mut self) -> Result<OldSnapshots, Fault> {
        let unknown = self.tables.select(TableState::is_unknown);
        if unknown.is_empty() {
            return Ok(OldSnapshots::Right);
        }
        let known = std::mem::take(&mut self.rejected.lacking);
        // Mixed partitions may have each other's rows, so the step loads them together instead of comparing them.
        self.compare(&(&unknown - &self.rejected.mixed)).await?;
        self.rejected = RejectedRows::read(self.session, self.state()).await?;
        if !self.rejected.mixed.is_disjoint(&unknown) {
            self.reload(&self.rejected.mixed.clone()).await?;
        }
        let snapshots = Box::pin(self.renew_rejecting(&known)).await?;
        // A promotion adds no notes here, because it later reports all missing rows as problems.
        for (table, note) in &self.rejected.lacking {
            if !known.contains_key(table) && !self.is_promotion() {
                self.restore.notes.add(note.clone());
            }
        }
        Ok(snapshots)
    }

    /// Loads the tables into new files that reject rows for a new reason. Unlike a restore's, their indexes still
    /// have the entries of deleted rows, and the server may fail to compare a key with those.
    async fn renew_rejecting(
        &mut self,
        known: &BTreeMap<Oid, String>,
    ) -> Result<OldSnapshots, Fault> {
        let mut emptied = BTreeSet::new();
        for table in self.rejected.list_new(known) {
            let writer = self.open_writer(table).await?;
            if readers::overrule(
                &self.resources.server,
                self.session,
                self.is_promotion(),
                writer.truncate(),
            )
            .await?
            {
                emptied.insert(table);
            }
        }
        if emptied.is_empty() {
            return Ok(OldSnapshots::Right);
        }
        self.reload(&self.rejected.add_mixed(emptied)).await?;
        Ok(OldSnapshots::Wrong)
    }

    async fn reload(&mut self, tables: &BTreeSet<Oid>) -> Result<(), Fault> {
        for oid in tables {
            self.open_writer(*oid).await?.delete_all().await?;
        }
        for oid in self.order.sort(tables) {
            let reader = self.open_reader(oid).await?;
            let writer = self.open_writer(oid).await?;
            self.judge(Box::pin(writer.load(&reader, self.layer_reader)).await?)?;
        }
        self.rejected = RejectedRows::read(self.session, self.state()).await?;
        Ok(())
    }

    async fn compare(&mut self, tables: &BTreeSet<Oid>) -> Result<(), Fault> {
        let steps = &self.restore.steps;
        steps.begin("comparing tables", tables.len() as u64, 0);
        for oid in self.order.sort(tables) {
            tracing::debug!(
                table = self.relation(oid)?.layout.display_name(),
                "a step compares a table"
            );
            let reader = self.open_reader(oid).await?;
            let name = reader.layout.display_name();
            steps.started(&name);
            let writer = self.open_writer(oid).await?;
            self.judge(Box::pin(writer.correct(&reader, self.layer_reader)).await?)?;
            steps.ended(&name, 0);
            if *self.tables.get(oid) == TableState::Drifted {
                let note = format!(
                    "table {} of the standby differed from the source's, and was corrected",
                    name.escape_debug()
                );
                self.restore.notes.add(note);
            }
        }
        Ok(())
    }

    /// Computes the generated columns again that read tables, wherever the source may have done that without changing
    /// another value. A promotion computes all, as a restore does, and reports those that it cannot.
    async fn compute_columns(&self) -> Result<(), Fault> {
        let catalog = &self.state().newest()?.catalog;
        let mut tables = Vec::new();
        for oid in self.order.list_computed() {
            if self.is_promotion() || self.tables.get(oid).may_have_stale_columns() {
                tables.push(ComputedTable::new(&self.relation(oid)?.layout, catalog));
            }
        }
        for problem in compute_columns(self.session, tables).await? {
            if self.is_promotion() {
                self.restore
                    .notes
                    .shortfall(ShortfallKind::Rows.describe(problem, None))?;
            }
        }
        Ok(())
    }

    /// Acts on the result of a table's checks. A failed check fails an ordinary step, so the standby waits for
    /// an exact state. For a promotion, the table is a shortfall.
    fn judge(&self, checked: Result<(), Fault>) -> Result<(), Fault> {
        match checked {
            Err(fault) if self.is_promotion() => self
                .restore
                .notes
                .shortfall(ShortfallKind::Rows.describe(fault.message, fault.hint.as_deref())),
            other => other,
        }
    }

    async fn open_writer(&self, table: Oid) -> Result<TableWriter<'a>, Fault> {
        let scratch = self.resources.scratch_dirs.take().await?;
        TableWriter::open(
            self.session,
            self.next.database(),
            &self.relation(table)?.layout,
            scratch,
        )
        .await
    }

    async fn open_reader(&mut self, table: Oid) -> Result<Arc<TableReader>, Fault> {
        if self.whole.is_none() && self.state().lacks_known_changes(self.relation(table)?) {
            let whole = self.select_whole().await?;
            if whole.database().state.commits()? != self.state().commits()? {
                return Err(explain_other_state(&whole));
            }
            self.whole = Some(whole);
        }
        let state = &self.whole.as_ref().unwrap_or(self.next).database().state;
        let relation = state
            .relation(table)
            .ok_or_else(|| broken("a table that is not restored"))?;
        TableReader::open(
            state,
            relation,
            None,
            &self.resources.scratch_dirs,
            self.layer_reader,
        )
        .await
    }

    async fn select_whole(&self) -> Result<NextState, Fault> {
        let whole = select_next(
            &self.resources.selector,
            &silence(self.restore),
            None,
            self.layer_reader,
        )
        .await?;
        if whole.time != self.next.time {
            return Err(explain_other_state(&whole));
        }
        Ok(whole)
    }
}

/// Earlier changes may reveal a gap, for which a restore chooses another state.
fn explain_other_state(whole: &NextState) -> Fault {
    Fault::precondition("the collected log does not cover every table at that time")
        .hint(format!("use the state as of {}", whole.time))
}
