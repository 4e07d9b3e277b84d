//! Controls which roles may use a standby.

use holdfast_postgres_restore::for_standby::STANDBY_COMMENT;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

use super::change;

const CONTEXT: &str = "cannot list the standby's objects";

/// Selects the functions that would give a reader the rights of the standby's role.
const DEFINER_FUNCTIONS: &str = "SELECT p.oid::pg_catalog.regprocedure FROM pg_catalog.pg_proc p
    WHERE p.prosecdef AND p.oid >= 16384 AND pg_catalog.pg_has_role(p.proowner, 'USAGE') AND NOT EXISTS (SELECT FROM pg_catalog.pg_depend d
        WHERE d.classid = p.tableoid AND d.objid = p.oid AND d.deptype = 'e')";

/// Selects the privileges of a reader. An extension's views may show more than the backup has.
const READER_PRIVILEGES: &str = include_str!("reader_privileges.sql");

/// Runs one statement for each row of a query.
async fn change_each(
    session: &Session,
    query: &str,
    write: impl Fn(String) -> String,
) -> Result<(), Fault> {
    let rows = query_rows(session, CONTEXT, query).await?;
    change(
        session,
        &rows
            .iter()
            .map(|row| write(row.text(0)))
            .collect::<String>(),
    )
    .await
}

/// Makes the session's database a standby. The setting guards it against a superuser's mistakes.
pub(crate) async fn restrict(session: &Session) -> Result<(), Fault> {
    let database = quote(&session.info().database);
    let sql = format!(
        "COMMENT ON DATABASE {database} IS '{STANDBY_COMMENT}'; ALTER DATABASE {database} SET default_transaction_read_only = on"
    );
    change(session, &sql).await?;
    restrict_functions(session).await
}

pub(crate) async fn restrict_functions(session: &Session) -> Result<(), Fault> {
    change_each(session, DEFINER_FUNCTIONS, |routine| {
        format!("REVOKE EXECUTE ON ROUTINE {routine} FROM PUBLIC;")
    })
    .await
}

/// Undoes [`restrict`], except for its setting.
pub(crate) async fn release(session: &Session) -> Result<(), Fault> {
    change(
        session,
        &format!(
            "COMMENT ON DATABASE {} IS NULL",
            quote(&session.info().database)
        ),
    )
    .await?;
    release_functions(session).await
}

pub(crate) async fn release_functions(session: &Session) -> Result<(), Fault> {
    change_each(session, DEFINER_FUNCTIONS, |routine| {
        format!("GRANT EXECUTE ON ROUTINE {routine} TO PUBLIC;")
    })
    .await
}

/// Keeps others from writing any table until the session's transaction ends. The setting of [`restrict`] does not
/// stop a client that begins with `BEGIN READ WRITE`.
pub(crate) async fn lock_out_writers(session: &Session) -> Result<(), Fault> {
    const TABLES: &str = "SELECT c.oid::pg_catalog.regclass FROM pg_catalog.pg_class c
        JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        WHERE c.relkind = 'r' AND c.oid >= 16384 AND n.nspname !~ '^(pg_|holdfast_standby$)'
          AND pg_catalog.pg_has_role(c.relowner, 'USAGE')";
    // A table with pending checks cannot be altered.
    change(session, "SET CONSTRAINTS ALL IMMEDIATE").await?;
    change_each(session, TABLES, |table| {
        format!("LOCK ONLY {table} IN SHARE ROW EXCLUSIVE MODE;")
    })
    .await
}

/// Undoes the setting of [`restrict`].
pub(crate) async fn allow_writes(session: &Session, name: &str) -> Result<(), Fault> {
    change(
        session,
        &format!(
            "ALTER DATABASE {} RESET default_transaction_read_only",
            quote(name)
        ),
    )
    .await
}

/// Moves the privileges of a reader from one role to another.
pub(crate) async fn replace_reader(
    session: &Session,
    old: Option<&str>,
    new: Option<&str>,
) -> Result<(), Fault> {
    if old == new {
        return Ok(());
    }
    let roles = holdfast_postgres_restore::plan::roles(session).await?;
    if let Some(role) = old.filter(|role| roles.contains(*role)) {
        change_each(session, READER_PRIVILEGES, |privilege| {
            format!("REVOKE {privilege} FROM {};", quote(role))
        })
        .await?;
    }
    if let Some(role) = new.filter(|role| roles.contains(*role)) {
        change_each(session, READER_PRIVILEGES, |privilege| {
            format!("GRANT {privilege} TO {};", quote(role))
        })
        .await?;
    }
    Ok(())
}
