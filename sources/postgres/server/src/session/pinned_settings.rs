//! Pins session settings. Role and database settings can change the server's output or abort a long
//! statement, so our sessions override them.

use holdfast_types::Fault;

use super::pooler::explain_sharing;
use super::{IDLE_TIMEOUT, LOCK_TIMEOUT, ServerInfo, Session, TCP_SETTINGS};
use crate::identifier::literal;

/// The purpose of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Catalog queries and commands. Text is UTF-8.
    Control,
    /// Rows and changes. Text stays in the database's encoding, so bytes are never converted. Such
    /// a session cannot read non-ASCII names from the catalog. Use [`Session::spelling`] to write
    /// them.
    Data,
}

impl Purpose {
    /// Returns the client encoding, the only setting that differs between purposes.
    pub fn encoding(self, server: &ServerInfo) -> &str {
        match self {
            Self::Control => "UTF8",
            Self::Data => &server.server_encoding,
        }
    }
}

/// The pinned settings, with their values as `current_setting` shows them.
const SETTINGS: [(&str, &str); 24] = [
    // Force schema-qualified names, including those of types.
    ("search_path", ""),
    ("row_security", "off"),
    // Settings that affect text output.
    ("bytea_output", "hex"),
    ("datestyle", "ISO, YMD"),
    ("extra_float_digits", "3"),
    ("intervalstyle", "postgres"),
    ("timezone", "UTC"),
    ("xmloption", "content"),
    ("lc_monetary", "C"),
    ("quote_all_identifiers", "off"),
    ("standard_conforming_strings", "on"),
    // Settings that abort or delay a long statement.
    ("statement_timeout", "0"),
    ("client_min_messages", "error"),
    // Settings that affect a statement's cost and row order.
    ("synchronize_seqscans", "off"),
    ("max_parallel_workers_per_gather", "0"),
    ("jit", "off"),
    ("enable_tidscan", "on"),
    // Otherwise the planner inlines the functions of check constraints, whose names need a search
    // path.
    ("constraint_exclusion", "off"),
    // Transaction behaviour.
    ("default_transaction_isolation", "read committed"),
    ("default_transaction_deferrable", "off"),
    ("default_transaction_read_only", "off"),
    ("session_replication_role", "origin"),
    ("array_nulls", "on"),
    ("check_function_bodies", "on"),
];

/// Settings that not every role may change. They are left alone where they are already correct.
const PRIVILEGED: [&str; 1] = ["session_replication_role"];

/// Pins the settings, and checks that they persist into a later transaction.
pub(super) async fn pin(session: &mut Session, purpose: Purpose) -> Result<(), Fault> {
    let lock_timeout = format!("{}s", LOCK_TIMEOUT.as_secs());
    let encoding = purpose.encoding(&session.info).to_owned();
    let mut wanted: Vec<(&str, &str)> = SETTINGS
        .into_iter()
        .filter(|(name, _)| !PRIVILEGED.contains(name) || session.info.superuser)
        .collect();
    wanted.push(("lock_timeout", &lock_timeout));
    wanted.push(("idle_in_transaction_session_timeout", IDLE_TIMEOUT));
    wanted.push(("idle_session_timeout", IDLE_TIMEOUT));
    if session.info.major() >= 17 {
        wanted.push(("transaction_timeout", "0"));
    }
    wanted.push(("client_encoding", &encoding));
    let settings = write_settings(&wanted);
    let tcp_settings = write_settings(&TCP_SETTINGS);
    // The statements go out in this order, and take one round trip. Not every platform can monitor a connection.
    let (pinned, _, _, verified) = futures::join!(
        session.execute(&settings),
        session.execute(&tcp_settings),
        session.execute("SET client_connection_check_interval = '5s'"),
        verify(session, &wanted),
    );
    pinned.and(verified)?;
    session.info.client_encoding = encoding;
    Ok(())
}

/// Returns the statements that give a replication connection the output of a data session.
pub fn data_settings(server: &ServerInfo) -> String {
    let encoding = Purpose::Data.encoding(server);
    write_common_settings() + &write_settings(&[("client_encoding", encoding)])
}

/// Returns the statements that pin the settings that every role may change.
pub(super) fn write_common_settings() -> String {
    let mut wanted = SETTINGS.to_vec();
    wanted.retain(|(name, _)| !PRIVILEGED.contains(name));
    write_settings(&wanted)
}

pub(crate) fn write_settings(wanted: &[(&str, &str)]) -> String {
    wanted
        .iter()
        .map(|(name, value)| match (*name, *value) {
            // An empty list of schemas is written as one empty name.
            ("search_path", _) => "SET search_path = '';".to_owned(),
            (name, value) => format!("SET {name} = {};", literal(value)),
        })
        .collect()
}

async fn verify(session: &Session, wanted: &[(&str, &str)]) -> Result<(), Fault> {
    let columns: Vec<String> = wanted
        .iter()
        .map(|(name, _)| format!("pg_catalog.current_setting('{name}')"))
        .collect();
    let sql = format!("SELECT {}", columns.join(", "));
    let row = session.query_one(&sql, &[]).await?;
    for (column, (name, value)) in wanted.iter().enumerate() {
        let shown: String = row.get(column);
        let shown = if *name == "search_path" {
            shown.trim_matches('"')
        } else {
            &shown
        };
        if !shown.eq_ignore_ascii_case(value) {
            return Err(explain_sharing(&format!("{name} changed after it was set")));
        }
    }
    Ok(())
}
