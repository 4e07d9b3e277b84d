//! Decides why a standby is missing: either its server has lost it, or somebody has dropped or
//! promoted it.

use holdfast_env::Env;
use holdfast_source::{LoggedRestore, LoggedSource, StandbyName, StandbyServer};
use holdfast_types::Fault;
use std::time::Duration;

/// The last time that this task has found the standby on its server.
#[derive(Debug, Clone, Copy)]
struct Sighting {
    server_id: Option<u64>,
    /// On the monotonic clock.
    at: Duration,
}

/// A task's observations of the server that had its standby.
#[derive(Debug, Clone, Copy)]
struct Evidence {
    server_id: Option<u64>,
    /// The time since the standby was last found. `None` if this task has never found it.
    unseen_for: Option<Duration>,
    job_age: Duration,
}

/// Decides whether a server that lacks the standby has lost it. An unclear case counts as a loss,
/// because an unwanted standby does less harm than a missing standby.
fn has_lost_standby(server: &StandbyServer, evidence: Evidence) -> bool {
    let is_other_server = match (evidence.server_id, server.id) {
        (Some(before), Some(now)) => before != now,
        _ => server.age.is_some_and(|age| age < evidence.job_age),
    };
    // A server that starts from an image or a snapshot keeps its id.
    let has_run_since = evidence
        .unseen_for
        .is_some_and(|time| server.uptime >= time);
    match server.name {
        _ if server.has_loaded_database => false,
        StandbyName::Free | StandbyName::EmptyDatabase => is_other_server || !has_run_since,
        StandbyName::Taken => is_other_server,
    }
}

/// Watches the server of a job's standby.
pub(super) struct ServerWatch<'a> {
    env: &'a Env,
    source: &'a dyn LoggedSource,
    restore: &'a LoggedRestore,
    last: Option<Sighting>,
}

impl<'a> ServerWatch<'a> {
    pub(super) fn new(
        env: &'a Env,
        source: &'a dyn LoggedSource,
        restore: &'a LoggedRestore,
    ) -> Self {
        Self {
            env,
            source,
            restore,
            last: None,
        }
    }

    /// Records that the standby was just found. At first, and after an error, the server `may_be_new`.
    pub(super) async fn note_standby(&mut self, may_be_new: bool) -> Result<(), Fault> {
        let at = self.env.clock.monotonic();
        let server_id = match self.last {
            Some(last) if !may_be_new => last.server_id,
            _ => self.inspect().await?.and_then(|server| server.id),
        };
        self.last = Some(Sighting { server_id, at });
        Ok(())
    }

    /// Returns whether the server has lost the standby, given that no step finds it there.
    pub(super) async fn has_lost_standby(&self) -> Result<bool, Fault> {
        let Some(server) = self.inspect().await? else {
            return Ok(false);
        };
        let clock = &self.env.clock;
        let evidence = Evidence {
            server_id: self.last.and_then(|last| last.server_id),
            unseen_for: self
                .last
                .map(|last| clock.monotonic().saturating_sub(last.at)),
            job_age: clock.now().since(self.restore.job.drawn_at()).into(),
        };
        Ok(has_lost_standby(&server, evidence))
    }

    async fn inspect(&self) -> Result<Option<StandbyServer>, Fault> {
        self.source.inspect_standby_server(self.restore).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use StandbyName::{EmptyDatabase, Free, Taken};

    #[test]
    fn only_a_server_that_has_run_all_along_has_dropped_its_standby() {
        let seconds = Duration::from_secs;
        let seen = Evidence {
            server_id: Some(1),
            unseen_for: Some(seconds(10)),
            job_age: seconds(100),
        };
        let unseen = Evidence {
            server_id: None,
            unseen_for: None,
            ..seen
        };
        let without_id = Evidence {
            server_id: None,
            ..seen
        };
        // The server's id, age and uptime.
        let same = (Some(1), Some(900), 800);
        let restarted = (Some(1), Some(900), 5);
        let new = (Some(2), Some(5), 5);
        let other = (Some(2), Some(900), 800);
        for (case, (id, age, uptime), name, evidence, is_lost) in [
            ("dropped", same, Free, seen, false),
            ("promoted", same, Taken, seen, false),
            ("promoted without tables", same, EmptyDatabase, seen, false),
            ("promoted and restarted", restarted, Taken, seen, false),
            ("promoted while no worker ran", same, Taken, unseen, false),
            (
                "dropped at a provider",
                (None, None, 800),
                Free,
                without_id,
                false,
            ),
            ("emptied", new, Free, seen, true),
            (
                "emptied, with its first database",
                new,
                EmptyDatabase,
                seen,
                true,
            ),
            ("emptied, with a script's tables", new, Taken, seen, true),
            ("the same while no worker ran", new, Taken, unseen, true),
            ("started from a snapshot", restarted, Free, seen, true),
            ("another server has the address", other, Free, seen, true),
            ("gone while no worker ran", same, Free, unseen, true),
            (
                "emptied at a provider",
                (None, None, 5),
                Free,
                without_id,
                true,
            ),
        ] {
            let mut server = StandbyServer {
                id,
                age: age.map(seconds),
                uptime: seconds(uptime),
                name,
                has_loaded_database: false,
            };
            assert_eq!(has_lost_standby(&server, evidence), is_lost, "{case}");
            server.has_loaded_database = true;
            assert!(!has_lost_standby(&server, evidence), "{case}");
        }
    }
}
