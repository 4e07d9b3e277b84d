//! Chooses the plugin of a new chain. It is `test_decoding`, unless there is a reason for a
//! publication.

use holdfast_env::Env;
use holdfast_postgres_log::changes::has_origins;
use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::ReplicationSession;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::fmt;
use std::time::Duration;

use super::Request;
use super::report::{Finding, Severity};

/// What a publication can do to the application.
pub(super) const RISK: &str =
    "a table in it cannot be set UNLOGGED, and cannot be updated for a while if it loses its key";

/// The time after which a trial slot has loaded its plugin, and only waits for transactions.
const TRIAL_DEADLINE: Duration = Duration::from_millis(500);

/// The size from which a `bytea` is too large as text, in bytes, with room for the rest of its row.
const LARGE_VALUE_BYTES: u32 = 500 << 20;

/// The `bytea` columns that may have such a value, which needs 2 MiB even if it is compressed. They
/// are searched as long as their heaps add up to 128 MiB.
const LARGE_COLUMNS: &str = include_str!("plugin/large_columns.sql");

/// The reason that a chain reads its log through a publication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PublicationReason {
    /// The user has asked for one, or a worker of an older release needs it.
    Requested,
    /// The server does not allow `test_decoding`, with its message.
    Refused(String),
    /// Only `pgoutput` shows which commits are replicated, and so have no local time.
    Replicated,
    /// This table has a value that `test_decoding` cannot print.
    LargeValue(String),
}

impl fmt::Display for PublicationReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Requested => f.write_str("that was requested"),
            Self::Refused(message) => write!(f, "the server refuses test_decoding ({message})"),
            Self::Replicated => f.write_str("the database applies replicated transactions"),
            Self::LargeValue(table) => write!(f, "{table} has a value of 500 MiB or more"),
        }
    }
}

/// Tries a temporary slot of a plugin, and returns the server's message if it refuses that plugin. Any
/// other failure is left to the other checks.
pub(crate) async fn find_refusal(env: &Env, dsn: &Dsn, plugin: Plugin) -> Option<String> {
    let mut session = ReplicationSession::connect(env, dsn).await.ok()?;
    let name = format!("{PREFIX}trial_{}", session.pid());
    match session
        .create_slot(&name, plugin, true, TRIAL_DEADLINE)
        .await
    {
        // The slot is dropped at once, because the following check counts the free slots.
        Ok(_) => {
            let _ = session.drop_slot(&name).await;
            None
        }
        Err(fault) => (Plugin::refused_by(&fault) == Some(plugin)).then_some(fault.message),
    }
}

/// Returns the finding for a server that allows neither plugin.
pub(super) fn check_allowed(request: &Request) -> Option<Finding> {
    let Some(PublicationReason::Refused(message)) = &request.publication else {
        return None;
    };
    let what = format!("the server allows neither test_decoding nor pgoutput: {message}");
    let finding = Finding::new(Severity::NoLog, "output_plugin_libraries", what);
    let remedy =
        "add test_decoding and pgoutput to output_plugin_libraries, and reload the configuration";
    request
        .is_pgoutput_refused
        .then(|| finding.with_remedy(remedy))
}

/// Returns the plugin for a new chain of the session's database, and what the user should know.
/// `session` must be outside a transaction.
pub(super) async fn choose(
    session: &Session,
    request: &Request,
    may_publish: bool,
) -> Result<(Plugin, Option<Finding>), Fault> {
    if request.is_pgoutput_refused {
        let what = "the server does not allow pgoutput, so none is used";
        let finding = Finding::new(Severity::Warning, "publication", what)
            .with_remedy("add pgoutput to output_plugin_libraries");
        let is_wanted = request.publication == Some(PublicationReason::Requested);
        return Ok((Plugin::TestDecoding, is_wanted.then_some(finding)));
    }
    let required = request.publication.as_ref();
    let reason = match required {
        Some(reason) => reason.clone(),
        None if has_origins(session).await? => PublicationReason::Replicated,
        None => match session.waiting_briefly(find_large_value(session)).await? {
            Some(table) => PublicationReason::LargeValue(table),
            None => return Ok((Plugin::TestDecoding, None)),
        },
    };
    if may_publish || required.is_some() {
        let what = format!("the log is read through one, because {reason}: {RISK}");
        let finding = Finding::new(Severity::Note, "publication", what);
        return Ok((Plugin::Pgoutput, Some(finding)));
    }
    let cost = match reason {
        PublicationReason::Replicated => "its commits have no times",
        _ => "a change of it makes the next backup copy all tables",
    };
    let what = format!("{reason}, and the role may not create one: {cost}");
    let finding = Finding::new(Severity::Warning, "publication", what);
    let remedy = "give the role CREATE on the database, and make it a member of the tables' owners";
    Ok((Plugin::TestDecoding, Some(finding.with_remedy(remedy))))
}

/// Returns a table with a value that is too large, as far as that is cheap to find. It skips tables
/// that it cannot read at once.
async fn find_large_value(session: &Session) -> Option<String> {
    for row in session.query(LARGE_COLUMNS, &[]).await.ok()? {
        let schema: &str = row.get("schema");
        let name: &str = row.get("name");
        let column: &str = row.get("attname");
        let sql = format!(
            "SELECT FROM ONLY {} WHERE pg_catalog.octet_length({}) >= {LARGE_VALUE_BYTES} LIMIT 1",
            qualified(schema, name),
            quote(column)
        );
        if session
            .query(&sql, &[])
            .await
            .is_ok_and(|rows| !rows.is_empty())
        {
            return Some(format!("{schema}.{name}"));
        }
    }
    None
}
