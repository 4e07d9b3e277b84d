//! Finds a database to connect to, when the one in the address is missing, or is to be renamed or closed.
//!
//! No name is on every server. Aiven and DigitalOcean have `defaultdb` instead of `postgres`, and close `template1`.

use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault};

use crate::dsn::Dsn;
use crate::provider::is_provider_database;
use crate::session::{Purpose, Session, is_past_login, sql_state};
use crate::text_row::{query_rows, run};

/// The empty database that Holdfast creates on a server which has no other one to connect to.
pub(crate) const LOBBY: &str = "holdfast_lobby";

/// The names that are tried. A session in `template1` holds up each `CREATE DATABASE`, so it comes last.
const USUAL_DATABASES: [&str; 4] = ["postgres", "defaultdb", LOBBY, "template1"];

const OPEN_DATABASES: &str = "SELECT datname FROM pg_catalog.pg_database
    WHERE datallowconn AND NOT datistemplate AND pg_catalog.has_database_privilege(oid, 'CONNECT') ORDER BY oid LIMIT 20";

/// What happens if a server has only the databases that are to be avoided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfAlone {
    CreateLobby,
    /// The session is in such a database after all.
    Stay,
}

/// Returns whether an error may concern only the database. `pg_hba.conf` can reject a single one.
#[must_use]
pub fn is_shut_out(fault: &Fault) -> bool {
    fault.code == ErrorCode::NotFound || is_past_login(fault) || sql_state(fault) == Some("28000")
}

/// Connects to the database of the address, or else to any other, but to none of `avoided`.
///
/// # Errors
/// The first error of a connection, or `FailedPrecondition` if the lobby cannot be created.
pub async fn connect_outside(
    env: &Env,
    dsn: &Dsn,
    avoided: &[&str],
    if_alone: IfAlone,
) -> Result<Session, Fault> {
    let mut search = Search {
        env,
        dsn,
        tried: avoided.iter().map(|name| (*name).to_owned()).collect(),
        refusal: None,
    };
    for name in [dsn.database.as_str()].into_iter().chain(USUAL_DATABASES) {
        if let Some(session) = search.try_once(name).await? {
            return Ok(session);
        }
    }
    for name in avoided {
        let Some(inside) = search.connect(name).await? else {
            continue;
        };
        for row in query_rows(&inside, "cannot list the databases", OPEN_DATABASES).await? {
            let name = row.text(0);
            // A running job may rename or drop its own databases.
            if !is_provider_database(&name)
                && !name.starts_with("holdfast_")
                && let Some(session) = search.try_once(&name).await?
            {
                return Ok(session);
            }
        }
        if if_alone == IfAlone::Stay {
            return Ok(inside);
        }
        create_lobby(&inside).await?;
        return Box::pin(Session::connect(
            env,
            &dsn.with_database(LOBBY),
            Purpose::Control,
        ))
        .await;
    }
    Err(search
        .refusal
        .unwrap_or_else(|| Fault::internal("no database was tried")))
}

async fn create_lobby(session: &Session) -> Result<(), Fault> {
    let sql = format!("CREATE DATABASE {LOBBY} TEMPLATE template0");
    let context = "the role can enter no other database, from which to rename or close this one";
    match run(session, context, &sql).await {
        Err(fault) if fault.code != ErrorCode::AlreadyExists => {
            Err(fault.hint(format!("have an administrator run: {sql}")))
        }
        _ => Ok(()),
    }
}

struct Search<'a> {
    env: &'a Env,
    dsn: &'a Dsn,
    tried: Vec<String>,
    refusal: Option<Fault>,
}

impl Search<'_> {
    async fn try_once(&mut self, name: &str) -> Result<Option<Session>, Fault> {
        if self.tried.iter().any(|tried| tried == name) {
            return Ok(None);
        }
        self.tried.push(name.to_owned());
        self.connect(name).await
    }

    async fn connect(&mut self, name: &str) -> Result<Option<Session>, Fault> {
        let dsn = self.dsn.with_database(name);
        match Box::pin(Session::connect(self.env, &dsn, Purpose::Control)).await {
            Err(fault) if is_shut_out(&fault) => {
                self.refusal.get_or_insert(fault);
                Ok(None)
            }
            connected => connected.map(Some),
        }
    }
}

/// Connects to any database but that of the address, which has failed with `fault`. Returns that error if there is none.
///
/// # Errors
/// `fault`.
pub async fn connect_instead(env: &Env, dsn: &Dsn, fault: Fault) -> Result<Session, Fault> {
    let mut search = Search {
        env,
        dsn,
        tried: vec![dsn.database.clone()],
        refusal: None,
    };
    for name in USUAL_DATABASES {
        match search.try_once(name).await {
            Ok(Some(session)) => return Ok(session),
            Ok(None) => {}
            Err(_) => break,
        }
    }
    Err(fault)
}
