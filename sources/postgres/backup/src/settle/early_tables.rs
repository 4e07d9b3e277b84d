//! Makes [early reads](crate::early_reads) exact, with the log from their start to the final snapshot.
//!
//! A row is *late* if the log changes its key in that period. The read may have missed such a change, so the late
//! rows come from the log, and all other rows come from the read.

mod comparison;
mod copy;
mod gathering;
mod growing;
mod scan;

use bytes::Bytes;
use futures::stream::BoxStream;
use holdfast_postgres_layer::catalog::NameLag;
use holdfast_postgres_log::fold::{ChangedKeys, KeepVersions, NetChanges, RelationRange, Sorter};
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_log::snapshot::{HeldSnapshot, import};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_source::{Extent, LayerWriter, WorkFolder};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::change_reader::ChangeReader;
use super::changes::{self, ChangeCollector, WindowHistory};
use super::collected_log::Reach;
use super::final_snapshot::DatabaseSnapshot;
use super::fixup::{FixUpLimits, fix_up};
use super::name_lag::{NameVersions, find_lag};
use super::scan_merge::SortedEntries;
use super::whole_tables::CopiedPart;
use super::window::WindowStart;
use crate::early_reads::read_blocks;
use crate::late_ddl::ColumnTypes;
use crate::plan::{ReadPurpose, RelationPlan};

pub(super) use comparison::{compare_early_read, list_usable_comparisons};
pub(super) use copy::write_early_copies;
pub(super) use gathering::{list_early_reads, make_missing_reads};
pub(super) use growing::copy_growing_tables;
pub(super) use scan::merge_early_scan;

/// The complete early reads of a database, by their tables.
pub(super) type EarlyReads = BTreeMap<Oid, Arc<EarlyRead>>;

/// The copies and scans that are exact at the final snapshot, by their tables.
pub(super) type EarlyTables = BTreeMap<Oid, EarlyTable>;

/// An early read that covers all pages of its table.
pub(super) struct EarlyRead {
    pub(super) plan: RelationPlan,
    start: WalPosition,
    rows: EarlyRows,
}

/// Where an early read has stored its rows.
enum EarlyRows {
    WorkFiles {
        folder: WorkFolder,
        extents: Vec<Extent>,
    },
    /// The rows are in the layer already, so the read is only usable if all later changes are
    /// insertions.
    Layer {
        copy: CopiedPart,
        /// The copy has all commits before this position.
        snapshot: WalPosition,
    },
}

impl EarlyRead {
    /// Reads the work files.
    fn read_blocks(&self) -> BoxStream<'static, Result<Bytes, Fault>> {
        match &self.rows {
            EarlyRows::WorkFiles { folder, extents } => read_blocks(folder, extents.clone()),
            EarlyRows::Layer { .. } => Box::pin(futures::stream::empty()),
        }
    }

    /// Whether `logged` has all changes of the table from the read's start to the final snapshot.
    fn is_continued_by(
        &self,
        logged: &NetChanges,
        history: &WindowHistory,
        view: &DatabaseSnapshot,
    ) -> bool {
        let then = &self.plan.layout;
        let oid = then.oid;
        let layout = view.relations.iter().find(|layout| layout.oid == oid);
        let Some((layout, stamp)) = layout.zip(view.stamps.relations.get(&oid)) else {
            return false;
        };
        // A change under the same table name in an unknown schema may belong to this table, because the table's
        // schema may have had another name for a while.
        let mut namesakes = history
            .unplanned
            .iter()
            .filter(|other| other.name == then.name);
        let truncation = logged.truncated().get(&oid);
        let excused = self.plan.standing.excuse_harmless_ddl(&stamp.standing);
        let may_hide_keys =
            stamp.standing.may_hide_key_updates(&excused) && history.tally(oid).has_plain_updates;
        let tally = history.tally(oid);
        let has_only_grown = tally.net_rows == tally.lines.cast_signed();
        self.plan.still_fits(layout, &stamp.standing)
            && (has_only_grown || matches!(self.rows, EarlyRows::WorkFiles { .. }))
            && !may_hide_keys
            && truncation.is_none_or(|truncation| truncation.position.commit < self.start)
            && !logged.reshaped().contains_key(&oid)
            && !history.keyless.contains(&oid)
            && namesakes.all(|namesake| view.has_schema(&namesake.schema))
    }
}

/// An early read with the last versions of its late rows, all of them whole.
#[derive(Clone)]
pub(super) struct EarlyTable {
    read: Arc<EarlyRead>,
    late: Arc<LateRows>,
}

/// The late rows of all reads with one start.
struct LateRows {
    changes: NetChanges,
    keys: Arc<ChangedKeys>,
    ranges: BTreeMap<Oid, RelationRange>,
    _scratch: ScratchDir,
}

impl EarlyTable {
    pub(super) fn purpose(&self) -> ReadPurpose {
        self.read.plan.purpose
    }

    /// Returns the rows that are in the layer already.
    pub(super) fn layer_copy(&self) -> Option<&CopiedPart> {
        match &self.read.rows {
            EarlyRows::Layer { copy, .. } => Some(copy),
            EarlyRows::WorkFiles { .. } => None,
        }
    }

    /// Returns the position from which the late rows are missing in the read.
    fn find_first_late_commit(&self) -> WalPosition {
        match self.read.rows {
            EarlyRows::Layer { snapshot, .. } => snapshot,
            // Work files are read under many snapshots, so every late row is taken from the log.
            EarlyRows::WorkFiles { .. } => WalPosition::ZERO,
        }
    }

    fn layout(&self) -> &Layout {
        &self.read.plan.layout
    }

    /// Blocking.
    fn open_late_rows(&self) -> Result<SortedEntries, Fault> {
        let range = self.late.ranges.get(&self.layout().oid);
        SortedEntries::open(&self.late.changes, range.copied().unwrap_or_default())
    }
}

/// Collects the late changes of the copies and scans with one start. The layer's own changes are of no
/// use for that, because they are read with the names and columns from before the DDL.
pub(super) struct LateLog {
    reads: Vec<Arc<EarlyRead>>,
    layouts: Vec<Arc<Layout>>,
    collector: ChangeCollector,
    scratch: ScratchDir,
}

impl LateLog {
    /// Collects as much as possible before the final snapshot is taken.
    pub(super) async fn begin_all(
        reader: ChangeReader<'_>,
        reads: &EarlyReads,
        writer: &mut dyn LayerWriter,
    ) -> Result<Vec<Self>, Fault> {
        let source = reader.source;
        let mut by_start: BTreeMap<WalPosition, Vec<Arc<EarlyRead>>> = BTreeMap::new();
        for read in reads
            .values()
            .filter(|read| !read.plan.purpose.is_comparison())
        {
            by_start
                .entry(read.start)
                .or_default()
                .push(Arc::clone(read));
        }
        let mut logs = Vec::new();
        for (start, reads) in by_start {
            let scratch = source.member.scratch_dirs.take().await?;
            let memory = source.member.limits.fold_memory;
            let steps = source.backup.steps.clone();
            let mut collector = ChangeCollector::new(&scratch, memory, start, false, steps).await?;
            let layouts: Vec<_> = reads
                .iter()
                .map(|read| Arc::new(read.plan.layout.clone()))
                .collect();
            reader.catch_up(&layouts, &mut collector, writer).await?;
            logs.push(Self {
                reads,
                layouts,
                collector,
                scratch,
            });
        }
        Ok(logs)
    }

    /// Collects the rest, and returns the tables that the changes make exact.
    pub(super) async fn finish(
        mut self,
        reader: ChangeReader<'_>,
        window: &WindowStart,
        held: &HeldSnapshot,
        view: &DatabaseSnapshot,
        writer: &mut dyn LayerWriter,
    ) -> Result<EarlyTables, Fault> {
        let ChangeReader { source, log, .. } = reader;
        let member = source.member;
        let env = &member.env;
        reader
            .collect_changes(
                &self.layouts,
                &mut self.collector,
                held.lsn(),
                Reach::Complete,
                writer,
            )
            .await?;
        let (logged, history) = changes::end(env, self.collector, writer).await?;
        let names = NameVersions::of(&view.stamps);
        let mut unusable = BTreeSet::new();
        for read in &self.reads {
            let is_usable = view.stamps.publication == log.publication
                && read.is_continued_by(&logged, &history, view)
                && !may_have_stale_names(window, &read.plan, &names, view);
            if !is_usable {
                unusable.insert(read.plan.layout.oid);
            }
        }

        let session = member.data(&source.plan.name).await?;
        import(&session, held.id()?).await?;
        let layouts = self
            .layouts
            .iter()
            .map(|layout| (layout.oid, Arc::clone(layout)));
        let layouts = layouts.collect();
        let directory = self
            .scratch
            .blocking(|scratch| scratch.part("fixes"))
            .await?;
        let fixes = Sorter::new(
            KeepVersions::Last,
            Arc::clone(&env.disk),
            &directory,
            member.limits.fold_memory,
        );
        let limits = FixUpLimits {
            replaced: unusable.clone(),
            throttle: Some(&member.throttle),
            ..FixUpLimits::default()
        };
        // The log can omit unchanged TOAST values, so incomplete rows are read again under the final snapshot.
        let (changes, failed) =
            fix_up(env, &session, &layouts, logged, limits, fixes, held.lsn()).await?;
        unusable.extend(failed.into_keys());
        // The server prints values with its current types, so DDL after the snapshot may have
        // changed the rows that were read.
        let types = ColumnTypes::of(&session, self.layouts.iter().map(Arc::as_ref)).await?;
        types.check(&source.session).await?;

        let indexing = self.scratch.blocking(move |scratch| {
            Ok(Arc::new(LateRows {
                keys: Arc::new(changes.touched()?),
                ranges: changes.relations()?,
                changes,
                _scratch: scratch,
            }))
        });
        let late = indexing.await?;
        let mut tables = EarlyTables::new();
        for read in self.reads {
            let oid = read.plan.layout.oid;
            if !unusable.contains(&oid) {
                let late = Arc::clone(&late);
                tables.insert(oid, EarlyTable { read, late });
            }
        }
        Ok(tables)
    }
}

/// Whether an old minor release may print earlier names for a table, even after the start of its read.
fn may_have_stale_names(
    window: &WindowStart,
    plan: &RelationPlan,
    names: &NameVersions,
    view: &DatabaseSnapshot,
) -> bool {
    let oid = plan.layout.oid;
    let inherited = window.planned.get(&oid).and_then(|then| then.standing.lag);
    let own = find_lag(window, oid, &plan.standing, names, view.server_version);
    [inherited, own].contains(&Some(NameLag::StaleCache))
}
