//! Connects the user's own clients to a scratch database. Runs `psql`, or formats an address for
//! any other client.

use holdfast_env::Env;
use holdfast_postgres::schema::{find_postgres_program, libpq_environment};
use holdfast_postgres::server::dsn::{Dsn, Host};
use holdfast_types::Fault;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::process::Command;

/// Returns the URL of a database.
pub fn format_address(dsn: &Dsn, has_password: bool) -> String {
    let encode = |text: &str| utf8_percent_encode(text, NON_ALPHANUMERIC).to_string();
    let password = match &dsn.password {
        Some(password) if has_password => format!(":{}", encode(password.expose())),
        _ => String::new(),
    };
    let server = match &dsn.host {
        Host::Tcp(_) => dsn.address(),
        Host::Local(directory) => format!("{}:{}", encode(directory), dsn.port),
    };
    format!(
        "postgres://{}{password}@{server}/{}",
        encode(&dsn.user),
        dsn.database
    )
}

/// Returns the path of a `psql`, if possible one for a server's major version. `tools` is searched
/// first.
pub async fn find_psql(env: &Env, major: u32, tools: Option<&str>) -> Result<String, Fault> {
    for major in [major, 0] {
        if let Some(path) = find_postgres_program(env, "psql", major, tools).await {
            return Ok(path);
        }
    }
    Err(Fault::unsupported("this machine has no psql")
        .hint("install it, or use another client with --address"))
}

/// Runs `psql` in the user's terminal until it ends. Its prompt shows `database`.
pub async fn run_psql(path: &str, dsn: &Dsn, database: &str) -> Result<(), Fault> {
    // psql runs shell commands that it finds in a prompt, so special characters must not reach the
    // prompt.
    let name = database.replace(|letter: char| !letter.is_alphanumeric(), "_");
    let mut psql = Command::new(path);
    psql.env_remove("PGSERVICE")
        .env_remove("PGHOSTADDR")
        .env_remove("HOLDFAST_PASSPHRASE")
        .envs(libpq_environment(dsn)?);
    psql.args(["PROMPT1", "PROMPT2"].map(|prompt| format!("--set={prompt}={name} (backup)%R> ")));
    let ended = psql.kill_on_drop(true).status().await;
    match ended.map_err(|error| Fault::precondition(format!("cannot run {path}: {error}")))? {
        status if status.success() => Ok(()),
        status => Err(Fault::precondition(format!("psql ended with {status}"))),
    }
}
