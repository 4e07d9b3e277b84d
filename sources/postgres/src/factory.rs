//! Creates clients of members from their records.

use holdfast_env::Env;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{
    Fault, LoginStrength, MemberLimits, MemberRecord, ReplicaRecord, Secret, SeenLogins,
};
use parking_lot::Mutex;
use std::sync::Arc;

use crate::backup::{Limits, PostgresMember, ScratchDirs};
use crate::export::PostgresExporter;
use crate::server::dsn::{Dsn, LoginLog};
use crate::undo::{PlannedUndos, PostgresHistory};

/// The maximum number of cached clients. The least recently used is evicted first, but tasks that
/// hold it can still use it.
const MAX_CLIENTS: usize = 128;

/// Creates [`PostgresMember`]s. All tasks of a member share one client, with its limits and the
/// in-memory state of restores.
#[derive(Debug)]
pub struct PostgresFactory {
    env: Env,
    tag: String,
    scratch_dirs: Arc<ScratchDirs>,
    limits: Limits,
    /// The cached clients, least recently used first.
    clients: Mutex<Vec<Client>>,
    planned_undos: PlannedUndos,
    logins: LoginLog,
}

/// The decrypted passwords of a member's addresses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MemberPasswords {
    /// For its own address.
    pub server: Option<Secret>,
    /// For its replica.
    pub replica: Option<Secret>,
}

#[derive(Debug)]
struct Client {
    name: String,
    address: String,
    login: LoginStrength,
    replica: Option<ReplicaRecord>,
    passwords: MemberPasswords,
    limits: MemberLimits,
    member: PostgresMember,
}

impl PostgresFactory {
    /// Creates a factory. The names of slots and publications begin with `holdfast_` and `tag`,
    /// which distinguishes Holdfast clusters. Temporary files go under `directory`, which must
    /// belong to this process and is emptied before first use. `tools` is searched first for
    /// PostgreSQL's client programs.
    #[must_use]
    pub fn new(
        env: Env,
        tag: impl Into<String>,
        directory: impl Into<String>,
        tools: Option<String>,
    ) -> Self {
        let scratch_dirs = ScratchDirs::new(env.clone(), directory);
        let limits = Limits {
            tools,
            ..Limits::default()
        };
        Self {
            env,
            tag: tag.into(),
            scratch_dirs,
            limits,
            clients: Mutex::default(),
            planned_undos: PlannedUndos::default(),
            logins: LoginLog::default(),
        }
    }

    /// Returns the client of a member. The caller supplies the decrypted password. Connections are
    /// opened on demand.
    ///
    /// # Errors
    /// `InvalidArgument` if the address is not a connection string, or contains a secret.
    pub fn member(
        &self,
        record: &MemberRecord,
        passwords: MemberPasswords,
    ) -> Result<PostgresMember, Fault> {
        let replica = record.replica.as_ref();
        let mut clients = self.clients.lock();
        let is_same_client = |client: &Client| {
            client.name == record.name.as_str()
                && client.address == record.address
                && client.login == record.login
                && client.replica.as_ref() == replica
                && client.passwords == passwords
                && client.limits == record.limits
        };
        if let Some(place) = clients.iter().position(is_same_client) {
            let client = clients.remove(place);
            let member = client.member.clone();
            clients.push(client);
            return Ok(member);
        }
        let dsn = self.read_address(record, &record.address, record.login)?;
        let mut member = PostgresMember::with_scratch_dirs(
            self.env.clone(),
            Dsn {
                password: passwords.server.clone(),
                ..dsn
            },
            self.tag.as_str(),
            Arc::clone(&self.scratch_dirs),
            self.limits_of(&record.limits),
        )?;
        if let Some(replica) = replica {
            member = member.with_replica(Dsn {
                password: passwords.replica.clone(),
                ..self.read_address(record, &replica.address, replica.login)?
            });
        }
        // Replace the old client if a password, a login, the replica or a limit has changed.
        let is_replaced = |client: &Client| {
            client.name == record.name.as_str() && client.address == record.address
        };
        if let Some(place) = clients.iter().position(is_replaced) {
            member = member.with_knowledge_of(&clients.remove(place).member);
        }
        if clients.len() >= MAX_CLIENTS {
            clients.remove(0);
        }
        clients.push(Client {
            name: record.name.as_str().to_owned(),
            address: record.address.clone(),
            login: record.login,
            replica: replica.cloned(),
            passwords,
            limits: record.limits,
            member: member.clone(),
        });
        Ok(member)
    }

    /// Parses an address of a member, whose connections refuse less than `login`.
    fn read_address(
        &self,
        record: &MemberRecord,
        text: &str,
        login: LoginStrength,
    ) -> Result<Dsn, Fault> {
        Ok(address(record.name.as_str(), text)?.registered(text, login, &self.logins))
    }

    /// Returns the logins of its clients since the last call.
    #[must_use]
    pub fn take_logins(&self) -> SeenLogins {
        self.logins.take()
    }

    /// Returns a reader of a member's changes. Without a record, it has only the collection.
    ///
    /// # Errors
    /// As [`Self::member`].
    pub fn history(
        &self,
        record: Option<&MemberRecord>,
        password: Option<Secret>,
    ) -> Result<PostgresHistory, Fault> {
        let server = record
            .map(|record| self.read_address(record, &record.address, record.login))
            .transpose()?;
        let server = server.map(|dsn| Dsn { password, ..dsn });
        Ok(PostgresHistory::new(
            self.env.clone(),
            server,
            Arc::clone(&self.scratch_dirs),
            self.planned_undos.clone(),
        ))
    }

    /// Returns a reader of the one database that a restore selects.
    #[must_use]
    pub fn exporter(
        &self,
        restore: LoggedRestore,
        layer_reader: Arc<dyn LayerReader>,
    ) -> PostgresExporter {
        PostgresExporter::new(
            self.env.clone(),
            restore,
            layer_reader,
            Arc::clone(&self.scratch_dirs),
        )
    }

    /// Returns the process's scratch directories.
    #[must_use]
    pub fn scratch_dirs(&self) -> Arc<ScratchDirs> {
        Arc::clone(&self.scratch_dirs)
    }

    /// Sets [`Limits::small_relation`] and [`Limits::snapshot_bytes`], if `bytes` is given.
    #[must_use]
    pub fn with_small_relations(mut self, bytes: Option<u64>) -> Self {
        self.limits.small_relation = bytes.unwrap_or(self.limits.small_relation);
        self.limits.snapshot_bytes = bytes.unwrap_or(self.limits.snapshot_bytes);
        self
    }

    /// Returns the default limits, overridden by the member's own.
    fn limits_of(&self, own: &MemberLimits) -> Limits {
        let usual = self.limits.clone();
        let streams = own
            .streams
            .and_then(|streams| usize::try_from(streams).ok());
        Limits {
            streams: streams.unwrap_or(usual.streams),
            bytes_per_second: own.bytes_per_second.or(usual.bytes_per_second),
            wal_budget: own.wal_budget.or(usual.wal_budget),
            ..usual
        }
    }
}

/// Parses a member's address. It must not contain a secret, because it appears unchanged in the
/// ledger and in listings.
///
/// # Errors
/// `InvalidArgument`. The error does not quote the address.
pub fn address(name: &str, text: &str) -> Result<Dsn, Fault> {
    let refused = |what: &str| {
        Fault::invalid(format!(
            "the address of member {} contains {what}",
            name.escape_debug()
        ))
    };
    let dsn: Dsn = text.parse().map_err(|fault: Fault| {
        fault.context(format_args!(
            "the address of member {}",
            name.escape_debug()
        ))
    })?;
    if dsn.password.is_some() {
        return Err(refused("a password").hint(
            "give the password separately from the connection string, so that it is stored \
             encrypted",
        ));
    }
    let is_text = |key: &Secret| key.expose().contains("PRIVATE KEY");
    if dsn.client_key.as_ref().is_some_and(is_text) {
        return Err(
            refused("a private key").hint("set sslkey to the path of a file on the workers")
        );
    }
    Ok(dsn)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;
    use holdfast_types::{Locality, MemberName};

    fn record(address: &str) -> MemberRecord {
        MemberRecord {
            name: "m1".parse::<MemberName>().expect("a name"),
            locality: Locality::default(),
            address: address.to_owned(),
            secret: None,
            replica: None,
            login: LoginStrength::default(),
            limits: MemberLimits::default(),
        }
    }

    fn factory() -> PostgresFactory {
        PostgresFactory::new(Env::system(), "t1", "/nowhere", None)
    }

    #[test]
    fn tasks_of_a_member_share_a_client() {
        let factory = factory();
        let get = |address: &str, password: &str| {
            let passwords = MemberPasswords {
                server: Some(Secret::new(password)),
                replica: None,
            };
            factory.member(&record(address), passwords).expect("one")
        };
        let first = get("postgres://u@h/d", "one");
        assert!(first.is_same(&get("postgres://u@h/d", "one")));
        assert!(!first.is_same(&get("postgres://u@h/e", "one")));
        let second = get("postgres://u@h/d", "two");
        assert!(!first.is_same(&second));
        assert!(second.is_same(&get("postgres://u@h/d", "two")));
        assert!(!first.is_same(&get("postgres://u@h/d", "one")));
        assert!(!format!("{factory:?}").contains("\"two\""));
    }

    #[test]
    fn a_member_has_limits_of_its_own() {
        let factory = factory();
        let mut record = record("postgres://u@h/d");
        let first = factory
            .member(&record, MemberPasswords::default())
            .expect("one");
        record.limits.streams = Some(2);
        record.limits.wal_budget = Some(5);
        let second = factory
            .member(&record, MemberPasswords::default())
            .expect("one");
        assert!(!first.is_same(&second));
        assert!(
            second.is_same(
                &factory
                    .member(&record, MemberPasswords::default())
                    .expect("one")
            )
        );
        let usual = Limits::default();
        let expected = Limits {
            streams: 2,
            wal_budget: Some(5),
            ..usual
        };
        assert_eq!(factory.limits_of(&record.limits), expected);
    }

    #[test]
    fn an_address_has_no_secrets() {
        for wrong in [
            "postgres://u:hunter2@h/d",
            "postgres://u@h/d?password=hunter2",
            "user=u password=hunter2",
            "postgres://u@h/d?sslkey=-----BEGIN%20PRIVATE%20KEY-----hunter2",
            "hunter2",
        ] {
            let fault = factory()
                .member(&record(wrong), MemberPasswords::default())
                .expect_err(wrong);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert!(!format!("{fault} {fault:?}").contains("hunter2"), "{fault}");
        }
    }
}
