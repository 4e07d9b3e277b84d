//! The database that a cutover leaves. Its name is that of today, whatever the backup calls it.

use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_postgres_server::text_row::{TextRow, query_rows};
use holdfast_types::{Fault, Timestamp};
use std::time::Duration;

use super::POLL_INTERVAL;
use crate::RestoreServer;
use crate::standby::position::StandbyPosition;
use crate::standby::readers::{MAY_END, wait_for_entering};

/// How long its sessions may take to end.
const END_DEADLINE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct OldDatabase {
    server: RestoreServer,
    /// It is in another database, because none can close itself.
    outside: Session,
    oid: Oid,
    name: String,
}

pub(super) async fn ask(session: &Session, sql: &str) -> Result<Vec<TextRow>, Fault> {
    query_rows(session, "the old server", sql).await
}

impl OldDatabase {
    pub(super) async fn find(
        server: RestoreServer,
        position: &StandbyPosition,
    ) -> Result<Self, Fault> {
        let outside = server.maintenance().await?;
        let oid = position.database;
        let sql = format!(
            "SELECT datname FROM pg_database, pg_control_system() WHERE oid = {oid} AND system_identifier = {}",
            position.system_id.cast_signed()
        );
        let Some(row) = ask(&outside, &sql).await?.pop() else {
            return Err(Fault::precondition(
                "the old server does not have the database that the standby follows",
            )
            .hint("check the address after --old"));
        };
        Ok(Self {
            server,
            outside,
            oid,
            name: row.text(0),
        })
    }

    pub(super) async fn enter(&self, purpose: Purpose) -> Result<Session, Fault> {
        self.server.connect(&self.name, purpose).await
    }

    /// Checks that the role can close it, and returns the number of the application's sessions.
    pub(super) async fn check(&self) -> Result<usize, Fault> {
        let role = quote(&self.outside.info().user);
        // A clone of the server has its identifier, but no follower.
        let sql = format!(
            "SELECT pg_has_role(datdba, 'USAGE'), datdba::regrole, NOT pg_is_in_recovery() AND EXISTS (SELECT FROM pg_replication_slots \
             WHERE datoid = d.oid AND starts_with(slot_name, '{PREFIX}')) FROM pg_database d WHERE oid = {}",
            self.oid
        );
        for row in ask(&self.outside, &sql).await? {
            if !row.flag(2) {
                return Err(Fault::precondition(
                    "the old server is not a primary whose own log is followed",
                )
                .hint("name the primary after --old, and back it up with a recovery point"));
            }
            if !row.flag(0) {
                return Err(Fault::precondition(format!(
                    "role {role} does not own the old database"
                ))
                .hint(format!(
                    "log in as its owner, or GRANT {} TO {role}",
                    row.text(1)
                )));
            }
        }
        let sql = format!(
            "SELECT r.rolname, {MAY_END}, r.rolsuper {} AND application_name !~ '^holdfast'",
            self.select_sessions()
        );
        let sessions = ask(&self.outside, &sql).await?;
        let Some(other) = sessions.iter().find(|it| !it.flag(1)) else {
            return Ok(sessions.len());
        };
        let message = format!(
            "role {role} may not end the sessions of {} in the old database",
            other.text(0).escape_debug()
        );
        Err(Fault::precondition(message).hint(if other.flag(2) {
            "end them, or log in as a superuser".to_owned()
        } else {
            format!("GRANT pg_signal_backend TO {role}")
        }))
    }

    /// WAL senders stay, so that subscribers get the last commits.
    fn select_sessions(&self) -> String {
        format!(
            "FROM pg_stat_activity a JOIN pg_roles r ON r.oid = usesysid WHERE datid = {} \
             AND pid NOT IN (SELECT pid FROM pg_stat_replication) AND ({MAY_END} OR application_name !~ '^holdfast')",
            self.oid
        )
    }

    /// Returns the server's time. The commit wakes a follower for which the server was idle.
    pub(super) async fn mark_present(&self) -> Result<Timestamp, Fault> {
        let sql = "SELECT (extract(epoch FROM clock_timestamp()) * 1e6)::int8, pg_current_xact_id()::text";
        let micros: i64 = self
            .enter(Purpose::Control)
            .await?
            .query_one(sql, &[])
            .await?
            .get(0);
        Ok(Timestamp::from_micros(micros.unsigned_abs()))
    }

    pub(super) fn write_access(&self, is_open: bool) -> String {
        format!(
            "ALTER DATABASE {} ALLOW_CONNECTIONS {is_open};",
            quote(&self.name)
        )
    }

    /// If it is closed, returns the transaction that has last altered it.
    pub(super) async fn read_closing(&self) -> Result<Option<String>, Fault> {
        let sql = format!(
            "SELECT xmin FROM pg_database WHERE oid = {} AND NOT datallowconn",
            self.oid
        );
        Ok(ask(&self.server.maintenance().await?, &sql)
            .await?
            .pop()
            .map(|row| row.text(0)))
    }

    /// Closes it, and ends all sessions but one. Returns the transaction that has closed it.
    pub(super) async fn close(&self, spared: i32) -> Result<String, Fault> {
        ask(&self.outside, &self.write_access(false)).await?;
        let ending = async {
            wait_for_entering(&self.outside, &self.name).await?;
            let sql = format!(
                "SELECT pg_terminate_backend(pid) {} AND pid <> {spared}",
                self.select_sessions()
            );
            while !ask(&self.outside, &sql).await?.is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.read_closing().await
        };
        let ended = tokio::time::timeout(END_DEADLINE, ending).await;
        ended
            .map_err(|_| Fault::precondition("a session in the old database does not end"))??
            .ok_or_else(|| Fault::precondition("somebody has opened the old database again"))
    }

    pub(super) async fn reopen(&self) -> Result<(), Fault> {
        if self.read_closing().await?.is_some() {
            ask(&self.server.maintenance().await?, &self.write_access(true)).await?;
        }
        Ok(())
    }
}
