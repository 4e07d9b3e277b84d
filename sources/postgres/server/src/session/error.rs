//! Converts server errors to `Fault`s, keeping the server's wording but removing anything that
//! could be a row value.

use holdfast_types::{Cause, ErrorCode, Fault, FaultKind};
use std::borrow::Cow;
use tokio_postgres::error::{DbError, SqlState};

use super::row_values::{OF_USER_CODE, hide_data};
use crate::dsn::Dsn;
use crate::plugin::Plugin;

/// The driver's message for a missing password. There is no other way to detect that case.
const NO_PASSWORD: &str = "password missing";

/// The functions of the server that find a WAL segment removed.
const WAL_READERS: [&str; 3] = ["wal_segment_open", "WalSndSegmentOpen", "CheckXLogRemoved"];

/// The cause of a login that failed only because no password was given.
struct PasswordMissing;

/// The parts of a server's error that do not depend on the server's language.
#[derive(Debug, Clone)]
pub(crate) struct ServerError {
    pub(crate) state: SqlState,
    /// The server's C function that raised it. A pooler names none.
    pub(crate) routine: Option<String>,
}

impl ServerError {
    fn of(error: &DbError) -> Self {
        Self {
            state: error.code().clone(),
            routine: error.routine().map(str::to_owned),
        }
    }

    #[cfg(test)]
    pub(crate) fn new(state: &str, routine: &str) -> Self {
        Self {
            state: SqlState::from_code(state),
            routine: Some(routine.to_owned()),
        }
    }
}

/// Converts a server or connection error into a form that is safe to show to an operator.
#[must_use]
pub fn fault(error: &tokio_postgres::Error) -> Fault {
    match error.as_db_error() {
        // User code can raise any SQLSTATE, so the usual hint for that SQLSTATE would mislead.
        Some(db) if is_raised_by_user(db) => Fault {
            hint: None,
            ..server_fault(ServerError::of(db), OF_USER_CODE)
        },
        Some(db) => {
            let message = match detail(db) {
                Some(detail) => Cow::Owned(format!("{}: {detail}", db.message())),
                None => Cow::Borrowed(db.message()),
            };
            server_fault(ServerError::of(db), &message)
        }
        None if error.is_closed() => Fault::unavailable("the connection to the server ended"),
        None => match describe(error) {
            text if text.ends_with(NO_PASSWORD) => Fault::precondition(
                "the server asks for a password, and none was given",
            )
            .hint(
                "give the password in PGPASSWORD, in a password file, or in the connection string",
            )
            .caused_by(Cause::new(PasswordMissing)),
            text => Fault::new(code_without_state(error), text),
        },
    }
}

/// Returns whether a login failed only because no password was given.
#[must_use]
pub fn is_password_missing(fault: &Fault) -> bool {
    fault.cause.get::<PasswordMissing>().is_some()
}

/// Returns whether a connection has failed only after the server has let its role in: the database is missing, or
/// closed to all or to that role.
pub fn is_past_login(fault: &Fault) -> bool {
    matches!(sql_state(fault), Some("3D000" | "42501" | "55000"))
}

/// Builds a `Fault` from a server's error and its message.
pub(crate) fn server_fault(error: ServerError, message: &str) -> Fault {
    let state = &error.state;
    let message = if quotes_values(state) {
        Cow::Owned(hide_data(message))
    } else {
        Cow::Borrowed(message)
    };
    let usual_hint = find_limit_hint(&error).or(hint(state));
    let (code, hint) = find_lasting(&error, &message).unwrap_or((code(state), usual_hint));
    let fault = Fault::new(code, format!("{message} ({})", state.code()));
    let fault = fault.with_kind(FaultKind::Server {
        sql_state: state.code().to_owned(),
    });
    let fault = fault.caused_by(Cause::new(error));
    match hint {
        Some(hint) => fault.hint(hint),
        None => fault,
    }
}

/// Recognises the errors that no wait can cure, although others with their SQLSTATE pass. Every
/// translation of a message keeps the names of settings and plugins, and poolers have no translations.
fn find_lasting(error: &ServerError, message: &str) -> Option<(ErrorCode, Option<&'static str>)> {
    let is_of_wal = error
        .routine
        .as_deref()
        .is_some_and(|routine| WAL_READERS.contains(&routine));
    let (code, hint) = match error.state.code() {
        "53400" if message.contains("temp_file_limit") => (
            ErrorCode::FailedPrecondition,
            "raise temp_file_limit for the role",
        ),
        "58P01" if is_of_wal => (
            ErrorCode::HistoryGone,
            "take a full backup: it starts a new chain",
        ),
        "08P01" if message.starts_with("no such database") => {
            (ErrorCode::NotFound, "add the database to the pooler's list")
        }
        // PgBouncer passes the server's message on without its SQLSTATE.
        "08P01" if message.starts_with("database ") && message.contains("does not exist") => {
            return Some((ErrorCode::NotFound, None));
        }
        "42501" if Plugin::named_in(message).is_some() => (
            ErrorCode::FailedPrecondition,
            "add it to output_plugin_libraries",
        ),
        _ => return None,
    };
    Some((code, Some(hint)))
}

/// Returns the way out if a login has met the connection limit of its role or its database.
fn find_limit_hint(error: &ServerError) -> Option<&'static str> {
    match (error.state.code(), error.routine.as_deref()?) {
        ("53300", "InitializeSessionUserId") => Some(
            "raise the role's limit with ALTER ROLE … CONNECTION LIMIT, or close some of its sessions",
        ),
        ("53300", "CheckMyDatabase") => Some(
            "raise the database's limit with ALTER DATABASE … CONNECTION LIMIT, or close some of its sessions",
        ),
        _ => None,
    }
}

/// Returns whether a login has found no free connection.
pub fn is_out_of_connections(fault: &Fault) -> bool {
    sql_state(fault) == Some("53300")
}

/// Returns whether a statement has exceeded `temp_file_limit`.
pub fn is_temp_file_limit(fault: &Fault) -> bool {
    sql_state(fault) == Some("53400") && fault.code == ErrorCode::FailedPrecondition
}

/// Returns the SQLSTATE of a server error, or `None` for our own errors and connection errors.
pub fn sql_state(fault: &Fault) -> Option<&str> {
    let error = fault.cause.get::<ServerError>()?;
    Some(error.state.code())
}

/// Path fragments of the files that hold table rows, the status of the transactions that wrote
/// them, and the functions that read them.
const ROW_FILE_PATHS: [&str; 5] = [
    "base/",
    "pg_tblspc/",
    "pg_xact/",
    "pg_multixact/",
    "$libdir",
];

/// Returns whether the server reported a permanent error that is specific to the object being read:
/// damaged pages or values, a missing file, a revoked privilege or a failing function.
pub fn is_permanent_read_error(fault: &Fault) -> bool {
    let message = &fault.message;
    match sql_state(fault) {
        Some("58030" | "58P01") => {
            let is_of_rows = ROW_FILE_PATHS.iter().any(|part| message.contains(part));
            is_of_rows && !message.contains("pgsql_tmp")
        }
        Some(state) => {
            let class = state.get(..2).unwrap_or_default();
            let is_of_object = ["22", "38", "39", "42", "54", "P0", "XX"].contains(&class);
            // A missing object may have just been dropped, and missing prepared statements indicate
            // a pooler.
            let is_others = matches!(fault.code, ErrorCode::NotFound | ErrorCode::Unsupported);
            is_of_object && !is_others && !fault.is_retryable()
        }
        None => false,
    }
}

/// Returns whether the server lacks a function or an operator. An index accepts an array or a composite as
/// its key, even if there is none to compare its parts.
pub fn is_undefined_function(fault: &Fault) -> bool {
    sql_state(fault) == Some("42883")
}

/// Returns an error's message, without anything that may come from a row.
#[must_use]
pub fn describe(error: &tokio_postgres::Error) -> String {
    use std::error::Error;
    match (error.as_db_error(), error.source()) {
        (Some(db), _) if is_raised_by_user(db) => fault(error).message,
        (Some(db), _) => server_fault(ServerError::of(db), db.message()).message,
        // The remaining error sources are sockets, TLS and the protocol.
        (None, Some(source)) => format!("{error}: {source}"),
        (None, None) => error.to_string(),
    }
}

fn code_without_state(error: &tokio_postgres::Error) -> ErrorCode {
    use std::error::Error;
    match error
        .source()
        .and_then(|source| source.downcast_ref::<std::io::Error>())
    {
        Some(io) if io.kind() == std::io::ErrorKind::InvalidInput => ErrorCode::InvalidArgument,
        Some(_) => ErrorCode::Unavailable,
        None => ErrorCode::FailedPrecondition,
    }
}

/// Returns whether messages with this SQLSTATE quote the offending value. Data exceptions do,
/// except those about settings and arguments.
fn quotes_values(state: &SqlState) -> bool {
    state.code().starts_with("22") && *state != SqlState::INVALID_PARAMETER_VALUE
}

/// Returns whether a function raised its own text under a SQLSTATE of its choice. Holdfast's own
/// statements raise errors only directly in a `DO` block. The text of a plain `RAISE` is hidden
/// where a statement reads rows, because elsewhere it explains a refusal, as of an event trigger.
fn is_raised_by_user(error: &DbError) -> bool {
    let raiser = error.where_().and_then(|stack| stack.lines().next());
    error.routine() == Some("exec_stmt_raise")
        && *error.code() != SqlState::RAISE_EXCEPTION
        && !raiser.is_some_and(|raiser| raiser.contains("inline_code_block"))
}

/// Returns an error's detail if it describes objects. The details of errors about values,
/// constraints or user code may contain row data.
fn detail(error: &DbError) -> Option<&str> {
    let class = error.code().code().get(..2).unwrap_or_default();
    match class {
        "21" | "22" | "23" | "44" | "P0" => None,
        _ => error.detail(),
    }
}

fn code(state: &SqlState) -> ErrorCode {
    match state.code() {
        // The server is stopping, starting or out of connections, a lock or conflict interfered, or
        // the statement was cancelled.
        "57P01" | "57P02" | "57P03" | "57P05" | "53300" | "40001" | "40P01" | "55P03" | "57014"
        | "25P03" | "25P04" | "55006" => ErrorCode::Unavailable,
        "53100" => ErrorCode::StorageFull,
        "53200" | "53400" => ErrorCode::ResourceExhausted,
        "3D000" | "3F000" | "42P01" | "42704" | "42883" | "42703" => ErrorCode::NotFound,
        "42P04" | "42P06" | "42P07" | "42710" | "42723" => ErrorCode::AlreadyExists,
        // Statements were prepared on another connection, so a pooler is sharing connections.
        "0A000" | "26000" | "42P05" => ErrorCode::Unsupported,
        "XX001" | "XX002" => ErrorCode::Corrupted,
        other if other.starts_with("08") || other.starts_with("58") => ErrorCode::Unavailable,
        other if other.starts_with("XX") => ErrorCode::Internal,
        _ => ErrorCode::FailedPrecondition,
    }
}

fn hint(state: &SqlState) -> Option<&'static str> {
    Some(match state.code() {
        "28P01" | "28000" => "check the role, its password and pg_hba.conf",
        "42501" => {
            "grant the role the missing privilege: `holdfast source check` prints the statement"
        }
        "26000" | "42P05" => {
            "connect to the server directly: a pooler that shares connections cannot be used"
        }
        "53300" => "raise max_connections, or give the source fewer streams",
        "55P03" => "another transaction holds the lock: Holdfast will retry",
        "53400" => {
            "raise max_replication_slots or max_wal_senders, or drop a slot that nobody uses"
        }
        _ => return None,
    })
}

/// Returns the error for an unreachable server.
pub(super) fn unreachable(dsn: &Dsn, reason: String) -> Fault {
    Fault::unavailable(format!("{} cannot be reached: {reason}", dsn.address()))
        .with_kind(FaultKind::Unreachable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_never_reach_a_message() {
        let secret = "invalid input syntax for type integer: \"s3cret\"";
        let fault = server_fault(
            ServerError::new(SqlState::INVALID_TEXT_REPRESENTATION.code(), ""),
            secret,
        );
        let expected = "invalid input syntax for type integer: \"…\" (22P02)";
        assert_eq!(fault.message, expected);
        let odd = "value \"1\"2\" is out of range for type integer";
        let fault = server_fault(
            ServerError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE.code(), ""),
            odd,
        );
        assert!(fault.message.starts_with("value \"…\" is out of range"));
        let fault = server_fault(
            ServerError::new(SqlState::UNDEFINED_TABLE.code(), ""),
            "relation \"t\" does not exist",
        );
        assert_eq!(fault.code, ErrorCode::NotFound);
        assert!(fault.message.contains("relation \"t\""));
    }

    #[test]
    fn the_servers_own_words_are_shown() {
        for (state, message) in [
            (
                SqlState::RAISE_EXCEPTION,
                "jobs can only be made in database a",
            ),
            (
                SqlState::SYNTAX_ERROR,
                "syntax error at or near \"integer\"",
            ),
            (
                SqlState::INVALID_PARAMETER_VALUE,
                "invalid value for parameter \"work_mem\": \"x\"",
            ),
        ] {
            let fault = server_fault(ServerError::new(state.code(), ""), message);
            assert_eq!(fault.message, format!("{message} ({})", state.code()));
        }
    }

    #[test]
    fn the_servers_code_can_be_read_back() {
        for state in [SqlState::UNIQUE_VIOLATION, SqlState::DIVISION_BY_ZERO] {
            let fault = server_fault(
                ServerError::new(state.code(), ""),
                "could not do it (at all)",
            )
            .context("a step");
            assert_eq!(sql_state(&fault), Some(state.code()), "{fault}");
        }
        let ended = Fault::unavailable("the connection to the server ended");
        assert_eq!(sql_state(&ended), None);
        let own = Fault::precondition("the key of t is (email)");
        assert_eq!(sql_state(&own), None);
    }

    #[test]
    fn permanent_read_errors_differ_from_transient_ones() {
        let lasts = |state: &str, message: &str| {
            let fault = server_fault(ServerError::new(state, ""), message);
            is_permanent_read_error(&fault.context("public.t"))
        };
        for (state, message) in [
            ("XX001", "invalid page in block 3 of relation base/5/16390"),
            ("XX001", "missing chunk number 0 for toast value 16400"),
            (
                "XX000",
                "invalid memory alloc request size 18446744073709551613",
            ),
            (
                "58030",
                "could not read block 3 in file \"base/5/16390\": Input/output error",
            ),
            (
                "58P01",
                "could not open file \"base/5/16390\": No such file or directory",
            ),
            ("42501", "permission denied for table t"),
        ] {
            assert!(lasts(state, message), "{message}");
        }
        for (state, message) in [
            ("53200", "out of memory"),
            (
                "53100",
                "could not write to file \"base/pgsql_tmp/1\": No space left on device",
            ),
            (
                "58030",
                "could not read from file \"base/pgsql_tmp/1\": Input/output error",
            ),
            (
                "58P01",
                "requested WAL segment 000000010000000000000001 has already been removed",
            ),
            (
                "57P01",
                "terminating connection due to administrator command",
            ),
            ("55P03", "canceling statement due to lock timeout"),
            ("42P01", "relation \"public.t\" does not exist"),
            ("25P02", "current transaction is aborted"),
            ("28P01", "password authentication failed"),
            ("42P05", "prepared statement \"s0\" already exists"),
        ] {
            assert!(!lasts(state, message), "{message}");
        }
    }

    #[test]
    fn what_passes_by_itself_is_retried() {
        for state in ["57P01", "40001", "55P03", "08006", "53300"] {
            assert!(code(&SqlState::from_code(state)).is_retryable(), "{state}");
        }
        for state in ["28P01", "42501", "XX001", "22P02"] {
            assert!(!code(&SqlState::from_code(state)).is_retryable(), "{state}");
        }
    }

    #[test]
    fn only_an_outage_is_waited_for_in_any_language() {
        for (state, routine, message, is_outage) in [
            (
                "53400",
                "ReplicationSlotCreate",
                "alle Replikations-Slots sind in Benutzung",
                true,
            ),
            (
                "53400",
                "FileWrite",
                "Größe der temporären Datei überschreitet temp_file_limit (1kB)",
                false,
            ),
            (
                "58030",
                "mdread",
                "could not read block 0: Input/output error",
                true,
            ),
            (
                "58P01",
                "wal_segment_open",
                "das angeforderte WAL-Segment wurde schon entfernt",
                false,
            ),
        ] {
            let fault = server_fault(ServerError::new(state, routine), message);
            assert_eq!(fault.is_retryable(), is_outage, "{message}");
        }
    }
}
