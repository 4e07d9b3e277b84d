//! The problems of servers that refuse new connections.

use holdfast_types::{FaultKind, name_server, printable};

use super::{Event, Health, Problems};

/// Why a server gives Holdfast no connection.
pub(super) struct LoginFailure {
    /// The cause in a few words.
    pub(super) summary: String,
    pub(super) remedy: String,
}

impl LoginFailure {
    /// Recognises a refused login and an unreachable server.
    pub(super) fn recognise(kind: Option<FaultKind>, member: &str, source: &str) -> Option<Self> {
        let kind = kind?;
        let server = name_server(member);
        let update = format!("`holdfast source update {source} ADDRESS`");
        if kind.is_refused_login() {
            Some(Self {
                summary: format!("{server} refuses the login"),
                remedy: format!(
                    "if the password has changed, set PGPASSWORD and run {update}, or apply your fleet file again"
                ),
            })
        } else if kind == FaultKind::Unreachable {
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
        for hold in self
            .status
            .holds
            .iter()
            .filter(|hold| hold.left_on.is_empty())
        {
            let source = &hold.source;
            for check in &hold.failed_checks {
                let failure =
                    LoginFailure::recognise(check.find_error_kind(), &check.member, source);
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

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::v1;

    #[test]
    fn the_kind_names_the_cause_whatever_the_words() {
        let server = |state: &str| {
            Some(FaultKind::Server {
                sql_state: state.to_owned(),
            })
        };
        let refuses = Some("server eu refuses the login");
        let is_away = Some("server eu cannot be reached");
        for (kind, error, expected) in [
            (server("28P01"), "any words", refuses),
            (Some(FaultKind::Unreachable), "any words", is_away),
            (server("P0001"), "the moon cannot be reached", None),
        ] {
            let check = v1::FailedCheck {
                member: "eu".to_owned(),
                error: error.to_owned(),
                error_kind: kind.as_ref().map(Into::into),
            };
            let failure = LoginFailure::recognise(check.find_error_kind(), "eu", "shop");
            let summary = failure.map(|failure| failure.summary);
            assert_eq!(summary.as_deref(), expected, "{error}");
        }
    }
}
