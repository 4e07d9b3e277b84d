//! The table of control calls.

/// Passes the table of unary control calls to a macro. [`ControlApi`](crate::ControlApi), its gRPC client
/// and its gRPC service are made from it, so they cannot disagree.
///
/// A row is `name(Request) -> Response: kind, time limit;`, with the messages of [`crate::v1`].
///
/// | kind | the client repeats it |
/// |---|---|
/// | `Read` | yes |
/// | `Change` | only if it certainly did not arrive |
/// | `IdempotentChange` | yes |
/// | `Submission` | yes, with a request key |
///
/// The methods of `queries` and `orders` take the fields of their request, and those of `orders` return nothing.
#[doc(hidden)]
#[macro_export]
macro_rules! control_calls {
    ($consumer:ident) => {
        $consumer! {
            unary {
                /// Starts a backup.
                submit_backup(SubmitBackupRequest) -> SubmitJobResponse: Submission, long;
                /// Starts a restore.
                submit_restore(SubmitRestoreRequest) -> SubmitJobResponse: Submission, long;
                /// Starts a verification.
                submit_verify(SubmitVerifyRequest) -> SubmitJobResponse: Submission, long;
                /// Returns the expired chains of a collection, and starts the job that removes them.
                expire_backups(ExpireBackupsRequest) -> ExpireBackupsResponse: Submission, long;
                /// Lists jobs: unfinished ones first, then newest first.
                list_jobs(ListJobsRequest) -> ListJobsResponse: Read, short;
                /// Pauses, resumes or cancels a job.
                control_job(ControlJobRequest) -> ControlJobResponse: Change, short;
                /// Registers a source.
                register_source(RegisterSourceRequest) -> Source: Change, short;
                /// Replaces a source's members.
                update_source(RegisterSourceRequest) -> Source: Change, short;
                /// Checks a source's members, each through a worker near it.
                check_source(CheckSourceRequest) -> CheckSourceResponse: Read, long;
                /// Reports what a restore would do with every object, without changing anything.
                check_restore(SubmitRestoreRequest) -> CheckRestoreResponse: Read, long;
                /// Returns the definitions of a backup's objects as of the given time.
                show_definitions(ShowBackupRequest) -> ShowDefinitionsResponse: Read, long;
                /// Stores a URI under a name, or changes one.
                put_connection(PutConnectionRequest) -> Connection: Change, short;
                /// Has every worker test a store.
                check_connection(CheckConnectionRequest) -> CheckConnectionResponse: Read, long;
                /// Reports which bytes of a chain are in which store.
                check_residency(CheckResidencyRequest) -> CheckResidencyResponse: Read, long;
                /// Creates or replaces a notification channel.
                put_channel(PutChannelRequest) -> NotificationChannel: Change, short;
                /// Creates a user of the SQL port, or changes a user's password.
                put_user(PutUserRequest) -> User: Change, short;
                /// Drops a chain's hold. [`ControlApi::cluster_status`] lists the holds.
                drop_hold(DropHoldRequest) -> DropHoldResponse: Change, short;
                /// Creates a backup schedule, or a pair of schedules.
                create_schedule(CreateScheduleRequest) -> CreateScheduleResponse: Change, long;
                /// Changes a schedule, including the settings that it shares with its pair.
                alter_schedule(AlterScheduleRequest) -> ListSchedulesResponse: Change, long;
                /// Pauses, resumes, runs or drops a schedule.
                control_schedule(ControlScheduleRequest) -> ControlScheduleResponse: Change, short;
                /// Lists the chains of a collection.
                list_backups(ListBackupsRequest) -> ListBackupsResponse: Read, long;
                /// Returns the layers of a chain.
                show_backup(ShowBackupRequest) -> ShowBackupResponse: Read, long;
                /// Lists the keys that open a chain.
                show_keys(ShowKeysRequest) -> ChainKeys: Read, long;
                /// Adds or drops keys of a chain.
                change_keys(ChangeKeysRequest) -> ChangeKeysResponse: Change, long;
                /// Initialises a new set of coordinators as a cluster.
                init_cluster(InitClusterRequest) -> InitClusterResponse: Change, long;
                /// Adds (or replaces) a coordinator.
                add_member(AddMemberRequest) -> MembersResponse: Change, long;
                /// Removes a coordinator.
                remove_member(RemoveMemberRequest) -> MembersResponse: Change, long;
                /// Gives a user a role.
                grant_role(RoleRequest) -> RoleResponse: Change, short;
                /// Takes a role from a user.
                revoke_role(RoleRequest) -> RoleResponse: Change, short;
                /// The roles of users.
                list_grants(ListGrantsRequest) -> ListGrantsResponse: Read, short;
                /// Creates a token for a program. Only this response holds its secret.
                create_token(CreateTokenRequest) -> NewToken: Change, short;
                /// Trades the caller's password for a token that acts as that user.
                login(LoginRequest) -> NewToken: Change, short;
                /// Lets callers who are not admins of the cluster name a store or a KMS key.
                allow_store(AllowedStore) -> AllowStoreResponse: Change, short;
                /// Withdraws the permission to name a store or a KMS key.
                disallow_store(AllowedStore) -> AllowStoreResponse: Change, short;
                /// Entries of the audit log, newest first.
                list_audit(ListAuditRequest) -> ListAuditResponse: Read, short;
                /// Has a complete point made, and names it once it is durable.
                create_point(CreatePointRequest) -> NamedPoints: Read, long;
                /// Has the followers store the commits so far, before a removal or a restore outside the cluster.
                collect_commits(CollectCommitsRequest) -> CollectCommitsResponse: Read, long;
                /// Lists the named points of a collection, oldest first.
                list_points(ListPointsRequest) -> NamedPoints: Read, long;
                /// Lists the records that restore tests have left in a collection.
                list_test_records(ListTestRecordsRequest) -> ListTestRecordsResponse: Read, long;
                /// Lists the transactions that a collection has kept. See [`crate::changes`] for long answers.
                list_changes(ListChangesRequest) -> ListChangesResponse: Read, long;
                /// Returns the versions of one row.
                show_row(ShowRowRequest) -> ShowRowResponse: Read, long;
                /// Compares an undo with the live rows, without changing any.
                plan_undo(UndoRequest) -> UndoPlan: Read, long;
                /// Starts an undo.
                submit_undo(UndoRequest) -> SubmitJobResponse: Submission, long;
                /// Starts a job that keeps a standby current.
                create_standby(CreateStandbyRequest) -> SubmitJobResponse: Submission, long;
                /// Starts the promotion of a standby.
                promote_standby(SubmitRestoreRequest) -> SubmitJobResponse: Submission, long;
                /// Starts the promotion of a cutover, which waits for that command's orders.
                prepare_cutover(SubmitRestoreRequest) -> SubmitJobResponse: Submission, long;
                /// Says why a database's backups could not go on with its standby's server.
                check_cutover(CheckCutoverRequest) -> CheckCutoverResponse: Read, long;
                /// Records that a cutover has moved databases, and lets their backups follow.
                complete_cutover(CompleteCutoverRequest) -> CompleteCutoverResponse: IdempotentChange, long;
                /// Keeps a chain from expiring, or ends that.
                pin_backup(PinBackupRequest) -> PinBackupResponse: IdempotentChange, long;
                /// Starts a copy of chains into another collection.
                submit_copy(SubmitCopyRequest) -> SubmitJobResponse: Submission, long;
                /// Selects a state of one database, to be read with [`Self::read_export`].
                open_export(OpenExportRequest) -> OpenExportResponse: Read, long;
                /// Returns the next bytes of an export.
                read_export(ReadExportRequest) -> ExportChunk: Read, long;
                /// Checks a request that would add something, and compares it with what the cluster has.
                compare(CompareRequest) -> Comparison: Read, long;
                /// Returns the daily figures of a source.
                list_trends(ListTrendsRequest) -> ListTrendsResponse: Read, short;
                /// Keeps a warning out of the cluster's health until a time.
                acknowledge_warning(Acknowledgement) -> Acknowledgement: IdempotentChange, short;
            }
            queries {
                /// Returns one job.
                get_job(GetJobRequest { job: u64 }) -> Job: Read, short;
                /// Lists all sources.
                list_sources(ListSourcesRequest {}) -> ListSourcesResponse: Read, short;
                /// Lists connections without their secrets: the named one, or all if `name` is empty.
                list_connections(ListConnectionsRequest { name: &str }) -> ListConnectionsResponse: Read, short;
                /// Lists the notification channels, without their secrets, and the notifications.
                list_channels(ListChannelsRequest {}) -> ListChannelsResponse: Read, short;
                /// Sends a test message to a channel. The response holds the error of a failed delivery.
                test_channel(TestChannelRequest { name: &str }) -> TestChannelResponse: Change, long;
                /// Lists all users, without any password data.
                list_users(ListUsersRequest {}) -> ListUsersResponse: Read, short;
                /// Lists all schedules.
                list_schedules(ListSchedulesRequest {}) -> ListSchedulesResponse: Read, short;
                /// Returns the coordinators, workers, holds and settings.
                cluster_status(ClusterStatusRequest {}) -> ClusterStatusResponse: Read, short;
                /// Tokens, without their secrets.
                list_tokens(ListTokensRequest {}) -> ListTokensResponse: Read, short;
                /// The caller's name and roles.
                who_am_i(WhoAmIRequest {}) -> Caller: Read, short;
                /// The allowed stores that concern the caller.
                list_allowed_stores(ListAllowedStoresRequest {}) -> ListAllowedStoresResponse: Read, short;
            }
            orders {
                /// Removes a source.
                drop_source(DropSourceRequest { name: &str }) -> DropSourceResponse: Change, short;
                /// Removes a connection.
                drop_connection(DropConnectionRequest { name: &str }) -> DropConnectionResponse: Change, long;
                /// Removes a notification channel.
                drop_channel(DropChannelRequest { name: &str }) -> DropChannelResponse: Change, short;
                /// Removes a user.
                drop_user(DropUserRequest { name: &str }) -> DropUserResponse: Change, short;
                /// Removes a missing worker from the list.
                remove_worker(RemoveWorkerRequest { worker: &str }) -> RemoveWorkerResponse: Change, short;
                /// Changes a setting.
                set_setting(SetSettingRequest { name: &str, value: u64 }) -> SetSettingResponse: Change, short;
                /// Revokes a token. An empty name means the token that the call is made with.
                revoke_token(RevokeTokenRequest { name: &str }) -> RevokeTokenResponse: Change, short;
            }
        }
    };
}
