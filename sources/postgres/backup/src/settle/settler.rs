//! Runs the steps of settling in their order, and repeats them until an attempt succeeds.
//!
//! Here the *window* is the period from the plan or the parent layer to the final snapshot. An *early read* reads a
//! table before that snapshot, so that the snapshot can end sooner. The log then makes those rows exact.

use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog};
use holdfast_postgres_log::hold;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_log::snapshot::HeldSnapshot;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::is_permanent_read_error;
use holdfast_source::{LayerWriter, SettledDatabase};
use holdfast_types::{ByteCount, Fault, Relation};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;

use super::attempt::{Attempt, PendingLog};
use super::balances::BalanceCheck;
use super::change_reader::ChangeReader;
use super::changes::{self, ChangeCollector, WindowChanges};
use super::checks::{check_publication, check_source, mark_for_others};
use super::comparison::ChainComparison;
use super::doubts::DoubtFinder;
use super::early_tables::{
    EarlyReads, EarlyTables, LateLog, copy_growing_tables, list_early_reads,
    list_usable_comparisons, make_missing_reads, write_early_copies,
};
use super::evidence::EvidenceReader;
use super::final_snapshot::DatabaseSnapshot;
use super::hold_guard::HoldGuard;
use super::lacking_kinds::LackingKinds;
use super::next_full::NextFullComparison;
use super::parent_chain::ParentChain;
use super::publishing::publish;
use super::range_reads::RangeReader;
use super::repairs::TableRepairs;
use super::resolution::ChangeResolver;
use super::retries::{AfterFailure, RetryPolicy};
use super::row_estimates::estimate_rows;
use super::scan::TableScanner;
use super::scan_results::ScanResults;
use super::slot_copy::SlotCopy;
use super::small_tables::ChangingRelations;
use super::source_database::SourceDatabase;
use super::unreadable_relations::UnreadableRelations;
use super::whole_tables::TableCopier;
use super::window::WindowStart;
use crate::notes;
use crate::plan::{LogPlan, ReadPurpose};
use crate::yielding::{Lookout, WorkSessions, YieldingWork};

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

/// How an attempt has ended, unless the attempt has failed.
enum AttemptOutcome {
    Settled(SettledDatabase),
    /// More tables must be copied, which needs another attempt under a newer snapshot.
    NeedsCopies,
}

/// Owns the state that outlasts an attempt, and lends each step the parts that the step needs.
struct Settler<'a> {
    source: &'a SourceDatabase<'a>,
    window: &'a WindowStart,
    scratch: &'a ScratchDir,
    guard: &'a HoldGuard<'a>,
    chain: &'a ParentChain<'a>,
    unreadable: &'a UnreadableRelations,
    slot_copy: &'a Mutex<Option<SlotCopy>>,
    early_reads: EarlyReads,
    changing: ChangingRelations,
    lacks: LackingKinds,
    repairs: TableRepairs<'a>,
    ranges: RangeReader<'a>,
    next_full: NextFullComparison<'a>,
}

/// Settles a database. `planned` are the relations whose spans were read.
pub(super) async fn settle_window(
    source: &SourceDatabase<'_>,
    window: &WindowStart,
    planned: &[Relation],
    writer: &mut dyn LayerWriter,
) -> Result<SettledDatabase, Fault> {
    let SourceDatabase { backup, plan, .. } = *source;
    let scratch = &source.member.scratch_dirs.take().await?;
    let guard = &HoldGuard::new(source);
    let chain = &ParentChain::new(source, scratch);
    let unreadable = &UnreadableRelations::new(window.bad_pages.clone());
    check_source(source, guard).await?;
    if let Some(log) = &plan.log
        && !log.continues
        && let Some(publication) = log.names.publication_for(log.plugin())
    {
        // The comment of the publication records the pages that earlier reads have found unreadable.
        unreadable.add_bad_pages(hold::take_bad_pages(&source.session, publication).await);
    }
    // The publication decides which tables the log covers, so it is updated before the final snapshot.
    publish(source, window).await?;
    // The lookout gives an attempt up when a statement of the application waits for that attempt.
    let lookout = Lookout::new(source.member);
    let work = YieldingWork {
        database: &plan.name,
        sessions: WorkSessions::Named(&source.session.info().application_name),
        is_cheap: false,
    };
    let mut early_reads = list_early_reads(backup, plan.database, planned).await?;
    let copier = TableCopier {
        source,
        guard,
        unreadable,
    };
    match Box::pin(copy_growing_tables(&copier, window, &lookout, work, writer)).await {
        Ok(copies) => early_reads.extend(copies),
        Err(fault) => tracing::info!(%fault, "tables without a key are left to the final snapshot"),
    }
    guard.check_not_given_up()?;
    // The failed reads are forgotten, because the final snapshot tries those relations again.
    unreadable.forget_current();
    let slot_copy = &Mutex::default();
    let mut settler = Settler {
        source,
        window,
        scratch,
        guard,
        chain,
        unreadable,
        slot_copy,
        early_reads,
        changing: ChangingRelations::default(),
        lacks: LackingKinds::default(),
        repairs: TableRepairs::new(&plan.name, &backup.notes),
        ranges: RangeReader::new(source, guard),
        next_full: NextFullComparison::new(source, guard, chain),
    };
    settler.repeat_attempts(&lookout, work, writer).await
}

impl<'a> Settler<'a> {
    async fn repeat_attempts(
        &mut self,
        lookout: &Lookout<'_>,
        work: YieldingWork<'_>,
        writer: &mut dyn LayerWriter,
    ) -> Result<SettledDatabase, Fault> {
        let source = self.source;
        let mut retries = RetryPolicy::default();
        loop {
            let reading = make_missing_reads(
                source,
                self.window,
                &self.early_reads,
                self.repairs.must_copy(),
            );
            let missing = Box::pin(reading).await?;
            self.early_reads.extend(missing);
            let attempt = Box::pin(self.settle_once(writer));
            let fault = match lookout.watch(work, attempt).await {
                Ok(AttemptOutcome::Settled(settled)) => return Ok(settled),
                // These attempts need no limit, because each leaves fewer tables to compare.
                Ok(AttemptOutcome::NeedsCopies) => {
                    self.unreadable.forget_current();
                    continue;
                }
                Err(fault) => fault,
            };
            self.guard.check_not_given_up()?;
            if Plugin::is_forbidden(&fault) {
                return Err(Plugin::explain_refusal(fault));
            }
            let (publication, _) = source.hold_names();
            check_publication(publication, &fault)?;
            let looks_like_damage =
                is_permanent_read_error(&fault) && !source.backup.notes.is_strict();
            match retries.count_failure(&fault, looks_like_damage) {
                AfterFailure::Retry => {}
                AfterFailure::Fail(code) => return Err(Fault { code, ..fault }),
            }
            source.backup.notes.add(format!(
                "database {}: the final step was retried with a later snapshot: {fault}",
                source.plan.name
            ));
            self.unreadable.prepare_retry();
            tokio::time::sleep(PAUSE).await;
            check_source(source, self.guard).await?;
        }
    }

    /// Tries to write the layer under one final snapshot.
    async fn settle_once(&mut self, writer: &mut dyn LayerWriter) -> Result<AttemptOutcome, Fault> {
        let Self {
            source,
            window,
            guard,
            unreadable,
            ..
        } = *self;
        let known_copies = self.repairs.must_copy().len();
        let mut log = self.read_log_so_far(writer).await?;
        let mut attempt = Attempt::begin(source, window, &mut self.changing, writer).await?;
        let (mut view, dump) =
            Box::pin(attempt.read_snapshot(log.as_mut(), &mut self.changing, writer)).await?;
        let schema = attempt.write_schema(dump.archive, writer).await?;
        let mut changes = None;
        let mut early_tables = EarlyTables::new();
        if let Some(log) = log {
            let resolving = Box::pin(self.resolve_changes(
                log.reader.log,
                log.collector,
                &mut view,
                &attempt.held,
                writer,
            ));
            changes = Some(resolving.await?);
            // A session that holds the snapshot may have been lost meanwhile. This call replaces such a session.
            attempt.keep_snapshot().await?;
            early_tables =
                Box::pin(attempt.finish_late_logs(log.reader, log.late_logs, &view, writer))
                    .await?;
        } else {
            attempt.keep_snapshot().await?;
        }
        attempt.report_omissions(&view, &mut self.lacks).await?;
        if let Some(changes) = &changes {
            // A replaced relation was dropped, or must be copied in full. Its size decides whether it is read early.
            view.measure(&source.session, &changes.replaced).await?;
            self.request_early_copies(&view, changes);
            if self.repairs.must_copy().len() > known_copies {
                return Ok(AttemptOutcome::NeedsCopies);
            }
            attempt
                .copy_replaced_tables(&mut view, changes, &mut self.changing, writer)
                .await?;
        }

        let mut catalog = attempt.build_catalog(&mut view, schema, changes.as_ref());
        catalog.schema_digest = dump.digest;
        let copier = TableCopier {
            source,
            guard,
            unreadable,
        };
        let mut read = attempt
            .copy_whole_tables(&copier, &mut view, &early_tables, &mut catalog, writer)
            .await?;
        read += attempt
            .write_last_objects(&mut self.lacks, &view, &mut catalog, writer)
            .await?;

        let mut net_rows = BTreeMap::new();
        if let Some(mut changes) = changes {
            // Scans and comparisons follow the copies, because a copied table may be truncated at any time.
            let mut scanner = TableScanner {
                source,
                window,
                guard,
                ranges: &mut self.ranges,
            };
            Box::pin(scanner.scan_doubted(
                &mut attempt.held,
                &view,
                &early_tables,
                &mut changes,
                &mut catalog,
                &mut self.repairs,
            ))
            .await?;
            if self.repairs.must_copy().len() > known_copies {
                return Ok(AttemptOutcome::NeedsCopies);
            }
            Box::pin(self.verify_chain(attempt, &mut view, &mut changes, &mut catalog)).await?;
            if self.repairs.must_copy().len() > known_copies {
                return Ok(AttemptOutcome::NeedsCopies);
            }
            Box::pin(write_early_copies(
                source,
                &view,
                &early_tables,
                &mut catalog,
                writer,
            ))
            .await?;
            self.repairs.record_differences(window, &mut catalog);
            net_rows = count_net_rows(&catalog, &changes);
            read += write_changed_rows(source, &view, changes, &mut catalog, writer).await?;
        } else {
            drop(attempt);
        }
        Box::pin(estimate_rows(source, window, &mut catalog, &net_rows)).await?;
        self.lacks.record_in(&mut catalog);
        Box::pin(mark_for_others(source, &catalog)).await?;
        writer.catalog(catalog.encode()?).await?;
        writer.advance(None, ByteCount(read)).await?;
        let settled = catalog.settled_as(&source.plan.name, |entry| {
            window.known.contains(&entry.layout.oid)
        });
        Ok(AttemptOutcome::Settled(settled))
    }

    /// Reads the changes that exist before the final snapshot. Returns `None` if the backup has no log.
    async fn read_log_so_far(
        &self,
        writer: &mut dyn LayerWriter,
    ) -> Result<Option<PendingLog<'a>>, Fault> {
        let Some(log) = &self.source.plan.log else {
            return Ok(None);
        };
        let reader = ChangeReader {
            source: self.source,
            log,
            guard: self.guard,
            unreadable: self.unreadable,
            slot_copy: self.slot_copy,
        };
        // An earlier attempt may have left a copy, which has moved on.
        self.slot_copy.lock().take();
        let layouts = self.window.list_layouts();
        let collector =
            Box::pin(reader.collect_changes_so_far(&layouts, self.scratch, writer)).await?;
        let late_logs = Box::pin(LateLog::begin_all(reader, &self.early_reads, writer)).await?;
        Ok(Some(PendingLog {
            reader,
            collector,
            late_logs,
        }))
    }

    /// Ends the fold, and finds the rows and relations that the changes do not make exact.
    async fn resolve_changes(
        &self,
        log: &LogPlan,
        collector: ChangeCollector,
        view: &mut DatabaseSnapshot,
        held: &HeldSnapshot,
        writer: &mut dyn LayerWriter,
    ) -> Result<WindowChanges, Fault> {
        let Self { source, window, .. } = *self;
        let (logged, mut history) = changes::end(source.env(), collector, writer).await?;
        view.identify(&mut history.unplanned);
        let finder = DoubtFinder {
            source,
            window,
            guard: self.guard,
            chain: self.chain,
        };
        let doubts = finder
            .find_doubts(log, self.repairs.must_copy(), &logged, &history, view)
            .await?;
        let resolver = ChangeResolver {
            source,
            window,
            scratch: self.scratch,
        };
        resolver.resolve(doubts, logged, history, view, held).await
    }

    /// Requests a copy of each large table whose logged changes have turned out to be unusable. The
    /// next attempt reads such tables before its snapshot.
    fn request_early_copies(&mut self, view: &DatabaseSnapshot, changes: &WindowChanges) {
        let limits = &self.source.member.limits;
        for layout in &view.relations {
            let purpose = self
                .early_reads
                .get(&layout.oid)
                .map(|read| read.plan.purpose);
            if changes.replaced.contains(&layout.oid)
                && layout.is_tracked()
                && view.total_bytes(layout) > limits.snapshot_bytes
                && purpose != Some(ReadPurpose::Copy)
                && self.unreadable.find_bad_page(layout.oid).is_none()
            {
                self.repairs.request_copy(layout.oid);
            }
        }
    }

    /// Sums tables on the server, releases the final snapshot, and then checks the chain against the scans
    /// and the sums. Requests a copy of each table that differs.
    async fn verify_chain(
        &mut self,
        mut attempt: Attempt<'_>,
        view: &mut DatabaseSnapshot,
        changes: &mut WindowChanges,
        catalog: &mut DatabaseCatalog,
    ) -> Result<(), Fault> {
        let Self {
            source,
            window,
            guard,
            chain,
            scratch,
            ..
        } = *self;
        let repairs = &mut self.repairs;
        let mut compared = list_usable_comparisons(&self.early_reads, view, changes, catalog);
        let mut reader = EvidenceReader {
            source,
            window,
            guard,
            ranges: &mut self.ranges,
        };
        let gathering = reader.gather_evidence(
            &mut attempt.held,
            view,
            catalog,
            &changes.touched,
            &compared,
        );
        let mut evidence = Box::pin(gathering).await?;
        drop(attempt);

        let scans = ScanResults {
            source,
            window,
            guard,
            chain,
            scratch,
        };
        Box::pin(scans.apply_scans(view, changes, catalog, repairs)).await?;

        let comparison = ChainComparison {
            source,
            window,
            guard,
            chain,
            view,
        };
        evidence.retain(|oid, _| !repairs.must_copy().contains(oid));
        Box::pin(comparison.compare(evidence, &changes.folded, catalog, repairs)).await?;
        compared.retain(|oid, _| !repairs.must_copy().contains(oid));
        Box::pin(comparison.compare_early(&compared, changes, catalog, repairs)).await?;

        // A key update that the log has missed leaves an extra row in the chain, so a count of rows reveals it.
        let balances = BalanceCheck {
            source,
            guard,
            chain,
            scratch,
        };
        Box::pin(balances.check_balances(changes, catalog, repairs)).await?;
        // A full has the server's own rows, so it can also check the followed chain that it ends.
        Box::pin(self.next_full.run_once(repairs)).await
    }
}

/// Returns the rows that the window has added to each followed table. A table that was scanned has changes
/// that the log did not count.
fn count_net_rows(catalog: &DatabaseCatalog, changes: &WindowChanges) -> BTreeMap<Oid, i64> {
    let followed = catalog.relations.iter().filter(|entry| entry.is_followed());
    followed
        .map(|entry| entry.layout.oid)
        .map(|oid| (oid, changes.rest.tally(oid).net_rows))
        .collect()
}

/// Writes the changed rows, which needs no snapshot. Returns their bytes.
async fn write_changed_rows(
    source: &SourceDatabase<'_>,
    view: &DatabaseSnapshot,
    changes: WindowChanges,
    catalog: &mut DatabaseCatalog,
    writer: &mut dyn LayerWriter,
) -> Result<u64, Fault> {
    let backup = source.backup;
    notes::replaced(
        backup,
        &source.plan.name,
        &view.relations,
        &changes.replaced,
    );
    backup.steps.begin("writing the rows that changed", 0, 0);
    let bytes = changes::write(source.env(), backup.part_size.0, changes, catalog, writer).await?;
    // The page ranges of a table that nobody wrote to are the server's own rows.
    let end = catalog.layer_end();
    for entry in &mut catalog.relations {
        let is_unchanged =
            entry.truncated.is_none() && entry.changes.is_none_or(|changes| changes.rows == 0);
        if entry.content == Content::Base && is_unchanged {
            entry.equal = Some(end);
        }
    }
    Ok(bytes)
}
