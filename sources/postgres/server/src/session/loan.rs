//! Lends one open transaction to several readers, one at a time. They then share its snapshot without
//! importing it.
//!
//! Each loan starts from the same savepoint. Going back to that savepoint releases the locks, the settings
//! and the errors of the previous reader, and keeps the snapshot.

use holdfast_types::{Fault, Opaque};
use std::sync::Arc;
use tokio::sync::Mutex;

use super::{Purpose, Session};
use crate::identifier::literal;

const END_LOAN: &str = "ROLLBACK TO SAVEPOINT loan";

/// A session in a read-only transaction that has its snapshot.
#[derive(Debug)]
pub struct SessionLender {
    session: Session,
    turn: Arc<Mutex<()>>,
}

impl SessionLender {
    /// Takes over the session and its transaction.
    ///
    /// # Errors
    /// Any server error.
    pub async fn new(session: Session) -> Result<Self, Fault> {
        session.execute("SAVEPOINT loan").await?;
        Ok(Self {
            session,
            turn: Arc::default(),
        })
    }

    /// Waits until the previous reader has dropped its session, and returns one inside the transaction.
    ///
    /// # Errors
    /// `Unavailable` if the transaction is lost.
    pub async fn lend(&self, purpose: Purpose) -> Result<Session, Fault> {
        let turn = Arc::clone(&self.turn).lock_owned().await;
        if self.session.is_spoilt() || !self.session.may_be_in_transaction() {
            let message = "the snapshot is gone: the session that held it ended";
            return Err(Fault::unavailable(message));
        }
        let mut session = self.session.share();
        session.loan = Some(Opaque::new(turn));
        let encoding = purpose.encoding(&session.info).to_owned();
        let sql = format!(
            "{END_LOAN}; SET LOCAL client_encoding = {}",
            literal(&encoding)
        );
        session.execute(&sql).await?;
        session.info.client_encoding = encoding;
        Ok(session)
    }
}

impl Session {
    /// Returns whether a [`SessionLender`] has lent this session. Other readers wait until it is dropped.
    #[must_use]
    pub fn is_loan(&self) -> bool {
        self.loan.is_some()
    }

    /// Ends a read-only transaction, also a failed one, and releases its locks. The transaction of a loan
    /// stays open for the next reader.
    ///
    /// # Errors
    /// The connection is lost.
    pub async fn end_read(&self) -> Result<(), Fault> {
        let sql = if self.is_loan() { END_LOAN } else { "COMMIT" };
        self.execute(sql).await
    }
}
