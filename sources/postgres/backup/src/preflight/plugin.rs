//! Chooses the plugin of a new chain. It is `test_decoding`, unless the user has asked for a publication, which
//! can make a migration fail.

use holdfast_env::Env;
use holdfast_postgres_log::changes::has_origins;
use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::{qualified, quote};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::ReplicationSession;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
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

/// How the user asks for a publication.
const OPT_IN: &str = "--publication, or protect with --accept publication";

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

/// Whether new chains get a publication. A new database joins a chain that has one, if nothing else works.
fn is_publication_chosen(request: &Request) -> bool {
    let mut continued = request.continued.values();
    request.publication
        || request.test_decoding_refusal.is_some()
            && continued.any(|plugin| plugin.needs_publication())
}

/// Returns the finding for a server that refuses `test_decoding`.
pub(super) fn check_allowed(request: &Request) -> Option<Finding> {
    let message = request.test_decoding_refusal.as_ref()?;
    let about = "output_plugin_libraries";
    if request.is_pgoutput_refused {
        let what = format!("the server allows neither test_decoding nor pgoutput: {message}");
        let remedy = "add test_decoding and pgoutput to output_plugin_libraries, and reload the configuration";
        return Some(Finding::new(Severity::NoLog, about, what).with_remedy(remedy));
    }
    let severity = if is_publication_chosen(request) {
        Severity::Note
    } else {
        Severity::NoLog
    };
    let what =
        format!("the server refuses test_decoding ({message}), so a chain needs --publication");
    let remedy = format!("install and allow test_decoding; or back up with {OPT_IN}: {RISK}");
    Some(Finding::new(severity, about, what).with_remedy(remedy))
}

/// Returns the plugin for a new chain of the session's database, and what the user should know.
/// `session` must be outside a transaction.
pub(super) async fn choose(
    session: &Session,
    request: &Request,
) -> Result<(Plugin, Option<Finding>), Fault> {
    if request.is_pgoutput_refused {
        let what = "the server does not allow pgoutput, so none is used";
        let finding = Finding::new(Severity::Warning, "publication", what)
            .with_remedy("add pgoutput to output_plugin_libraries");
        let is_wanted = request.publication && request.test_decoding_refusal.is_none();
        return Ok((Plugin::TestDecoding, is_wanted.then_some(finding)));
    }
    if is_publication_chosen(request) {
        let what = format!("the log is read through one: {RISK}");
        let finding = Finding::new(Severity::Note, "publication", what);
        return Ok((Plugin::Pgoutput, Some(finding)));
    }
    let cost = if has_origins(session).await? {
        "the database applies replicated transactions, so its commits have no times".to_owned()
    } else if let Some(table) = session.waiting_briefly(find_large_value(session)).await? {
        format!(
            "{table} has a value of 500 MiB or more, whose change makes the next backup copy all tables"
        )
    } else {
        return Ok((Plugin::TestDecoding, None));
    };
    let finding = Finding::new(Severity::Warning, "test_decoding", cost);
    let remedy = format!("to avoid that, back up with {OPT_IN}: {RISK}");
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
