//! The model's standby. As in production, its position changes with its rows, and names the job that keeps it.

use holdfast_postgres::server::layout::WalPosition;
use holdfast_source::{LayerReader, LoggedRestore, StandbyState, StandbyStep};
use holdfast_types::{ErrorCode, Fault, JobId, Position, Timestamp};
use std::sync::Arc;

use super::client::ModelClient;
use super::merge::{RestoreLayers, load};
use super::rows::ModelRows;
use crate::mutant::Mutant;

/// The name of the only standby.
pub(crate) const STANDBY: &str = "standby";

/// After so many steps, a standby asks for a rebuild.
const STEPS_PER_BUILD: usize = 4;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct StandbyPosition {
    job: JobId,
    pub(crate) end: WalPosition,
    time: Timestamp,
    is_outdated: bool,
    pub(crate) is_promoted: bool,
}

/// A step that has committed.
#[derive(Debug, Clone)]
pub(crate) struct TakenStep {
    pub(crate) job: JobId,
    pub(crate) start: WalPosition,
    pub(crate) end: WalPosition,
    pub(crate) rows: Arc<ModelRows>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ModelStandby {
    pub(crate) position: StandbyPosition,
    pub(crate) steps: Vec<TakenStep>,
}

fn find_time(restore: &LoggedRestore, layer_reader: &dyn LayerReader) -> Timestamp {
    let layer_end = layer_reader.named_end(layer_reader.layers().saturating_sub(1));
    restore
        .as_of
        .and_then(Position::time)
        .or(layer_end)
        .unwrap_or_default()
}

impl ModelClient {
    async fn change_standby<T>(
        &self,
        change: impl FnOnce(&mut ModelStandby) -> T,
    ) -> Result<T, Fault> {
        self.server.gate().await?;
        let result = self
            .server
            .with_database(STANDBY, |database| change(&mut database.standby));
        // The answer may be lost.
        self.server.gate().await.map(|()| result)
    }

    /// Moves the standby from `old` to a state, unless that is earlier. Then it gets the rest of `new`.
    async fn take_step(
        &self,
        old: StandbyPosition,
        mut new: StandbyPosition,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<StandbyPosition, Fault> {
        let chain = RestoreLayers::read(self, restore, layer_reader).await?;
        let mut rows = ModelRows::new();
        for layout in chain.tables() {
            rows.insert(layout.oid, load(self, &chain, layout, layer_reader).await?);
        }
        new.end = old.end.max(chain.end());
        new.time = old.time.max(find_time(restore, layer_reader));
        let skips = old.job != restore.job
            && old.end > WalPosition::ZERO
            && self.is(Mutant::StandbySkipsStep);
        let committing = self.change_standby(|standby| {
            if standby.position != old {
                return Err(Fault::unavailable(
                    "another process has changed the standby",
                ));
            }
            if new.end > old.end && !skips {
                standby.steps.push(TakenStep {
                    job: restore.job,
                    start: old.end,
                    end: new.end,
                    rows: Arc::new(rows),
                });
                new.is_outdated = standby.steps.len().is_multiple_of(STEPS_PER_BUILD);
            }
            standby.position = new;
            Ok(new)
        });
        committing.await?
    }

    /// Builds the standby, takes it over, or promotes it.
    pub(super) async fn finish_standby(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let old = self.change_standby(|standby| standby.position).await?;
        let is_promoted = restore.purpose.promotion().is_some();
        if old.is_promoted || !is_promoted && old.job >= restore.job {
            return Ok(());
        }
        if is_promoted && find_time(restore, layer_reader) < old.time {
            return Err(Fault::new(
                ErrorCode::NotCovered,
                "the standby has passed that time",
            ));
        }
        let new = StandbyPosition {
            job: restore.job,
            is_outdated: false,
            is_promoted,
            ..old
        };
        self.take_step(old, new, restore, layer_reader)
            .await
            .map(drop)
    }

    pub(super) async fn move_standby(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<StandbyStep, Fault> {
        let mut position = self.change_standby(|standby| standby.position).await?;
        if position.is_promoted {
            return Ok(StandbyStep::Promoted);
        }
        if position.job != restore.job {
            return Ok(StandbyStep::TakenOver(position.job));
        }
        if !position.is_outdated && find_time(restore, layer_reader) > position.time {
            position = self
                .take_step(position, position, restore, layer_reader)
                .await?;
        }
        Ok(StandbyStep::Kept(StandbyState {
            as_of: position.time,
            compared_at: position.time,
            is_outdated: position.is_outdated,
            blocker: None,
            is_awaited: false,
        }))
    }

    pub(super) async fn find_later_time(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
    ) -> Result<Option<Timestamp>, Fault> {
        let time = self.change_standby(|standby| standby.position.time).await?;
        Ok((time > find_time(restore, layer_reader)).then_some(time))
    }
}
