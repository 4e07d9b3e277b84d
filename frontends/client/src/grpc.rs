//! The gRPC client.

use crate::retention::check_calendar_and_copies;
use async_trait::async_trait;
use holdfast_env::Env;
use holdfast_proto::v1;
use holdfast_types::Fault;
use std::sync::Arc;
use std::time::Duration;

use crate::retry::{ClientOptions, Endpoints, Idempotency};
use crate::{ControlApi, JobStream};

/// A remote [`ControlApi`] over gRPC.
///
/// The client has several coordinators, and tries the next when one is unreachable or has no
/// leader. It retries reads and submissions within [`ClientOptions::patience`]. A submission
/// without a request key gets a random one, which makes it idempotent. Other changes are retried
/// only if they certainly did not arrive, and a lost response to them is `Unknown`.
///
/// Every call has a deadline, and every message a size limit. Clones share their connections.
#[derive(Debug, Clone)]
pub struct GrpcClient {
    endpoints: Arc<Endpoints>,
}

impl GrpcClient {
    /// Creates a client for the coordinators at these addresses (`host:port`). It connects lazily.
    ///
    /// # Errors
    /// There is no address, there are too many, or one is not `host:port`.
    pub fn new(env: Env, addresses: &[String], options: ClientOptions) -> Result<Self, Fault> {
        Ok(Self {
            endpoints: Arc::new(Endpoints::new(env, addresses, options)?),
        })
    }

    fn short(&self) -> Duration {
        self.endpoints.options().call_timeout
    }

    fn long(&self) -> Duration {
        self.endpoints.options().long_call_timeout
    }

    fn keyed(&self, key: String) -> String {
        if key.is_empty() {
            self.endpoints.fresh_key()
        } else {
            key
        }
    }
}

/// Makes one unary call: `call!(self, idempotency, deadline, method, request)`.
macro_rules! call {
    ($self:ident, $idempotency:ident, $deadline:ident, $method:ident, $request:expr) => {
        $self
            .endpoints
            .call(
                Idempotency::$idempotency,
                $self.$deadline(),
                $request,
                |mut client, request| async move { client.$method(request).await },
            )
            .await
    };
}

#[async_trait]
impl ControlApi for GrpcClient {
    async fn submit_backup(
        &self,
        mut request: v1::SubmitBackupRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        request.request_key = self.keyed(request.request_key);
        call!(self, Repeatable, long, submit_backup, request)
    }

    async fn submit_restore(
        &self,
        mut request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        request.request_key = self.keyed(request.request_key);
        call!(self, Repeatable, long, submit_restore, request)
    }

    async fn submit_verify(
        &self,
        mut request: v1::SubmitVerifyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        request.request_key = self.keyed(request.request_key);
        call!(self, Repeatable, long, submit_verify, request)
    }

    async fn create_point(
        &self,
        request: v1::CreatePointRequest,
    ) -> Result<v1::NamedPoints, Fault> {
        call!(self, Repeatable, long, create_point, request)
    }

    async fn list_points(&self, request: v1::ListPointsRequest) -> Result<v1::NamedPoints, Fault> {
        call!(self, Repeatable, long, list_points, request)
    }

    async fn list_changes(
        &self,
        request: v1::ListChangesRequest,
    ) -> Result<v1::ListChangesResponse, Fault> {
        call!(self, Repeatable, long, list_changes, request)
    }

    async fn show_row(&self, request: v1::ShowRowRequest) -> Result<v1::ShowRowResponse, Fault> {
        call!(self, Repeatable, long, show_row, request)
    }

    async fn plan_undo(&self, request: v1::UndoRequest) -> Result<v1::UndoPlan, Fault> {
        call!(self, Repeatable, long, plan_undo, request)
    }

    async fn submit_undo(
        &self,
        mut request: v1::UndoRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        request.request_key = self.keyed(request.request_key);
        call!(self, Repeatable, long, submit_undo, request)
    }

    async fn pin_backup(
        &self,
        request: v1::PinBackupRequest,
    ) -> Result<v1::PinBackupResponse, Fault> {
        call!(self, Repeatable, long, pin_backup, request)
    }

    async fn submit_copy(
        &self,
        mut request: v1::SubmitCopyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        request.request_key = self.keyed(request.request_key);
        call!(self, Repeatable, long, submit_copy, request)
    }

    async fn open_export(
        &self,
        request: v1::OpenExportRequest,
    ) -> Result<v1::OpenExportResponse, Fault> {
        call!(self, Repeatable, long, open_export, request)
    }

    async fn read_export(&self, request: v1::ReadExportRequest) -> Result<v1::ExportChunk, Fault> {
        call!(self, Repeatable, long, read_export, request)
    }

    async fn expire_backups(
        &self,
        mut request: v1::ExpireBackupsRequest,
    ) -> Result<v1::ExpireBackupsResponse, Fault> {
        request.request_key = self.keyed(request.request_key);
        if request.keep_calendar.is_some() {
            check_calendar_and_copies(self).await?;
        }
        call!(self, Repeatable, long, expire_backups, request)
    }

    async fn get_job(&self, job: u64) -> Result<v1::Job, Fault> {
        call!(self, Repeatable, short, get_job, v1::GetJobRequest { job })
    }

    async fn list_jobs(&self, request: v1::ListJobsRequest) -> Result<v1::ListJobsResponse, Fault> {
        call!(self, Repeatable, short, list_jobs, request)
    }

    async fn watch_job(&self, job: u64) -> Result<JobStream, Fault> {
        crate::watch::watch(Arc::clone(&self.endpoints), job).await
    }

    async fn control_job(
        &self,
        request: v1::ControlJobRequest,
    ) -> Result<v1::ControlJobResponse, Fault> {
        call!(self, Mutation, short, control_job, request)
    }

    async fn register_source(
        &self,
        request: v1::RegisterSourceRequest,
    ) -> Result<v1::Source, Fault> {
        call!(self, Mutation, short, register_source, request)
    }

    async fn update_source(&self, request: v1::RegisterSourceRequest) -> Result<v1::Source, Fault> {
        call!(self, Mutation, short, update_source, request)
    }

    async fn drop_source(&self, name: &str) -> Result<(), Fault> {
        let request = v1::DropSourceRequest { name: name.into() };
        call!(self, Mutation, short, drop_source, request).map(|_| ())
    }

    async fn list_sources(&self) -> Result<v1::ListSourcesResponse, Fault> {
        let request = v1::ListSourcesRequest {};
        call!(self, Repeatable, short, list_sources, request)
    }

    async fn check_source(
        &self,
        request: v1::CheckSourceRequest,
    ) -> Result<v1::CheckSourceResponse, Fault> {
        call!(self, Repeatable, long, check_source, request)
    }

    async fn check_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::CheckRestoreResponse, Fault> {
        call!(self, Repeatable, long, check_restore, request)
    }

    async fn show_definitions(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowDefinitionsResponse, Fault> {
        call!(self, Repeatable, long, show_definitions, request)
    }

    async fn put_connection(
        &self,
        request: v1::PutConnectionRequest,
    ) -> Result<v1::Connection, Fault> {
        call!(self, Mutation, short, put_connection, request)
    }

    async fn drop_connection(&self, name: &str) -> Result<(), Fault> {
        let request = v1::DropConnectionRequest { name: name.into() };
        call!(self, Mutation, long, drop_connection, request).map(|_| ())
    }

    async fn list_connections(&self, name: &str) -> Result<v1::ListConnectionsResponse, Fault> {
        let request = v1::ListConnectionsRequest { name: name.into() };
        call!(self, Repeatable, short, list_connections, request)
    }

    async fn check_connection(
        &self,
        request: v1::CheckConnectionRequest,
    ) -> Result<v1::CheckConnectionResponse, Fault> {
        call!(self, Repeatable, long, check_connection, request)
    }

    async fn check_residency(
        &self,
        request: v1::CheckResidencyRequest,
    ) -> Result<v1::CheckResidencyResponse, Fault> {
        call!(self, Repeatable, long, check_residency, request)
    }

    async fn put_channel(
        &self,
        request: v1::PutChannelRequest,
    ) -> Result<v1::NotificationChannel, Fault> {
        call!(self, Mutation, short, put_channel, request)
    }

    async fn drop_channel(&self, name: &str) -> Result<(), Fault> {
        let request = v1::DropChannelRequest { name: name.into() };
        call!(self, Mutation, short, drop_channel, request).map(|_| ())
    }

    async fn list_channels(&self) -> Result<v1::ListChannelsResponse, Fault> {
        let request = v1::ListChannelsRequest {};
        call!(self, Repeatable, short, list_channels, request)
    }

    async fn test_channel(&self, name: &str) -> Result<v1::TestChannelResponse, Fault> {
        let request = v1::TestChannelRequest { name: name.into() };
        call!(self, Mutation, long, test_channel, request)
    }

    async fn put_user(&self, request: v1::PutUserRequest) -> Result<v1::User, Fault> {
        call!(self, Mutation, short, put_user, request)
    }

    async fn drop_user(&self, name: &str) -> Result<(), Fault> {
        let request = v1::DropUserRequest { name: name.into() };
        call!(self, Mutation, short, drop_user, request).map(|_| ())
    }

    async fn list_users(&self) -> Result<v1::ListUsersResponse, Fault> {
        let request = v1::ListUsersRequest {};
        call!(self, Repeatable, short, list_users, request)
    }

    async fn drop_hold(&self, request: v1::DropHoldRequest) -> Result<v1::DropHoldResponse, Fault> {
        call!(self, Mutation, short, drop_hold, request)
    }

    async fn create_schedule(
        &self,
        request: v1::CreateScheduleRequest,
    ) -> Result<v1::CreateScheduleResponse, Fault> {
        if request.keep_calendar.is_some()
            || request.copy.is_some()
            || !request.time_zone.is_empty()
        {
            check_calendar_and_copies(self).await?;
        }
        call!(self, Mutation, long, create_schedule, request)
    }

    async fn alter_schedule(
        &self,
        request: v1::AlterScheduleRequest,
    ) -> Result<v1::ListSchedulesResponse, Fault> {
        if request.keep_calendar.is_some() || request.copy.is_some() || request.time_zone.is_some()
        {
            check_calendar_and_copies(self).await?;
        }
        call!(self, Mutation, short, alter_schedule, request)
    }

    async fn control_schedule(
        &self,
        request: v1::ControlScheduleRequest,
    ) -> Result<v1::ControlScheduleResponse, Fault> {
        call!(self, Mutation, short, control_schedule, request)
    }

    async fn list_schedules(&self) -> Result<v1::ListSchedulesResponse, Fault> {
        let request = v1::ListSchedulesRequest {};
        call!(self, Repeatable, short, list_schedules, request)
    }

    async fn list_backups(
        &self,
        request: v1::ListBackupsRequest,
    ) -> Result<v1::ListBackupsResponse, Fault> {
        call!(self, Repeatable, long, list_backups, request)
    }

    async fn show_backup(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowBackupResponse, Fault> {
        call!(self, Repeatable, long, show_backup, request)
    }

    async fn show_keys(&self, request: v1::ShowKeysRequest) -> Result<v1::ChainKeys, Fault> {
        call!(self, Repeatable, long, show_keys, request)
    }

    async fn change_keys(
        &self,
        request: v1::ChangeKeysRequest,
    ) -> Result<v1::ChangeKeysResponse, Fault> {
        call!(self, Mutation, long, change_keys, request)
    }

    async fn cluster_status(&self) -> Result<v1::ClusterStatusResponse, Fault> {
        let request = v1::ClusterStatusRequest {};
        call!(self, Repeatable, short, cluster_status, request)
    }

    async fn init_cluster(
        &self,
        request: v1::InitClusterRequest,
    ) -> Result<v1::InitClusterResponse, Fault> {
        call!(self, Mutation, long, init_cluster, request)
    }

    async fn add_member(
        &self,
        request: v1::AddMemberRequest,
    ) -> Result<v1::MembersResponse, Fault> {
        call!(self, Mutation, long, add_member, request)
    }

    async fn remove_member(
        &self,
        request: v1::RemoveMemberRequest,
    ) -> Result<v1::MembersResponse, Fault> {
        call!(self, Mutation, long, remove_member, request)
    }

    async fn remove_worker(&self, worker: &str) -> Result<(), Fault> {
        let request = v1::RemoveWorkerRequest {
            worker: worker.into(),
        };
        call!(self, Mutation, short, remove_worker, request).map(|_| ())
    }

    async fn list_trends(
        &self,
        request: v1::ListTrendsRequest,
    ) -> Result<v1::ListTrendsResponse, Fault> {
        call!(self, Repeatable, short, list_trends, request)
    }

    async fn acknowledge_warning(
        &self,
        request: v1::Acknowledgement,
    ) -> Result<v1::Acknowledgement, Fault> {
        call!(self, Repeatable, short, acknowledge_warning, request)
    }

    async fn set_setting(&self, name: &str, value: u64) -> Result<(), Fault> {
        let request = v1::SetSettingRequest {
            name: name.into(),
            value,
        };
        call!(self, Mutation, short, set_setting, request).map(|_| ())
    }

    async fn grant_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        call!(self, Mutation, short, grant_role, request)
    }

    async fn revoke_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        call!(self, Mutation, short, revoke_role, request)
    }

    async fn list_grants(
        &self,
        request: v1::ListGrantsRequest,
    ) -> Result<v1::ListGrantsResponse, Fault> {
        call!(self, Repeatable, short, list_grants, request)
    }

    async fn create_token(&self, request: v1::CreateTokenRequest) -> Result<v1::NewToken, Fault> {
        call!(self, Mutation, short, create_token, request)
    }

    async fn list_tokens(&self) -> Result<v1::ListTokensResponse, Fault> {
        let request = v1::ListTokensRequest {};
        call!(self, Repeatable, short, list_tokens, request)
    }

    async fn revoke_token(&self, name: &str) -> Result<(), Fault> {
        let request = v1::RevokeTokenRequest { name: name.into() };
        call!(self, Mutation, short, revoke_token, request).map(|_| ())
    }

    async fn login(&self, request: v1::LoginRequest) -> Result<v1::NewToken, Fault> {
        call!(self, Mutation, short, login, request)
    }

    async fn who_am_i(&self) -> Result<v1::Caller, Fault> {
        let request = v1::WhoAmIRequest {};
        call!(self, Repeatable, short, who_am_i, request)
    }

    async fn allow_store(
        &self,
        request: v1::AllowedStore,
    ) -> Result<v1::AllowStoreResponse, Fault> {
        call!(self, Mutation, short, allow_store, request)
    }

    async fn disallow_store(
        &self,
        request: v1::AllowedStore,
    ) -> Result<v1::AllowStoreResponse, Fault> {
        call!(self, Mutation, short, disallow_store, request)
    }

    async fn list_allowed_stores(&self) -> Result<v1::ListAllowedStoresResponse, Fault> {
        let request = v1::ListAllowedStoresRequest {};
        call!(self, Repeatable, short, list_allowed_stores, request)
    }

    async fn list_audit(
        &self,
        request: v1::ListAuditRequest,
    ) -> Result<v1::ListAuditResponse, Fault> {
        call!(self, Repeatable, short, list_audit, request)
    }

    async fn security_status(&self) -> Result<v1::SecurityStatusResponse, Fault> {
        let request = v1::SecurityStatusRequest {};
        call!(self, Repeatable, short, security_status, request)
    }
}
