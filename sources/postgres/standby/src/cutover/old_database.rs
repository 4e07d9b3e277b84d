//! The database that a cutover leaves. This module uses the database's present name, which may differ from the
//! name in the backup.

use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_restore::RestoreServer;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::moved;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::{TextRow, query_rows};
use holdfast_types::{Fault, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

use super::POLL_INTERVAL;
use crate::readers::{MAY_END, wait_for_entering};

/// How long its sessions may take to end.
const END_DEADLINE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct OldDatabase {
    pub(super) server: RestoreServer,
    /// A session in another database, because no session can close its own database.
    pub(super) outside: Session,
    pub(super) oid: Oid,
    pub(super) name: String,
    provider: Provider,
}

/// A session in the old database that may write.
#[derive(Debug)]
pub(super) struct OldSession {
    pid: i32,
    pub(super) role: String,
    pub(super) may_end: bool,
    pub(super) is_superuser: bool,
    pub(super) is_holdfast: bool,
}

/// How the old database was closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Closing {
    /// The transaction that has last altered the database.
    pub(super) version: String,
    /// Where a cutover moves it, or has moved it.
    pub(super) new_place: Option<String>,
    /// Whether that cutover has ended.
    pub(super) has_moved: bool,
}

pub(super) async fn ask(session: &Session, sql: &str) -> Result<Vec<TextRow>, Fault> {
    query_rows(session, "the old server", sql).await
}

impl OldDatabase {
    pub(super) async fn open(server: &RestoreServer, oid: Oid, name: &str) -> Result<Self, Fault> {
        let outside = server.maintenance().await?;
        Ok(Self {
            provider: Provider::find(&outside).await?,
            server: server.clone(),
            outside,
            oid,
            name: name.to_owned(),
        })
    }

    pub(super) async fn enter(&self, purpose: Purpose) -> Result<Session, Fault> {
        self.server.connect(&self.name, purpose).await
    }

    /// Returns whether a table holds nothing of the customer's, and so does not move.
    pub(super) fn is_providers(&self, schema: &str, table: &str) -> bool {
        self.provider.profile().has_table(&self.name, schema, table)
    }

    pub(super) fn is_providers_role(&self, role: &str) -> bool {
        self.provider.profile().roles.has(role)
    }

    /// Checks that a follower reads the database's log. A clone of the server has its identifier, but no follower.
    pub(super) async fn check_followed(&self) -> Result<(), Fault> {
        let sql = format!(
            "SELECT FROM pg_replication_slots WHERE datoid = {} AND starts_with(slot_name, '{PREFIX}') \
             AND NOT pg_is_in_recovery()",
            self.oid
        );
        if ask(&self.outside, &sql).await?.is_empty() {
            return Err(Fault::precondition(
                "the old server is not a primary whose own log is followed",
            )
            .hint("name the primary after --old, and back it up with a recovery point"));
        }
        Ok(())
    }

    /// Checks that the role can close the database.
    pub(super) async fn check_owner(&self) -> Result<(), Fault> {
        let sql = format!(
            "SELECT datdba::regrole FROM pg_database WHERE oid = {} AND NOT pg_has_role(datdba, 'USAGE')",
            self.oid
        );
        let Some(row) = ask(&self.outside, &sql).await?.pop() else {
            return Ok(());
        };
        let role = quote(&self.outside.info().user);
        let message = format!(
            "role {role} does not own the old database {}",
            self.name.escape_debug()
        );
        let hint = format!("log in as its owner, or GRANT {} TO {role}", row.text(0));
        Err(Fault::precondition(message).hint(hint))
    }

    /// Lists the sessions that the closing must end. WAL senders stay, so that subscribers get the last commits.
    /// The scheduler of pg_cron stays too: it may serve other databases, and its jobs cannot enter a closed one.
    pub(super) async fn list_sessions(&self) -> Result<Vec<OldSession>, Fault> {
        let sql = format!(
            include_str!("old_sessions.sql"),
            may_end = MAY_END,
            database = self.oid
        );
        let mut sessions = Vec::new();
        for row in ask(&self.outside, &sql).await? {
            let session = OldSession {
                pid: row.number("pid")?,
                role: row.text("role"),
                may_end: row.flag("may_end"),
                is_superuser: row.flag("is_superuser"),
                is_holdfast: row.flag("is_holdfast"),
            };
            if session.may_end || !(session.is_holdfast || self.is_providers_role(&session.role)) {
                sessions.push(session);
            }
        }
        Ok(sessions)
    }

    /// Returns the server's time. The commit wakes a follower for which the server was idle.
    pub(super) async fn mark_present(inside: &Session) -> Result<Timestamp, Fault> {
        let sql = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8, pg_current_xact_id()::text";
        let micros: i64 = inside.query_one(sql, &[]).await?.get(0);
        Ok(Timestamp::from_micros(micros.unsigned_abs()))
    }

    pub(super) fn write_access(&self, is_open: bool) -> String {
        format!(
            "ALTER DATABASE {} ALLOW_CONNECTIONS {is_open};",
            quote(&self.name)
        )
    }

    /// Returns the statement that changes the comment. A comment that cannot be read is left alone.
    async fn write_comment(
        &self,
        session: &Session,
        change: impl FnOnce(Option<&str>) -> Option<String>,
    ) -> Result<String, Fault> {
        let Ok(old) = session.attempt(read_comment(session, self.oid)).await? else {
            return Ok(String::new());
        };
        let new = change(old.as_deref()).map_or("NULL".to_owned(), |text| literal(&text));
        Ok(format!(
            "COMMENT ON DATABASE {} IS {new};",
            quote(&self.name)
        ))
    }

    /// Marks it as moved. Backups leave it out from then on, so the cutover must have ended.
    pub(super) async fn mark_moved(&self, new_place: &str) -> Result<(), Fault> {
        let mark = |comment: Option<&str>| Some(moved::add_mark(comment, new_place));
        let marking = self.write_comment(&self.outside, mark).await?;
        ask(&self.outside, &marking).await.map(drop)
    }

    /// Opens a session of its own, because the cutover's may be lost.
    pub(super) async fn read_closing(&self) -> Result<Option<Closing>, Fault> {
        read_closing(&self.server.maintenance().await?, self.oid).await
    }

    /// Closes the database, and ends its sessions. The fence's session stays. A session of `spared_roles` stays
    /// too, if this role may not end it. Returns the transaction that has closed the database.
    pub(super) async fn close(
        &self,
        new_place: &str,
        fence: i32,
        spared_roles: &BTreeSet<String>,
    ) -> Result<String, Fault> {
        let mark = |comment: Option<&str>| Some(moved::add_unfinished_mark(comment, new_place));
        let marking = self.write_comment(&self.outside, mark).await?;
        ask(&self.outside, &(self.write_access(false) + &marking)).await?;
        let ending = async {
            wait_for_entering(&self.outside, &self.name).await?;
            loop {
                let mut sessions = self.list_sessions().await?;
                sessions.retain(|session| {
                    session.pid != fence
                        && (session.may_end || !spared_roles.contains(&session.role))
                });
                if sessions.is_empty() {
                    return read_closing(&self.outside, self.oid).await;
                }
                let ends = sessions
                    .iter()
                    .map(|session| format!("SELECT pg_terminate_backend({});", session.pid));
                ask(&self.outside, &ends.collect::<String>()).await?;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let ended = tokio::time::timeout(END_DEADLINE, ending).await;
        let closing = ended
            .map_err(|_| Fault::precondition("a session in the old database does not end"))??
            .ok_or_else(|| Fault::precondition("somebody has opened the old database again"))?;
        Ok(closing.version)
    }

    pub(super) async fn reopen(&self) -> Result<(), Fault> {
        // A closing whose caller has stopped waiting may still be under way. This query waits behind it.
        let _ = ask(&self.outside, "SELECT").await;
        let session = self.server.maintenance().await?;
        if read_closing(&session, self.oid).await?.is_some() {
            let unmark =
                |comment: Option<&str>| comment.and_then(moved::remove_mark).map(str::to_owned);
            let unmarking = self.write_comment(&session, unmark).await?;
            ask(&session, &(self.write_access(true) + &unmarking)).await?;
        }
        Ok(())
    }
}

async fn read_comment(session: &Session, database: Oid) -> Result<Option<String>, Fault> {
    let rows = ask(
        session,
        &format!("SELECT shobj_description({database}, 'pg_database')"),
    )
    .await?;
    Ok(rows.first().and_then(|row| row.maybe(0)).map(str::to_owned))
}

pub(super) async fn read_closing(
    session: &Session,
    database: Oid,
) -> Result<Option<Closing>, Fault> {
    let sql = format!("SELECT xmin FROM pg_database WHERE oid = {database} AND NOT datallowconn");
    let Some(row) = ask(session, &sql).await?.pop() else {
        return Ok(None);
    };
    let comment = session.attempt(read_comment(session, database)).await?;
    let comment = comment.ok().flatten().unwrap_or_default();
    let finished_place = moved::find_new_place(&comment);
    Ok(Some(Closing {
        has_moved: finished_place.is_some(),
        version: row.text(0),
        new_place: finished_place
            .or(moved::find_unfinished_place(&comment))
            .map(str::to_owned),
    }))
}
