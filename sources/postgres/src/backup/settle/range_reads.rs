//! Reads a table under the final snapshot without storing it. Each page range has its own transaction,
//! so the table is only locked for a moment.

use bytes::Bytes;
use futures::TryStreamExt;
use holdfast_types::Fault;

use super::SettleContext;
use super::final_snapshot::DatabaseSnapshot;
use crate::log::pages::{self, PageRange, lock_unchanged};
use crate::log::snapshot::{HeldSnapshot, import};
use crate::server::copy::CopyBlocks;
use crate::server::identifier::Spelling;
use crate::server::layout::Layout;

/// Takes what a statement gives of a table.
pub(super) trait RangeSink: Send + 'static {
    /// Returns the `COPY` statement for one range.
    fn statement(&self, range: PageRange, spelling: Spelling) -> String;

    /// Takes whole rows. Blocking.
    fn take(&mut self, rows: &Bytes) -> Result<(), Fault>;
}

/// How long a read waits for its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    /// The layer needs the rows, so it waits as for a copy.
    Required,
    /// It gives up after a moment.
    Optional,
}

impl SettleContext<'_> {
    pub(super) async fn read_ranges<S: RangeSink>(
        &self,
        held: &mut HeldSnapshot,
        view: &DatabaseSnapshot,
        layout: &Layout,
        need: Need,
        mut sink: S,
    ) -> Result<S, Fault> {
        let env = &self.member.env;
        let (heap, total) = view.sizes.get(&layout.oid).copied().unwrap_or_default();
        let session = self.member.data(&self.plan.name).await?;
        for range in pages::plan(heap, total, view.page_bytes) {
            import(&session, held.id()?).await?;
            if need == Need::Optional {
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
            self.member.throttle.pass(bytes).await;
            self.backup.steps.moved(bytes);
            self.check_wal_budget().await?;
            held.keep(env, &self.dsn).await?;
        }
        self.member.idle.give_back(session);
        Ok(sink)
    }
}
