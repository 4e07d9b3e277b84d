//! Every call with every role.

use super::{
    DENIED, PASSWORD, STRANGER, VAULT, audit, client, code, log_in, program, put, restore, role,
    schedule, store, two_sources,
};
use crate::scene::{full, play};
use futures::future::LocalBoxFuture;
use holdfast_client::{ControlApi, Proof};
use holdfast_env::Identity;
use holdfast_proto::{DESCRIPTORS, v1};
use holdfast_types::ErrorCode;
use prost::Message;
use std::collections::BTreeSet;

/// What the calls are about. All of it belongs to the source `bank` and to none of the callers.
#[derive(Clone, Copy)]
struct Ids {
    job: u64,
    hold: u64,
    schedule: u64,
}

type Call = for<'a> fn(&'a dyn ControlApi, Ids) -> LocalBoxFuture<'a, Option<ErrorCode>>;

/// Who may make a call.
#[derive(Debug, Clone, Copy)]
enum Who {
    /// Whoever has authenticated.
    Everybody,
    /// Whoever has a role, on whichever source.
    AnyRole,
    /// Admins and these roles, on the cluster or on the source that the call is about.
    Scoped(&'static [&'static str]),
    /// Admins and these roles, on whichever source. Only who opened an export knows its name.
    Anywhere(&'static [&'static str]),
    /// Admins of the cluster.
    Admin,
}
use Who::{Admin, AnyRole, Anywhere, Everybody, Scoped};

const VIEWER: Who = Scoped(&["viewer", "operator", "restorer", "undoer", "promoter"]);
const OPERATOR: Who = Scoped(&["operator"]);
const RESTORER: Who = Scoped(&["restorer", "undoer", "promoter"]);
const UNDOER: Who = Scoped(&["undoer"]);
const EITHER: Who = Scoped(&["operator", "restorer", "undoer", "promoter"]);
const SOURCE_ADMIN: Who = Scoped(&[]);

/// A request with some fields set.
macro_rules! with {
    ($message:ident { $($field:ident: $value:expr),* }) => {
        v1::$message { $($field: $value.into(),)* ..Default::default() }
    };
}

macro_rules! calls {
    (|$api:ident, $ids:ident| $($name:ident: $who:expr, $call:expr;)*) => {
        vec![$((stringify!($name), $who, (|$api, $ids| Box::pin(async move {
            let _ = $ids;
            code($call.await)
        })) as Call)),*]
    };
}

/// An admitted call may fail: most arguments are chosen so that nothing changes.
fn calls() -> Vec<(&'static str, Who, Call)> {
    fn empty<T: Default>() -> T {
        T::default()
    }
    fn in_vault() -> v1::ChangeScope {
        with!(ChangeScope { collection: VAULT })
    }
    fn undo() -> v1::UndoRequest {
        with!(UndoRequest {
            scope: in_vault(),
            into_source: "bank"
        })
    }
    calls! { |api, ids|
        SubmitBackup: OPERATOR, api.submit_backup(v1::SubmitBackupRequest { layer: None, ..full() });
        SubmitRestore: RESTORER, api.submit_restore(restore("bank"));
        CreateStandby: RESTORER,
            api.create_standby(with!(CreateStandbyRequest { restore: Some(restore("bank")) }));
        PromoteStandby: Scoped(&["promoter"]), api.promote_standby(restore("bank"));
        PrepareCutover: Scoped(&["promoter"]), api.prepare_cutover(restore("bank"));
        CheckCutover: Scoped(&["promoter"]),
            api.check_cutover(with!(CheckCutoverRequest { restore: Some(restore("bank")) }));
        CompleteCutover: Scoped(&["promoter"]),
            api.complete_cutover(with!(CompleteCutoverRequest { into_source: "bank" }));
        CheckRestore: RESTORER, api.check_restore(restore("bank"));
        SubmitVerify: EITHER, api.submit_verify(with!(SubmitVerifyRequest { from: VAULT }));
        CreatePoint: OPERATOR, api.create_point(with!(CreatePointRequest { source: "bank" }));
        CollectCommits: EITHER, api.collect_commits(v1::CollectCommitsRequest { restore: Some(restore("bank")), removal: None });
        ListPoints: EITHER, api.list_points(v1::ListPointsRequest { collection: VAULT.to_owned() });
        ListTestRecords: EITHER, api.list_test_records(with!(ListTestRecordsRequest { collection: VAULT.to_owned() }));
        ListChanges: EITHER, api.list_changes(with!(ListChangesRequest { scope: in_vault() }));
        ShowRow: RESTORER, api.show_row(with!(ShowRowRequest { scope: in_vault() }));
        PlanUndo: RESTORER, api.plan_undo(undo());
        SubmitUndo: UNDOER, api.submit_undo(undo());
        ExpireBackups: SOURCE_ADMIN,
            api.expire_backups(with!(ExpireBackupsRequest { collection: VAULT }));
        PinBackup: OPERATOR, api.pin_backup(with!(PinBackupRequest { collection: VAULT }));
        SubmitCopy: SOURCE_ADMIN, api.submit_copy(with!(SubmitCopyRequest { from: VAULT, to: VAULT }));
        OpenExport: RESTORER, api.open_export(with!(OpenExportRequest { from: VAULT }));
        ReadExport: Anywhere(&["restorer", "undoer", "promoter"]), api.read_export(empty());
        GetJob: VIEWER, api.get_job(ids.job);
        ListJobs: AnyRole, api.list_jobs(empty());
        WatchJob: VIEWER, api.watch_job(ids.job);
        ControlJob: OPERATOR, api.control_job(with!(ControlJobRequest { job: ids.job }));
        RegisterSource: Admin, api.register_source(with!(RegisterSourceRequest { name: "bank" }));
        UpdateSource: Admin, api.update_source(with!(RegisterSourceRequest { name: "bank" }));
        DropSource: Admin, api.drop_source("bank");
        ListSources: AnyRole, api.list_sources();
        CheckSource: EITHER, api.check_source(with!(CheckSourceRequest { name: "bank" }));
        PutConnection: Admin, api.put_connection(empty());
        DropConnection: Admin, api.drop_connection("none");
        ListConnections: AnyRole, api.list_connections("");
        CheckConnection: Admin, api.check_connection(with!(CheckConnectionRequest { uri: VAULT }));
        CheckResidency: EITHER,
            api.check_residency(with!(CheckResidencyRequest { collections: [VAULT.to_owned()] }));
        PutChannel: Admin, api.put_channel(empty());
        DropChannel: Admin, api.drop_channel("none");
        ListChannels: Admin, api.list_channels();
        TestChannel: Admin, api.test_channel("none");
        PutUser: Admin, api.put_user(put("other", PASSWORD, true));
        DropUser: Admin, api.drop_user("other");
        ListUsers: AnyRole, api.list_users();
        GrantRole: Admin, api.grant_role(role("other", "admin"));
        RevokeRole: Admin, api.revoke_role(role("other", "admin"));
        ListGrants: Everybody, api.list_grants(empty());
        CreateToken: Admin, api.create_token(empty());
        ListTokens: Everybody, api.list_tokens();
        RevokeToken: Admin, api.revoke_token("other");
        Login: Everybody, api.login(empty());
        WhoAmI: Everybody, api.who_am_i();
        AllowStore: Admin, api.allow_store(store(VAULT, "bank"));
        DisallowStore: Admin, api.disallow_store(store("memory://none", "bank"));
        ListAllowedStores: AnyRole, api.list_allowed_stores();
        ListAudit: Admin, api.list_audit(empty());
        DropHold: SOURCE_ADMIN, api.drop_hold(with!(DropHoldRequest { hold: ids.hold }));
        CreateSchedule: OPERATOR,
            api.create_schedule(v1::CreateScheduleRequest { dry_run: true, ..schedule() });
        AlterSchedule: SOURCE_ADMIN,
            api.alter_schedule(with!(AlterScheduleRequest { schedule: ids.schedule }));
        ControlSchedule: OPERATOR, api.control_schedule(
            v1::ControlScheduleRequest { schedule: ids.schedule, verb: "pause".to_owned() });
        ListSchedules: AnyRole, api.list_schedules();
        ListBackups: EITHER, api.list_backups(with!(ListBackupsRequest { collection: VAULT }));
        ShowBackup: EITHER, api.show_backup(with!(ShowBackupRequest { collection: VAULT }));
        ShowDefinitions: RESTORER,
            api.show_definitions(with!(ShowBackupRequest { collection: VAULT }));
        ShowKeys: EITHER, api.show_keys(with!(ShowKeysRequest { collection: VAULT }));
        ChangeKeys: SOURCE_ADMIN, api.change_keys(with!(ChangeKeysRequest { collection: VAULT }));
        ClusterStatus: AnyRole, api.cluster_status();
        InitCluster: Admin, api.init_cluster(empty());
        AddMember: Admin, api.add_member(with!(AddMemberRequest { node: 1u64 }));
        RemoveMember: Admin, api.remove_member(with!(RemoveMemberRequest { node: 9u64 }));
        RemoveWorker: Admin, api.remove_worker("none");
        SetSetting: Admin, api.set_setting("max_jobs", 9);
        ListTrends: VIEWER, api.list_trends(v1::ListTrendsRequest { source: "bank".to_owned() });
        Compare: Admin, api.compare(empty());
        AcknowledgeWarning: Admin, api.acknowledge_warning(empty());
    }
}

#[test]
fn the_table_and_the_manual_have_every_call_of_the_service() {
    let files = prost_types::FileDescriptorSet::decode(DESCRIPTORS).expect("descriptors");
    let services = files.file.iter().flat_map(|file| &file.service);
    let methods = services.filter(|service| service.name() == "Control");
    let methods: BTreeSet<_> = methods
        .flat_map(|method| &method.method)
        .map(|method| method.name())
        .collect();
    assert_eq!(methods, calls().iter().map(|call| call.0).collect());
    let manual = include_str!("../../../../docs/reference/SECURITY.md");
    for method in methods {
        assert!(manual.contains(&format!("`{method}`")), "{method}");
    }
}

#[test]
fn every_call_admits_exactly_its_roles() {
    play(async {
        let scene = two_sources().await;
        let root = &scene.api;
        let job = scene.submit(full()).await;
        let made = root.create_schedule(schedule()).await.expect("a schedule");
        let ids = Ids {
            job,
            hold: scene.job(job).await.hold,
            schedule: made.schedules[0].id,
        };
        let mut callers = Vec::new();
        for role in [
            "viewer", "operator", "restorer", "undoer", "promoter", "admin",
        ] {
            for scope in ["", "bank", "shop"] {
                let name = format!("{role}-{scope}");
                let grant = format!("{role}@{scope}");
                callers.push((role, scope, program(root, &name, &[&grant]).await));
            }
        }
        root.put_user(put("ann", PASSWORD, false))
            .await
            .expect("made");
        let ann = log_in(root, Proof::Connection(Identity::User("ann".to_owned()))).await;
        callers.push(("", "", ann.expect("a user without roles")));
        let stranger = client(scene.handle.address(), None);

        for (name, who, call) in calls() {
            let mut denials = 0;
            for (role, scope, api) in &callers {
                let admits = match who {
                    Everybody => true,
                    AnyRole => !role.is_empty(),
                    Anywhere(roles) => *role == "admin" || roles.contains(role),
                    Scoped(roles) => *scope != "shop" && (*role == "admin" || roles.contains(role)),
                    Admin => (*role, *scope) == ("admin", ""),
                };
                let refusal = call(&**api, ids).await;
                let refusal = refusal.filter(|code| [DENIED, STRANGER].contains(&Some(*code)));
                assert_eq!(
                    refusal,
                    if admits { None } else { DENIED },
                    "{name} by {role}@{scope}"
                );
                denials += u64::from(!admits);
            }
            assert_eq!(call(&stranger, ids).await, STRANGER, "{name}");
            let entries = audit(root, name).await;
            let count = |result: &str| -> u64 {
                let entries = entries.iter().filter(|entry| entry.result == result);
                entries.map(|entry| entry.count).sum()
            };
            assert_eq!(count("denied"), denials, "{name}");
        }
        scene.handle.shutdown().await;
    });
}
