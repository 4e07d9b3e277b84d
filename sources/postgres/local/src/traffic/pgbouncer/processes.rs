//! Finds the processes of PgBouncer that share one address, by `so_reuseport` or behind a load balancer.
//!
//! A new connection reaches any of them, and none knows the others. But each lists its own admin consoles, so two
//! consoles belong to one process if their lists overlap.

use holdfast_postgres::server::session::PoolerConnection;
use holdfast_types::Fault;
use std::collections::BTreeSet;

use super::{CONSOLE_DATABASE, PgBouncer, read_cell};

/// The connections for each process that may reach only known ones, before the search ends. Another process is then
/// overlooked once in a million searches, or less often.
pub(super) const TRIES_PER_PROCESS: usize = 20;

/// The most processes that may share an address.
const MAX_PROCESSES: usize = 64;

impl PgBouncer {
    /// Opens a console of each process.
    pub(super) async fn find_processes(&self) -> Result<Vec<PoolerConnection>, Fault> {
        let consoles = self.search(MAX_PROCESSES + 1).await?;
        if consoles.len() > MAX_PROCESSES {
            let message = format!("{} has more than {MAX_PROCESSES} processes", self.name());
            return Err(Fault::unsupported(message)
                .hint("give each process by its own socket, in a --pgbouncer of its own"));
        }
        Ok(consoles)
    }

    /// Fails if the address has got more processes than were tried.
    pub(in crate::traffic) async fn check_processes(&self) -> Result<(), Fault> {
        if self.find_processes().await?.len() <= self.processes {
            return Ok(());
        }
        let message = format!("{} has got another process since the plan", self.name());
        Err(Fault::precondition(message).hint("run this command again"))
    }

    /// Opens a console of each process, but stops at the number that was last counted.
    pub(super) async fn open_consoles(&self) -> Result<Vec<PoolerConnection>, Fault> {
        if self.processes == 1 {
            return Ok(vec![self.open_console().await?]);
        }
        self.search(self.processes).await
    }

    async fn search(&self, limit: usize) -> Result<Vec<PoolerConnection>, Fault> {
        let mut consoles = Vec::new();
        let mut known = BTreeSet::new();
        let mut repeats = 0;
        while consoles.len() < limit && repeats <= TRIES_PER_PROCESS * consoles.len() {
            let console = self.open_console().await?;
            let listed = self.list_consoles(&console).await?;
            if listed.is_disjoint(&known) {
                known.extend(listed);
                consoles.push(console);
                repeats = 0;
            } else {
                repeats += 1;
            }
        }
        Ok(consoles)
    }

    async fn open_console(&self) -> Result<PoolerConnection, Fault> {
        let opened = PoolerConnection::open(&self.env, &self.dsn).await;
        opened.map_err(|fault| fault.context(self.name()))
    }

    async fn list_consoles(
        &self,
        console: &PoolerConnection,
    ) -> Result<BTreeSet<[String; 4]>, Fault> {
        let mut clients = self.ask(console, "SHOW CLIENTS").await?;
        clients.retain(|client| read_cell(client, "database") == CONSOLE_DATABASE);
        let identities = clients.iter().map(|client| {
            ["addr", "port", "ptr", "connect_time"].map(|name| read_cell(client, name).to_owned())
        });
        Ok(identities.collect())
    }
}
