//! Checks that an unprotected source is never green, and gets an alert. Except in the scenario
//! `unprotected`, these checks make no request while all sources may be protected.

use holdfast_client::{ClientOptions, ControlApi, GrpcClient, Health, v1};
use holdfast_types::Timestamp;
use std::time::Duration;

use crate::oracle::judge;
use crate::outcome::Failure;
use crate::places::{
    COLLECTION, LOG_COLLECTION, LOG_SOURCE, LOG_TIMETABLE, SOURCE, TIMETABLE, coordinator_address,
};
use crate::protection::ProtectionRecord;
use crate::scenario::Scenario;
use crate::script::Script;
use crate::stage::Stage;
use crate::trace;

const NEVER_GREEN: &str = "no coordinator says that all is well while a source is unprotected";
const ALERTED: &str = "a leader that works opens a notification for an unprotected source";

/// Each source that is backed up, with its collections.
const SOURCES: [(&str, [&str; 2]); 2] = [
    (SOURCE, [COLLECTION, TIMETABLE]),
    (LOG_SOURCE, [LOG_COLLECTION, LOG_TIMETABLE]),
];

const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The time in which a leader that works answers a request.
const ANSWER_TIME: Duration = Duration::from_secs(2);
/// The time until an alert. After a slow round, the leader pauses for up to 20 seconds.
const ALERT_GRACE: Duration = Duration::from_secs(25);
/// The time for which a new leader waits for reports.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(30);

impl Script {
    /// Checks D11 and D12 until the audit begins.
    pub(crate) async fn check_health(&self) -> Result<(), Failure> {
        if self.config.follows {
            tokio::try_join!(self.check_answers(), self.check_alerts())?;
        }
        Ok(())
    }

    /// Returns each source that is surely unprotected, with the time at which that began.
    fn list_unprotected(&self) -> Vec<(&'static str, Duration)> {
        let mut unprotected = Vec::new();
        for (source, collections) in SOURCES {
            if let Some(stored) = self.sim_store.find_last_progress(&collections)
                && let Some(deadline) = self
                    .steps
                    .protection(|record| record.find_deadline(source, stored))
                && deadline < trace::now()
            {
                unprotected.push((source, deadline));
            }
        }
        unprotected
    }

    /// Asks the coordinators in turn.
    async fn check_answers(&self) -> Result<(), Failure> {
        let asks_always = self.config.scenario == Some(Scenario::Unprotected);
        let count = self.config.coordinators + self.config.spares;
        let mut node = 0;
        while self.progress.stage() < Stage::Audit {
            if asks_always || !self.list_unprotected().is_empty() {
                node = node % count + 1;
                self.check_answer(node).await?;
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        Ok(())
    }

    async fn check_answer(&self, node: u64) -> Result<(), Failure> {
        let options = ClientOptions {
            patience: ANSWER_TIME,
            ..ClientOptions::default()
        };
        let client = GrpcClient::new(self.env.clone(), &[coordinator_address(node)], options);
        let client = client.map_err(Failure::harness)?;
        let asked = trace::now();
        let health = match Health::ask(&client, v1::ListJobsRequest::default()).await {
            Ok(health) => health,
            Err(fault) => return judge(&fault),
        };
        let now = self.env.clock.now();
        if is_green(&health, LOG_SOURCE, now) {
            self.progress.mark("green answers");
        }
        for (source, since) in self.list_unprotected() {
            if since > asked {
                continue;
            }
            self.progress.mark("answers while unprotected");
            if is_green(&health, source, now) {
                let seen = format!(
                    "coordinator {node} is green at {asked:?}, and {source} is unprotected since {since:?}"
                );
                return Err(Failure::safety("D11", NEVER_GREEN, seen));
            }
        }
        Ok(())
    }

    async fn check_alerts(&self) -> Result<(), Failure> {
        // Since when a leader has accepted every change in time.
        let mut working_since = trace::now();
        while self.progress.stage() < Stage::Audit {
            if self.list_unprotected().is_empty() || !self.put_channel().await? {
                working_since = trace::now() + LOOK_INTERVAL;
            }
            for (source, since) in self.list_unprotected() {
                let settled =
                    self.steps.protection(ProtectionRecord::term_since) + NEW_LEADER_GRACE;
                let due = since.max(working_since).max(settled) + ALERT_GRACE;
                if trace::now() < due {
                    continue;
                }
                self.progress.mark("alerts due");
                if !self.steps.protection(|record| record.has_alert(source)) {
                    let seen = format!("{source} is unprotected since {since:?}, without an alert");
                    return Err(Failure::safety("D12", ALERTED, seen));
                }
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        Ok(())
    }

    /// Gives the cluster a channel, without which it opens no notification. Returns whether a leader
    /// has committed that in time. Simulated coordinators deliver nothing.
    async fn put_channel(&self) -> Result<bool, Failure> {
        let request = v1::PutChannelRequest {
            name: "pager".to_owned(),
            kind: "slack".to_owned(),
            url: "https://chat.example/hook".to_owned(),
            replace: true,
            ..v1::PutChannelRequest::default()
        };
        match tokio::time::timeout(ANSWER_TIME, self.client.put_channel(request)).await {
            Ok(Ok(_)) => Ok(true),
            Ok(Err(fault)) => judge(&fault).map(|()| false),
            Err(_) => Ok(false),
        }
    }
}

/// Returns whether all is well, apart from the other sources and the channel. Their problems would
/// hide a wrong answer.
fn is_green(health: &Health, source: &str, now: Timestamp) -> bool {
    let mut health = health.clone();
    health.sources.retain(|other| other.name == source);
    health
        .schedules
        .retain(|schedule| schedule.source == source);
    health.status.holds.retain(|hold| hold.source == source);
    health.status.notification_channels.clear();
    if let Some(jobs) = &mut health.jobs {
        jobs.retain(|job| job.source == source);
    }
    health.problems(now, None).is_empty()
}
