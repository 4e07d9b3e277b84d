//! The problems of servers that refuse new connections.

use holdfast_types::{name_server, printable};

use super::{Event, Health, Problems};

/// Why a server gives Holdfast no connection.
pub(super) struct LoginFailure {
    /// The cause in a few words.
    pub(super) summary: String,
    pub(super) remedy: String,
}

impl LoginFailure {
    /// Recognises a refused login and an unreachable server. The protocol carries a server's error only as text.
    pub(super) fn recognise(error: &str, member: &str, source: &str) -> Option<Self> {
        let server = name_server(member);
        let update = format!("`holdfast source update {source} ADDRESS`");
        if error.contains("(28P01)") || error.contains("(28000)") {
            Some(Self {
                summary: format!("{server} refuses the login"),
                remedy: format!(
                    "if the password has changed, set PGPASSWORD and run {update}, or apply your fleet file again"
                ),
            })
        } else if error.contains("cannot be reached") {
            Some(Self {
                summary: format!("{server} cannot be reached"),
                remedy: format!(
                    "check the server and the network; if the address has changed, run {update}"
                ),
            })
        } else {
            None
        }
    }
}

impl Health {
    /// Reports each server that fails the leader's regular check. Open connections may still work.
    pub(super) fn check_logins(&self, found: &mut Problems) {
        for hold in &self.status.holds {
            let source = &hold.source;
            for check in &hold.failed_checks {
                let failure = LoginFailure::recognise(&check.error, &check.member, source);
                let failure = failure.unwrap_or_else(|| LoginFailure {
                    summary: format!("{} cannot be checked", name_server(&check.member)),
                    remedy: format!("holdfast source check {source}"),
                });
                // A lagging follower or another chain may have named the same cause.
                let mut alerts = found.alerts.iter();
                let is_known = alerts.any(|alert| {
                    alert.source == *source && alert.problem.what.starts_with(&failure.summary)
                });
                if is_known {
                    continue;
                }
                let what = format!(
                    "{}, so the next backup of source {source} cannot start; the error: {}",
                    failure.summary,
                    printable(&check.error)
                );
                found.warning(what, failure.remedy);
                found.alert_hold(Event::Unprotected, hold, &check.member);
            }
        }
    }
}
