//! The measured server, and the benchmark's databases on it.

use holdfast_postgres_local::server_address::ServerAddress;
use holdfast_types::Fault;
use std::cell::RefCell;
use std::collections::BTreeSet;

use super::processor;
use super::program::Program;

/// The name prefix of the benchmark's databases.
const PREFIX: &str = "holdfast_bench";
/// The number of attempts to find the server's processes. A process may exit while it is inspected.
const POSTMASTER_LOOKUP_ATTEMPTS: usize = 3;

/// The server that is measured.
#[derive(Debug)]
pub(super) struct Server {
    /// The address, including the default database for queries.
    server: ServerAddress,
    /// The databases to drop at the end.
    made: RefCell<BTreeSet<String>>,
}

impl Server {
    /// Creates the handle without connecting.
    pub(super) fn new(server: ServerAddress) -> Self {
        Self {
            server,
            made: RefCell::default(),
        }
    }

    /// Returns the connection string of a database.
    pub(super) fn url(&self, database: &str) -> String {
        self.server.with_database(database).address
    }

    /// Returns the given connection string, without the password.
    pub(super) fn address(&self) -> &str {
        &self.server.address
    }

    /// Returns the name of a benchmark database, and registers it to be dropped at the end
    /// regardless of who creates it.
    pub(super) fn scratch(&self, what: &str) -> String {
        let name = format!("{PREFIX}_{}_{what}", std::process::id());
        self.made.borrow_mut().insert(name.clone());
        name
    }

    /// Creates an empty database.
    pub(super) async fn create(&self, what: &str) -> Result<String, Fault> {
        let name = self.scratch(what);
        let statement = format!("CREATE DATABASE {name} TEMPLATE template0");
        self.run_sql(None, &[statement]).await?;
        Ok(name)
    }

    /// Drops a database, along with the slots and lingering sessions that would block the drop.
    pub(super) async fn drop(&self, name: &str) -> Result<(), Fault> {
        let slots = format!(
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = '{name}' AND NOT active"
        );
        let database = format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)");
        self.run_sql(None, &[slots, database]).await?;
        self.made.borrow_mut().remove(name);
        Ok(())
    }

    /// Drops all remaining benchmark databases, and returns the first error.
    pub(super) async fn clean(&self) -> Result<(), Fault> {
        let names: Vec<String> = self.made.borrow().iter().cloned().collect();
        let mut outcome = Ok(());
        for name in names {
            let dropped = self.drop(&name).await;
            outcome = outcome.and(dropped.map_err(|fault| {
                fault.hint(format!("drop the database {name} and its slot by hand"))
            }));
        }
        outcome
    }

    /// Runs statements in `database`, or in the default database, and returns their rows.
    pub(super) async fn run_sql(
        &self,
        database: Option<&str>,
        statements: &[String],
    ) -> Result<String, Fault> {
        self.psql(database, statements).text().await
    }

    /// Builds a psql command that runs each statement in its own transaction.
    pub(super) fn psql(&self, database: Option<&str>, statements: &[String]) -> Program {
        let url = database.map_or_else(|| self.address().to_owned(), |name| self.url(name));
        let fixed = ["-X", "-q", "-A", "-t", "-v", "ON_ERROR_STOP=1", "-d"];
        let commands = statements.iter().flat_map(|text| ["-c", text.as_str()]);
        let program = Program::new("psql").args(fixed).args([url]).args(commands);
        self.sealed(program)
    }

    /// Passes the password to a program.
    pub(super) fn sealed(&self, program: Program) -> Program {
        match &self.server.password {
            Some(password) => program.env("PGPASSWORD", password.expose()),
            None => program,
        }
    }

    /// Returns the postmaster's pid, if the server is on this machine.
    pub(super) async fn postmaster(&self) -> Result<Option<u32>, Fault> {
        let processes = "SELECT pid FROM pg_stat_activity WHERE pid <> pg_backend_pid()".to_owned();
        for _ in 0..POSTMASTER_LOOKUP_ATTEMPTS {
            let answer = self.run_sql(None, std::slice::from_ref(&processes)).await?;
            let sessions: Vec<u32> = answer
                .lines()
                .filter_map(|line| line.parse().ok())
                .collect();
            if let Some(postmaster) = processor::postmaster(&sessions) {
                return Ok(Some(postmaster));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_postgres_local::server_address::{ProcessEnvironment, ServerList, resolve};
    use holdfast_types::Secret;

    #[test]
    fn the_password_stands_in_no_address() {
        let typed = "postgres://u:s3cret@h/d";
        let servers = resolve(typed, None, &ProcessEnvironment);
        let server = Server::new(servers.and_then(ServerList::single).expect("legal"));
        assert!(server.address().starts_with("postgres://u@h"));
        assert!(!format!("{server:?}").contains("s3cret"));
        let password = server.server.password.as_ref().map(Secret::expose);
        assert_eq!(password, Some("s3cret"));
    }
}
