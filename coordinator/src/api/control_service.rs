//! The gRPC `Control` service over the [`ControlApi`] of each request's caller.
//!
//! Every request is bounded in size (see [`MAX_CONTROL_MESSAGE`]), in number (a semaphore; more are
//! refused with `ResourceExhausted` and not queued, so that a flood of requests costs the cluster
//! nothing) and in time.

use futures::StreamExt;
use futures::stream::BoxStream;
use holdfast_client::ControlApi;
use holdfast_proto::v1::control_server::{Control, ControlServer};
use holdfast_proto::{CallKind, fault_to_status, v1};
use tonic::{Request, Response, Status};

use super::gate::{RequestLimiter, late};
use super::{ControlLimits, Coordinator};

/// The maximum size of a control request, in bytes. The largest valid one, a source with a few
/// thousand members, is far smaller.
pub const MAX_CONTROL_MESSAGE: usize = 1024 * 1024;

/// The gRPC `Control` service.
#[derive(Debug)]
pub struct ControlService {
    limits: ControlLimits,
    requests: RequestLimiter,
    watches: RequestLimiter,
}

impl ControlService {
    /// The service of a coordinator.
    pub fn new(api: &Coordinator, limits: ControlLimits) -> Self {
        Self {
            limits,
            requests: RequestLimiter::new(api.clone(), limits.requests),
            watches: RequestLimiter::new(api.clone(), limits.watches),
        }
    }

    /// Opens the stream of a job's states.
    async fn watch(
        &self,
        request: Request<v1::GetJobRequest>,
    ) -> Result<Response<WatchStream>, Status> {
        let entered = self.watches.enter(&request).await?;
        let job = request.into_inner().job;
        let opened = tokio::time::timeout(self.limits.short, entered.api.watch_job(job)).await;
        let stream = opened
            .unwrap_or_else(|_| Err(late(CallKind::Repeatable, self.limits.short)))
            .map_err(|fault| fault_to_status(&fault))?;
        let stream = stream.map(move |item| {
            // The closure holds the permit, which is released when the stream is dropped.
            let _place = &entered;
            item.map_err(|fault| fault_to_status(&fault))
        });
        Ok(Response::new(stream.boxed()))
    }

    /// Converts the service to a tonic server with its message size limit.
    #[must_use]
    pub fn into_server(self) -> ControlServer<Self> {
        ControlServer::new(self).max_decoding_message_size(MAX_CONTROL_MESSAGE)
    }
}

/// A job stream that counts against the watch limit for as long as it is read.
type WatchStream = BoxStream<'static, Result<v1::Job, Status>>;

/// Implements the service from a table of its unary calls:
///
/// `name(Request) -> Response: CallKind, time limit;`
///
/// The request goes unchanged to the [`ControlApi`] method of the same name, unless a closure after
/// the time limit makes the call.
macro_rules! control_service {
    (@work $name:ident) => {
        |api, request| api.$name(request)
    };
    (@work $name:ident |$api:ident, $request:pat_param| $call:expr) => {
        |$api, $request| Box::pin(async move { $call })
    };
    ($(
        $name:ident($request:ident) -> $response:ident: $kind:ident, $limit:ident
        $(, |$api:ident, $argument:pat_param| $call:expr)?;
    )*) => {
        #[tonic::async_trait]
        impl Control for ControlService {
            type WatchJobStream = WatchStream;

            async fn watch_job(
                &self,
                request: Request<v1::GetJobRequest>,
            ) -> Result<Response<WatchStream>, Status> {
                self.watch(request).await
            }

            $(async fn $name(
                &self,
                request: Request<v1::$request>,
            ) -> Result<Response<v1::$response>, Status> {
                self.requests
                    .unary(
                        request,
                        CallKind::$kind,
                        self.limits.$limit,
                        control_service!(@work $name $(|$api, $argument| $call)?),
                    )
                    .await
            })*
        }
    };
}

control_service! {
    submit_backup(SubmitBackupRequest) -> SubmitJobResponse: Mutation, long;
    submit_restore(SubmitRestoreRequest) -> SubmitJobResponse: Mutation, long;
    submit_verify(SubmitVerifyRequest) -> SubmitJobResponse: Mutation, long;
    create_point(CreatePointRequest) -> NamedPoints: Repeatable, long;
    list_points(ListPointsRequest) -> NamedPoints: Repeatable, long;
    expire_backups(ExpireBackupsRequest) -> ExpireBackupsResponse: Mutation, long;
    get_job(GetJobRequest) -> Job: Repeatable, short,
        |api, request| api.get_job(request.job).await;
    list_jobs(ListJobsRequest) -> ListJobsResponse: Repeatable, short;
    control_job(ControlJobRequest) -> ControlJobResponse: Mutation, short;
    register_source(RegisterSourceRequest) -> Source: Mutation, short;
    update_source(RegisterSourceRequest) -> Source: Mutation, short;
    drop_source(DropSourceRequest) -> DropSourceResponse: Mutation, short,
        |api, request| api.drop_source(&request.name).await.map(|()| v1::DropSourceResponse {});
    list_sources(ListSourcesRequest) -> ListSourcesResponse: Repeatable, short,
        |api, _| api.list_sources().await;
    check_source(CheckSourceRequest) -> CheckSourceResponse: Repeatable, long;
    check_restore(SubmitRestoreRequest) -> CheckRestoreResponse: Repeatable, long;
    show_definitions(ShowBackupRequest) -> ShowDefinitionsResponse: Repeatable, long;
    list_changes(ListChangesRequest) -> ListChangesResponse: Repeatable, long;
    show_row(ShowRowRequest) -> ShowRowResponse: Repeatable, long;
    plan_undo(UndoRequest) -> UndoPlan: Repeatable, long;
    submit_undo(UndoRequest) -> SubmitJobResponse: Mutation, long;
    pin_backup(PinBackupRequest) -> PinBackupResponse: Mutation, long;
    list_trends(ListTrendsRequest) -> ListTrendsResponse: Repeatable, short;
    acknowledge_warning(Acknowledgement) -> Acknowledgement: Mutation, short;
    submit_copy(SubmitCopyRequest) -> SubmitJobResponse: Mutation, long;
    open_export(OpenExportRequest) -> OpenExportResponse: Repeatable, long;
    read_export(ReadExportRequest) -> ExportChunk: Repeatable, long;
    put_connection(PutConnectionRequest) -> Connection: Mutation, short;
    drop_connection(DropConnectionRequest) -> DropConnectionResponse: Mutation, long,
        |api, request| api.drop_connection(&request.name)
            .await
            .map(|()| v1::DropConnectionResponse {});
    list_connections(ListConnectionsRequest) -> ListConnectionsResponse: Repeatable, short,
        |api, request| api.list_connections(&request.name).await;
    put_channel(PutChannelRequest) -> NotificationChannel: Mutation, short;
    drop_channel(DropChannelRequest) -> DropChannelResponse: Mutation, short,
        |api, request| api.drop_channel(&request.name).await.map(|()| v1::DropChannelResponse {});
    list_channels(ListChannelsRequest) -> ListChannelsResponse: Repeatable, short,
        |api, _| api.list_channels().await;
    test_channel(TestChannelRequest) -> TestChannelResponse: Mutation, long,
        |api, request| api.test_channel(&request.name).await;
    put_user(PutUserRequest) -> User: Mutation, short;
    drop_user(DropUserRequest) -> DropUserResponse: Mutation, short,
        |api, request| api.drop_user(&request.name).await.map(|()| v1::DropUserResponse {});
    list_users(ListUsersRequest) -> ListUsersResponse: Repeatable, short,
        |api, _| api.list_users().await;
    check_connection(CheckConnectionRequest) -> CheckConnectionResponse: Repeatable, long;
    check_residency(CheckResidencyRequest) -> CheckResidencyResponse: Repeatable, long;
    drop_hold(DropHoldRequest) -> DropHoldResponse: Mutation, short;
    create_schedule(CreateScheduleRequest) -> CreateScheduleResponse: Mutation, long;
    alter_schedule(AlterScheduleRequest) -> ListSchedulesResponse: Mutation, short;
    control_schedule(ControlScheduleRequest) -> ControlScheduleResponse: Mutation, short;
    list_schedules(ListSchedulesRequest) -> ListSchedulesResponse: Repeatable, short,
        |api, _| api.list_schedules().await;
    list_backups(ListBackupsRequest) -> ListBackupsResponse: Repeatable, long;
    show_backup(ShowBackupRequest) -> ShowBackupResponse: Repeatable, long;
    show_keys(ShowKeysRequest) -> ChainKeys: Repeatable, long;
    change_keys(ChangeKeysRequest) -> ChangeKeysResponse: Mutation, long;
    cluster_status(ClusterStatusRequest) -> ClusterStatusResponse: Repeatable, short,
        |api, _| api.cluster_status().await;
    init_cluster(InitClusterRequest) -> InitClusterResponse: Mutation, long;
    add_member(AddMemberRequest) -> MembersResponse: Mutation, long;
    remove_member(RemoveMemberRequest) -> MembersResponse: Mutation, long;
    remove_worker(RemoveWorkerRequest) -> RemoveWorkerResponse: Mutation, short,
        |api, request| api.remove_worker(&request.worker)
            .await
            .map(|()| v1::RemoveWorkerResponse {});
    set_setting(SetSettingRequest) -> SetSettingResponse: Mutation, short,
        |api, request| api.set_setting(&request.name, request.value)
            .await
            .map(|()| v1::SetSettingResponse {});
    grant_role(RoleRequest) -> RoleResponse: Mutation, short;
    revoke_role(RoleRequest) -> RoleResponse: Mutation, short;
    list_grants(ListGrantsRequest) -> ListGrantsResponse: Repeatable, short;
    create_token(CreateTokenRequest) -> NewToken: Mutation, short;
    list_tokens(ListTokensRequest) -> ListTokensResponse: Repeatable, short,
        |api, _| api.list_tokens().await;
    revoke_token(RevokeTokenRequest) -> RevokeTokenResponse: Mutation, short,
        |api, request| api.revoke_token(&request.name).await.map(|()| v1::RevokeTokenResponse {});
    login(LoginRequest) -> NewToken: Mutation, short;
    who_am_i(WhoAmIRequest) -> Caller: Repeatable, short,
        |api, _| api.who_am_i().await;
    allow_store(AllowedStore) -> AllowStoreResponse: Mutation, short;
    disallow_store(AllowedStore) -> AllowStoreResponse: Mutation, short;
    list_allowed_stores(ListAllowedStoresRequest) -> ListAllowedStoresResponse: Repeatable, short,
        |api, _| api.list_allowed_stores().await;
    list_audit(ListAuditRequest) -> ListAuditResponse: Repeatable, short;
    security_status(SecurityStatusRequest) -> SecurityStatusResponse: Repeatable, short,
        |api, _| api.security_status().await;
}
