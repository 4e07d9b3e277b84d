//! The capacity of a server's lock table.

use holdfast_types::{ErrorCode, Fault};

use crate::provider::Provider;
use crate::session::{ServerError, Session};
use crate::text_row::query_rows;

/// The SQLSTATE for exhausted memory, which usually means the lock table.
const OUT_OF_MEMORY: &str = "53200";

/// The setting's name, which appears in error messages in every language.
const SETTING: &str = "max_locks_per_transaction";

/// The number of locks that the server's settings guarantee. The actual capacity is unknown, but
/// always less than twice this.
#[derive(Debug, Clone, Copy)]
pub struct LockCapacity {
    /// The total for all transactions. A single transaction may use all of it.
    pub locks: i64,
    transactions: i64,
    provider: Provider,
}

impl LockCapacity {
    /// Reads the capacity from the server's settings.
    ///
    /// # Errors
    /// The query fails.
    pub async fn read(session: &Session) -> Result<Self, Fault> {
        const SETTINGS: &str = "SELECT pg_catalog.current_setting('max_locks_per_transaction')::int8,
            (SELECT pg_catalog.sum(pg_catalog.current_setting(name)::int8)::int8 FROM pg_catalog.unnest(ARRAY['max_connections',
                'max_prepared_transactions', 'autovacuum_max_workers', 'max_worker_processes', 'max_wal_senders']) AS name)";
        let rows = query_rows(session, "cannot read the size of the lock table", SETTINGS).await?;
        let number = |column| rows.first().map_or(Ok(0), |row| row.number::<i64>(column));
        let locks = number(0)?;
        let transactions = number(1)?;
        Ok(Self {
            locks: locks.saturating_mul(transactions),
            transactions,
            provider: Provider::find(session).await?,
        })
    }

    /// Returns the remedy that raises the capacity to `locks`, plus a margin for other sessions.
    pub fn raising_remedy(&self, locks: i64) -> String {
        let needed = (locks / self.transactions.max(1)).saturating_mul(5) / 4 + 1;
        self.provider.raise(SETTING, needed)
    }

    /// Adds a remedy to the error of a server that could not lock `tables` tables. A table may need
    /// several locks and other sessions hold some too, so the remedy always raises the current
    /// capacity. The number of tables decides whether a retry can succeed once the other sessions
    /// finish.
    fn too_small(&self, fault: Fault, tables: usize) -> Fault {
        let own = i64::try_from(tables).unwrap_or(i64::MAX);
        let locks = own.max(self.locks).saturating_mul(2);
        let what =
            "all tables are locked at once, and the server's lock table is too small for that";
        let fault = fault.context(what).hint(self.raising_remedy(locks));
        if own.saturating_mul(2) > self.locks {
            Fault {
                code: ErrorCode::FailedPrecondition,
                ..fault
            }
        } else {
            fault
        }
    }
}

/// Whether the lock table was full. The same SQLSTATE also covers a backend that ran out of its own
/// memory. pg_dump reports only text, with the setting in the server's hint.
pub fn is_lock_table_full(fault: &Fault) -> bool {
    match fault.cause.get::<ServerError>() {
        Some(error) => {
            let is_of_locks = error
                .routine
                .as_ref()
                .is_some_and(|routine| routine.contains("Lock"));
            error.state.code() == OUT_OF_MEMORY && is_of_locks
        }
        None => fault.message.contains(SETTING),
    }
}

/// Adds a remedy to `fault` if the server could not lock `tables` tables. Returns other errors
/// unchanged.
pub async fn explain(session: &Session, fault: Fault, tables: usize) -> Fault {
    if !is_lock_table_full(&fault) {
        return fault;
    }
    match LockCapacity::read(session).await {
        Ok(capacity) => capacity.too_small(fault, tables),
        Err(_) => fault,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::server_fault;

    #[test]
    fn a_server_without_room_for_locks_is_told_of_with_a_larger_value() {
        let fault = |state, routine| {
            server_fault(ServerError::new(state, routine), "Speicher aufgebraucht")
        };
        assert!(is_lock_table_full(&fault("53200", "LockAcquireExtended")));
        assert!(!is_lock_table_full(&fault("53200", "MemoryContextAlloc")));
        assert!(!is_lock_table_full(&fault("42P01", "LockTableCommand")));
        let of_dump = "pg_dump failed: ERROR:  out of shared memory\nHINT:  You might need to increase \"max_locks_per_transaction\".";
        assert!(is_lock_table_full(&Fault::precondition(of_dump)));
        // The default settings: 64 locks for each of 100 transactions.
        let capacity = LockCapacity {
            locks: 6400,
            transactions: 100,
            provider: Provider::Own,
        };
        for (tables, value, passes) in
            [(3000, 161, true), (5000, 161, false), (50_000, 1251, false)]
        {
            let told = capacity.too_small(fault("53200", "LockAcquireExtended"), tables);
            assert_eq!(told.is_retryable(), passes, "{tables} tables");
            let hint = told.hint.clone().unwrap_or_default();
            assert!(hint.contains(&format!("{SETTING} = {value};")), "{hint}");
            assert!(told.message.contains("Speicher aufgebraucht"), "{told}");
        }
    }
}
