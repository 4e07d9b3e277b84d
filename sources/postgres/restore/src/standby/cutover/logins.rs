//! Finds out whether each role of the application can log in on the new server.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_schema::globals::{Globals, ServerRole};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::{
    Purpose, Session, is_password_missing, is_past_login, sql_state,
};
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::database_move::DatabaseMove;
use super::{Difference, Findings};
use crate::RestoreServer;
use crate::role_check::RoleForecast;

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
    /// The password has the same hash as on the old server.
    Same,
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
        (_, _, StoredPassword::Unknown) => LoginOutcome::Unproved,
    }
}

fn find_role<'a>(globals: &'a Globals, name: &str) -> Option<&'a ServerRole> {
    globals.roles.iter().find(|role| role.name == name)
}

fn compare_passwords(forecast: &RoleForecast, name: &str, gets_hash: bool) -> StoredPassword {
    let old = find_role(&forecast.old, name).and_then(|role| role.password.as_ref());
    match find_role(&forecast.new, name) {
        None if !gets_hash => StoredPassword::Missing,
        None => StoredPassword::Unknown,
        Some(_) if !forecast.new.passwords => StoredPassword::Unknown,
        Some(new) if new.password.is_none() => StoredPassword::Missing,
        Some(new) if new.password.as_ref() == old => StoredPassword::Same,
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

pub(super) fn describe_missing_password(role: &str) -> Difference {
    Difference::new(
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

/// `logins` have the passwords that work on the old server. The promotion will create the roles in
/// `passwordless` without one; their names are escaped as in messages.
pub(super) async fn check(
    database: &DatabaseMove,
    forecast: &RoleForecast,
    logins: &[Dsn],
    passwordless: &BTreeSet<String>,
) -> Result<Findings, Fault> {
    let takes_hashes = Provider::find(&database.session)
        .await?
        .profile()
        .takes_password_hashes;
    let mut findings = Findings::default();
    let mut unproved = Vec::new();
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
        let gets_hash = takes_hashes && !passwordless.contains(&name.escape_debug().to_string());
        let stored = compare_passwords(forecast, name, gets_hash);
        let role = quote(name);
        let shown = name.escape_debug();
        let setting = format!("on the new server, ALTER ROLE {role} PASSWORD '…';");
        let creating = format!("on the new server, CREATE ROLE {role} LOGIN PASSWORD '…';");
        let (what, remedy) = match judge(presence, reception, stored) {
            LoginOutcome::Works => continue,
            // The login is tried later, once the promotion has created the role.
            LoginOutcome::Unproved if login.is_some() && presence == Presence::WillBeCreated => {
                continue;
            }
            LoginOutcome::Unproved => {
                unproved.push(name);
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
        findings.differences.push(Difference::new(
            format!("login:{name}"),
            format!("role {shown} cannot log in, because {what}"),
            remedy,
        ));
    }
    if !unproved.is_empty() {
        findings.remarks.push(format!(
            "the passwords of these roles are not tried on the new server; give each with --login: {}",
            list(&unproved)
        ));
    }
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::{Presence::*, Reception::*, StoredPassword::*, *};

    #[test]
    fn only_a_login_that_is_known_to_fail_stops_a_cutover() {
        for (presence, reception, stored, expected) in [
            (Absent, Asked, Unknown, LoginOutcome::NoRole),
            (Exists, Admitted, Missing, LoginOutcome::Works),
            (Exists, WrongPassword, Unknown, LoginOutcome::OtherPassword),
            (Exists, WrongPassword, Missing, LoginOutcome::NoPassword),
            (Exists, Asked, Missing, LoginOutcome::NoPassword),
            (Exists, Asked, Same, LoginOutcome::Works),
            (Exists, Asked, Unknown, LoginOutcome::Unproved),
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
