//! Servers that imitate a managed service, and the logins that every server has.

use std::process::{Command, Stdio};

use super::Server;
use crate::binaries::local_binaries;
use crate::provider::{PASSWORD, Provider};

impl Server {
    /// Starts an imitation of a managed service. [`Server::dsn`] is the customer's admin there, and
    /// [`Server::psql`] stays the superuser.
    ///
    /// # Panics
    /// If the server does not start, or rejects the provider's script.
    #[must_use]
    pub fn at_provider(provider: Provider) -> Self {
        let server = Self::start(provider.options());
        let script = provider.script();
        let sql = format!("\\set password {PASSWORD}\n\\i '{}'", script.display());
        server.psql("template1", &sql);
        server.stop();
        server.launch();
        for database in provider.read_facts("resident") {
            let mut psql = Command::new(local_binaries().join("psql"));
            psql.args(["-X", &server.superuser_dsn(&database)]);
            let resident = psql.stdin(Stdio::piped()).spawn().expect("psql starts");
            server.residents.lock().push(resident);
        }
        server
    }

    /// Returns the provider that this server imitates.
    #[must_use]
    pub fn provider(&self) -> Option<Provider> {
        self.options.provider
    }

    /// Returns the database that the provider hands out.
    #[must_use]
    pub fn provided_database(&self) -> Option<String> {
        Some(self.provider()?.read_fact("database"))
    }

    /// Returns a database for the superuser that no test replaces.
    #[must_use]
    pub fn find_lasting_database(&self) -> &'static str {
        match self.provider() {
            Some(Provider::Aiven) => "_aiven",
            Some(Provider::DigitalOcean) => "_dodb",
            _ => "postgres",
        }
    }

    /// Returns the superuser's name.
    #[must_use]
    pub fn superuser(&self) -> String {
        match self.provider() {
            Some(provider) => provider.read_fact("superuser"),
            None => "postgres".to_owned(),
        }
    }

    /// Returns a DSN for the most powerful role that a customer has, over TCP. That is the superuser,
    /// except at a provider.
    #[must_use]
    pub fn dsn(&self, database: &str) -> String {
        match self.provider() {
            Some(provider) => self.dsn_with_password(&provider.read_fact("admin"), database),
            None => self.dsn_as("postgres", database),
        }
    }

    /// Returns a DSN for a role whose password is [`PASSWORD`].
    #[must_use]
    pub fn dsn_with_password(&self, role: &str, database: &str) -> String {
        self.dsn_as(&format!("{role}:{PASSWORD}"), database)
    }

    pub(super) fn superuser_dsn(&self, database: &str) -> String {
        if self.provider().is_none() {
            return self.dsn(database);
        }
        format!(
            "host={} port={} user={} dbname={database}",
            self.directory.display(),
            self.port,
            self.superuser()
        )
    }
}
