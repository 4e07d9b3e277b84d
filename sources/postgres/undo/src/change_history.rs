//! Offers the lists of changes and the undo to workers and commands.

use async_trait::async_trait;
use holdfast_env::Env;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_history::{listing, row_versions};
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_state::moment::ChainReader;
use holdfast_source::{ChangeHistory, LayerReader, LogReader, Notes, Steps};
use holdfast_types::changes::{ChangeFilter, ChangeList, RowHistory, RowQuery};
use holdfast_types::undo::{PlanExtras, Undo, UndoPlan};
use holdfast_types::{Fault, RowCount};
use std::sync::Arc;
use std::time::Duration;

use crate::PreparedUndo;
use crate::planned_undos::{PlannedUndos, UndoInputs};
use crate::preparation::UndoRequest;

/// How long an undo waits for the log to reach the end of its period, or for a complete point.
const MAX_LOG_WAIT: Duration = Duration::from_secs(20);
const LOG_POLL: Duration = Duration::from_secs(1);

/// Reads the changes of one server from a chain.
#[derive(Debug)]
pub struct PostgresHistory {
    env: Env,
    /// `None` if there is only the collection.
    server: Option<Dsn>,
    scratch_dirs: Arc<ScratchDirs>,
    planned: PlannedUndos,
}

impl PostgresHistory {
    /// Creates a reader. Rows that do not fit in memory go into `scratch_dirs`.
    #[must_use]
    pub fn new(
        env: Env,
        server: Option<Dsn>,
        scratch_dirs: Arc<ScratchDirs>,
        planned: PlannedUndos,
    ) -> Self {
        Self {
            env,
            server,
            scratch_dirs,
            planned,
        }
    }

    fn chain<'a>(
        &'a self,
        layer_reader: &'a dyn LayerReader,
        log: Option<&'a dyn LogReader>,
    ) -> Result<ChainReader<'a>, Fault> {
        let log = log.ok_or_else(|| Fault::internal("the chain has no layers"))?;
        Ok(ChainReader {
            layer_reader,
            log,
            scratch_dirs: &self.scratch_dirs,
        })
    }

    fn require_server(&self) -> Result<&Dsn, Fault> {
        let server = self.server.as_ref();
        server.ok_or_else(|| Fault::invalid("an undo needs the live server"))
    }

    async fn prepare(
        &self,
        undo: &Undo,
        chains: &[Arc<dyn LayerReader>],
        steps: &Steps,
    ) -> Result<PreparedUndo, Fault> {
        let server = self.require_server()?;
        let logs: Vec<_> = chains.iter().map(|reader| reader.whole_log()).collect();
        let began = self.env.clock.now();
        let deadline = self.env.clock.monotonic() + MAX_LOG_WAIT;
        loop {
            let mut opened = Vec::new();
            for (layer_reader, log) in chains.iter().zip(&logs) {
                let chain = self.chain(layer_reader.as_ref(), log.as_deref())?;
                opened.push(DatabaseHistory::open_all(chain, &undo.scope).await?);
            }
            // A period may end now, which the collected log has yet to reach.
            let until = undo.scope.until;
            let databases = || opened.iter().flatten();
            let is_reached = |own: &DatabaseHistory<'_>| {
                databases().any(|database| database.id == own.id && until <= database.kept_until())
            };
            let is_awaited =
                databases().any(|database| database.will_reach(until) && !is_reached(database));
            let is_behind = undo.commit.is_none() && is_awaited;
            let has_time = self.env.clock.monotonic() < deadline;
            if !(is_behind && has_time) {
                let now = self.env.clock.now();
                let request = UndoRequest {
                    env: &self.env,
                    server,
                    undo,
                    steps,
                    began,
                    may_await_point: has_time && databases().any(|own| own.will_reach(now)),
                };
                if let Some(prepared) = Box::pin(PreparedUndo::new(request, &opened)).await? {
                    return Ok(prepared);
                }
            }
            tokio::time::sleep(LOG_POLL).await;
        }
    }
}

#[async_trait]
impl ChangeHistory for PostgresHistory {
    async fn list(
        &self,
        filter: &ChangeFilter,
        layer_reader: &dyn LayerReader,
    ) -> Result<ChangeList, Fault> {
        let log = layer_reader.whole_log();
        let databases =
            DatabaseHistory::open_all(self.chain(layer_reader, log.as_deref())?, &filter.scope)
                .await?;
        Box::pin(listing::list(&databases, filter, self.server.as_ref())).await
    }

    async fn show_row(
        &self,
        query: &RowQuery,
        layer_reader: &dyn LayerReader,
    ) -> Result<RowHistory, Fault> {
        let log = layer_reader.whole_log();
        let databases =
            DatabaseHistory::open_all(self.chain(layer_reader, log.as_deref())?, &query.scope)
                .await
                .map_err(row_versions::as_loss)?;
        Box::pin(row_versions::find(
            &self.env,
            self.server.as_ref(),
            &databases,
            query,
        ))
        .await
    }

    async fn plan_undo(
        &self,
        undo: &Undo,
        extras: PlanExtras,
        chains: &[Arc<dyn LayerReader>],
    ) -> Result<UndoPlan, Fault> {
        let mut prepared = self.prepare(undo, chains, &Steps::default()).await?;
        let plan = Box::pin(prepared.plan(extras)).await?;
        let inputs = UndoInputs::read(undo, self.require_server()?, chains).await?;
        self.planned.keep(inputs, prepared);
        Ok(plan)
    }

    async fn undo(
        &self,
        undo: &Undo,
        accept: &[String],
        chains: &[Arc<dyn LayerReader>],
        notes: &Notes,
        steps: &Steps,
    ) -> Result<RowCount, Fault> {
        let inputs = UndoInputs::read(undo, self.require_server()?, chains).await?;
        let mut planned = self.planned.take(&inputs);
        if let Some(prepared) = &mut planned
            && prepared.session.join_current_lease().await.is_err()
        {
            planned = None;
        }
        let prepared = match planned {
            Some(prepared) => prepared,
            None => self.prepare(undo, chains, steps).await?,
        };
        let newest = chains
            .last()
            .ok_or_else(|| Fault::internal("the undo has no chain"))?;
        Box::pin(prepared.apply(accept, newest.as_ref(), notes, steps)).await
    }
}
