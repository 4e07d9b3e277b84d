//! Lets a promotion go on writing rows after the tables have got their owners, privileges and policies.
//!
//! The standby's role acts as each table's owner. But an owner may have revoked its own privileges, as on a table
//! that only grows, or be subject to the table's policies.

use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;

use crate::change;

const QUERY: &str = include_str!("borrowed_rights.sql");

#[derive(Debug)]
pub(super) struct BorrowedRights {
    /// The statements that undo the loan.
    returning: String,
}

impl BorrowedRights {
    pub(super) async fn borrow(session: &Session) -> Result<Self, Fault> {
        let rows = query_rows(session, "cannot read the standby's privileges", QUERY).await?;
        let borrowing: String = rows.iter().map(|row| row.text(0)).collect();
        change(session, &borrowing).await?;
        Ok(Self {
            returning: rows.iter().map(|row| row.text(1)).collect(),
        })
    }

    pub(super) async fn give_back(&self, session: &Session) -> Result<(), Fault> {
        change(session, &self.returning).await
    }
}
