//! The context that every command receives.

use holdfast_client::{ClientOptions, GrpcClient};
use holdfast_env::Env;
use holdfast_postgres_local::server_address::is_this_machine;
use holdfast_types::{ErrorCode, Fault};
use std::io::{BufRead, Write, stderr, stdin};
use std::time::Duration;

use crate::args::{CollectionArg, CredentialArgs, DEFAULT_COORDINATOR};
use crate::credentials::Connector;
use crate::output::Output;
use crate::profile::Profile;

/// The timeout for connecting to a coordinator on this machine.
const ACCEPTS_WITHIN: Duration = Duration::from_secs(1);

/// Whether a cluster is expected, before any connection attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cluster {
    /// An option or the environment names its coordinators.
    Named,
    /// No coordinator is named, but one may run on this machine.
    Possible,
    /// The coordinator is set to the empty string, so there is no cluster.
    Absent,
}

/// How a command uses a collection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccessMode {
    Read,
    Write,
    /// An operation that requires a cluster.
    OfCluster,
}

/// The environment, the output format and the coordinators to contact.
#[derive(Debug, Clone)]
pub struct Context {
    pub env: Env,
    pub output: Output,
    pub coordinators: Vec<String>,
    cluster: Cluster,
    /// What the options and the environment say about the caller.
    pub credentials: CredentialArgs,
    /// An error here concerns only the commands that ask a cluster.
    connector: Result<Connector, Fault>,
}

impl Context {
    /// Creates a context with the coordinators that an option or the environment names, or else
    /// with the default address on this machine.
    pub fn new(env: Env, output: Output, named: Vec<String>) -> Self {
        let (coordinators, cluster) = match named.as_slice() {
            [] => (vec![DEFAULT_COORDINATOR.to_owned()], Cluster::Possible),
            [empty] if empty.is_empty() => (Vec::new(), Cluster::Absent),
            _ => (named, Cluster::Named),
        };
        Self {
            credentials: CredentialArgs::default(),
            connector: Ok(Connector::anonymous(&env)),
            env,
            output,
            coordinators,
            cluster,
        }
    }

    /// The coordinators that an option or the environment names.
    pub(crate) fn named_coordinators(&self) -> &[String] {
        match self.cluster {
            Cluster::Named => &self.coordinators,
            Cluster::Possible | Cluster::Absent => &[],
        }
    }

    /// Whether the user has said that there is no cluster.
    pub(crate) fn lacks_cluster(&self) -> bool {
        self.cluster == Cluster::Absent
    }

    /// Reads the credentials. A profile also supplies the coordinators, unless some are named.
    pub(crate) async fn choose_credentials(&mut self) {
        if self.cluster == Cluster::Absent {
            return;
        }
        let named = self.named_coordinators();
        self.connector = Connector::choose(&self.env, &self.credentials, named).await;
        let profile = self
            .connector
            .as_ref()
            .ok()
            .and_then(|connector| connector.profile.as_ref());
        if let Some(profile) = profile
            && matches!(self.cluster, Cluster::Possible)
        {
            self.coordinators = profile.coordinators.clone();
            self.cluster = Cluster::Named;
        }
    }

    /// Asks a yes-or-no question. Without a terminal, the answer is no.
    pub async fn confirm(&self, question: String) -> bool {
        let answer = self.ask(format!("{question} [y/N]")).await;
        answer.is_some_and(|answer| ["y", "yes"].contains(&answer.to_lowercase().as_str()))
    }

    /// Fails unless the user answers yes to a question at the terminal.
    pub(crate) async fn require_confirmation(&self, question: &str) -> Result<(), Fault> {
        if self.confirm(question.to_owned()).await {
            return Ok(());
        }
        Err(Fault::precondition("nothing was changed").hint("confirm at a terminal, or add --yes"))
    }

    /// Asks the user for a line. Returns `None` if there is no terminal, or if the line is empty.
    pub async fn ask(&self, question: String) -> Option<String> {
        if !self.output.can_ask() {
            return None;
        }
        let asking = move || {
            let mut line = String::new();
            let _ = write!(stderr().lock(), "{question} ");
            stdin().lock().read_line(&mut line).ok()?;
            Some(line.trim().to_owned()).filter(|answer| !answer.is_empty())
        };
        self.env.blocking(asking).await
    }

    /// Returns the profile, if the command uses it.
    pub(crate) fn profile(&self) -> Option<&Profile> {
        self.connector.as_ref().ok()?.profile.as_ref()
    }

    /// Creates a client for the cluster.
    pub fn client(&self) -> Result<GrpcClient, Fault> {
        self.client_with(ClientOptions::default())
    }

    /// Like [`Self::client`], with other times to wait.
    pub(crate) fn client_with(&self, options: ClientOptions) -> Result<GrpcClient, Fault> {
        self.connector
            .clone()?
            .client_with(&self.coordinators, options)
    }

    /// Returns whether to work without a cluster. If none was named and none answers on this
    /// machine, a collection may be read without one, but not changed. The coordinator may be down
    /// only briefly while its cluster works in the collection.
    pub(crate) async fn is_without_cluster(&self, access: AccessMode) -> bool {
        match (self.cluster, access) {
            (_, AccessMode::OfCluster) | (Cluster::Named, _) => return false,
            (Cluster::Absent, _) => return true,
            (Cluster::Possible, AccessMode::Write) => return false,
            (Cluster::Possible, AccessMode::Read) => {}
        }
        if self.is_listening(DEFAULT_COORDINATOR).await {
            return false;
        }
        self.output.warning(&format!(
            "no coordinator answers at {DEFAULT_COORDINATOR}: this process reads the collection itself"
        ));
        true
    }

    /// Returns whether a cluster was named, or answers on this machine.
    pub(crate) async fn may_have_cluster(&self) -> bool {
        match self.cluster {
            Cluster::Named => true,
            Cluster::Possible => self.is_listening(DEFAULT_COORDINATOR).await,
            Cluster::Absent => false,
        }
    }

    /// Returns whether a process of this machine accepts connections at an address.
    pub async fn is_listening(&self, address: &str) -> bool {
        matches!(
            tokio::time::timeout(ACCEPTS_WITHIN, self.env.net.connect(address)).await,
            Ok(Ok(_))
        )
    }

    /// Adds a hint to an error that results from there being no cluster.
    pub(crate) fn add_cluster_hint(&self, fault: Fault, remedy: &str) -> Fault {
        let is_absent = match self.cluster {
            Cluster::Named => false,
            Cluster::Possible => fault.code == ErrorCode::Unavailable,
            Cluster::Absent => true,
        };
        if !is_absent {
            return fault;
        }
        let hint = match &fault.hint {
            Some(hint) => format!("{remedy}; with a cluster, {hint}"),
            None => remedy.to_owned(),
        };
        fault.hint(hint)
    }

    /// Returns the URIs of a collection for the cluster. Its processes resolve a path on their own
    /// machines, so this prints a note if they are remote.
    pub(crate) fn cluster_uris(&self, collection: &[CollectionArg]) -> Result<Vec<String>, Fault> {
        let is_elsewhere = !self.coordinators.iter().all(|address| is_here(address));
        let mut uris = Vec::with_capacity(collection.len());
        for store in collection {
            let uri = store.uri_for_cluster()?;
            if store.is_path() && is_elsewhere {
                self.output.note(format!(
                    "note: {uri} is a directory on the cluster's machines, not on this one; they must all share that file system"
                ));
            }
            uris.push(uri);
        }
        Ok(uris)
    }
}

/// Returns whether an address refers to this machine.
fn is_here(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    is_this_machine(host.trim_start_matches('[').trim_end_matches(']'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use holdfast_env::{Connection, Listener, Net};
    use std::io;
    use std::sync::Arc;

    /// A machine with or without a listening coordinator.
    #[derive(Debug)]
    struct Machine {
        has_coordinator: bool,
    }

    #[async_trait]
    impl Net for Machine {
        async fn connect(&self, address: &str) -> io::Result<Connection> {
            assert_eq!(address, DEFAULT_COORDINATOR);
            if self.has_coordinator {
                Ok(Connection::new(
                    Box::new(tokio::io::empty()),
                    address.to_owned(),
                ))
            } else {
                Err(io::ErrorKind::ConnectionRefused.into())
            }
        }

        async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    fn context(named: &[&str], has_coordinator: bool) -> Context {
        let env = Env {
            net: Arc::new(Machine { has_coordinator }),
            ..Env::system()
        };
        let named = named.iter().map(ToString::to_string).collect();
        Context::new(env, Output::new(true), named)
    }

    #[tokio::test]
    async fn a_cluster_is_asked_if_it_was_named_or_answers() {
        for (named, has_coordinator, reads, writes) in [
            (&["db1:7420"][..], false, false, false),
            (&[], true, false, false),
            (&[], false, true, false),
            (&[""], true, true, true),
        ] {
            let context = context(named, has_coordinator);
            for (access, expected) in [
                (AccessMode::Read, reads),
                (AccessMode::Write, writes),
                (AccessMode::OfCluster, false),
            ] {
                let is_without = context.is_without_cluster(access).await;
                assert_eq!(is_without, expected, "{named:?} {access:?}");
            }
        }
        assert_eq!(context(&[], false).coordinators, [DEFAULT_COORDINATOR]);
        let fault = context(&[""], false).client().expect_err("there is none");
        assert_eq!(fault.code, ErrorCode::InvalidArgument);
    }

    #[test]
    fn where_there_is_no_cluster_errors_say_how_to_do_without() {
        let fault = |code| Fault::new(code, "x").hint("start it");
        let hint = |named: &[&str], code| {
            let fault = context(named, false).add_cluster_hint(fault(code), "y");
            fault.hint.unwrap_or_default()
        };
        let unreachable = ErrorCode::Unavailable;
        assert_eq!(hint(&["db1:7420"], unreachable), "start it");
        assert_eq!(hint(&[], unreachable), "y; with a cluster, start it");
        assert_eq!(hint(&[], ErrorCode::NotFound), "start it");
    }

    #[test]
    fn this_machine_is_known() {
        for here in ["127.0.0.1:7420", "localhost:1", "[::1]:1"] {
            assert!(is_here(here), "{here}");
        }
        assert!(!is_here("db1:7420"));
    }
}
