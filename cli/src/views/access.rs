//! Callers, roles, tokens, allowed stores and the audit log, as text.

use holdfast_client::{describe_role, v1};

use super::values::{nonzero, sheet};
use crate::output::Table;

fn roles_text(roles: &[v1::RoleGrant]) -> String {
    let roles = roles
        .iter()
        .map(|role| describe_role(&role.role, &role.source));
    roles.collect::<Vec<_>>().join(", ")
}

fn or(text: &str, otherwise: &str) -> String {
    if text.is_empty() { otherwise } else { text }.to_owned()
}

fn table_or(table: &Table, otherwise: &str) -> String {
    if table.is_empty() {
        otherwise.to_owned()
    } else {
        table.to_string()
    }
}

fn required(is_required: bool) -> String {
    if is_required {
        "required"
    } else {
        "not required"
    }
    .to_owned()
}

pub(crate) fn caller_text(caller: &v1::Caller, coordinators: &[String]) -> String {
    sheet([
        ("name", or(&caller.name, "anonymous")),
        ("credentials", caller.method.clone()),
        ("expires", caller.expires.clone()),
        ("roles", or(&roles_text(&caller.roles), "none")),
        ("coordinators", coordinators.join(", ")),
        ("authentication", required(caller.authentication_required)),
    ])
}

pub(crate) fn tokens_text(tokens: &[v1::Token]) -> String {
    let mut table = Table::new(&["token", "roles", "created by", "expires", "last used"]);
    for token in tokens {
        let state = if token.expired { " (expired)" } else { "" };
        table.row([
            token.name.clone(),
            or(
                &roles_text(&token.roles),
                &format!("those of {}", token.user),
            ),
            token.created_by.clone(),
            format!("{}{state}", token.expires),
            or(&token.last_used, "never"),
        ]);
    }
    table_or(&table, "there are no tokens")
}

pub(crate) fn grants_text(grants: &[v1::UserGrant]) -> String {
    let mut table = Table::new(&["user", "role", "source"]);
    for grant in grants {
        table.row([
            grant.user.clone(),
            grant.role.clone(),
            or(&grant.source, "(all)"),
        ]);
    }
    table_or(&table, "no roles are granted")
}

pub(crate) fn allowed_stores_text(stores: &[v1::AllowedStore]) -> String {
    let mut table = Table::new(&["prefix", "source"]);
    for store in stores {
        table.row([store.prefix.clone(), or(&store.source, "(all)")]);
    }
    table_or(&table, "no stores are allowed: only admins can name one")
}

pub(crate) fn audit_text(entries: &[v1::AuditEntry]) -> String {
    let mut table = Table::new(&[
        "time", "caller", "from", "action", "result", "job", "detail",
    ]);
    for entry in entries {
        let texts = [&entry.detail, &entry.error].into_iter();
        let texts: Vec<&str> = texts
            .map(String::as_str)
            .filter(|text| !text.is_empty())
            .collect();
        table.row([
            entry.time.clone(),
            entry.user.clone(),
            format!("{} ({})", entry.address, entry.interface),
            entry.action.clone(),
            match entry.count {
                0 | 1 => entry.result.clone(),
                count => format!("{} ({count} times)", entry.result),
            },
            nonzero(entry.job),
            // Callers wrote parts of this text, so it is escaped: a caller must not forge lines or
            // control the terminal.
            texts.join(": ").replace(char::is_control, " "),
        ]);
    }
    table_or(&table, "there are no such entries")
}
