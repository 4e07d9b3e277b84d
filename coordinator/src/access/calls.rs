//! The access rule of every call. A call without a rule here does not compile, or is refused.
//! `docs/reference/SECURITY.md` shows the rules as a table.

use async_trait::async_trait;
use futures::StreamExt;
use holdfast_client::{ControlApi, JobStream};
use holdfast_ledger::Principal;
use holdfast_proto::v1;
use holdfast_proto::v1::submit_backup_request::Layer;
use holdfast_types::{ErrorCode, Fault, Role};

use super::request_rules::{
    of_new_schedule, of_role, of_schedule_change, of_source, of_store, restoring, showing,
    unless_dry,
};
use super::rights::Subject;
use super::rule::NeededRight::{
    AnyRole, ChangeSchedule, ClusterAdmin, ControlJob, DropHold, Nothing, OwnPassword, OwnToken,
    RunSchedule, SeeJob, Source, Stores,
};
use super::rule::Rule;
use super::{Guard, prefix};

const OPERATOR: &[Role] = &[Role::Operator];
const RESTORER: &[Role] = &[Role::Restorer];
const UNDOER: &[Role] = &[Role::Undoer];
const PROMOTER: &[Role] = &[Role::Promoter];
const EITHER: &[Role] = &[Role::Operator, Role::Restorer];
const ADMIN: &[Role] = &[Role::Admin];

#[async_trait]
impl ControlApi for Guard {
    async fn submit_backup(
        &self,
        request: v1::SubmitBackupRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let (need, layer) = match &request.layer {
            Some(Layer::Compact(_)) => (Stores(OPERATOR), "compaction"),
            Some(Layer::Full(_)) => (Source(OPERATOR, request.source.clone()), "full"),
            _ => (Source(OPERATOR, request.source.clone()), "incremental"),
        };
        let rule = Rule::change("SubmitBackup", need).stores(&request.into, &request.more_into);
        let rule = rule.keys(&request.encryption).with("layer", layer);
        let rule = rule.target(&request.target);
        self.submit(rule, self.inner.submit_backup(request)).await
    }

    async fn submit_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let rule = restoring(Rule::change("SubmitRestore", Stores(RESTORER)), &request);
        self.submit(rule, self.inner.submit_restore(request)).await
    }

    async fn check_restore(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::CheckRestoreResponse, Fault> {
        let rule = restoring(Rule::read("CheckRestore", Stores(RESTORER)), &request);
        self.run(rule, self.inner.check_restore(request)).await
    }

    async fn submit_verify(
        &self,
        request: v1::SubmitVerifyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let rule =
            Rule::change("SubmitVerify", Stores(EITHER)).stores(&request.from, &request.more_from);
        let rule = rule
            .keys(&request.encryption)
            .with("chain", &request.subdir);
        self.submit(rule, self.inner.submit_verify(request)).await
    }

    async fn collect_commits(
        &self,
        request: v1::CollectCommitsRequest,
    ) -> Result<v1::CollectCommitsResponse, Fault> {
        let rule = match (&request.removal, &request.restore) {
            (Some(removal), _) => {
                Rule::read("CollectCommits", Source(EITHER, removal.source.clone()))
            }
            (None, Some(restore)) => Rule::read("CollectCommits", Stores(EITHER))
                .stores(&restore.from, &restore.more_from)
                .keys(&restore.encryption),
            (None, None) => return Err(Fault::invalid("name either a restore or a removal")),
        };
        self.run(rule, self.inner.collect_commits(request)).await
    }

    async fn create_point(
        &self,
        request: v1::CreatePointRequest,
    ) -> Result<v1::NamedPoints, Fault> {
        let rule = if request.collection.is_empty() {
            Rule::change("CreatePoint", Source(OPERATOR, request.source.clone()))
        } else {
            Rule::change("CreatePoint", Stores(OPERATOR))
                .stores(&request.collection, &request.more_collections)
        };
        let rule = rule.keys(&request.encryption).with("point", &request.name);
        self.outside_ledger(rule, self.inner.create_point(request))
            .await
    }

    async fn list_points(&self, request: v1::ListPointsRequest) -> Result<v1::NamedPoints, Fault> {
        let rule = Rule::read("ListPoints", Stores(EITHER)).stores(&request.collection, &[]);
        self.run(rule, self.inner.list_points(request)).await
    }

    async fn list_test_records(
        &self,
        request: v1::ListTestRecordsRequest,
    ) -> Result<v1::ListTestRecordsResponse, Fault> {
        let rule = Rule::read("ListTestRecords", Stores(EITHER)).stores(&request.collection, &[]);
        self.run(rule, self.inner.list_test_records(request)).await
    }

    async fn list_changes(
        &self,
        request: v1::ListChangesRequest,
    ) -> Result<v1::ListChangesResponse, Fault> {
        // A search by condition or customer reveals the values of rows, so it needs the right to restore them.
        let roles = if request.condition.is_empty() && request.customer.is_none() {
            EITHER
        } else {
            RESTORER
        };
        let rule = Rule::read("ListChanges", Stores(roles)).scope(&request.scope);
        self.run(rule, self.inner.list_changes(request)).await
    }

    async fn show_row(&self, request: v1::ShowRowRequest) -> Result<v1::ShowRowResponse, Fault> {
        let rule = Rule::read("ShowRow", Stores(RESTORER)).scope(&request.scope);
        self.run(rule, self.inner.show_row(request)).await
    }

    async fn plan_undo(&self, request: v1::UndoRequest) -> Result<v1::UndoPlan, Fault> {
        let rule = Rule::read("PlanUndo", Stores(RESTORER)).undo(&request);
        self.run(rule, self.inner.plan_undo(request)).await
    }

    // `call::check_undo_into` checks the source that is written.
    async fn submit_undo(&self, request: v1::UndoRequest) -> Result<v1::SubmitJobResponse, Fault> {
        let rule = Rule::change("SubmitUndo", Stores(UNDOER)).undo(&request);
        self.submit(rule, self.inner.submit_undo(request)).await
    }

    async fn create_standby(
        &self,
        request: v1::CreateStandbyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let restore = request.restore.clone().unwrap_or_default();
        let rule = restoring(Rule::change("CreateStandby", Stores(RESTORER)), &restore);
        let rule = rule
            .with("delay", &request.delay)
            .with("reader", &request.reader);
        self.submit(rule, self.inner.create_standby(request)).await
    }

    // `call::check_promotion_on` checks the source that is written.
    async fn promote_standby(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let rule = restoring(Rule::change("PromoteStandby", Stores(PROMOTER)), &request);
        self.submit(rule, self.inner.promote_standby(request)).await
    }

    async fn prepare_cutover(
        &self,
        request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let rule = restoring(Rule::change("PrepareCutover", Stores(PROMOTER)), &request);
        self.submit(rule, self.inner.prepare_cutover(request)).await
    }

    async fn check_cutover(
        &self,
        request: v1::CheckCutoverRequest,
    ) -> Result<v1::CheckCutoverResponse, Fault> {
        let restore = request.restore.clone().unwrap_or_default();
        let rule = restoring(Rule::read("CheckCutover", Stores(PROMOTER)), &restore);
        self.run(rule, self.inner.check_cutover(request)).await
    }

    // `call::check_promotion_on` checks the source that gets another address.
    async fn complete_cutover(
        &self,
        request: v1::CompleteCutoverRequest,
    ) -> Result<v1::CompleteCutoverResponse, Fault> {
        let need = Source(PROMOTER, request.into_source.clone());
        let rule =
            Rule::change("CompleteCutover", need).with("databases", request.databases.join(","));
        self.outside_ledger(rule, self.inner.complete_cutover(request))
            .await
    }

    async fn expire_backups(
        &self,
        request: v1::ExpireBackupsRequest,
    ) -> Result<v1::ExpireBackupsResponse, Fault> {
        let rule = unless_dry(request.dry_run, "ExpireBackups", Stores(ADMIN))
            .stores(&request.collection, &request.more_collections)
            .keys(&request.encryption)
            .with("older_than", &request.older_than)
            .with("keep_fulls", request.keep_fulls)
            .with("chain", &request.chain)
            .calendar(request.keep_calendar);
        let (answer, rights) = self
            .run_for(rule, self.inner.expire_backups(request))
            .await?;
        self.check_repeated(&rights, answer.job, answer.existed)
            .await?;
        Ok(answer)
    }

    async fn pin_backup(
        &self,
        request: v1::PinBackupRequest,
    ) -> Result<v1::PinBackupResponse, Fault> {
        let rule = Rule::change(
            "PinBackup",
            Stores(if request.unpin { ADMIN } else { OPERATOR }),
        )
        .stores(&request.collection, &[]);
        let rule = rule
            .with("chain", &request.chain)
            .with("unpin", request.unpin)
            .with("reason", &request.reason);
        self.outside_ledger(rule, self.inner.pin_backup(request))
            .await
    }

    // Whoever may read the second collection can then read the backups of the first.
    async fn submit_copy(
        &self,
        request: v1::SubmitCopyRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        let rule = Rule::change("SubmitCopy", Stores(ADMIN))
            .stores(&request.from, &request.more_from)
            .stores(&request.to, &request.more_to);
        let rule = rule
            .with("chains", request.chains.join(","))
            .with("merge_localities", request.merge_localities);
        self.submit(rule, self.inner.submit_copy(request)).await
    }

    // An export changes nothing, but is audited like a restore.
    async fn open_export(
        &self,
        request: v1::OpenExportRequest,
    ) -> Result<v1::OpenExportResponse, Fault> {
        let rule = Rule::change("OpenExport", Stores(RESTORER))
            .stores(&request.from, &request.more_from)
            .keys(&request.encryption);
        let rule = rule.target(&request.target).with("as_of", &request.as_of);
        self.outside_ledger(rule, self.inner.open_export(request))
            .await
    }

    async fn read_export(&self, request: v1::ReadExportRequest) -> Result<v1::ExportChunk, Fault> {
        self.run(
            Rule::read("ReadExport", Stores(RESTORER)),
            self.inner.read_export(request),
        )
        .await
    }

    async fn get_job(&self, job: u64) -> Result<v1::Job, Fault> {
        let rule = Rule::read("GetJob", SeeJob(job)).with("job", job);
        self.run(rule, self.inner.get_job(job)).await
    }

    async fn list_jobs(&self, request: v1::ListJobsRequest) -> Result<v1::ListJobsResponse, Fault> {
        // The list applies `call::visible_jobs` itself.
        let rule = Rule::read("ListJobs", AnyRole);
        self.run(rule, self.inner.list_jobs(request)).await
    }

    async fn watch_job(&self, job: u64) -> Result<JobStream, Fault> {
        let rule = move || Rule::read("WatchJob", SeeJob(job)).with("job", job);
        let views = self.run(rule(), self.inner.watch_job(job)).await?;
        // Each view is checked again. The stream ends with the first refusal.
        let checked =
            futures::stream::unfold(Some((self.clone(), views)), move |state| async move {
                let (guard, mut views) = state?;
                let view = views.next().await?;
                let session = guard.session.lock().clone();
                Some(match guard.admit(&session, &rule()).await {
                    Ok(_) => (view, Some((guard, views))),
                    Err(fault) => (Err(fault), None),
                })
            });
        Ok(checked.boxed())
    }

    async fn control_job(
        &self,
        request: v1::ControlJobRequest,
    ) -> Result<v1::ControlJobResponse, Fault> {
        let rule = Rule::change("ControlJob", ControlJob(request.job));
        let rule = rule.with("job", request.job).with("verb", &request.verb);
        self.run(rule, self.inner.control_job(request)).await
    }

    // A member's address decides which server the workers connect to, with their own files and
    // identity. So even an admin of the source may not change it.
    async fn register_source(
        &self,
        request: v1::RegisterSourceRequest,
    ) -> Result<v1::Source, Fault> {
        let rule = of_source("RegisterSource", &request);
        self.run(rule, self.inner.register_source(request)).await
    }

    async fn update_source(&self, request: v1::RegisterSourceRequest) -> Result<v1::Source, Fault> {
        let rule = of_source("UpdateSource", &request);
        self.run(rule, self.inner.update_source(request)).await
    }

    async fn drop_source(&self, name: &str) -> Result<(), Fault> {
        let rule = Rule::change("DropSource", ClusterAdmin).about(name);
        self.run(rule, self.inner.drop_source(name)).await
    }

    async fn list_sources(&self) -> Result<v1::ListSourcesResponse, Fault> {
        let rule = Rule::read("ListSources", AnyRole);
        let (mut list, rights) = self.run_for(rule, self.inner.list_sources()).await?;
        list.sources.retain(|source| rights.sees(&source.name));
        Ok(list)
    }

    async fn check_source(
        &self,
        request: v1::CheckSourceRequest,
    ) -> Result<v1::CheckSourceResponse, Fault> {
        let need = match request.proposed {
            Some(_) => ClusterAdmin,
            None => Source(EITHER, request.name.clone()),
        };
        let rule = Rule::read("CheckSource", need);
        self.run(rule, self.inner.check_source(request)).await
    }

    async fn put_connection(
        &self,
        request: v1::PutConnectionRequest,
    ) -> Result<v1::Connection, Fault> {
        let rule = Rule::change("PutConnection", ClusterAdmin).stores(&request.uri, &[]);
        let rule = rule
            .with("name", &request.name)
            .with("alter", request.alter);
        self.run(rule, self.inner.put_connection(request)).await
    }

    async fn drop_connection(&self, name: &str) -> Result<(), Fault> {
        let rule = Rule::change("DropConnection", ClusterAdmin).with("name", name);
        self.run(rule, self.inner.drop_connection(name)).await
    }

    async fn list_connections(&self, name: &str) -> Result<v1::ListConnectionsResponse, Fault> {
        let rule = Rule::read("ListConnections", AnyRole);
        let (mut list, rights) = self
            .run_for(rule, self.inner.list_connections(name))
            .await?;
        if !rights.is_admin() {
            let stores = self.core().replica.read(|ledger| {
                let stores = ledger.allowed_stores().cloned();
                stores
                    .filter(|store| rights.sees_scope(store.source.as_ref()))
                    .collect::<Vec<_>>()
            });
            let is_allowed = |name: &str| {
                stores
                    .iter()
                    .any(|store| prefix::uses_connection(store, name))
            };
            list.connections
                .retain(|connection| is_allowed(&connection.name));
        }
        Ok(list)
    }

    async fn check_connection(
        &self,
        request: v1::CheckConnectionRequest,
    ) -> Result<v1::CheckConnectionResponse, Fault> {
        let rule = Rule::read("CheckConnection", ClusterAdmin).stores(&request.uri, &[]);
        self.run(rule, self.inner.check_connection(request)).await
    }

    async fn check_residency(
        &self,
        request: v1::CheckResidencyRequest,
    ) -> Result<v1::CheckResidencyResponse, Fault> {
        let rule = Rule::read("CheckResidency", Stores(EITHER)).stores(None, &request.collections);
        let rule = rule.keys(&request.encryption);
        self.run(rule, self.inner.check_residency(request)).await
    }

    async fn list_backups(
        &self,
        request: v1::ListBackupsRequest,
    ) -> Result<v1::ListBackupsResponse, Fault> {
        let rule = Rule::read("ListBackups", Stores(EITHER)).stores(&request.collection, &[]);
        self.run(rule, self.inner.list_backups(request)).await
    }

    async fn show_backup(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowBackupResponse, Fault> {
        let rule = showing(Rule::read("ShowBackup", Stores(EITHER)), &request);
        self.run(rule, self.inner.show_backup(request)).await
    }

    async fn show_definitions(
        &self,
        request: v1::ShowBackupRequest,
    ) -> Result<v1::ShowDefinitionsResponse, Fault> {
        let rule = showing(Rule::read("ShowDefinitions", Stores(RESTORER)), &request);
        self.run(rule, self.inner.show_definitions(request)).await
    }

    async fn show_keys(&self, request: v1::ShowKeysRequest) -> Result<v1::ChainKeys, Fault> {
        let rule = Rule::read("ShowKeys", Stores(EITHER)).stores(&request.collection, &[]);
        self.run(rule, self.inner.show_keys(request)).await
    }

    async fn change_keys(
        &self,
        request: v1::ChangeKeysRequest,
    ) -> Result<v1::ChangeKeysResponse, Fault> {
        let rule = Rule::change("ChangeKeys", Stores(ADMIN)).stores(&request.collection, &[]);
        let rule = rule
            .keys(&request.old)
            .keys(&request.add)
            .with("chain", &request.subdir);
        let rule = rule.with("dropped", request.drop.len());
        self.outside_ledger(rule, self.inner.change_keys(request))
            .await
    }

    async fn drop_hold(&self, request: v1::DropHoldRequest) -> Result<v1::DropHoldResponse, Fault> {
        let rule = Rule::change("DropHold", DropHold(request.hold));
        let rule = rule.with("hold", request.hold).with("force", request.force);
        self.run(rule, self.inner.drop_hold(request)).await
    }

    async fn create_schedule(
        &self,
        request: v1::CreateScheduleRequest,
    ) -> Result<v1::CreateScheduleResponse, Fault> {
        let rule = of_new_schedule(&request);
        let label = request.label.clone();
        let (answer, rights) = self
            .run_for(rule, self.inner.create_schedule(request))
            .await?;
        // The label may belong to a schedule that the caller cannot see. If the call then
        // succeeded, the caller would rely on backups that nobody takes.
        let is_hidden = self.core().replica.read(|ledger| {
            let mut namesakes = ledger
                .schedules()
                .filter(|schedule| schedule.label == label);
            !namesakes.any(|namesake| rights.sees(namesake.template.source.as_str()))
        });
        if answer.existed && is_hidden && !rights.is_admin() {
            let message = "a schedule of another source has this label";
            return Err(Fault::new(ErrorCode::AlreadyExists, message).hint("choose another one"));
        }
        Ok(answer)
    }

    async fn alter_schedule(
        &self,
        request: v1::AlterScheduleRequest,
    ) -> Result<v1::ListSchedulesResponse, Fault> {
        let rule = of_schedule_change(&request);
        self.run(rule, self.inner.alter_schedule(request)).await
    }

    async fn control_schedule(
        &self,
        request: v1::ControlScheduleRequest,
    ) -> Result<v1::ControlScheduleResponse, Fault> {
        let need = match request.verb.as_str() {
            "pause" | "pause-for-upgrade" | "resume" | "run" | "test" | "refresh" => {
                RunSchedule(request.schedule)
            }
            _ => ChangeSchedule(request.schedule),
        };
        let rule = Rule::change("ControlSchedule", need);
        let rule = rule
            .with("schedule", request.schedule)
            .with("verb", &request.verb);
        self.run(rule, self.inner.control_schedule(request)).await
    }

    async fn list_schedules(&self) -> Result<v1::ListSchedulesResponse, Fault> {
        let rule = Rule::read("ListSchedules", AnyRole);
        let (mut list, rights) = self.run_for(rule, self.inner.list_schedules()).await?;
        list.schedules
            .retain(|schedule| rights.sees(&schedule.source));
        Ok(list)
    }

    async fn put_channel(
        &self,
        request: v1::PutChannelRequest,
    ) -> Result<v1::NotificationChannel, Fault> {
        let rule = Rule::change("PutChannel", ClusterAdmin).about(&request.source);
        let rule = rule
            .with("name", &request.name)
            .with("replace", request.replace);
        self.run(rule, self.inner.put_channel(request)).await
    }

    async fn drop_channel(&self, name: &str) -> Result<(), Fault> {
        let rule = Rule::change("DropChannel", ClusterAdmin).with("name", name);
        self.run(rule, self.inner.drop_channel(name)).await
    }

    async fn list_channels(&self) -> Result<v1::ListChannelsResponse, Fault> {
        let rule = Rule::read("ListChannels", ClusterAdmin);
        self.run(rule, self.inner.list_channels()).await
    }

    async fn test_channel(&self, name: &str) -> Result<v1::TestChannelResponse, Fault> {
        let rule = Rule::change("TestChannel", ClusterAdmin).with("name", name);
        // The audit log must show a failed test as a failure, although the caller gets an answer.
        let mut failure = None;
        let testing = async {
            let answer = self.inner.test_channel(name).await?;
            if answer.error.is_empty() {
                return Ok(answer);
            }
            Err(Fault::precondition(failure.insert(answer).error.clone()))
        };
        let outcome = self.run(rule, Box::pin(testing)).await;
        failure.map_or(outcome, Ok)
    }

    async fn put_user(&self, request: v1::PutUserRequest) -> Result<v1::User, Fault> {
        let need = if request.alter {
            OwnPassword(request.name.clone())
        } else {
            ClusterAdmin
        };
        let rule = Rule::change("PutUser", need);
        let rule = rule
            .with("user", &request.name)
            .with("alter", request.alter);
        let user = self.run(rule, self.inner.put_user(request)).await?;
        // A session survives the change of password that it made itself.
        if let Subject::Password(name, since) = &mut self.session.lock().subject
            && name.as_str() == user.name
            && let Ok(changed) = user.changed.parse()
        {
            *since = changed;
        }
        Ok(user)
    }

    async fn drop_user(&self, name: &str) -> Result<(), Fault> {
        let rule = Rule::change("DropUser", ClusterAdmin).with("user", name);
        self.run(rule, self.inner.drop_user(name)).await
    }

    async fn list_users(&self) -> Result<v1::ListUsersResponse, Fault> {
        let rule = Rule::read("ListUsers", AnyRole);
        let (mut list, rights) = self.run_for(rule, self.inner.list_users()).await?;
        list.users
            .retain(|user| rights.is_admin() || rights.is_user(&user.name));
        Ok(list)
    }

    async fn grant_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        let rule = of_role("GrantRole", &request);
        self.run(rule, self.inner.grant_role(request)).await
    }

    async fn revoke_role(&self, request: v1::RoleRequest) -> Result<v1::RoleResponse, Fault> {
        let rule = of_role("RevokeRole", &request);
        self.run(rule, self.inner.revoke_role(request)).await
    }

    async fn list_grants(
        &self,
        request: v1::ListGrantsRequest,
    ) -> Result<v1::ListGrantsResponse, Fault> {
        let rule = Rule::read("ListGrants", Nothing);
        let (mut list, rights) = self.run_for(rule, self.inner.list_grants(request)).await?;
        list.grants
            .retain(|grant| rights.is_admin() || rights.is_user(&grant.user));
        Ok(list)
    }

    async fn create_token(&self, request: v1::CreateTokenRequest) -> Result<v1::NewToken, Fault> {
        let roles = request
            .roles
            .iter()
            .map(|role| format!("{}@{}", role.role, role.source));
        let roles: Vec<_> = roles
            .map(|role| role.trim_end_matches('@').to_owned())
            .collect();
        let rule = Rule::change("CreateToken", ClusterAdmin).with("name", &request.name);
        let rule = rule.with("roles", roles.join(","));
        self.run(rule, self.inner.create_token(request)).await
    }

    async fn list_tokens(&self) -> Result<v1::ListTokensResponse, Fault> {
        let rule = Rule::read("ListTokens", Nothing);
        let (mut list, rights) = self.run_for(rule, self.inner.list_tokens()).await?;
        list.tokens.retain(|token| match &rights.principal {
            _ if rights.is_admin() => true,
            Principal::Token(name) => name.as_str() == token.name,
            _ => rights.is_user(&token.user),
        });
        Ok(list)
    }

    async fn revoke_token(&self, name: &str) -> Result<(), Fault> {
        let rule = Rule::change("RevokeToken", OwnToken(name.to_owned())).with("name", name);
        self.run(rule, self.inner.revoke_token(name)).await
    }

    async fn login(&self, request: v1::LoginRequest) -> Result<v1::NewToken, Fault> {
        let rule = Rule::change("Login", Nothing);
        self.run(rule, self.inner.login(request)).await
    }

    async fn who_am_i(&self) -> Result<v1::Caller, Fault> {
        let rule = Rule::read("WhoAmI", Nothing);
        self.run(rule, self.inner.who_am_i()).await
    }

    async fn allow_store(&self, store: v1::AllowedStore) -> Result<v1::AllowStoreResponse, Fault> {
        let rule = of_store("AllowStore", &store);
        self.run(rule, self.inner.allow_store(store)).await
    }

    async fn disallow_store(
        &self,
        store: v1::AllowedStore,
    ) -> Result<v1::AllowStoreResponse, Fault> {
        let rule = of_store("DisallowStore", &store);
        self.run(rule, self.inner.disallow_store(store)).await
    }

    async fn list_allowed_stores(&self) -> Result<v1::ListAllowedStoresResponse, Fault> {
        let rule = Rule::read("ListAllowedStores", AnyRole);
        let (mut list, rights) = self.run_for(rule, self.inner.list_allowed_stores()).await?;
        list.stores.retain(|store| rights.sees(&store.source));
        Ok(list)
    }

    async fn list_audit(
        &self,
        request: v1::ListAuditRequest,
    ) -> Result<v1::ListAuditResponse, Fault> {
        let rule = Rule::read("ListAudit", ClusterAdmin);
        self.run(rule, self.inner.list_audit(request)).await
    }

    async fn cluster_status(&self) -> Result<v1::ClusterStatusResponse, Fault> {
        let rule = Rule::read("ClusterStatus", AnyRole);
        let (mut status, rights) = self.run_for(rule, self.inner.cluster_status()).await?;
        if !rights.has(Role::Viewer, None) {
            status.holds.retain(|hold| rights.sees(&hold.source));
            status
                .foreign_slots
                .retain(|slot| rights.sees(&slot.source));
            status
                .notification_channels
                .retain(|channel| rights.sees(&channel.source));
            (status.jobs_running, status.jobs_paused) = self.count_jobs(&rights);
        }
        Ok(status)
    }

    async fn init_cluster(
        &self,
        request: v1::InitClusterRequest,
    ) -> Result<v1::InitClusterResponse, Fault> {
        let rule = Rule::change("InitCluster", ClusterAdmin).founding();
        let rule = rule.with("secure", request.secure);
        self.run(rule, self.inner.init_cluster(request)).await
    }

    async fn add_member(
        &self,
        request: v1::AddMemberRequest,
    ) -> Result<v1::MembersResponse, Fault> {
        let rule = Rule::change("AddMember", ClusterAdmin).with("node", request.node);
        let rule = rule
            .with("address", &request.address)
            .with("replace", request.replace);
        self.outside_ledger(rule, self.inner.add_member(request))
            .await
    }

    async fn remove_member(
        &self,
        request: v1::RemoveMemberRequest,
    ) -> Result<v1::MembersResponse, Fault> {
        let rule = Rule::change("RemoveMember", ClusterAdmin);
        let rule = rule.with("node", request.node).with("force", request.force);
        self.outside_ledger(rule, self.inner.remove_member(request))
            .await
    }

    async fn remove_worker(&self, worker: &str) -> Result<(), Fault> {
        let rule = Rule::change("RemoveWorker", ClusterAdmin).with("worker", worker);
        self.run(rule, self.inner.remove_worker(worker)).await
    }

    async fn compare(&self, request: v1::CompareRequest) -> Result<v1::Comparison, Fault> {
        // Only an admin may compare, because the answer would confirm a guessed secret.
        let rule = Rule::read("Compare", ClusterAdmin);
        self.run(rule, self.inner.compare(request)).await
    }

    async fn list_trends(
        &self,
        request: v1::ListTrendsRequest,
    ) -> Result<v1::ListTrendsResponse, Fault> {
        let rule = Rule::read(
            "ListTrends",
            Source(&[Role::Viewer], request.source.clone()),
        );
        self.run(rule, self.inner.list_trends(request)).await
    }

    async fn acknowledge_warning(
        &self,
        request: v1::Acknowledgement,
    ) -> Result<v1::Acknowledgement, Fault> {
        let rule =
            Rule::change("AcknowledgeWarning", ClusterAdmin).with("warning", &request.warning);
        self.run(
            rule.with("until", &request.until),
            self.inner.acknowledge_warning(request),
        )
        .await
    }

    async fn set_setting(&self, name: &str, value: u64) -> Result<(), Fault> {
        let rule = Rule::change("SetSetting", ClusterAdmin).with("set", format!("{name}:{value}"));
        self.run(rule, self.inner.set_setting(name, value)).await
    }
}
