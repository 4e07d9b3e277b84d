//! Chooses one server from an address that lists several. As in libpq, it is the first one that
//! answers and matches `target_session_attrs`.

use holdfast_env::Env;
use holdfast_postgres::server::other_database::connect_instead;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_types::{ErrorCode, Fault};

use super::ServerAddress;

/// The role that a server of a list must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequiredRole {
    Any,
    Primary,
    Standby,
    /// A standby, or else a primary.
    PreferStandby,
}

impl RequiredRole {
    fn read(text: Option<&str>) -> Result<Self, Fault> {
        Ok(match text {
            None | Some("any") => Self::Any,
            Some("primary" | "read-write") => Self::Primary,
            Some("standby" | "read-only") => Self::Standby,
            Some("prefer-standby") => Self::PreferStandby,
            Some(_) => {
                return Err(Fault::invalid(
                    "target_session_attrs must be one of any, read-write, read-only, primary, standby, prefer-standby",
                ));
            }
        })
    }

    fn is_met(self, is_standby: bool) -> bool {
        match self {
            Self::Any => true,
            Self::Primary => !is_standby,
            Self::Standby | Self::PreferStandby => is_standby,
        }
    }
}

/// The servers that an address names. There is at least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerList {
    pub(super) servers: Vec<ServerAddress>,
    /// `target_session_attrs`.
    pub(super) target: Option<String>,
}

impl ServerList {
    /// Returns the only server, or fails if there are several.
    pub fn single(self) -> Result<ServerAddress, Fault> {
        let mut servers = self.servers.into_iter();
        match (servers.next(), servers.next()) {
            (Some(server), None) => Ok(server),
            _ => Err(
                Fault::invalid("a member is one server, and the address lists several")
                    .hint("name one server; after a failover, update the source"),
            ),
        }
    }

    /// Chooses one server for the whole job, because all its sessions must use the same one. A
    /// single server is returned without connecting to it, unless it must have a role.
    pub async fn choose(self, env: &Env) -> Result<ServerAddress, Fault> {
        let target = RequiredRole::read(self.target.as_deref())?;
        if self.servers.len() == 1
            && matches!(target, RequiredRole::Any | RequiredRole::PreferStandby)
        {
            return self.single();
        }
        let mut passed_over: Vec<String> = Vec::new();
        let mut primary = None;
        for mut server in self.servers {
            let dsn = server.dsn()?;
            let mut opened = Session::connect(env, &dsn, Purpose::Control).await;
            if let Err(fault) = &opened
                && fault.code == ErrorCode::NotFound
            {
                // A restore may create the database. Any other database reveals whether the server
                // is a standby.
                opened = Box::pin(connect_instead(env, &dsn, fault.clone())).await;
            }
            let session = match opened {
                Ok(session) => session,
                Err(fault) if fault.is_retryable() => {
                    passed_over.push(fault.message);
                    continue;
                }
                // A server that refuses the role ends the search.
                Err(fault) => return Err(server.explain(fault)),
            };
            let is_standby = session.info().in_recovery;
            if target.is_met(is_standby) {
                if !passed_over.is_empty() {
                    let passed_over = passed_over.join("; ");
                    let warning = format!("using {}: {passed_over}", dsn.address());
                    server.warnings.push(warning);
                }
                return Ok(server);
            }
            let role = if is_standby { "standby" } else { "primary" };
            passed_over.push(format!("{} is a {role}", dsn.address()));
            if target == RequiredRole::PreferStandby {
                primary = primary.or(Some(server));
            }
        }
        let passed_over = passed_over.join("; ");
        let Some(mut server) = primary else {
            return Err(Fault::unavailable(format!(
                "none of the listed servers is usable: {passed_over}"
            )));
        };
        server
            .warnings
            .push(format!("using a primary: {passed_over}"));
        Ok(server)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_met_by_what_libpq_takes() {
        for (text, standby, primary) in [
            (None, true, true),
            (Some("any"), true, true),
            (Some("read-write"), false, true),
            (Some("primary"), false, true),
            (Some("read-only"), true, false),
            (Some("standby"), true, false),
            (Some("prefer-standby"), true, false),
        ] {
            let target = RequiredRole::read(text).expect("legal");
            assert_eq!(target.is_met(true), standby, "{text:?}");
            assert_eq!(target.is_met(false), primary, "{text:?}");
        }
        assert!(RequiredRole::read(Some("fast")).is_err());
    }
}
