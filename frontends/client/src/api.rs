//! The control API of a cluster.

use async_trait::async_trait;
use futures::stream::BoxStream;
use holdfast_proto::v1;
use holdfast_types::Fault;
use std::fmt::Debug;

/// A stream of a job's state after each change. It ends when the job is terminal.
pub type JobStream = BoxStream<'static, Result<v1::Job, Fault>>;

/// The answer of an implementation that was written for an earlier release.
fn no_points() -> Fault {
    Fault::unsupported("this cluster has no named points")
}

fn no_changes() -> Fault {
    Fault::unsupported("this cluster cannot read or undo changes")
}

/// The operations of a cluster. The coordinator implements them in process, and
/// [`crate::GrpcClient`] remotely.
///
/// If a mutating call fails after it was sent, the result is `Unknown`, never a definite failure.
/// Retry it with the same request key, or check the state. All methods are cancel-safe in that
/// sense.
#[async_trait]
pub trait ControlApi: Debug + Send + Sync {
    /// Starts a backup.
    async fn submit_backup(
        &self,
        request: v1::SubmitBackupRequest,
    ) -> Result<v1::SubmitJobResponse, Fault>;
    /// Starts a restore.
    async fn submit_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault>;
    /// Starts a verification.
    async fn submit_verify(
        &self,
        request: v1::SubmitVerifyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault>;
    /// Has a complete point made, and names it once it is durable.
    async fn create_point(
        &self,
        request: v1::CreatePointRequest,
    ) -> Result<v1::NamedPoints, Fault> {
        let _ = request;
        Err(no_points())
    }
    /// Lists the named points of a collection, oldest first.
    async fn list_points(&self, request: v1::ListPointsRequest) -> Result<v1::NamedPoints, Fault> {
        let _ = request;
        Err(no_points())
    }
    /// Lists the transactions that a collection has kept. See [`crate::changes`] for long answers.
    async fn list_changes(
        &self,
        request: v1::ListChangesRequest,
    ) -> Result<v1::ListChangesResponse, Fault> {
        let _ = request;
        Err(no_changes())
    }

    /// Returns the versions of one row.
    async fn show_row(&self, request: v1::ShowRowRequest) -> Result<v1::ShowRowResponse, Fault> {
        let _ = request;
        Err(no_changes())
    }

    /// Compares an undo with the live rows, without changing any.
    async fn plan_undo(&self, request: v1::UndoRequest) -> Result<v1::UndoPlan, Fault> {
        let _ = request;
        Err(no_changes())
    }

    /// Starts an undo.
    async fn submit_undo(&self, request: v1::UndoRequest) -> Result<v1::SubmitJobResponse, Fault> {
        let _ = request;
        Err(no_changes())
    }

    /// Keeps a chain from expiring, or ends that.
    async fn pin_backup(
        &self,
        request: v1::PinBackupRequest,
    ) -> Result<v1::PinBackupResponse, Fault> {
        let _ = request;
        Err(Fault::unsupported("this cluster has no pins"))
    }

    /// Starts a copy of chains into another collection.
    async fn submit_copy(
        &self,
        request: v1::SubmitCopyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let _ = request;
        Err(Fault::unsupported("this cluster has no copies"))
    }

    /// Selects a state of one database, to be read with [`Self::read_export`].
    async fn open_export(
        &self,
        request: v1::OpenExportRequest,
    ) -> Result<v1::OpenExportResponse, Fault> {
        let _ = request;
        Err(Fault::unsupported("this cluster has no exports"))
    }

    /// Returns the next bytes of an export.
    async fn read_export(&self, request: v1::ReadExportRequest) -> Result<v1::ExportChunk, Fault> {
        let _ = request;
        Err(Fault::unsupported("this cluster has no exports"))
    }

    /// Returns the expired chains of a collection, and starts the job that removes them.
    async fn expire_backups(
        &self,
        request: v1::ExpireBackupsRequest,
    ) -> Result<v1::ExpireBackupsResponse, Fault>;
    /// Returns one job.
    async fn get_job(&self, job: u64) -> Result<v1::Job, Fault>;
    /// Lists jobs: unfinished ones first, then newest first.
    async fn list_jobs(&self, request: v1::ListJobsRequest) -> Result<v1::ListJobsResponse, Fault>;
    /// Streams a job's current state and each change, until the job is terminal.
    async fn watch_job(&self, job: u64) -> Result<JobStream, Fault>;
    /// Pauses, resumes or cancels a job.
    async fn control_job(
        &self,
        request: v1::ControlJobRequest,
    ) -> Result<v1::ControlJobResponse, Fault>;
    /// Registers a source.
    async fn register_source(
        &self,
        request: v1::RegisterSourceRequest,
    ) -> Result<v1::Source, Fault>;
    /// Replaces a source's members.
    async fn update_source(&self, request: v1::RegisterSourceRequest) -> Result<v1::Source, Fault>;
    /// Removes a source.
    async fn drop_source(&self, name: &str) -> Result<(), Fault>;
    /// Lists all sources.
    async fn list_sources(&self) -> Result<v1::ListSourcesResponse, Fault>;
    /// Checks a source's members, each through a worker near it.
    async fn check_source(
        &self,
        request: v1::CheckSourceRequest,
    ) -> Result<v1::CheckSourceResponse, Fault>;
    /// Reports what a restore would do with every object, without changing anything.
    async fn check_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::CheckRestoreResponse, Fault>;
    /// Returns the definitions of a backup's objects as of the given time.
    async fn show_definitions(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowDefinitionsResponse, Fault>;
    /// Stores a URI under a name, or changes one.
    async fn put_connection(
        &self,
        request: v1::PutConnectionRequest,
    ) -> Result<v1::Connection, Fault>;
    /// Removes a connection.
    async fn drop_connection(&self, name: &str) -> Result<(), Fault>;
    /// Lists connections without their secrets: the named one, or all if `name` is empty.
    async fn list_connections(&self, name: &str) -> Result<v1::ListConnectionsResponse, Fault>;
    /// Has every worker test a store.
    async fn check_connection(
        &self,
        request: v1::CheckConnectionRequest,
    ) -> Result<v1::CheckConnectionResponse, Fault>;
    /// Reports which bytes of a chain are in which store.
    async fn check_residency(
        &self,
        request: v1::CheckResidencyRequest,
    ) -> Result<v1::CheckResidencyResponse, Fault>;
    /// Creates or replaces a notification channel.
    async fn put_channel(
        &self,
        request: v1::PutChannelRequest,
    ) -> Result<v1::NotificationChannel, Fault>;
    /// Removes a notification channel.
    async fn drop_channel(&self, name: &str) -> Result<(), Fault>;
    /// Lists the notification channels, without their secrets, and the notifications.
    async fn list_channels(&self) -> Result<v1::ListChannelsResponse, Fault>;
    /// Sends a test message to a channel. The response holds the error of a failed delivery.
    async fn test_channel(&self, name: &str) -> Result<v1::TestChannelResponse, Fault>;
    /// Creates a user of the SQL port, or changes a user's password.
    async fn put_user(&self, request: v1::PutUserRequest) -> Result<v1::User, Fault>;
    /// Removes a user.
    async fn drop_user(&self, name: &str) -> Result<(), Fault>;
    /// Lists all users, without any password data.
    async fn list_users(&self) -> Result<v1::ListUsersResponse, Fault>;
    /// Drops a chain's hold. [`ControlApi::cluster_status`] lists the holds.
    async fn drop_hold(&self, request: v1::DropHoldRequest) -> Result<v1::DropHoldResponse, Fault>;
    /// Creates a backup schedule, or a pair of schedules.
    async fn create_schedule(
        &self,
        request: v1::CreateScheduleRequest,
    ) -> Result<v1::CreateScheduleResponse, Fault>;
    /// Changes a schedule, including the settings that it shares with its pair.
    async fn alter_schedule(
        &self,
        request: v1::AlterScheduleRequest,
    ) -> Result<v1::ListSchedulesResponse, Fault>;
    /// Pauses, resumes, runs or drops a schedule.
    async fn control_schedule(
        &self,
        request: v1::ControlScheduleRequest,
    ) -> Result<v1::ControlScheduleResponse, Fault>;
    /// Lists all schedules.
    async fn list_schedules(&self) -> Result<v1::ListSchedulesResponse, Fault>;
    /// Lists the chains of a collection.
    async fn list_backups(
        &self,
        request: v1::ListBackupsRequest,
    ) -> Result<v1::ListBackupsResponse, Fault>;
    /// Returns the layers of a chain.
    async fn show_backup(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowBackupResponse, Fault>;
    /// Lists the keys that open a chain.
    async fn show_keys(&self, request: v1::ShowKeysRequest) -> Result<v1::ChainKeys, Fault>;
    /// Adds or drops keys of a chain.
    async fn change_keys(
        &self,
        request: v1::ChangeKeysRequest,
    ) -> Result<v1::ChangeKeysResponse, Fault>;
    /// Returns the coordinators, workers, holds and settings.
    async fn cluster_status(&self) -> Result<v1::ClusterStatusResponse, Fault>;
    /// Initialises a new set of coordinators as a cluster.
    async fn init_cluster(
        &self,
        request: v1::InitClusterRequest,
    ) -> Result<v1::InitClusterResponse, Fault>;
    /// Adds (or replaces) a coordinator.
    async fn add_member(&self, request: v1::AddMemberRequest)
    -> Result<v1::MembersResponse, Fault>;
    /// Removes a coordinator.
    async fn remove_member(
        &self,
        request: v1::RemoveMemberRequest,
    ) -> Result<v1::MembersResponse, Fault>;
    /// Removes a missing worker from the list.
    async fn remove_worker(&self, worker: &str) -> Result<(), Fault>;
    /// Changes a setting.
    async fn set_setting(&self, name: &str, value: u64) -> Result<(), Fault>;
    /// Returns the daily figures of a source.
    async fn list_trends(
        &self,
        request: v1::ListTrendsRequest,
    ) -> Result<v1::ListTrendsResponse, Fault> {
        let _ = request;
        Err(Fault::unsupported("this cluster keeps no daily figures"))
    }

    /// Keeps a warning out of the cluster's health until a time.
    async fn acknowledge_warning(
        &self,
        request: v1::Acknowledgement,
    ) -> Result<v1::Acknowledgement, Fault> {
        let _ = request;
        Err(Fault::unsupported(
            "this cluster cannot acknowledge warnings",
        ))
    }

    /// Gives a user a role.
    async fn grant_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault>;
    /// Takes a role from a user.
    async fn revoke_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault>;
    /// The roles of users.
    async fn list_grants(
        &self,
        request: v1::ListGrantsRequest,
    ) -> Result<v1::ListGrantsResponse, Fault>;
    /// Creates a token for a program. Only this response holds its secret.
    async fn create_token(&self, request: v1::CreateTokenRequest) -> Result<v1::NewToken, Fault>;
    /// Tokens, without their secrets.
    async fn list_tokens(&self) -> Result<v1::ListTokensResponse, Fault>;
    /// Revokes a token. An empty name means the token that the call is made with.
    async fn revoke_token(&self, name: &str) -> Result<(), Fault>;
    /// Trades the caller's password for a token that acts as that user.
    async fn login(&self, request: v1::LoginRequest) -> Result<v1::NewToken, Fault>;
    /// The caller's name and roles.
    async fn who_am_i(&self) -> Result<v1::Caller, Fault>;
    /// Lets callers who are not admins of the cluster name a store or a KMS key.
    async fn allow_store(&self, request: v1::AllowedStore)
    -> Result<v1::AllowStoreResponse, Fault>;
    /// Takes that back.
    async fn disallow_store(
        &self,
        request: v1::AllowedStore,
    ) -> Result<v1::AllowStoreResponse, Fault>;
    /// The allowed stores that concern the caller.
    async fn list_allowed_stores(&self) -> Result<v1::ListAllowedStoresResponse, Fault>;
    /// Entries of the audit log, newest first.
    async fn list_audit(
        &self,
        request: v1::ListAuditRequest,
    ) -> Result<v1::ListAuditResponse, Fault>;
    /// What an admin should know before and after requiring authentication.
    async fn security_status(&self) -> Result<v1::SecurityStatusResponse, Fault>;
}
