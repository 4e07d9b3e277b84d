//! The user who keeps a standby while faults occur, and promotes it afterwards.

use holdfast_client::{ControlApi, v1};
use holdfast_types::Timestamp;
use std::time::Duration;

use crate::bank::DATABASE;
use crate::model::STANDBY;
use crate::oracle::{is_terminal, judge};
use crate::outcome::Failure;
use crate::places::{LOG_COLLECTION, LOG_SPARE};
use crate::scenario::Scenario;
use crate::script::{Script, surely};
use crate::stage::Stage;

/// It is longer than the watcher's, so that the oracle has usually seen the last job.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

fn describe_restore() -> v1::SubmitRestoreRequest {
    v1::SubmitRestoreRequest {
        from: LOG_COLLECTION.to_owned(),
        into_source: LOG_SPARE.to_owned(),
        target: Some(v1::Target {
            databases: vec![DATABASE.to_owned()],
            tables: Vec::new(),
        }),
        new_db_name: STANDBY.to_owned(),
        ..v1::SubmitRestoreRequest::default()
    }
}

impl Script {
    pub(crate) fn has_standby(&self) -> bool {
        self.config.scenario == Some(Scenario::Standby)
    }

    fn list_keepers(&self) -> Vec<v1::Job> {
        self.oracle
            .jobs()
            .into_iter()
            .filter(|job| job.standby.is_some())
            .collect()
    }

    /// Adds the standby again if an operator has cancelled its newest job, and waits a while.
    async fn look_after_standby(&self) -> Result<(), Failure> {
        if self.list_keepers().last().is_none_or(is_terminal) {
            let request = v1::CreateStandbyRequest {
                restore: Some(describe_restore()),
                ..v1::CreateStandbyRequest::default()
            };
            if let Err(fault) = self.client.create_standby(request).await {
                judge(&fault)?;
            }
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
        Ok(())
    }

    pub(crate) async fn keep_standby(&self) -> Result<(), Failure> {
        while self.has_standby() && self.progress.stage() == Stage::Chaos {
            self.look_after_standby().await?;
        }
        Ok(())
    }

    /// Waits until the standby has passed a time by itself, and promotes it. All its jobs must then end.
    pub(crate) async fn promote_standby(&self, time: Timestamp) -> Result<(), Failure> {
        let read_time = |job: v1::Job| job.standby?.status?.as_of.parse::<Timestamp>().ok();
        while self
            .list_keepers()
            .into_iter()
            .filter_map(read_time)
            .all(|reached| reached < time)
        {
            self.progress.doing(format!(
                "the standby is behind: {}",
                self.oracle.unfinished()
            ));
            self.look_after_standby().await?;
        }
        let request = v1::SubmitRestoreRequest {
            request_key: "promotion".to_owned(),
            // The source stays in service.
            options: Some(v1::JobOptions {
                given: vec![v1::JobOption {
                    name: "accept".to_owned(),
                    values: vec![holdfast_types::standby::OLD_OPEN.to_owned()],
                }],
            }),
            ..describe_restore()
        };
        let job = surely(|| self.client.promote_standby(request.clone()))
            .await?
            .job;
        self.succeed(job, "the promotion").await?;
        for keeper in self.list_keepers().iter().filter(|job| !is_terminal(job)) {
            self.succeed(keeper.id, "a job of the promoted standby")
                .await?;
        }
        Ok(())
    }
}
