//! Finds out whether each role of the application can log in on the new server.

use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_restore::role_check::RoleForecast;
use holdfast_postgres_schema::globals::{Globals, ServerRole};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::{
    Purpose, Session, is_password_missing, is_past_login, sql_state,
};
use holdfast_types::{Fault, Shortfall};
use std::collections::BTreeSet;

use super::Findings;
use super::database_move::DatabaseMove;

/// What other checks have found out about the roles.
#[derive(Debug, Clone, Default)]
pub struct LoginFacts {
    /// The roles that the promotion will create without a password. Their names are escaped as in messages.
    pub passwordless: BTreeSet<String>,
    /// The roles as which a pooler has logged in to the new server.
    pub proved: BTreeSet<String>,
}

/// What the new server does when a role knocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reception {
    Admitted,
    /// The server asks for a password, and the cutover has none.
    Asked,
    WrongPassword,
    /// The server refuses the role for another reason, such as its rules for connections from this machine.
    Refused,
}

/// What the catalogs show of a role's password on the new server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StoredPassword {
    /// The password has the same SCRAM secret as on the old server, or will get it.
    Same,
    /// The password is stored as an MD5 hash, which a server that asks for SCRAM cannot use.
    Md5,
    Missing,
    /// The hash is hidden or has another salt, so the passwords cannot be compared.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Exists,
    WillBeCreated,
    Absent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LoginOutcome {
    Works,
    Unproved,
    NoRole,
    NoPassword,
    OtherPassword,
}

fn judge(presence: Presence, reception: Reception, stored: StoredPassword) -> LoginOutcome {
    match (presence, reception, stored) {
        (Presence::Absent, ..) => LoginOutcome::NoRole,
        (_, Reception::Admitted, _) => LoginOutcome::Works,
        // A server that trusts this machine only says that the role does not exist yet.
        (Presence::WillBeCreated, Reception::Refused, _) => LoginOutcome::Works,
        (_, Reception::Refused, _) => LoginOutcome::Unproved,
        (_, _, StoredPassword::Missing) => LoginOutcome::NoPassword,
        (Presence::Exists, Reception::WrongPassword, _) => LoginOutcome::OtherPassword,
        (_, _, StoredPassword::Same) => LoginOutcome::Works,
        (_, _, StoredPassword::Md5 | StoredPassword::Unknown) => LoginOutcome::Unproved,
    }
}

fn find_role<'a>(globals: &'a Globals, name: &str) -> Option<&'a ServerRole> {
    globals.roles.iter().find(|role| role.name == name)
}

fn compare_passwords(forecast: &RoleForecast, name: &str, gets_hash: bool) -> StoredPassword {
    let old = find_role(&forecast.old, name).and_then(|role| role.password.as_ref());
    let new = match find_role(&forecast.new, name) {
        None if !gets_hash => return StoredPassword::Missing,
        None if old.is_some() => old,
        Some(new) if forecast.new.passwords => new.password.as_ref(),
        _ => return StoredPassword::Unknown,
    };
    match new {
        None => StoredPassword::Missing,
        Some(hash) if hash.starts_with("md5") => StoredPassword::Md5,
        Some(_) if new == old => StoredPassword::Same,
        Some(_) => StoredPassword::Unknown,
    }
}

/// Logs in as a role, with a password only if the user has given one.
async fn knock(server: &RestoreServer, role: &str, login: Option<&Dsn>) -> Reception {
    let mut dsn = server.dsn().clone();
    role.clone_into(&mut dsn.user);
    dsn.password = login.and_then(|login| login.password.clone());
    dsn.password_file = login.and_then(|login| login.password_file.clone());
    let Err(fault) = Session::connect(server.env(), &dsn, Purpose::Control).await else {
        return Reception::Admitted;
    };
    match sql_state(&fault) {
        _ if is_password_missing(&fault) => Reception::Asked,
        _ if is_past_login(&fault) => Reception::Admitted,
        Some("28P01") => Reception::WrongPassword,
        _ => Reception::Refused,
    }
}

pub(super) fn describe_missing_password(role: &str) -> Shortfall {
    Shortfall::new(
        format!("login:{role}"),
        format!(
            "role {} cannot log in, because it has no password on the new server",
            role.escape_debug()
        ),
        format!(
            "on the new server, ALTER ROLE {} PASSWORD '…';",
            quote(role)
        ),
    )
}

fn describe_untried(role: &str, reception: Reception, stored: StoredPassword) -> Shortfall {
    let shown = role.escape_debug();
    let (what, remedy) = match (reception, stored) {
        (Reception::Refused, _) => (
            format!(
                "role {shown} is not tried, because the new server does not admit it from this machine"
            ),
            "let the new server admit the role from here, or give --pgbouncer",
        ),
        (_, StoredPassword::Md5) => (
            format!(
                "the password of role {shown} is not tried; it is an MD5 hash, which fails where the new server asks for SCRAM"
            ),
            "set the password again on the new server, and give the role with --login",
        ),
        _ => (
            format!("the password of role {shown} is not tried on the new server"),
            "give the role and its password with --login",
        ),
    };
    Shortfall::new(format!("login:{role}"), what, remedy)
}

/// `logins` have the passwords that work on the old server.
pub(super) async fn check(
    database: &DatabaseMove,
    forecast: &RoleForecast,
    logins: &[Dsn],
    facts: &LoginFacts,
) -> Result<Findings, Fault> {
    let takes_hashes = Provider::find(&database.session)
        .await?
        .profile()
        .takes_password_hashes;
    let mut findings = Findings::default();
    for name in &forecast.logins {
        // The new server's admin has a password of its own, which the user has just used.
        if *name == database.server.dsn().user && !forecast.connected.contains(name) {
            continue;
        }
        let presence = match find_role(&forecast.new, name) {
            Some(_) => Presence::Exists,
            None if forecast.created.contains(name) => Presence::WillBeCreated,
            None => Presence::Absent,
        };
        let login = logins.iter().find(|login| login.user == *name);
        let reception = knock(&database.server, name, login).await;
        let gets_hash = takes_hashes
            && !facts
                .passwordless
                .contains(&name.escape_debug().to_string());
        let stored = compare_passwords(forecast, name, gets_hash);
        let role = quote(name);
        let shown = name.escape_debug();
        let setting = format!("on the new server, ALTER ROLE {role} PASSWORD '…';");
        let creating = format!("on the new server, CREATE ROLE {role} LOGIN PASSWORD '…';");
        let outcome = judge(presence, reception, stored);
        let (what, remedy) = match outcome {
            LoginOutcome::Works => continue,
            // The login is tried later, once the promotion has created the role.
            LoginOutcome::Unproved
                if login.is_some()
                    && presence == Presence::WillBeCreated
                    && stored != StoredPassword::Md5 =>
            {
                continue;
            }
            LoginOutcome::Unproved if facts.proved.contains(name) => continue,
            LoginOutcome::Unproved
                if stored == StoredPassword::Md5 && presence == Presence::WillBeCreated =>
            {
                (
                    "its password is an MD5 hash, which the new server may not accept",
                    creating,
                )
            }
            LoginOutcome::Unproved => {
                findings
                    .differences
                    .push(describe_untried(name, reception, stored));
                continue;
            }
            // The comparison of rights names it too.
            LoginOutcome::NoRole
                if forecast
                    .problems
                    .iter()
                    .any(|problem| problem.roles.contains(name)) =>
            {
                continue;
            }
            LoginOutcome::NoRole => ("the new server has no such role", creating),
            LoginOutcome::NoPassword if presence == Presence::Exists => {
                findings.differences.push(describe_missing_password(name));
                continue;
            }
            LoginOutcome::NoPassword => {
                ("its password cannot be copied to the new server", creating)
            }
            LoginOutcome::OtherPassword => ("the new server rejects its password", setting),
        };
        let verdict = if outcome == LoginOutcome::Unproved {
            "may fail to"
        } else {
            "cannot"
        };
        findings.differences.push(Shortfall::new(
            format!("login:{name}"),
            format!("role {shown} {verdict} log in, because {what}"),
            remedy,
        ));
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::{Presence::*, Reception::*, StoredPassword::*, *};

    #[test]
    fn a_login_works_only_if_it_was_tried_or_has_the_same_secret() {
        for (presence, reception, stored, expected) in [
            (Absent, Asked, Unknown, LoginOutcome::NoRole),
            (Exists, Admitted, Missing, LoginOutcome::Works),
            (Exists, WrongPassword, Unknown, LoginOutcome::OtherPassword),
            (Exists, WrongPassword, Missing, LoginOutcome::NoPassword),
            (Exists, Asked, Missing, LoginOutcome::NoPassword),
            (Exists, Asked, Same, LoginOutcome::Works),
            (Exists, Asked, Unknown, LoginOutcome::Unproved),
            (Exists, Asked, Md5, LoginOutcome::Unproved),
            (Exists, Admitted, Md5, LoginOutcome::Works),
            (WillBeCreated, Asked, Same, LoginOutcome::Works),
            (Exists, Refused, Same, LoginOutcome::Unproved),
            (WillBeCreated, Refused, Unknown, LoginOutcome::Works),
            (
                WillBeCreated,
                WrongPassword,
                Unknown,
                LoginOutcome::Unproved,
            ),
            (
                WillBeCreated,
                WrongPassword,
                Missing,
                LoginOutcome::NoPassword,
            ),
        ] {
            assert_eq!(
                judge(presence, reception, stored),
                expected,
                "{presence:?} {reception:?} {stored:?}"
            );
        }
    }
}
