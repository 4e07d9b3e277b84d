//! A fake cluster that records requests and returns scripted responses.

use async_trait::async_trait;
use futures::future::BoxFuture;
use holdfast_client::{ControlApi, JobStream, v1};
use holdfast_types::{ErrorCode, Fault, JobState};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tokio::sync::watch;

mod stock;

use stock::schedules;
pub(crate) use stock::source;

#[derive(Debug)]
pub(crate) struct FakeCluster {
    /// The recorded requests, in `Debug` format.
    asked: Mutex<Vec<String>>,
    sources: Mutex<Vec<v1::Source>>,
    jobs: Mutex<BTreeMap<u64, watch::Sender<v1::Job>>>,
    /// The state that a submitted job immediately takes.
    outcome: Mutex<v1::Job>,
    pub(crate) backup: v1::ShowBackupResponse,
}

fn locked<T>(mutex: &Mutex<T>) -> parking_lot::MutexGuard<'_, T> {
    mutex.lock()
}

impl FakeCluster {
    pub(crate) fn new() -> Self {
        Self {
            asked: Mutex::default(),
            sources: Mutex::new(vec![source("bank", "mvcc"), source("shop", "postgres")]),
            jobs: Mutex::default(),
            outcome: Mutex::new(v1::Job {
                state: "succeeded".to_owned(),
                fraction_completed: 1.0,
                rows: 10,
                ..v1::Job::default()
            }),
            backup: stock::chain(),
        }
    }

    pub(crate) fn with_sources(self, sources: Vec<v1::Source>) -> Self {
        *locked(&self.sources) = sources;
        self
    }

    /// Sets the state that submitted jobs immediately take.
    pub(crate) fn submitted_become(&self, job: v1::Job) {
        *locked(&self.outcome) = job;
    }

    /// Adds or replaces a job.
    pub(crate) fn put(&self, job: v1::Job) {
        let mut jobs = locked(&self.jobs);
        match jobs.get(&job.id) {
            Some(sender) => {
                sender.send_replace(job);
            }
            None => {
                jobs.insert(job.id, watch::channel(job).0);
            }
        }
    }

    /// Returns the requests since the last call.
    pub(crate) fn asked(&self) -> Vec<String> {
        std::mem::take(&mut *locked(&self.asked))
    }

    fn note(&self, what: impl std::fmt::Debug) {
        locked(&self.asked).push(format!("{what:?}"));
    }

    /// Records URIs, which a request's `Debug` output hides.
    fn note_places(&self, first: &str, more: &[String]) {
        self.note(("at", first, more));
    }

    /// Members do not show their passwords by themselves.
    fn note_members(&self, members: &[v1::Member]) {
        for member in members {
            let mut asked = locked(&self.asked);
            asked.push(format!(
                "password: {:?}, streams: {:?}, bytes_per_second: {:?}",
                member.password, member.streams, member.bytes_per_second
            ));
        }
    }

    fn submit(&self, kind: &str) -> v1::SubmitJobResponse {
        let id = locked(&self.jobs).keys().last().map_or(7, |last| last + 1);
        let outcome = locked(&self.outcome).clone();
        self.put(v1::Job {
            id,
            kind: kind.to_owned(),
            description: format!("{kind} of something"),
            created: "2026-11-23T19:08:00Z".to_owned(),
            ..outcome
        });
        v1::SubmitJobResponse {
            job: id,
            ..v1::SubmitJobResponse::default()
        }
    }

    fn find(&self, job: u64) -> Result<watch::Receiver<v1::Job>, Fault> {
        let jobs = locked(&self.jobs);
        let sender = jobs
            .get(&job)
            .ok_or_else(|| Fault::not_found(format!("job {job} does not exist")))?;
        Ok(sender.subscribe())
    }
}

fn unexpected<T>() -> Result<T, Fault> {
    Err(Fault::internal("no statement asks for this"))
}

/// Implements calls that no statement makes, in the form that `async_trait` gives a method.
macro_rules! unused_calls {
    ($($call:ident($request:ident) -> $response:ident;)*) => {$(
        fn $call<'own: 'call, 'call>(&'own self, _: v1::$request) -> BoxFuture<'call, Result<v1::$response, Fault>> {
            Box::pin(async { Err(Fault::unsupported(stringify!($call))) })
        }
    )*};
}

#[async_trait]
impl ControlApi for FakeCluster {
    unused_calls! {
        create_point(CreatePointRequest) -> NamedPoints;
        collect_commits(CollectCommitsRequest) -> CollectCommitsResponse;
        list_points(ListPointsRequest) -> NamedPoints;
        list_test_records(ListTestRecordsRequest) -> ListTestRecordsResponse;
        list_changes(ListChangesRequest) -> ListChangesResponse;
        show_row(ShowRowRequest) -> ShowRowResponse;
        plan_undo(UndoRequest) -> UndoPlan;
        submit_undo(UndoRequest) -> SubmitJobResponse;
        create_standby(CreateStandbyRequest) -> SubmitJobResponse;
        promote_standby(SubmitRestoreRequest) -> SubmitJobResponse;
        prepare_cutover(SubmitRestoreRequest) -> SubmitJobResponse;
        check_cutover(CheckCutoverRequest) -> CheckCutoverResponse;
        complete_cutover(CompleteCutoverRequest) -> CompleteCutoverResponse;
        pin_backup(PinBackupRequest) -> PinBackupResponse;
        submit_copy(SubmitCopyRequest) -> SubmitJobResponse;
        open_export(OpenExportRequest) -> OpenExportResponse;
        read_export(ReadExportRequest) -> ExportChunk;
        compare(CompareRequest) -> Comparison;
        list_trends(ListTrendsRequest) -> ListTrendsResponse;
        acknowledge_warning(Acknowledgement) -> Acknowledgement;
    }

    async fn submit_backup(
        &self,
        request: v1::SubmitBackupRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        self.note(&request);
        self.note_places(&request.into, &request.more_into);
        if request.into.contains("no-such") {
            let message = format!("there is no finished full backup in {}", request.into);
            return Err(Fault::not_found(message).hint("take a full backup first"));
        }
        Ok(self.submit("BACKUP"))
    }

    async fn submit_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        self.note(&request);
        self.note_places(&request.from, &request.more_from);
        Ok(self.submit("RESTORE"))
    }

    async fn submit_verify(
        &self,
        request: v1::SubmitVerifyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        self.note(&request);
        self.note_places(&request.from, &request.more_from);
        Ok(self.submit("VERIFY"))
    }

    async fn expire_backups(
        &self,
        request: v1::ExpireBackupsRequest,
    ) -> Result<v1::ExpireBackupsResponse, Fault> {
        self.note(&request);
        self.note_places(&request.collection, &request.more_collections);
        let chain = |subdir: &str, expires, reason: &str| v1::ExpiringChain {
            subdir: subdir.to_owned(),
            end: "2026-11-23T20:08:00Z".to_owned(),
            layers: 2,
            expires,
            reason: reason.to_owned(),
            ..v1::ExpiringChain::default()
        };
        Ok(v1::ExpireBackupsResponse {
            job: if request.dry_run {
                0
            } else {
                self.submit("EXPIRE").job
            },
            existed: false,
            chains: vec![
                chain("2026/11/23-190800.00", true, ""),
                chain(
                    "2026/11/24-190800.00",
                    false,
                    "it is the newest restorable chain",
                ),
            ],
        })
    }

    async fn get_job(&self, job: u64) -> Result<v1::Job, Fault> {
        Ok(self.find(job)?.borrow().clone())
    }

    async fn list_jobs(&self, _: v1::ListJobsRequest) -> Result<v1::ListJobsResponse, Fault> {
        let jobs = locked(&self.jobs);
        let jobs = jobs
            .values()
            .map(|sender| sender.borrow().clone())
            .collect();
        Ok(v1::ListJobsResponse { jobs })
    }

    async fn watch_job(&self, job: u64) -> Result<JobStream, Fault> {
        let receiver = self.find(job)?;
        let stream =
            futures::stream::unfold((receiver, true), |(mut receiver, is_first)| async move {
                if !is_first {
                    receiver.changed().await.ok()?;
                }
                let job = receiver.borrow_and_update().clone();
                Some((Ok(job), (receiver, false)))
            });
        Ok(Box::pin(stream))
    }

    async fn control_job(
        &self,
        request: v1::ControlJobRequest,
    ) -> Result<v1::ControlJobResponse, Fault> {
        self.note(&request);
        let job = self.find(request.job)?.borrow().clone();
        if job.is_in(JobState::Succeeded) {
            let message = "cannot pause a job in state succeeded";
            return Err(Fault::precondition(message));
        }
        Ok(v1::ControlJobResponse::default())
    }

    async fn register_source(
        &self,
        request: v1::RegisterSourceRequest,
    ) -> Result<v1::Source, Fault> {
        self.note(&request);
        self.note_members(&request.members);
        if request.name == "bank" {
            return Err(Fault::new(ErrorCode::AlreadyExists, "source bank exists"));
        }
        Ok(v1::Source::default())
    }

    async fn update_source(&self, request: v1::RegisterSourceRequest) -> Result<v1::Source, Fault> {
        self.note(&request);
        Ok(v1::Source::default())
    }

    async fn drop_source(&self, name: &str) -> Result<(), Fault> {
        self.note(("drop_source", name));
        if locked(&self.sources)
            .iter()
            .any(|source| source.name == name)
        {
            Ok(())
        } else {
            Err(Fault::not_found("no such source"))
        }
    }

    async fn list_sources(&self) -> Result<v1::ListSourcesResponse, Fault> {
        Ok(v1::ListSourcesResponse {
            sources: locked(&self.sources).clone(),
            tells_protection: true,
            tells_databases: true,
        })
    }

    async fn check_source(
        &self,
        request: v1::CheckSourceRequest,
    ) -> Result<v1::CheckSourceResponse, Fault> {
        self.note(&request);
        let report = r#"{"server":"PostgreSQL 15","mode":"log mode","findings":[{"object":"wal_level","level":"blocks","what":"is replica","remedy":"set it to logical"}],"holds":[],"sizes":[{"database":"app","tables":3,"bytes":314572800}]}"#;
        Ok(v1::CheckSourceResponse {
            members: vec![v1::CheckedMember {
                name: "m0".to_owned(),
                worker: "w0".to_owned(),
                report: report.to_owned(),
                ..v1::CheckedMember::default()
            }],
        })
    }

    async fn check_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::CheckRestoreResponse, Fault> {
        self.note(&request);
        let report = r#"{"findings":[{"object":"database taken","level":"blocks","what":"it exists","remedy":"use skip_missing_roles"}]}"#;
        let is_refused = request.new_db_name == "taken";
        let refused = is_refused.then(|| v1::CheckedMember {
            report: report.to_owned(),
            ..v1::CheckedMember::default()
        });
        Ok(v1::CheckRestoreResponse {
            description: "RESTORE the whole source".to_owned(),
            members: refused.into_iter().collect(),
            ..v1::CheckRestoreResponse::default()
        })
    }

    async fn show_definitions(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowDefinitionsResponse, Fault> {
        self.note(&request);
        let report = r#"{"left_out":2,"objects":[
            {"relation":30064771079,"database":"bank","schema":"public","name":"accounts","kind":"table","statement":"CREATE TABLE accounts","owner":"ann","grants":"GRANT SELECT"},
            {"relation":30064771081,"database":"bank","schema":"public","name":"rich","kind":"view","statement":"CREATE VIEW rich","owner":"ann","grants":""},
            {"relation":0,"database":"bank","schema":"","name":"app","kind":"schema","statement":"CREATE SCHEMA app","owner":"bob","grants":""}]}"#;
        Ok(v1::ShowDefinitionsResponse {
            members: vec![v1::CheckedMember {
                name: "m0".to_owned(),
                report: report.to_owned(),
                ..v1::CheckedMember::default()
            }],
        })
    }

    async fn drop_hold(&self, request: v1::DropHoldRequest) -> Result<v1::DropHoldResponse, Fault> {
        self.note(request);
        Ok(v1::DropHoldResponse {
            warning: "the chain gets no further incremental".to_owned(),
            no_op: false,
        })
    }

    async fn create_schedule(
        &self,
        request: v1::CreateScheduleRequest,
    ) -> Result<v1::CreateScheduleResponse, Fault> {
        self.note(&request);
        self.note_places(&request.into, &request.more_into);
        let existed = request.if_not_exists;
        Ok(v1::CreateScheduleResponse {
            schedules: if existed { Vec::new() } else { schedules() },
            existed,
        })
    }

    async fn alter_schedule(
        &self,
        request: v1::AlterScheduleRequest,
    ) -> Result<v1::ListSchedulesResponse, Fault> {
        self.note(&request);
        let into = request.into.as_deref().unwrap_or_default();
        self.note_places(into, &request.more_into);
        self.list_schedules().await
    }

    async fn control_schedule(
        &self,
        request: v1::ControlScheduleRequest,
    ) -> Result<v1::ControlScheduleResponse, Fault> {
        self.note(&request);
        let mut all = schedules().into_iter();
        match all.find(|schedule| schedule.id == request.schedule) {
            None => Err(Fault::not_found("there is no schedule")),
            schedule => Ok(v1::ControlScheduleResponse {
                schedule,
                no_op: false,
            }),
        }
    }

    async fn list_schedules(&self) -> Result<v1::ListSchedulesResponse, Fault> {
        Ok(v1::ListSchedulesResponse {
            schedules: schedules(),
            delayed: Vec::new(),
        })
    }

    async fn show_keys(&self, _: v1::ShowKeysRequest) -> Result<v1::ChainKeys, Fault> {
        unexpected()
    }

    async fn change_keys(
        &self,
        request: v1::ChangeKeysRequest,
    ) -> Result<v1::ChangeKeysResponse, Fault> {
        self.note(&request);
        Ok(v1::ChangeKeysResponse::default())
    }

    async fn put_connection(
        &self,
        request: v1::PutConnectionRequest,
    ) -> Result<v1::Connection, Fault> {
        self.note(&request);
        self.note_places(&request.uri, &[]);
        match (request.name.as_str(), request.alter) {
            ("store", false) => Err(Fault::new(ErrorCode::AlreadyExists, "it exists")),
            ("store", true) | (_, false) => Ok(v1::Connection::default()),
            _ => Err(Fault::not_found("there is none")),
        }
    }

    async fn drop_connection(&self, name: &str) -> Result<(), Fault> {
        self.note(("drop_connection", name));
        Ok(())
    }

    async fn list_connections(&self, name: &str) -> Result<v1::ListConnectionsResponse, Fault> {
        self.note(("list_connections", name));
        Ok(v1::ListConnectionsResponse {
            connections: vec![v1::Connection {
                name: "store".to_owned(),
                uri: "s3://bucket/x?AWS_SECRET_ACCESS_KEY=redacted".to_owned(),
                changed: "2026-12-01T08:00:00Z".to_owned(),
            }],
        })
    }

    async fn put_channel(
        &self,
        request: v1::PutChannelRequest,
    ) -> Result<v1::NotificationChannel, Fault> {
        self.note((&request, &request.url, &request.secret));
        Ok(v1::NotificationChannel::default())
    }

    async fn drop_channel(&self, name: &str) -> Result<(), Fault> {
        self.note(("drop_channel", name));
        stock::channel(name).map(drop)
    }

    async fn list_channels(&self) -> Result<v1::ListChannelsResponse, Fault> {
        Ok(stock::channels())
    }

    async fn test_channel(&self, name: &str) -> Result<v1::TestChannelResponse, Fault> {
        let error = stock::channel(name)?.last_error;
        Ok(v1::TestChannelResponse { error })
    }

    async fn put_user(&self, request: v1::PutUserRequest) -> Result<v1::User, Fault> {
        self.note(&request);
        match (request.name.as_str(), request.alter) {
            ("ann", false) => Err(Fault::new(ErrorCode::AlreadyExists, "it exists")),
            ("ann", true) | (_, false) => Ok(v1::User::default()),
            _ => Err(Fault::not_found("there is none")),
        }
    }

    async fn drop_user(&self, name: &str) -> Result<(), Fault> {
        self.note(("drop_user", name));
        match name {
            "ann" => Ok(()),
            _ => Err(Fault::not_found("there is none")),
        }
    }

    async fn list_users(&self) -> Result<v1::ListUsersResponse, Fault> {
        Ok(v1::ListUsersResponse {
            users: vec![v1::User {
                name: "ann".to_owned(),
                created: "2026-12-01T08:00:00Z".to_owned(),
                changed: "2026-12-01T09:00:00Z".to_owned(),
            }],
        })
    }

    async fn check_connection(
        &self,
        request: v1::CheckConnectionRequest,
    ) -> Result<v1::CheckConnectionResponse, Fault> {
        self.note(&request);
        self.note_places(&request.uri, &[]);
        Ok(v1::CheckConnectionResponse {
            place: "s3://bucket/x".to_owned(),
            workers: vec![v1::CheckedStore {
                worker: "w0".to_owned(),
                locality: "zone=a".to_owned(),
                transferred: 1024,
                read_speed: 2048,
                write_speed: 4096,
                can_delete: true,
                ..v1::CheckedStore::default()
            }],
        })
    }

    async fn check_residency(
        &self,
        _: v1::CheckResidencyRequest,
    ) -> Result<v1::CheckResidencyResponse, Fault> {
        unexpected()
    }

    async fn list_backups(
        &self,
        request: v1::ListBackupsRequest,
    ) -> Result<v1::ListBackupsResponse, Fault> {
        Ok(stock::chains(&request))
    }

    async fn show_backup(&self, _: v1::ShowBackupRequest) -> Result<v1::ShowBackupResponse, Fault> {
        Ok(self.backup.clone())
    }

    async fn cluster_status(&self) -> Result<v1::ClusterStatusResponse, Fault> {
        Ok(stock::status())
    }

    async fn init_cluster(
        &self,
        _: v1::InitClusterRequest,
    ) -> Result<v1::InitClusterResponse, Fault> {
        unexpected()
    }

    async fn add_member(&self, _: v1::AddMemberRequest) -> Result<v1::MembersResponse, Fault> {
        unexpected()
    }

    async fn remove_member(
        &self,
        _: v1::RemoveMemberRequest,
    ) -> Result<v1::MembersResponse, Fault> {
        unexpected()
    }

    async fn remove_worker(&self, _: &str) -> Result<(), Fault> {
        unexpected()
    }

    async fn grant_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        self.note(("grant", request.user, request.role, request.source));
        Ok(v1::RoleResponse::default())
    }

    async fn revoke_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        let no_op = request.user != "ann";
        self.note(("revoke", request.user, request.role, request.source));
        Ok(v1::RoleResponse { no_op })
    }

    async fn list_grants(&self, _: v1::ListGrantsRequest) -> Result<v1::ListGrantsResponse, Fault> {
        let grants = ["", "bank", "shop"].map(|source| v1::UserGrant {
            source: source.to_owned(),
            ..v1::UserGrant::default()
        });
        let grants = grants.to_vec();
        Ok(v1::ListGrantsResponse { grants })
    }

    async fn create_token(&self, request: v1::CreateTokenRequest) -> Result<v1::NewToken, Fault> {
        self.note(request);
        Ok(v1::NewToken::default())
    }

    async fn list_tokens(&self) -> Result<v1::ListTokensResponse, Fault> {
        let tokens = vec![v1::Token::default()];
        Ok(v1::ListTokensResponse { tokens })
    }

    async fn revoke_token(&self, _: &str) -> Result<(), Fault> {
        Err(Fault::not_found("there is none"))
    }

    async fn login(&self, _: v1::LoginRequest) -> Result<v1::NewToken, Fault> {
        unexpected()
    }

    async fn who_am_i(&self) -> Result<v1::Caller, Fault> {
        Ok(v1::Caller {
            name: "token:ci".to_owned(),
            ..v1::Caller::default()
        })
    }

    async fn allow_store(&self, _: v1::AllowedStore) -> Result<v1::AllowStoreResponse, Fault> {
        Ok(v1::AllowStoreResponse::default())
    }

    async fn disallow_store(&self, _: v1::AllowedStore) -> Result<v1::AllowStoreResponse, Fault> {
        Ok(v1::AllowStoreResponse { no_op: true })
    }

    async fn list_allowed_stores(&self) -> Result<v1::ListAllowedStoresResponse, Fault> {
        let stores = vec![v1::AllowedStore::default()];
        Ok(v1::ListAllowedStoresResponse { stores })
    }

    async fn list_audit(
        &self,
        request: v1::ListAuditRequest,
    ) -> Result<v1::ListAuditResponse, Fault> {
        Ok(stock::audit_page(&request))
    }

    async fn set_setting(&self, name: &str, value: u64) -> Result<(), Fault> {
        self.note(("set_setting", name, value));
        Ok(())
    }
}
