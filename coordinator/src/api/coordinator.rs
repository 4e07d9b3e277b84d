//! The in-process [`ControlApi`].

use async_trait::async_trait;
use holdfast_client::{ControlApi, JobStream};
use holdfast_ledger::{AccessChange, Action, Setting};
use holdfast_proto::v1;
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{ErrorCode, Fault, HoldId, JobId, SourceName};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::forwarding::{ANSWER_TIMEOUT, CHECK_TIMEOUT, LeaderChannel};
use super::job_filter::JobFilter;
use super::{
    check, cluster, collections, connections, holds, keys, members, points, residency,
    test_records, users, watch,
};
use crate::access::{audit, manage};
use crate::core::Core;
use crate::jobs::backup::submit::submit_backup;
use crate::jobs::copy::submit::submit_copy;
use crate::jobs::expiry;
use crate::jobs::standby;
use crate::jobs::verify::submit_verify;
use crate::{notify, schedule, submit};

/// How long a read waits for confirmation that the state is current, before this node answers from
/// its own state.
const FRESH_WAIT: Duration = Duration::from_secs(2);

/// One coordinator's [`ControlApi`]. Cheap to clone.
#[derive(Clone)]
pub struct Coordinator {
    core: Arc<Core>,
    /// The channel to the leader. `None` in the instance that serves already forwarded requests.
    leader: Option<LeaderChannel>,
}

impl fmt::Debug for Coordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Coordinator")
            .field("node", &self.core.config.raft.node)
            .field("passes_on", &self.leader.is_some())
            .finish()
    }
}

impl Coordinator {
    /// The API of a node.
    pub(crate) fn new(core: Arc<Core>) -> Self {
        let leader = Some(LeaderChannel::default());
        Self { core, leader }
    }

    /// The variant that passes no question on to the leader.
    pub(crate) fn local(&self) -> Self {
        let core = Arc::clone(&self.core);
        Self { core, leader: None }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    pub(super) fn passes_on(&self) -> bool {
        self.leader.is_some()
    }

    /// Forwards a request to the leader, if that is another node. Returns `None` if this node must
    /// answer it.
    pub(super) async fn forward_to_leader<Q, A, F>(
        &self,
        limit: Duration,
        question: Q,
        call: impl FnOnce(
            v1::control_client::ControlClient<tonic::transport::Channel>,
            tonic::Request<Q>,
        ) -> F,
    ) -> Option<Result<A, Fault>>
    where
        F: Future<Output = Result<tonic::Response<A>, tonic::Status>>,
    {
        self.leader
            .as_ref()?
            .forward(&self.core, limit, question, call)
            .await
    }

    /// Waits for a limited time until this node's state is current. The state is correct either
    /// way, but may be stale.
    pub(crate) async fn freshen(&self) -> Result<(), Fault> {
        match tokio::time::timeout(FRESH_WAIT, self.core.replica.linearizable()).await {
            Ok(result) => result,
            Err(_) => Err(Fault::new(
                ErrorCode::NoLeader,
                "no leader confirmed in time that this coordinator's state is current",
            )
            .hint("try again in a moment, or see `holdfast status`")),
        }
    }

    async fn members(&self) -> v1::MembersResponse {
        let status = self.core.replica.status().await;
        v1::MembersResponse {
            coordinators: cluster::coordinators(&self.core, &status),
        }
    }
}

#[async_trait]
impl ControlApi for Coordinator {
    async fn submit_backup(
        &self,
        request: v1::SubmitBackupRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let starts_chain = matches!(request.layer, Some(Layer::Full(true)));
        if starts_chain
            && request.as_of.is_empty()
            && !submit::is_repeated(&self.core, &request.request_key).await?
        {
            self.refuse_misspelt(&request.source, request.target.as_ref())
                .await?;
        }
        submit_backup(&self.core, request).await
    }

    async fn submit_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        self.accept_restore(request).await
    }

    async fn submit_verify(
        &self,
        request: v1::SubmitVerifyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        submit_verify(&self.core, request).await
    }

    async fn create_point(
        &self,
        request: v1::CreatePointRequest,
    ) -> Result<v1::NamedPoints, Fault> {
        Box::pin(points::create(&self.core, request)).await
    }

    async fn collect_commits(
        &self,
        request: v1::CollectCommitsRequest,
    ) -> Result<v1::CollectCommitsResponse, Fault> {
        Box::pin(self.answer_collection(request)).await
    }

    async fn list_points(&self, request: v1::ListPointsRequest) -> Result<v1::NamedPoints, Fault> {
        points::list(&self.core, request).await
    }

    async fn list_test_records(
        &self,
        request: v1::ListTestRecordsRequest,
    ) -> Result<v1::ListTestRecordsResponse, Fault> {
        Box::pin(test_records::list(&self.core, request)).await
    }

    async fn expire_backups(
        &self,
        request: v1::ExpireBackupsRequest,
    ) -> Result<v1::ExpireBackupsResponse, Fault> {
        expiry::expire(&self.core, request).await
    }

    async fn compare(&self, request: v1::CompareRequest) -> Result<v1::Comparison, Fault> {
        crate::comparison::compare(&self.core, request).await
    }

    async fn list_trends(
        &self,
        request: v1::ListTrendsRequest,
    ) -> Result<v1::ListTrendsResponse, Fault> {
        super::trends::list(&self.core, request).await
    }

    async fn acknowledge_warning(
        &self,
        request: v1::Acknowledgement,
    ) -> Result<v1::Acknowledgement, Fault> {
        super::trends::acknowledge(&self.core, request).await
    }

    async fn pin_backup(
        &self,
        request: v1::PinBackupRequest,
    ) -> Result<v1::PinBackupResponse, Fault> {
        expiry::pin(&self.core, request).await
    }

    async fn submit_copy(
        &self,
        request: v1::SubmitCopyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        Box::pin(submit_copy(&self.core, request)).await
    }

    async fn open_export(
        &self,
        request: v1::OpenExportRequest,
    ) -> Result<v1::OpenExportResponse, Fault> {
        self.begin_export(request).await
    }

    async fn read_export(&self, request: v1::ReadExportRequest) -> Result<v1::ExportChunk, Fault> {
        self.answer_export(request).await
    }

    async fn get_job(&self, job: u64) -> Result<v1::Job, Fault> {
        let question = v1::GetJobRequest { job };
        let answer = self
            .forward_to_leader(ANSWER_TIMEOUT, question, |mut client, request| async move {
                client.get_job(request).await
            })
            .await;
        match answer {
            Some(answer) => answer,
            None => self.find_job(JobId(job)).await,
        }
    }

    async fn list_jobs(&self, request: v1::ListJobsRequest) -> Result<v1::ListJobsResponse, Fault> {
        let filter = JobFilter::read(&request)?;
        let answer = self
            .forward_to_leader(ANSWER_TIMEOUT, request, |mut client, request| async move {
                client.list_jobs(request).await
            })
            .await;
        if let Some(answer) = answer {
            return answer;
        }
        self.list_own_jobs(&filter).await
    }

    async fn watch_job(&self, job: u64) -> Result<JobStream, Fault> {
        let first = self.get_job(job).await?;
        Ok(watch::watch(self.clone(), first))
    }

    async fn control_job(
        &self,
        request: v1::ControlJobRequest,
    ) -> Result<v1::ControlJobResponse, Fault> {
        self.change_job_state(request).await
    }

    async fn register_source(
        &self,
        request: v1::RegisterSourceRequest,
    ) -> Result<v1::Source, Fault> {
        self.change_source(request, None, |source| Action::RegisterSource { source })
            .await
    }

    async fn update_source(&self, request: v1::RegisterSourceRequest) -> Result<v1::Source, Fault> {
        self.replace_source(request).await
    }

    async fn drop_source(&self, name: &str) -> Result<(), Fault> {
        let source: SourceName = name.parse()?;
        let forget = Action::DropSource {
            source,
            track_moves: true,
        };
        self.core.replica.make(forget).await
    }

    async fn list_sources(&self) -> Result<v1::ListSourcesResponse, Fault> {
        self.answer_sources().await
    }

    async fn check_source(
        &self,
        request: v1::CheckSourceRequest,
    ) -> Result<v1::CheckSourceResponse, Fault> {
        let asked = self
            .forward_to_leader(
                CHECK_TIMEOUT,
                request.clone(),
                |mut client, request| async move { client.check_source(request).await },
            )
            .await;
        if let Some(answer) = asked {
            return answer;
        }
        check::check_source(&self.core, &request).await
    }

    async fn check_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::CheckRestoreResponse, Fault> {
        let asked = self
            .forward_to_leader(
                CHECK_TIMEOUT,
                request.clone(),
                |mut client, request| async move { client.check_restore(request).await },
            )
            .await;
        if let Some(answer) = asked {
            return answer;
        }
        check::check_restore(&self.core, request).await
    }

    async fn list_changes(
        &self,
        request: v1::ListChangesRequest,
    ) -> Result<v1::ListChangesResponse, Fault> {
        self.answer_changes(request).await
    }

    async fn show_row(&self, request: v1::ShowRowRequest) -> Result<v1::ShowRowResponse, Fault> {
        self.answer_row(request).await
    }

    async fn plan_undo(&self, request: v1::UndoRequest) -> Result<v1::UndoPlan, Fault> {
        self.answer_plan(request).await
    }

    async fn submit_undo(&self, request: v1::UndoRequest) -> Result<v1::SubmitJobResponse, Fault> {
        self.accept_undo(request).await
    }

    async fn create_standby(
        &self,
        request: v1::CreateStandbyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        Box::pin(standby::create(self.core(), request)).await
    }

    async fn promote_standby(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        self.accept_promotion(request).await
    }

    async fn prepare_cutover(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        Box::pin(standby::prepare_cutover(self.core(), request)).await
    }

    async fn check_cutover(
        &self,
        request: v1::CheckCutoverRequest,
    ) -> Result<v1::CheckCutoverResponse, Fault> {
        self.answer_cutover_check(request).await
    }

    async fn complete_cutover(
        &self,
        request: v1::CompleteCutoverRequest,
    ) -> Result<v1::CompleteCutoverResponse, Fault> {
        Box::pin(standby::cutover::complete(self.core(), request)).await
    }

    async fn show_definitions(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowDefinitionsResponse, Fault> {
        let asked = self
            .forward_to_leader(
                CHECK_TIMEOUT,
                request.clone(),
                |mut client, request| async move { client.show_definitions(request).await },
            )
            .await;
        if let Some(answer) = asked {
            return answer;
        }
        check::show_definitions(&self.core, request).await
    }

    async fn put_connection(
        &self,
        request: v1::PutConnectionRequest,
    ) -> Result<v1::Connection, Fault> {
        connections::put(&self.core, request).await
    }

    async fn drop_connection(&self, name: &str) -> Result<(), Fault> {
        self.freshen().await?;
        connections::forget(&self.core, name).await
    }

    async fn list_connections(&self, name: &str) -> Result<v1::ListConnectionsResponse, Fault> {
        self.freshen().await?;
        connections::list(&self.core, name)
    }

    async fn check_connection(
        &self,
        request: v1::CheckConnectionRequest,
    ) -> Result<v1::CheckConnectionResponse, Fault> {
        let asked = self
            .forward_to_leader(
                CHECK_TIMEOUT,
                request.clone(),
                |mut client, request| async move { client.check_connection(request).await },
            )
            .await;
        if let Some(answer) = asked {
            return answer;
        }
        connections::check(&self.core, &request).await
    }

    async fn check_residency(
        &self,
        request: v1::CheckResidencyRequest,
    ) -> Result<v1::CheckResidencyResponse, Fault> {
        self.freshen().await?;
        residency::check(&self.core, request).await
    }

    async fn put_channel(
        &self,
        request: v1::PutChannelRequest,
    ) -> Result<v1::NotificationChannel, Fault> {
        notify::put(&self.core, request).await
    }

    async fn drop_channel(&self, name: &str) -> Result<(), Fault> {
        notify::remove(&self.core, name).await
    }

    async fn list_channels(&self) -> Result<v1::ListChannelsResponse, Fault> {
        self.freshen().await?;
        Ok(self.core.replica.read(notify::list))
    }

    async fn test_channel(&self, name: &str) -> Result<v1::TestChannelResponse, Fault> {
        let question = v1::TestChannelRequest { name: name.into() };
        let leaders =
            self.forward_to_leader(CHECK_TIMEOUT, question, |mut client, request| async move {
                client.test_channel(request).await
            });
        match leaders.await {
            Some(response) => response,
            None => notify::test(&self.core, name).await,
        }
    }

    async fn put_user(&self, request: v1::PutUserRequest) -> Result<v1::User, Fault> {
        users::put(&self.core, request).await
    }

    async fn drop_user(&self, name: &str) -> Result<(), Fault> {
        users::forget(&self.core, name).await
    }

    async fn list_users(&self) -> Result<v1::ListUsersResponse, Fault> {
        self.freshen().await?;
        Ok(users::list(&self.core))
    }

    async fn drop_hold(&self, request: v1::DropHoldRequest) -> Result<v1::DropHoldResponse, Fault> {
        holds::drop_hold(&self.core, HoldId(request.hold), request.force).await
    }

    async fn create_schedule(
        &self,
        request: v1::CreateScheduleRequest,
    ) -> Result<v1::CreateScheduleResponse, Fault> {
        let is_there = schedule::is_there(&self.core, &request).await?;
        if !is_there {
            self.refuse_misspelt(&request.source, request.target.as_ref())
                .await?;
        }
        schedule::create(self, request, is_there).await
    }

    async fn alter_schedule(
        &self,
        request: v1::AlterScheduleRequest,
    ) -> Result<v1::ListSchedulesResponse, Fault> {
        schedule::alter(self, request).await
    }

    async fn control_schedule(
        &self,
        request: v1::ControlScheduleRequest,
    ) -> Result<v1::ControlScheduleResponse, Fault> {
        schedule::control(&self.core, request).await
    }

    async fn list_schedules(&self) -> Result<v1::ListSchedulesResponse, Fault> {
        self.answer_schedules().await
    }

    async fn list_backups(
        &self,
        request: v1::ListBackupsRequest,
    ) -> Result<v1::ListBackupsResponse, Fault> {
        collections::list(&self.core, request).await
    }

    async fn show_backup(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowBackupResponse, Fault> {
        collections::show_chain(&self.core, request).await
    }

    async fn show_keys(&self, request: v1::ShowKeysRequest) -> Result<v1::ChainKeys, Fault> {
        keys::show_keys(&self.core, request).await
    }

    async fn change_keys(
        &self,
        request: v1::ChangeKeysRequest,
    ) -> Result<v1::ChangeKeysResponse, Fault> {
        keys::change_keys(&self.core, request).await
    }

    async fn cluster_status(&self) -> Result<v1::ClusterStatusResponse, Fault> {
        let leaders = self
            .forward_to_leader(
                ANSWER_TIMEOUT,
                v1::ClusterStatusRequest {},
                |mut client, request| async move { client.cluster_status(request).await },
            )
            .await;
        let own = cluster::status(&self.core).await;
        Ok(match leaders {
            Some(Ok(leaders)) => cluster::merge(own, leaders),
            Some(Err(_)) | None => own,
        })
    }

    async fn init_cluster(
        &self,
        request: v1::InitClusterRequest,
    ) -> Result<v1::InitClusterResponse, Fault> {
        members::init(&self.core, request).await
    }

    async fn add_member(
        &self,
        request: v1::AddMemberRequest,
    ) -> Result<v1::MembersResponse, Fault> {
        members::add(&self.core, request).await?;
        Ok(self.members().await)
    }

    async fn remove_member(
        &self,
        request: v1::RemoveMemberRequest,
    ) -> Result<v1::MembersResponse, Fault> {
        members::remove(&self.core, request).await?;
        Ok(self.members().await)
    }

    async fn remove_worker(&self, worker: &str) -> Result<(), Fault> {
        cluster::remove_worker(&self.core, worker).await
    }

    async fn set_setting(&self, name: &str, value: u64) -> Result<(), Fault> {
        let name = Setting::from_name(name)?.name().to_owned();
        self.core
            .replica
            .make(Action::SetSetting { name, value })
            .await
    }

    async fn grant_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        manage::grant_role(&self.core, request).await
    }

    async fn revoke_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        manage::revoke_role(&self.core, request).await
    }

    async fn list_grants(
        &self,
        request: v1::ListGrantsRequest,
    ) -> Result<v1::ListGrantsResponse, Fault> {
        self.freshen().await?;
        Ok(manage::list_grants(&self.core, &request.user))
    }

    async fn create_token(&self, request: v1::CreateTokenRequest) -> Result<v1::NewToken, Fault> {
        manage::create_token(&self.core, request).await
    }

    async fn list_tokens(&self) -> Result<v1::ListTokensResponse, Fault> {
        audit::flush_for_reading(&self.core).await;
        self.freshen().await?;
        Ok(manage::list_tokens(&self.core))
    }

    async fn revoke_token(&self, name: &str) -> Result<(), Fault> {
        manage::revoke_token(&self.core, name).await
    }

    async fn login(&self, request: v1::LoginRequest) -> Result<v1::NewToken, Fault> {
        manage::login(&self.core, request).await
    }

    async fn who_am_i(&self) -> Result<v1::Caller, Fault> {
        Ok(manage::who_am_i(&self.core))
    }

    async fn allow_store(
        &self,
        request: v1::AllowedStore,
    ) -> Result<v1::AllowStoreResponse, Fault> {
        manage::change_store(&self.core, request, AccessChange::Allow).await
    }

    async fn disallow_store(
        &self,
        request: v1::AllowedStore,
    ) -> Result<v1::AllowStoreResponse, Fault> {
        manage::change_store(&self.core, request, AccessChange::Disallow).await
    }

    async fn list_allowed_stores(&self) -> Result<v1::ListAllowedStoresResponse, Fault> {
        self.freshen().await?;
        Ok(manage::list_stores(&self.core))
    }

    async fn list_audit(
        &self,
        request: v1::ListAuditRequest,
    ) -> Result<v1::ListAuditResponse, Fault> {
        audit::flush_for_reading(&self.core).await;
        self.freshen().await?;
        audit::list(&self.core, &request)
    }
}
