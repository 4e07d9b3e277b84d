//! Runs work that normally consists of many transactions inside one enclosing transaction.

use holdfast_types::Fault;

use super::pinned_settings::{write_common_settings, write_settings};
use super::{Purpose, Session};

/// The statements that begin and end a unit of work. None of them returns a row.
#[derive(Debug, Clone, Copy)]
pub struct UnitStatements {
    pub begin: &'static str,
    pub commit: &'static str,
    pub rollback: &'static str,
}

const OF_TRANSACTION: UnitStatements = UnitStatements {
    begin: "BEGIN",
    commit: "COMMIT",
    rollback: "ROLLBACK",
};

/// `SET LOCAL` outlasts a savepoint, so the end of a unit undoes the settings that a restore's steps make.
const OF_SAVEPOINT: UnitStatements = UnitStatements {
    begin: "SAVEPOINT unit; SELECT WHERE pg_catalog.set_config('holdfast.outer_path', \
         pg_catalog.current_setting('search_path'), true) IS NULL",
    commit: "RELEASE SAVEPOINT unit; SELECT WHERE pg_catalog.set_config('search_path', \
         pg_catalog.current_setting('holdfast.outer_path'), true) IS NULL; SET LOCAL row_security = off; \
         SET LOCAL default_tablespace = ''; SET LOCAL default_table_access_method TO DEFAULT",
    rollback: "ROLLBACK TO SAVEPOINT unit; RELEASE SAVEPOINT unit",
};

impl Session {
    /// Returns a handle for work inside this session's open transaction. The session gets its pinned
    /// settings back, as if it were new.
    ///
    /// # Errors
    /// The transaction has failed, or the connection is lost.
    pub async fn enclose(&self) -> Result<Self, Fault> {
        self.execute(&write_common_settings()).await?;
        let mut handle = self.share();
        handle.is_enclosed = true;
        handle.escapes_literals = false;
        Ok(handle)
    }

    /// Gives the connection the client encoding of a purpose. Its other handles must wait until it has theirs again.
    ///
    /// # Errors
    /// Any server error.
    pub async fn switch_encoding(&mut self, purpose: Purpose) -> Result<(), Fault> {
        let encoding = purpose.encoding(&self.info).to_owned();
        self.execute(&write_settings(&[("client_encoding", &encoding)]))
            .await?;
        self.info.client_encoding = encoding;
        Ok(())
    }

    /// Returns whether this handle's units of work are savepoints of a longer transaction.
    pub fn is_enclosed(&self) -> bool {
        self.is_enclosed
    }

    /// Returns the statements for a unit of work that takes effect wholly or not at all.
    pub fn unit(&self) -> UnitStatements {
        if self.is_enclosed {
            OF_SAVEPOINT
        } else {
            OF_TRANSACTION
        }
    }
}
