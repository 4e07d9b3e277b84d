//! A cluster of real processes on loopback, with one mvcc member and some workers in each of its
//! zones.

use futures::StreamExt;
use holdfast_client::{ClientOptions, ControlApi, GrpcClient, v1};
use holdfast_env::{Env, Net};
use holdfast_node::{ClusterKey, Tls};
use holdfast_test_ports::free_port;
use holdfast_types::Fault;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

use crate::binary::holdfast_binary;
use crate::process::{Output, Process, run};
use crate::scrape::scrape;
use crate::waiting::{eventually, within};

/// The size of a cluster.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    /// The number of coordinators.
    pub coordinators: usize,
    /// The number of zones. Each has one member.
    pub zones: usize,
    /// The number of workers per zone.
    pub workers_per_zone: usize,
    /// The number of concurrent tasks per worker.
    pub slots: u32,
}

impl Default for Shape {
    fn default() -> Self {
        Self {
            coordinators: 3,
            zones: 3,
            workers_per_zone: 2,
            slots: 2,
        }
    }
}

/// A running cluster. Dropping it kills every process and removes every file.
#[derive(Debug)]
pub struct Cluster {
    /// The coordinators; index i has node id i + 1.
    pub coordinators: Vec<Process>,
    /// The workers, zone by zone.
    pub workers: Vec<Process>,
    /// The members, one per zone.
    pub members: Vec<Process>,
    coordinator_addresses: Vec<String>,
    metrics_ports: Vec<u16>,
    member_addresses: Vec<String>,
    client: GrpcClient,
    shape: Shape,
    binary: PathBuf,
    directory: TempDir,
}

/// Returns whether a job has ended, with any outcome.
#[must_use]
pub fn is_over(job: &v1::Job) -> bool {
    matches!(
        job.state.as_str(),
        "succeeded" | "failed" | "canceled" | "revert-failed"
    )
}

/// Returns the target of a backup or restore of one whole database.
#[must_use]
pub fn whole_database(name: &str) -> v1::Target {
    v1::Target {
        databases: vec![name.to_owned()],
        tables: Vec::new(),
    }
}

/// A generous timeout for a whole job.
const JOB_TIMEOUT: Duration = Duration::from_secs(400);

impl Cluster {
    /// Starts and initialises a cluster, and registers its members as the source `bank`.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start(shape: Shape) -> Self {
        Self::start_binary(&holdfast_binary(), shape, |_| {}).await
    }

    /// Starts a cluster after running `prepare` on its directory.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start_prepared(shape: Shape, prepare: impl FnOnce(&Path)) -> Self {
        Self::start_binary(&holdfast_binary(), shape, prepare).await
    }

    /// Starts a cluster from `binary`, which may be another release.
    ///
    /// # Panics
    /// If it does not start.
    pub async fn start_binary(binary: &Path, shape: Shape, prepare: impl FnOnce(&Path)) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        prepare(directory.path());
        let addresses: Vec<String> = (0..shape.coordinators + shape.zones)
            .map(|_| format!("127.0.0.1:{}", free_port()))
            .collect();
        let (coordinators, members) = addresses.split_at(shape.coordinators);
        let client = GrpcClient::new(Env::system(), coordinators, ClientOptions::default())
            .expect("addresses");
        let mut cluster = Self {
            coordinators: Vec::new(),
            workers: Vec::new(),
            members: Vec::new(),
            coordinator_addresses: coordinators.to_vec(),
            metrics_ports: Vec::new(),
            member_addresses: members.to_vec(),
            client,
            shape,
            binary: binary.to_owned(),
            directory,
        };
        let key = cluster.path("cluster.key");
        let made = run(&["init", "--key-file", &key]);
        assert_eq!(made.code, 0, "{}", made.stderr);
        for (node, address) in (1..).zip(coordinators) {
            cluster.start_coordinator(node, address);
        }
        for zone in 0..shape.zones {
            let process = cluster.member_process(zone);
            cluster.members.push(process);
            for number in 0..shape.workers_per_zone {
                let process = cluster.worker_process(zone, &format!("w{zone}-{number}"));
                cluster.workers.push(process);
            }
        }
        cluster.init().await;
        cluster.register("bank").await;
        cluster
    }

    fn path(&self, name: &str) -> String {
        self.directory
            .path()
            .join(name)
            .to_string_lossy()
            .into_owned()
    }

    /// Returns the cluster's directory.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// The network of a process that has the cluster's key.
    ///
    /// # Panics
    /// The key file is gone.
    #[must_use]
    pub fn node_net(&self) -> Arc<dyn Net> {
        let env = Env::system();
        let key = ClusterKey::read(env.disk.as_ref(), &self.path("cluster.key"));
        Tls::of_key(&env, &key.expect("the key")).net()
    }

    /// Starts another coordinator process, which waits to be initialised or added.
    pub fn start_coordinator(&mut self, node: u64, address: &str) {
        self.start_coordinator_with(node, address, "cluster.key");
    }

    /// Starts another coordinator with the given key file from the cluster's directory.
    pub fn start_coordinator_with(&mut self, node: u64, address: &str, key_file: &str) {
        let metrics = free_port();
        self.metrics_ports.push(metrics);
        let arguments = [
            "start",
            "--role",
            "coordinator",
            "--node-id",
            &node.to_string(),
            "--listen",
            address,
            "--data-dir",
            &self.path(&format!("c{node}")),
            "--key-file",
            &self.path(key_file),
            "--metrics-addr",
            &format!("127.0.0.1:{metrics}"),
        ];
        let process = self.process(&format!("c{node}"), &arguments);
        self.coordinators.push(process);
    }

    fn process(&self, name: &str, arguments: &[&str]) -> Process {
        let arguments = arguments.iter().map(ToString::to_string).collect();
        Process::start_binary(&self.binary, name, self.directory.path(), arguments)
    }

    /// Permanently removes a coordinator and its files, and replaces it with a new one.
    ///
    /// # Panics
    /// If the cluster rejects the new one.
    pub async fn replace_coordinator(&mut self, index: usize) {
        self.coordinators[index].kill();
        let lost = index as u64 + 1;
        std::fs::remove_dir_all(self.path(&format!("c{lost}"))).expect("its files can be removed");
        let node = self.coordinators.len() as u64 + 1;
        let address = format!("127.0.0.1:{}", free_port());
        self.start_coordinator(node, &address);
        let request = v1::AddMemberRequest {
            node,
            address: address.clone(),
            replace: lost,
        };
        eventually(
            "a new coordinator takes the place of a lost one",
            || async { self.client.add_member(request.clone()).await.ok() },
        )
        .await;
        self.coordinator_addresses.push(address);
        let options = ClientOptions::default();
        self.client = GrpcClient::new(Env::system(), &self.coordinator_addresses, options)
            .expect("addresses");
    }

    fn member_process(&self, zone: usize) -> Process {
        let arguments = [
            "mvcc",
            "serve",
            "--data-dir",
            &self.path(&format!("m{zone}")),
            "--listen",
            &self.member_addresses[zone],
        ];
        self.process(&format!("m{zone}"), &arguments)
    }

    fn worker_process(&self, zone: usize, name: &str) -> Process {
        let arguments = [
            "start",
            "--role",
            "worker",
            "--worker-id",
            name,
            "--join",
            &self.coordinator_addresses.join(","),
            "--key-file",
            &self.path("cluster.key"),
            "--locality",
            &format!("zone=z{zone}"),
            "--slots",
            &self.shape.slots.to_string(),
            "--work-dir",
            &self.path(&format!("work-{name}")),
        ];
        self.process(name, &arguments)
    }

    /// Permanently removes a worker, and starts one with a new name in its zone.
    ///
    /// # Panics
    /// If the cluster does not forget the old one.
    pub async fn replace_worker(&mut self, index: usize) {
        self.workers[index].kill();
        let lost = self.workers[index].name().to_owned();
        let zone = index / self.shape.workers_per_zone;
        self.workers[index] = self.worker_process(zone, &format!("{lost}-new"));
        eventually("a lost worker is taken off the list", || async {
            self.client.remove_worker(&lost).await.ok()
        })
        .await;
    }

    async fn init(&self) {
        let members = self
            .coordinator_addresses
            .iter()
            .zip(1..)
            .map(|(address, node)| v1::MemberAddress {
                node,
                address: address.clone(),
            })
            .collect();
        let request = v1::InitClusterRequest {
            members,
            secure: false,
        };
        eventually("the cluster takes its identity", || async {
            match self.client.init_cluster(request.clone()).await {
                Ok(_) => Some(()),
                Err(fault) if fault.code == holdfast_types::ErrorCode::AlreadyExists => Some(()),
                Err(_) => None,
            }
        })
        .await;
        // A node that misses the founding vote joins as a newcomer. Until it has caught up, the
        // cluster cannot afford to lose another node.
        for address in self.coordinator_addresses.chunks(1) {
            let client = GrpcClient::new(Env::system(), address, ClientOptions::default());
            let client = client.expect("an address");
            eventually("every coordinator votes", || async {
                let status = client.cluster_status().await.ok()?;
                (status.applied_index > 0 && !status.catching_up).then_some(())
            })
            .await;
        }
        let expected = self.shape.zones * self.shape.workers_per_zone;
        eventually("all workers are registered", || async {
            let status = self.client.cluster_status().await.ok()?;
            (status.workers.len() == expected).then_some(())
        })
        .await;
    }

    /// Registers the members as a source.
    ///
    /// # Panics
    /// If the cluster refuses.
    pub async fn register(&self, name: &str) {
        let members = self
            .member_addresses
            .iter()
            .enumerate()
            .map(|(zone, address)| v1::Member {
                name: format!("m{zone}"),
                locality: format!("zone=z{zone}"),
                address: address.clone(),
                ..v1::Member::default()
            })
            .collect();
        let request = v1::RegisterSourceRequest {
            name: name.to_owned(),
            kind: "mvcc".to_owned(),
            members,
        };
        self.client
            .register_source(request)
            .await
            .expect("a new source");
    }

    /// Returns a client for all coordinators.
    #[must_use]
    pub fn client(&self) -> &GrpcClient {
        &self.client
    }

    /// The coordinators' addresses.
    #[must_use]
    pub fn coordinator_addresses(&self) -> &[String] {
        &self.coordinator_addresses
    }

    /// Returns the metrics of the coordinator at `index`, or `None` if it is not running.
    #[must_use]
    pub fn metrics(&self, index: usize) -> Option<String> {
        scrape(self.metrics_ports[index], "/metrics")
    }

    /// Runs `holdfast` with these arguments against the cluster.
    #[must_use]
    pub fn command(&self, arguments: &[&str]) -> Output {
        let coordinators = self.coordinator_addresses.join(",");
        let mut all = vec!["--coordinator", &coordinators];
        all.extend(arguments);
        run(&all)
    }

    /// The members' addresses.
    #[must_use]
    pub fn member_addresses(&self) -> &[String] {
        &self.member_addresses
    }

    /// Returns the URI of the test collection.
    #[must_use]
    pub fn collection(&self) -> String {
        format!("file://{}", self.path("backups"))
    }

    /// Returns the leader's index among the coordinators.
    pub async fn leader(&self) -> usize {
        eventually("there is a leader", || async {
            let status = self.client.cluster_status().await.ok()?;
            usize::try_from(status.leader).ok()?.checked_sub(1)
        })
        .await
    }

    /// Makes parts and spans small, so that jobs have many and kills land in the middle.
    pub async fn small_parts(&self, part: u64, span: u64) {
        self.client
            .set_setting("part_size_bytes", part)
            .await
            .expect("a legal setting");
        self.client
            .set_setting("span_size_bytes", span)
            .await
            .expect("a legal setting");
    }

    /// Starts a backup of the source `bank`; `append` makes it an incremental.
    pub async fn backup(&self, append: bool, history: bool) -> u64 {
        let request = self.backup_request(append, history);
        self.client
            .submit_backup(request)
            .await
            .expect("a backup job")
            .job
    }

    /// Returns the request that [`Cluster::backup`] sends.
    #[must_use]
    pub fn backup_request(&self, append: bool, history: bool) -> v1::SubmitBackupRequest {
        use v1::submit_backup_request::Layer;
        v1::SubmitBackupRequest {
            source: "bank".to_owned(),
            into: self.collection(),
            layer: Some(if append {
                Layer::AppendToLatest(true)
            } else {
                Layer::Full(true)
            }),
            revision_history: history,
            ..Default::default()
        }
    }

    /// Starts a restore of the database `bank` under another name.
    pub async fn restore(&self, as_of: &str, new_name: &str) -> u64 {
        let request = self.restore_request(as_of, new_name);
        self.client
            .submit_restore(request)
            .await
            .expect("a restore job")
            .job
    }

    /// Returns the request that [`Cluster::restore`] sends.
    #[must_use]
    pub fn restore_request(&self, as_of: &str, new_name: &str) -> v1::SubmitRestoreRequest {
        v1::SubmitRestoreRequest {
            from: self.collection(),
            subdir: "LATEST".to_owned(),
            target: Some(v1::Target {
                databases: vec!["bank".to_owned()],
                tables: Vec::new(),
            }),
            as_of: as_of.to_owned(),
            new_db_name: new_name.to_owned(),
            ..Default::default()
        }
    }

    /// Returns a job's current state, as soon as a coordinator answers.
    pub async fn read_job(&self, job: u64) -> v1::Job {
        eventually("a job is shown", || async {
            self.client.get_job(job).await.ok()
        })
        .await
    }

    /// Watches a job until it satisfies a condition.
    ///
    /// # Panics
    /// If the job ends or the timeout expires first.
    pub async fn until(&self, job: u64, what: &str, done: impl Fn(&v1::Job) -> bool) -> v1::Job {
        let deadline = Instant::now() + JOB_TIMEOUT;
        let mut last = None;
        while Instant::now() < deadline {
            let Ok(Ok(mut stream)) =
                tokio::time::timeout(Duration::from_secs(10), self.client.watch_job(job)).await
            else {
                continue;
            };
            // The stream repeats the state of a stalled job, so it never ends by itself.
            while Instant::now() < deadline
                && let Ok(Some(Ok(now))) =
                    tokio::time::timeout(Duration::from_secs(20), stream.next()).await
            {
                if done(&now) {
                    return now;
                }
                assert!(!is_over(&now), "job {job} ended before {what}: {now:#?}");
                last = Some(now);
            }
        }
        panic!("job {job} did not reach \"{what}\" in time: {last:#?}");
    }

    /// Waits until a fraction of a job's bytes is done, so that the next action happens mid-job.
    pub async fn until_fraction(&self, job: u64, fraction: f64) -> v1::Job {
        self.until(job, &format!("{fraction} done"), |job| {
            job.fraction_completed >= fraction
        })
        .await
    }

    /// Waits for a job to succeed.
    pub async fn succeeded(&self, job: u64) -> v1::Job {
        self.until(job, "success", |job| job.state == "succeeded")
            .await
    }

    /// Waits for a job to end in `state`.
    ///
    /// # Panics
    /// If it ends in another state.
    pub async fn until_over(&self, job: u64, state: &str) -> v1::Job {
        self.until(job, state, |job| job.state == state).await
    }

    /// Runs a schedule now and returns its job. The request is refused while a full backup replaces
    /// an ended chain, so `limit` must allow for that.
    ///
    /// # Panics
    /// If it does not run in time.
    pub async fn run_schedule(&self, schedule: u64, limit: Duration) -> u64 {
        let newest = || async {
            let request = v1::ListJobsRequest {
                all: true,
                schedules: vec![schedule],
                ..v1::ListJobsRequest::default()
            };
            let listed = self.client.list_jobs(request).await.ok()?;
            Some(listed.jobs.iter().map(|job| job.id).max().unwrap_or(0))
        };
        let before = within(limit, "the runs of a schedule are listed", newest).await;
        let request = v1::ControlScheduleRequest {
            schedule,
            verb: "run".to_owned(),
        };
        within(limit, "a schedule is asked to run", || async {
            self.client.control_schedule(request.clone()).await.ok()
        })
        .await;
        within(limit, "a schedule runs", || async {
            newest().await.filter(|job| *job > before)
        })
        .await
    }

    /// Pauses, resumes or cancels a job.
    ///
    /// # Errors
    /// Any error from the cluster.
    pub async fn control(&self, job: u64, verb: &str) -> Result<v1::Job, Fault> {
        let request = v1::ControlJobRequest {
            job,
            verb: verb.to_owned(),
            reason: String::new(),
        };
        Ok(self
            .client
            .control_job(request)
            .await?
            .job
            .unwrap_or_default())
    }
}
