//! The user's side of a run. It creates a cluster, fills the sources and works while faults occur.
//! After the faults end, it finishes all jobs and proves that nothing was lost.

use holdfast_client::{ClientOptions, ControlApi, Credentials, GrpcClient, v1};
use holdfast_env::Env;
use holdfast_types::{ErrorCode, Fault, Secret};
use std::collections::BTreeMap;
use std::time::Duration;

use crate::audit::Audit;
use crate::bank::Teller;
use crate::config::Config;
use crate::membership::MembershipOperator;
use crate::model::ModelServer;
use crate::operator::Operator;
use crate::oracle::{Oracle, is_terminal, judge};
use crate::outcome::Failure;
use crate::places::{
    COLLECTION, COPIES, LOG_COLLECTION, LOG_SOURCE, LOG_SPARE, SOURCE, SPARE, coordinator_address,
    coordinator_addresses, member_address, server_address,
};
use crate::scenario::Scenario;
use crate::schedule_operator::{self, ScheduleOperator};
use crate::stage::{RunProgress, Stage};
use crate::steps::StepChecker;
use crate::store::SimStore;

/// The polling interval.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum number of attempts at a request that must succeed without faults.
const ATTEMPTS: u32 = 40;

/// The names of the possible operators.
const OPERATORS: [&str; 3] = ["ann", "bob", "cid"];

/// A client of all coordinators. Credentials take precedence over the host's cluster key.
fn client(
    config: &Config,
    env: &Env,
    credentials: Option<Credentials>,
) -> Result<GrpcClient, Fault> {
    let options = ClientOptions {
        credentials,
        call_timeout: Duration::from_secs(8),
        long_call_timeout: Duration::from_secs(30),
        patience: Duration::from_secs(10),
        ..ClientOptions::default()
    };
    let addresses = coordinator_addresses(config.coordinators + config.spares);
    GrpcClient::new(env.clone(), &addresses, options)
}

/// The script's clients and shared state.
#[derive(Debug, Clone)]
pub(crate) struct Script {
    pub(crate) config: Config,
    pub(crate) env: Env,
    /// A client with the cluster key.
    pub(crate) client: GrpcClient,
    /// The operators' client. Once the run has started, it has a token.
    operators_client: GrpcClient,
    pub(crate) oracle: Oracle,
    pub(crate) progress: RunProgress,
    pub(crate) sim_store: SimStore,
    pub(crate) servers: BTreeMap<String, ModelServer>,
    pub(crate) steps: StepChecker,
}

impl Script {
    /// Creates the script, with a client of all coordinators.
    pub(crate) fn new(
        config: Config,
        env: Env,
        progress: RunProgress,
        oracle: Oracle,
        sim_store: SimStore,
        servers: BTreeMap<String, ModelServer>,
        steps: StepChecker,
    ) -> Result<Self, Fault> {
        let client = client(&config, &env, None)?;
        Ok(Self {
            config,
            env,
            operators_client: client.clone(),
            client,
            oracle,
            progress,
            sim_store,
            servers,
            steps,
        })
    }

    /// Runs all stages.
    pub(crate) async fn run(mut self) -> Result<(), Failure> {
        self.start().await?;
        self.operators_client = self.admit_operators().await?;
        self.progress.enter(Stage::Chaos);
        let operators: Vec<_> = OPERATORS[..self.config.operators]
            .iter()
            .map(|name| (self.operator(name), self.env.entropy.next_u64()))
            .collect();
        let work = async {
            let shifts = operators
                .iter()
                .map(|(operator, seed)| operator.work(*seed));
            futures::future::try_join_all(shifts).await?;
            self.converge().await
        };
        let watcher = self.operator("eve");
        let seed = self.env.entropy.next_u64();
        let membership_operator = async {
            match self.config.spares {
                0 => Ok(()),
                _ => self.membership_operator(seed).work().await,
            }
        };
        let seed = self.env.entropy.next_u64();
        let schedule_operator = async {
            if self.config.schedules {
                self.schedule_operator(seed).work().await
            } else {
                Ok(())
            }
        };
        tokio::try_join!(
            work,
            watcher.watch(),
            self.keep_standby(),
            self.check_health(),
            membership_operator,
            schedule_operator
        )?;
        for job in self.oracle.jobs() {
            self.progress.count("bytes redone", job.bytes_redone);
            if let Some(time) = self.oracle.took(job.id) {
                self.progress.took("job", time);
            }
            if job.kind == "RESTORE" && job.state == "succeeded" && self.oracle.was_resumed(job.id)
            {
                self.progress.mark("restores resumed");
            }
            self.progress
                .mark(match (job.kind.as_str(), job.state.as_str()) {
                    ("BACKUP", "succeeded") if job.description.starts_with("COMPACT") => {
                        "compactions"
                    }
                    ("BACKUP", "succeeded") => "backups",
                    ("RESTORE", "succeeded") => "restores",
                    ("VERIFY", "succeeded") => "verifications",
                    ("COPY", "succeeded") => "copies",
                    ("FOLLOW", "succeeded" | "canceled") => "followers",
                    (_, "failed") => "jobs failed",
                    _ => "jobs canceled",
                });
            if job.bytes_redone > 0 {
                self.progress.mark("jobs that redid something");
            }
        }
        Audit::new(&self).run().await?;
        self.progress.enter(Stage::Done);
        Ok(())
    }

    fn membership_operator(&self, seed: u64) -> MembershipOperator {
        let client = self.client.clone();
        let config = self.config.clone();
        MembershipOperator::new(client, config, self.progress.clone(), seed)
    }

    fn schedule_operator(&self, seed: u64) -> ScheduleOperator {
        let client = self.client.clone();
        let config = self.config.clone();
        let progress = self.progress.clone();
        ScheduleOperator::new(client, self.env.clone(), config, progress, seed)
    }

    fn operator(&self, name: &'static str) -> Operator {
        Operator {
            client: self.operators_client.clone(),
            config: self.config.clone(),
            oracle: self.oracle.clone(),
            progress: self.progress.clone(),
            name,
        }
    }

    /// Sets up the cluster and the sources. There are no faults yet, so every step must succeed
    /// once the processes are up.
    async fn start(&self) -> Result<(), Failure> {
        self.progress.doing("init");
        let members = (1..=self.config.coordinators)
            .map(|node| v1::MemberAddress {
                node,
                address: coordinator_address(node),
            })
            .collect();
        let request = v1::InitClusterRequest {
            members,
            secure: true,
        };
        // Send the request only to the first coordinator, as an operator would.
        let first = GrpcClient::new(
            self.env.clone(),
            &[coordinator_address(1)],
            ClientOptions::default(),
        )
        .map_err(Failure::harness)?;
        surely(|| first.init_cluster(request.clone())).await?;
        for (name, value) in [
            ("part_size_bytes", self.config.part_size),
            ("span_size_bytes", self.config.span_size),
            ("task_backoff_ms", 200),
            ("lease_ttl_ms", 3_000),
            ("part_list_threshold", 16),
            (
                "compact_at_layers",
                if self.config.compactions { 2 } else { 0 },
            ),
        ] {
            surely(|| self.client.set_setting(name, value)).await?;
        }
        for source in [SOURCE, SPARE] {
            let members = self
                .config
                .members
                .iter()
                .map(|region| v1::Member {
                    name: (*region).to_owned(),
                    locality: format!("region={region}"),
                    address: member_address(source, region),
                    ..v1::Member::default()
                })
                .collect();
            let request = v1::RegisterSourceRequest {
                name: source.to_owned(),
                kind: "mvcc".to_owned(),
                members,
            };
            surely(|| self.client.register_source(request.clone())).await?;
        }
        if self.config.log_source {
            self.register_servers().await?;
        }
        for region in self.config.members.clone() {
            self.progress.doing(format!("opening accounts in {region}"));
            let address = member_address(SOURCE, region);
            let mut teller = Teller::new(self.env.clone(), self.config.clone(), region, &address)
                .map_err(Failure::harness)?;
            teller.open_accounts().await.map_err(Failure::harness)?;
        }
        Ok(())
    }

    /// Makes the operators admins of each source, which holds them to the allowed stores.
    async fn admit_operators(&self) -> Result<GrpcClient, Failure> {
        let mut sources = vec![(SOURCE, self.config.collections()), (SPARE, Vec::new())];
        if self.config.log_source {
            sources.extend([(LOG_SOURCE, vec![LOG_COLLECTION]), (LOG_SPARE, Vec::new())]);
        }
        let role = |role: &str, source: &str| v1::RoleGrant {
            role: role.to_owned(),
            source: source.to_owned(),
        };
        // They also control jobs that others have submitted.
        let mut request = v1::CreateTokenRequest::default();
        request.roles.push(role("operator", ""));
        for (source, mut collections) in sources {
            if self.config.scenario == Some(Scenario::Copies) {
                let copies = COPIES
                    .into_iter()
                    .filter(|(first, _)| collections.contains(first));
                collections.extend(copies.map(|(_, copy)| copy).collect::<Vec<_>>());
            }
            request.roles.push(role("admin", source));
            let further =
                (collections.iter()).flat_map(|collection| self.config.further_stores(collection));
            for prefix in further.chain(collections.iter().map(ToString::to_string)) {
                let source = source.to_owned();
                let store = v1::AllowedStore { prefix, source };
                surely(|| self.client.allow_store(store.clone())).await?;
            }
        }
        let token = surely(|| self.client.create_token(request.clone())).await?;
        let credentials = Credentials::Token(Secret::new(token.secret));
        client(&self.config, &self.env, Some(credentials)).map_err(Failure::harness)
    }

    /// Registers the log-based source and its restore target.
    async fn register_servers(&self) -> Result<(), Failure> {
        for source in [LOG_SOURCE, LOG_SPARE] {
            let member = |region: &&str| v1::Member {
                name: (*region).to_owned(),
                locality: format!("region={region}"),
                address: server_address(source, region),
                ..v1::Member::default()
            };
            let request = v1::RegisterSourceRequest {
                name: source.to_owned(),
                kind: "postgres".to_owned(),
                members: self.config.members.iter().map(member).collect(),
            };
            surely(|| self.client.register_source(request.clone())).await?;
        }
        Ok(())
    }

    /// Waits for the faults to end, resumes paused jobs and waits for all jobs. Then checks that
    /// new requests succeed.
    async fn converge(&self) -> Result<(), Failure> {
        while self.progress.stage() < Stage::Heal {
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
        let work = async {
            self.end_all().await?;
            let healed = self.env.clock.now();
            self.serve().await?;
            if self.has_standby() {
                self.promote_standby(healed).await?;
            }
            Ok(())
        };
        tokio::try_join!(work, schedule_operator::have_fresh_backups(self))?;
        schedule_operator::run_each_and_drop(self).await?;
        // Wait for the jobs that schedules started in the meantime.
        self.end_all().await?;
        while schedule_operator::has_slots(self).await? {
            tokio::time::sleep(LOOK_INTERVAL).await;
            self.end_all().await?;
        }
        // The oracle must have seen the last incrementals of their chains.
        self.end_all().await?;
        self.progress.enter(Stage::Audit);
        Ok(())
    }

    /// Resumes paused jobs and waits for every job to end. A follower is cancelled once it has
    /// reached its recovery point, and a standby goes on.
    async fn end_all(&self) -> Result<(), Failure> {
        let operator = self.operator("eve");
        loop {
            self.progress
                .doing(format!("unfinished: {}", self.oracle.unfinished()));
            let polled = operator.poll_jobs().await?;
            let unfinished: Vec<_> = self
                .oracle
                .jobs()
                .into_iter()
                .filter(|job| {
                    !is_terminal(job) && (job.standby.is_none() || job.state != "running")
                })
                .collect();
            if polled.is_ok() && unfinished.is_empty() {
                return Ok(());
            }
            for job in &unfinished {
                match job.state.as_str() {
                    "paused" => self.control(job.id, "resume").await?,
                    "running" if has_caught_up(job) => self.control(job.id, "cancel").await?,
                    _ => {}
                }
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    async fn control(&self, job: u64, verb: &str) -> Result<(), Failure> {
        let request = v1::ControlJobRequest {
            job,
            verb: verb.to_owned(),
            reason: String::new(),
        };
        match self.client.control_job(request).await {
            Ok(_) => Ok(()),
            Err(fault) => judge(&fault),
        }
    }

    /// Takes a new full backup and an incremental with history. If the run has compactions, takes
    /// another incremental and compacts the two.
    async fn serve(&self) -> Result<(), Failure> {
        use v1::submit_backup_request::Layer;
        let mut layers = vec![
            (SOURCE, COLLECTION, Layer::Full(true), false, "serve-full"),
            (
                SOURCE,
                COLLECTION,
                Layer::AppendToLatest(true),
                true,
                "serve-incremental",
            ),
        ];
        if self.config.compactions {
            let append = Layer::AppendToLatest(true);
            layers.push((SOURCE, COLLECTION, append, false, "serve-another"));
            let merge = Layer::Compact("LATEST".to_owned());
            layers.push(("", COLLECTION, merge, false, "serve-compaction"));
        }
        if self.config.log_source {
            let append = Layer::AppendToLatest(true);
            layers.push((
                LOG_SOURCE,
                LOG_COLLECTION,
                Layer::Full(true),
                false,
                "serve-base",
            ));
            layers.push((LOG_SOURCE, LOG_COLLECTION, append, false, "serve-changes"));
        }
        for (source, into, layer, history, key) in layers {
            let (into, more_into) = self.config.stores_to_write(into);
            let request = v1::SubmitBackupRequest {
                request_key: key.to_owned(),
                source: source.to_owned(),
                into,
                more_into,
                revision_history: history,
                start_chain: (source == LOG_SOURCE && layer == Layer::Full(true)).then_some(true),
                layer: Some(layer),
                ..v1::SubmitBackupRequest::default()
            };
            self.progress.doing(format!("submitting {key}"));
            let answer = surely(|| self.client.submit_backup(request.clone())).await?;
            self.succeed(answer.job, key).await?;
        }
        Ok(())
    }

    /// Waits for a job that must succeed.
    pub(crate) async fn succeed(&self, job: u64, what: &str) -> Result<v1::Job, Failure> {
        loop {
            let seen = surely(|| self.client.get_job(job)).await?;
            self.progress.doing(format!(
                "{what}: job {job} {} {:?}",
                seen.state, seen.waiting
            ));
            self.oracle.note(seen.clone())?;
            if seen.state == "succeeded" {
                return Ok(seen);
            }
            if is_terminal(&seen) {
                return Err(Failure::Liveness(format!(
                    "L1: after all faults were healed, {what} ended as {}: {:?} {:?}",
                    seen.state, seen.error, seen.execution_errors
                )));
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }
}

/// Returns whether a job is a follower whose databases are all within their recovery point.
fn has_caught_up(job: &v1::Job) -> bool {
    let is_current = |database: &v1::FollowedDatabase| {
        !database.position.is_empty() && database.lag_seconds <= database.recovery_point_seconds
    };
    job.kind == "FOLLOW" && job.followed.iter().all(is_current)
}

/// Makes a call that must succeed, retrying transient errors such as a change of leader.
pub(crate) async fn surely<T, F>(mut call: impl FnMut() -> F) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Fault>>,
{
    let mut attempt = 0;
    loop {
        attempt += 1;
        match call().await {
            Ok(answer) => return Ok(answer),
            Err(fault) => {
                judge(&fault)?;
                let is_transient = fault.is_retryable() || fault.code == ErrorCode::Unknown;
                if !is_transient || attempt == ATTEMPTS {
                    return Err(Failure::Liveness(format!(
                        "L1: a request failed after all faults were healed: {fault}"
                    )));
                }
            }
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}
