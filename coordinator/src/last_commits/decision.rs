//! Decides what happens to a request for the newest state of a database whose log has not reached the present.

use holdfast_types::{Fault, JobId, LogRemainder, Shortfall};

/// What is known of a database's follower.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FollowerState {
    /// A job of this cluster follows it, and reports no error.
    Running(JobId),
    /// Such a job reports this error, which may pass.
    Failing(JobId, String),
    Paused(JobId),
    /// No job follows it, although the schedule with this label has a recovery point.
    Missing(String),
    /// Another process has marked the chain as followed.
    Foreign,
    /// Another process has followed it, and has stopped.
    Stopped,
}

/// What a database's server says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ServerAnswer {
    Remainder(LogRemainder),
    /// The server does not answer.
    Lost(Fault),
    /// The server has refused the question.
    Refused(Fault),
    /// This cluster knows no address of the server.
    Unknown,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// No further commit can be had, or none is missing.
    GoOn,
    /// The follower may still deliver. If it does not, this is the lack.
    Wait(Lack),
    End(Lack),
}

/// What a log lacks that has not reached the present.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Lack {
    Rows(Shortfall),
    /// No row is missing, but only a backup can show what else has changed. If the server has shown a later
    /// definition, a request without that backup has the shortfall.
    Backup(Option<Shortfall>),
}

pub(super) fn decide(database: &str, follower: &FollowerState, answer: &ServerAnswer) -> Decision {
    use FollowerState::{Failing, Foreign, Missing, Paused, Running, Stopped};
    let is_own = !matches!(follower, Foreign | Stopped);
    let lack = match answer {
        ServerAnswer::Remainder(LogRemainder::Replaced) if is_own => {
            return Decision::End(Lack::Rows(Shortfall::new(
                Shortfall::LAST_COMMITS,
                format!("database {database} was replaced by one that no backup has yet"),
                "name a time to get the former database, or take a backup with `holdfast schedule run`",
            )));
        }
        ServerAnswer::Remainder(LogRemainder::Commits) => {
            "has commits that the collection lacks".to_owned()
        }
        ServerAnswer::Remainder(LogRemainder::Definitions) => {
            "has a migration or a large object that the collection lacks".to_owned()
        }
        ServerAnswer::Remainder(LogRemainder::NoHold) if is_own => {
            "has no replication slot any more, so the collection lacks its last commits".to_owned()
        }
        ServerAnswer::Remainder(LogRemainder::Unreadable(fault)) => describe_doubt(fault),
        ServerAnswer::Refused(fault) if is_own => describe_doubt(fault),
        // The server does not show what was dropped, nor a write to a large object.
        ServerAnswer::Remainder(LogRemainder::NoCommits) => {
            return match follower {
                Running(_) => Decision::Wait(Lack::Backup(None)),
                Failing(..) | Paused(_) => Decision::End(Lack::Backup(None)),
                Missing(_) | Foreign | Stopped => Decision::GoOn,
            };
        }
        _ => return Decision::GoOn,
    };
    let (cause, remedy) = match follower {
        Running(job) => (
            format!("job {job} has not stored them in time"),
            format!("see `holdfast job show {job}`, and try again"),
        ),
        Failing(job, error) => (
            format!("job {job} reports: {error}"),
            "mend that, and try again".to_owned(),
        ),
        Paused(job) => (
            format!("job {job} is paused"),
            format!("first `holdfast job resume {job}`, and then try again"),
        ),
        Missing(label) => (
            "no job follows its log".to_owned(),
            format!("take a backup with `holdfast schedule run {label}`, and then try again"),
        ),
        Foreign | Stopped => (
            "the process that collects them is stuck or has stopped".to_owned(),
            "start that process again, or take a backup".to_owned(),
        ),
    };
    let what = format!("database {database} still answers, and {lack}; {cause}");
    let shortfall = Shortfall::new(Shortfall::LAST_COMMITS, what, remedy);
    let has_all_rows = *answer == ServerAnswer::Remainder(LogRemainder::Definitions);
    match (follower, has_all_rows) {
        (Running(_) | Foreign, true) => Decision::Wait(Lack::Backup(Some(shortfall))),
        (_, true) => Decision::End(Lack::Backup(Some(shortfall))),
        (Running(_) | Failing(..) | Foreign, false) => Decision::Wait(Lack::Rows(shortfall)),
        (Paused(_) | Missing(_) | Stopped, false) => Decision::End(Lack::Rows(shortfall)),
    }
}

fn describe_doubt(fault: &Fault) -> String {
    format!(
        "may have commits that the collection lacks ({})",
        fault.message
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_that_answers_and_may_have_commits_stops_a_request() {
        let followers = [
            FollowerState::Running(JobId(7)),
            FollowerState::Failing(JobId(7), "no login".to_owned()),
            FollowerState::Paused(JobId(7)),
            FollowerState::Missing("shop".to_owned()),
            FollowerState::Foreign,
            FollowerState::Stopped,
        ];
        let fault = || Fault::unavailable("away");
        let has = ServerAnswer::Remainder;
        for (answer, expected) in [
            (has(LogRemainder::Commits), "wait wait stop stop wait stop"),
            (
                has(LogRemainder::Unreadable(fault())),
                "wait wait stop stop wait stop",
            ),
            (has(LogRemainder::NoHold), "wait wait stop stop go go"),
            (ServerAnswer::Refused(fault()), "wait wait stop stop go go"),
            (
                has(LogRemainder::NoCommits),
                "linger backup backup go go go",
            ),
            (
                has(LogRemainder::Definitions),
                "linger! backup! backup! backup! linger! backup!",
            ),
            (has(LogRemainder::Replaced), "stop stop stop stop go go"),
            (has(LogRemainder::NoDatabase), "go go go go go go"),
            (ServerAnswer::Lost(fault()), "go go go go go go"),
            (ServerAnswer::Unknown, "go go go go go go"),
        ] {
            let decisions =
                followers
                    .iter()
                    .map(|follower| match decide("shop", follower, &answer) {
                        Decision::GoOn => "go",
                        Decision::End(Lack::Backup(None)) => "backup",
                        Decision::End(Lack::Backup(Some(_))) => "backup!",
                        Decision::Wait(Lack::Backup(None)) => "linger",
                        Decision::Wait(Lack::Backup(Some(_))) => "linger!",
                        Decision::Wait(Lack::Rows(_)) => "wait",
                        Decision::End(Lack::Rows(_)) => "stop",
                    });
            assert_eq!(
                decisions.collect::<Vec<_>>().join(" "),
                expected,
                "{answer:?}"
            );
        }
    }
}
