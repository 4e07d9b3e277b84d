//! Reads a table under the final snapshot without storing it. Each page range has its own transaction,
//! so the table is only locked for a moment.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_postgres_log::pages::{self, PageRange, lock_unchanged};
use holdfast_postgres_log::snapshot::{HeldSnapshot, import};
use holdfast_postgres_server::copy::CopyBlocks;
use holdfast_postgres_server::identifier::Spelling;
use holdfast_postgres_server::layout::Layout;
use holdfast_types::Fault;
use std::pin::pin;
use std::time::Duration;
use tokio::time::timeout;

use super::final_snapshot::DatabaseSnapshot;
use super::hold_guard::HoldGuard;
use super::source_database::SourceDatabase;

/// The interval between two looks for waiting statements, while a read is throttled.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// Selects a row if a statement waits for the end of a transaction of this application.
const AWAITED: &str = "
SELECT FROM pg_catalog.pg_locks l, pg_catalog.unnest(pg_catalog.pg_blocking_pids(l.pid)) AS b(pid),
    pg_catalog.pg_stat_get_activity(b.pid) a JOIN pg_catalog.pg_database d ON d.oid = a.datid
WHERE NOT l.granted AND l.locktype = 'virtualxid' AND d.datname = pg_catalog.current_database()
  AND a.application_name = pg_catalog.current_setting('application_name')";

/// Chooses the statement that reads a table, and receives the rows of that statement.
pub(super) trait RangeSink: Send + 'static {
    /// Whether the server sends all that it reads. Otherwise the throttle counts the pages.
    const HAS_WHOLE_ROWS: bool = true;

    /// Returns the `COPY` statement for one range.
    fn statement(&self, range: PageRange, spelling: Spelling) -> String;

    /// Takes whole rows. Blocking.
    fn take(&mut self, rows: &Bytes) -> Result<(), Fault>;
}

/// How long a read waits for its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadPatience {
    /// The layer needs the rows, so it waits as for a copy.
    Required,
    /// The read waits only briefly for its lock, and ends as soon as a statement waits for the
    /// snapshot.
    Optional,
}

/// Reads tables for scans and for comparisons.
pub(super) struct RangeReader<'a> {
    source: &'a SourceDatabase<'a>,
    guard: &'a HoldGuard<'a>,
    is_awaited: bool,
}

impl<'a> RangeReader<'a> {
    pub(super) fn new(source: &'a SourceDatabase<'a>, guard: &'a HoldGuard<'a>) -> Self {
        Self {
            source,
            guard,
            is_awaited: false,
        }
    }

    /// Whether a statement has waited for a final snapshot. Nothing optional is read after that.
    pub(super) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Passes all rows of a table to `sink`.
    pub(super) async fn read_ranges<S: RangeSink>(
        &mut self,
        held: &mut HeldSnapshot,
        view: &DatabaseSnapshot,
        layout: &Layout,
        need: ReadPatience,
        mut sink: S,
    ) -> Result<S, Fault> {
        let env = self.source.env();
        let (heap, total) = view.sizes.get(&layout.oid).copied().unwrap_or_default();
        let session = self.source.open_data_session().await?;
        let ranges = pages::plan(heap, total, view.page_bytes);
        let heap_per_range = heap / ranges.len() as u64;
        for range in ranges {
            if need == ReadPatience::Optional {
                self.check_nobody_waits().await?;
            }
            import(&session, held.id()?).await?;
            if need == ReadPatience::Optional {
                session.execute(&session.wait_briefly()).await?;
            }
            lock_unchanged(&session, layout).await?;
            let mut received = session
                .copy_out_blocks(&sink.statement(range, session.spelling()))
                .await?;
            let mut blocks = CopyBlocks::default();
            let mut bytes = 0;
            while let Some(block) = received.try_next().await? {
                bytes += block.len() as u64;
                if let Some(rows) = blocks.feed(block)? {
                    sink = env
                        .blocking(move || sink.take(&rows).map(|()| sink))
                        .await?;
                }
            }
            drop(received);
            if let Some(rows) = blocks.finish()? {
                sink = env
                    .blocking(move || sink.take(&rows).map(|()| sink))
                    .await?;
            }
            session.execute("COMMIT").await?;
            // The limit on the rate must not prolong the lock.
            let counted = if S::HAS_WHOLE_ROWS {
                bytes
            } else {
                bytes.max(heap_per_range)
            };
            self.pass_throttle(counted, need).await?;
            self.source.backup.steps.moved(bytes);
            self.guard.check_wal_budget().await?;
            held.keep(env, &self.source.dsn).await?;
        }
        self.source.member.idle.give_back(session);
        Ok(sink)
    }

    /// Waits for the limit on the rate. An optional read gives up if that keeps a statement waiting.
    pub(super) async fn pass_throttle(
        &mut self,
        bytes: u64,
        need: ReadPatience,
    ) -> Result<(), Fault> {
        let mut passing = pin!(self.source.member.throttle.pass(bytes));
        while timeout(LOOK_INTERVAL, &mut passing).await.is_err() {
            if need == ReadPatience::Optional {
                self.check_nobody_waits().await?;
            }
        }
        Ok(())
    }

    /// Fails once a statement has waited for the final snapshot, as `CREATE INDEX CONCURRENTLY` does.
    pub(super) async fn check_nobody_waits(&mut self) -> Result<(), Fault> {
        if !self.is_awaited {
            let waiting = self.source.session.query(AWAITED, &[]).await?;
            self.is_awaited = !waiting.is_empty();
        }
        if self.is_awaited {
            return Err(Fault::unavailable(
                "a statement of the application waits for the snapshot",
            ));
        }
        Ok(())
    }
}
