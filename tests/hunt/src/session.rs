//! A blocking connection to a server.

use holdfast_postgres_testing::Server;
use std::fmt;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls, SimpleQueryMessage};

use crate::Result;

/// The `application_name` of these sessions. All others are Holdfast's.
pub(crate) const APPLICATION: &str = "hunt";

/// Overrules what a script may set for the database or a role, so that a statement always means the
/// same, and a value always has the same text.
const FIXED_SETTINGS: &str = "search_path=public datestyle=ISO,YMD intervalstyle=postgres \
    timezone=UTC extra_float_digits=1 bytea_output=hex lc_monetary=C lc_numeric=C lc_time=C \
    xmloption=content xmlbinary=base64 array_nulls=on standard_conforming_strings=on \
    backslash_quote=on quote_all_identifiers=off transform_null_equals=off row_security=off \
    default_transaction_read_only=off default_transaction_isolation=read\\_committed \
    default_text_search_config=english session_replication_role=origin exit_on_error=off \
    client_min_messages=error lc_messages=C jit=off";

const WATCH_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub(crate) struct Session {
    client: Client,
    runtime: Runtime,
    /// The name of the snapshot in which it reads, if it keeps one.
    snapshot: Option<String>,
}

/// The failure of a statement.
#[derive(Debug, Clone)]
pub(crate) struct SqlError {
    /// It is missing if the connection was lost.
    pub(crate) state: Option<SqlState>,
    pub(crate) message: String,
}

impl Session {
    /// Connects as the superuser, with fixed settings.
    pub(crate) fn open(server: &Server, database: &str) -> Result<Self> {
        let settings = FIXED_SETTINGS.split(' ');
        let options: Vec<_> = settings
            .map(|setting| format!("-c {}", setting.replace("\\_", "\\ ")))
            .collect();
        Self::connect(server, database, &options.join(" "))
    }

    /// Opens a session whose queries all see the present rows. A query that fails does not end that.
    pub(crate) fn open_snapshot(server: &Server, database: &str) -> Result<Self> {
        let mut session = Self::open(server, database)?;
        session.run("BEGIN ISOLATION LEVEL REPEATABLE READ")?;
        session.snapshot = Some(session.value("SELECT pg_export_snapshot()")?);
        session.run("SAVEPOINT reading")?;
        Ok(session)
    }

    pub(crate) fn snapshot(&self) -> Option<&str> {
        self.snapshot.as_deref()
    }

    /// Connects as the superuser, with the settings of the database.
    pub(crate) fn open_as_user(server: &Server, database: &str) -> Result<Self> {
        Self::connect(server, database, "-c exit_on_error=off")
    }

    fn connect(server: &Server, database: &str, options: &str) -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let mut config = Config::new();
        config
            .user("postgres")
            .dbname(database)
            .application_name(APPLICATION)
            .options(options);
        let address = ("127.0.0.1", server.port());
        let socket = runtime.block_on(tokio::net::TcpStream::connect(address))?;
        socket.set_nodelay(true)?;
        let connected = runtime.block_on(config.connect_raw(socket, NoTls));
        let (client, driver) = connected.map_err(SqlError::from)?;
        runtime.spawn(driver);
        Ok(Self {
            client,
            runtime,
            snapshot: None,
        })
    }

    pub(crate) fn run(&self, sql: &str) -> std::result::Result<(), SqlError> {
        Ok(self.runtime.block_on(self.client.batch_execute(sql))?)
    }

    /// Runs a statement, and calls `watch` again and again while it is slow.
    pub(crate) fn run_watched(
        &self,
        sql: &str,
        mut watch: impl FnMut(),
    ) -> std::result::Result<(), SqlError> {
        let mut running = std::pin::pin!(self.client.batch_execute(sql));
        loop {
            let step = async { tokio::time::timeout(WATCH_INTERVAL, &mut running).await };
            match self.runtime.block_on(step) {
                Ok(done) => return Ok(done?),
                Err(_) => watch(),
            }
        }
    }

    /// Returns the rows of a query with `N` columns. A null is empty text.
    pub(crate) fn rows<const N: usize>(
        &self,
        sql: &str,
    ) -> std::result::Result<Vec<[String; N]>, SqlError> {
        let answer = self.runtime.block_on(self.client.simple_query(sql));
        if answer.is_err() && self.snapshot.is_some() {
            self.run("ROLLBACK TO reading")?;
        }
        let messages = answer?;
        let rows = messages.iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => Some(std::array::from_fn(|column| {
                row.get(column).unwrap_or("").to_owned()
            })),
            _ => None,
        });
        Ok(rows.collect())
    }

    /// Returns the values of a query with one column.
    pub(crate) fn column(&self, sql: &str) -> std::result::Result<Vec<String>, SqlError> {
        Ok(self.rows(sql)?.into_iter().map(|[value]| value).collect())
    }

    /// Returns the value of a query with one column and one row.
    pub(crate) fn value(&self, sql: &str) -> Result<String> {
        let value = self.column(sql)?.pop();
        Ok(value.ok_or_else(|| format!("no row: {sql}"))?)
    }
}

/// Returns text as a literal, on one line.
pub(crate) fn quote_literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

impl SqlError {
    pub(crate) fn is_lock_timeout(&self) -> bool {
        self.state == Some(SqlState::LOCK_NOT_AVAILABLE)
    }

    /// Whether the cause is in the rows: a wrong value, or a violated constraint.
    pub(crate) fn is_about_rows(&self) -> bool {
        // A sort of records compares a field only if the fields before it are equal.
        let is_about_tie = self
            .message
            .contains("could not identify a comparison function");
        self.has_class("22") || self.has_class("23") || is_about_tie
    }

    /// Whether its SQLSTATE begins with these two characters.
    pub(crate) fn has_class(&self, class: &str) -> bool {
        self.state
            .as_ref()
            .is_some_and(|state| state.code().starts_with(class))
    }
}

impl From<tokio_postgres::Error> for SqlError {
    fn from(error: tokio_postgres::Error) -> Self {
        let message = error.as_db_error().map(|cause| cause.message().to_owned());
        Self {
            state: error.code().cloned(),
            message: message.unwrap_or_else(|| error.to_string()),
        }
    }
}

impl fmt::Display for SqlError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for SqlError {}
