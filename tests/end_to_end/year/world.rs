//! Sets up everything that a team has: servers, a store, a cluster, a schedule and a webhook.

use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_env::Env;
use holdfast_postgres_testing::{Options, Proxy, Server};
use holdfast_tests::STEP_TIMEOUT;
use holdfast_types::JobState;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

use super::journal::Journal;
use super::network::{TEST_ADDRESS, create_bridge};
use super::nodes::Nodes;
use super::recovery::wait_for;
use super::releases::Releases;
use super::servers::Servers;
use super::store::Store;
use crate::notifications::receivers::{SECRET, Webhook, write_file};

pub(super) const RECOVERY_POINT: Duration = Duration::from_secs(10);

/// The collection, as the cluster knows it.
pub(super) const COLLECTION: &str = "external://vault";

/// Fills the database `archive`, to which nobody writes otherwise.
pub(super) const FILL_ARCHIVE: &str =
    "INSERT INTO invoices SELECT generate_series(1, 2000); ANALYZE invoices";

/// All parties of a run.
pub(super) struct World {
    pub(super) nodes: Nodes,
    pub(super) client: GrpcClient,
    pub(super) servers: Servers,
    pub(super) store: Store,
    pub(super) webhook: Arc<Webhook>,
    /// The server onto which the judge restores. It has the newest release, with its tools.
    pub(super) spare: Arc<Server>,
    pub(super) releases: Releases,
    pub(super) journal: Arc<Journal>,
    webhook_address: Proxy,
    pub(super) runtime: Runtime,
}

impl World {
    /// Starts everything, and waits until the source is protected.
    pub(super) fn start(releases: Releases) -> Self {
        create_bridge();
        let runtime = Runtime::new().expect("a runtime");
        let mut servers = runtime.block_on(Servers::start(releases.first.clone()));
        let journal = Arc::new(Journal::start(servers.application.order_log()));
        servers.primary.psql("postgres", "CREATE DATABASE archive");
        let archive = format!("CREATE TABLE invoices (id int PRIMARY KEY); {FILL_ARCHIVE}");
        servers.primary.psql("archive", &archive);
        servers.provide_replica();
        let spare = Server::start(Options::of_release(releases.newest.clone()));
        let nodes = Nodes::start(spare.binaries());
        let webhook = Webhook::start(200);
        let world = Self {
            client: runtime.block_on(async { nodes.connect() }),
            nodes,
            servers,
            store: runtime.block_on(Store::start()),
            webhook_address: runtime.block_on(Proxy::start_on(TEST_ADDRESS, webhook.port)),
            webhook: Arc::new(webhook),
            spare: Arc::new(spare),
            releases,
            journal,
            runtime,
        };
        world.journal.print("all processes run");
        world.protect().expect("the source is protected");
        world.journal.print("the source is protected");
        world
    }

    fn protect(&self) -> Result<(), String> {
        let nodes = &self.nodes;
        nodes.command(&format!("source add shop {}", self.servers.dsn()))?;
        self.save_connection("add")?;
        // An incremental is due every ten minutes, and none in the first nine.
        let minute = Env::system().clock.now().format("%M");
        let minute: u8 = minute.parse().expect("a minute");
        let recurring = format!("--recurring={}-59/10 * * * *", minute % 10);
        let line = format!(
            "schedule add shop INTO {COLLECTION} --label shop --full-backup @yearly --first-run now \
             --recovery-point {}s",
            RECOVERY_POINT.as_secs()
        );
        let mut words: Vec<&str> = line.split(' ').collect();
        words.push(&recurring);
        nodes.command_with(&words)?;
        wait_for("the first full succeeds", STEP_TIMEOUT, || {
            self.find_last_run("FULL")
                .filter(|job| job.is_in(JobState::Succeeded))
        })?;
        self.journal.print("the first full has succeeded");
        nodes.command("health")?;
        let secret = write_file(&nodes.directory, "secret", SECRET);
        let url = format!("http://{TEST_ADDRESS}:{}/", self.webhook_address.port());
        nodes.command(&format!(
            "notify add pager webhook {url} --secret-file {secret}"
        ))?;
        Ok(())
    }

    /// Gives the cluster the store's valid key. `verb` is `add` or `update`.
    pub(super) fn save_connection(&self, verb: &str) -> Result<(), String> {
        let file = write_file(&self.nodes.directory, "uri", &self.store.cluster_uri());
        let line = format!("connection {verb} vault --uri-file {file}");
        self.nodes.command(&line).map(drop)
    }

    /// Returns the schedule of this type, `FULL` or `INCREMENTAL`, if the cluster answers.
    pub(super) fn find_schedule(&self, backup_type: &str) -> Option<v1::Schedule> {
        let list = self.runtime.block_on(self.client.list_schedules()).ok()?;
        let mut schedules = list.schedules.into_iter();
        schedules.find(|schedule| schedule.backup_type == backup_type)
    }

    /// Returns the job of a schedule's last run, if the cluster answers.
    pub(super) fn find_last_run(&self, backup_type: &str) -> Option<v1::Job> {
        let job = self.find_schedule(backup_type)?.last_job;
        self.runtime.block_on(self.client.get_job(job)).ok()
    }

    /// Returns the leader's index among the nodes.
    pub(super) fn wait_for_leader(&self) -> Result<usize, String> {
        wait_for("the cluster has a leader", STEP_TIMEOUT, || {
            let status = self.runtime.block_on(self.client.cluster_status()).ok()?;
            usize::try_from(status.leader).ok()?.checked_sub(1)
        })
    }
}
