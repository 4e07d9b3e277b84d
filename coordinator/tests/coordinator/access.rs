//! Who gets in, what they may do, and what the audit log says about it.

mod copies;
mod restore_test;
mod schedule_keys;
mod table;

use crate::scene::{Scene, Trio, WorkerBehaviour, config, full, play, source, until};
use futures::StreamExt;
use holdfast_client::{
    ClientOptions, ControlApi, Credentials, GrpcClient, Interface, Logins, Origin, Proof,
};
use holdfast_coordinator::{AuditSink, Bootstrap, Coordinator};
use holdfast_env::{Env, Identity};
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault, Secret};
use parking_lot::Mutex;
use std::sync::Arc;

const EU: &str = "region=eu";
/// The collection of `full()`, which is allowed for the source `bank`.
const VAULT: &str = "memory://vault";
const PASSWORD: &str = "correct horse";
const DENIED: Option<ErrorCode> = Some(ErrorCode::PermissionDenied);
const STRANGER: Option<ErrorCode> = Some(ErrorCode::Unauthenticated);

type Api = Arc<dyn ControlApi>;

fn code<T>(result: Result<T, Fault>) -> Option<ErrorCode> {
    result.err().map(|fault| fault.code)
}

async fn log_in(api: &Coordinator, proof: Proof) -> Result<Api, Fault> {
    let origin = Origin {
        address: "192.0.2.7:4711".to_owned(),
        interface: Interface::Sql,
    };
    api.log_in(origin, proof).await
}

async fn anonymous(api: &Coordinator) -> Result<Api, Fault> {
    log_in(api, Proof::Connection(Identity::Anonymous)).await
}

fn password(user: &str, password: &str) -> Credentials {
    Credentials::Password {
        user: user.to_owned(),
        password: Secret::new(password),
    }
}

fn bearer(token: v1::NewToken) -> Credentials {
    Credentials::Token(Secret::new(token.secret))
}

/// Creates a token with roles such as `operator` or `operator@bank`.
async fn new_token(api: &Coordinator, name: &str, roles: &[&str]) -> Credentials {
    let grant = |text: &&str| {
        let (role, source) = text.split_once('@').unwrap_or((text, ""));
        let role = role.to_owned();
        let source = source.to_owned();
        v1::RoleGrant { role, source }
    };
    let request = v1::CreateTokenRequest {
        name: name.to_owned(),
        roles: roles.iter().map(grant).collect(),
        lifetime_ms: 0,
    };
    bearer(api.create_token(request).await.expect("a token"))
}

async fn program(api: &Coordinator, name: &str, roles: &[&str]) -> Api {
    let proof = Proof::Credentials(new_token(api, name, roles).await);
    log_in(api, proof).await.expect("a session")
}

fn put(name: &str, password: &str, alter: bool) -> v1::PutUserRequest {
    let name = name.to_owned();
    let password = password.to_owned();
    v1::PutUserRequest {
        name,
        password,
        alter,
        no_password: false,
    }
}

fn role(user: &str, role: &str) -> v1::RoleRequest {
    let user = user.to_owned();
    let role = role.to_owned();
    let source = String::new();
    v1::RoleRequest { user, role, source }
}

fn store(prefix: &str, source: &str) -> v1::AllowedStore {
    let prefix = prefix.to_owned();
    let source = source.to_owned();
    v1::AllowedStore { prefix, source }
}

fn restore(into_source: &str) -> v1::SubmitRestoreRequest {
    v1::SubmitRestoreRequest {
        from: VAULT.to_owned(),
        into_source: into_source.to_owned(),
        ..Default::default()
    }
}

fn schedule() -> v1::CreateScheduleRequest {
    v1::CreateScheduleRequest {
        source: "bank".to_owned(),
        into: VAULT.to_owned(),
        recurring: "@yearly".to_owned(),
        full_backup: "ALWAYS".to_owned(),
        ignore_existing_backups: true,
        ..Default::default()
    }
}

/// A gRPC client without TLS, which loopback permits.
fn client(address: &str, credentials: Option<Credentials>) -> GrpcClient {
    let options = ClientOptions {
        credentials,
        patience: std::time::Duration::ZERO,
        ..ClientOptions::default()
    };
    GrpcClient::new(Env::system(), &[address.to_owned()], options).expect("a client")
}

async fn audit(api: &Coordinator, action: &str) -> Vec<v1::AuditEntry> {
    let request = v1::ListAuditRequest {
        action: action.to_owned(),
        ..Default::default()
    };
    api.list_audit(request).await.expect("the log").entries
}

/// The sources `bank` and `shop`, each with an allowed store.
async fn two_sources() -> Scene {
    let scene = Scene::start(&[EU]).await;
    let shop = scene.api.register_source(source("shop", &[EU])).await;
    shop.expect("registered");
    for (prefix, source) in [(VAULT, "bank"), ("memory://shop", "shop")] {
        let allowed = scene.api.allow_store(store(prefix, source)).await;
        allowed.expect("allowed");
    }
    scene
}

#[test]
fn strangers_and_users_without_roles_are_shut_out() {
    play(async {
        let scene = two_sources().await;
        let api = &scene.api;
        let address = scene.handle.address();
        assert_eq!(code(client(address, None).cluster_status().await), STRANGER);
        assert_eq!(code(log_in(api, Proof::Trusted).await), STRANGER);
        let wrong = client(address, Some(Credentials::Token(Secret::new("hft_0"))));
        assert_eq!(code(wrong.list_sources().await), STRANGER);
        let switch = api.set_setting("require_authentication", 0).await;
        assert_eq!(code(switch), Some(ErrorCode::NotFound));

        api.put_user(put("ann", PASSWORD, false))
            .await
            .expect("made");
        let ann = client(address, Some(password("ann", PASSWORD)));
        assert_eq!(code(ann.list_sources().await), DENIED);
        api.grant_role(role("ann", "viewer"))
            .await
            .expect("granted");
        ann.list_sources().await.expect("a viewer");
        scene.handle.shutdown().await;
    });
}

#[test]
fn the_last_admin_cannot_lock_everybody_out() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let root = &scene.api;
        let without_password = |name, alter| v1::PutUserRequest {
            no_password: true,
            ..put(name, "", alter)
        };
        for user in [put("ann", PASSWORD, false), without_password("bob", false)] {
            let admin = role(&user.name, "admin");
            root.put_user(user).await.expect("made");
            root.grant_role(admin).await.expect("granted");
        }
        let ann = log_in(root, Proof::Credentials(password("ann", PASSWORD))).await;
        let ann = ann.expect("a session");
        let refused = Some(ErrorCode::FailedPrecondition);
        for caller in [&ann, &program(root, "ci", &["admin"]).await] {
            assert_eq!(
                code(caller.revoke_role(role("ann", "admin")).await),
                refused
            );
            assert_eq!(code(caller.drop_user("ann").await), refused);
            let removal = caller.put_user(without_password("ann", true)).await;
            assert_eq!(code(removal), refused);
        }
        ann.put_user(put("bob", PASSWORD, true))
            .await
            .expect("still an admin");
        ann.drop_user("ann").await.expect("bob can log in now");
        root.drop_user("bob").await.expect("the key always gets in");
        scene.handle.shutdown().await;
    });
}

#[test]
fn names_and_passwords_that_mislead_are_refused() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let invalid = Some(ErrorCode::InvalidArgument);
        for name in ["root", "Root", "node", "token", "token:ci", "ro\u{200b}ot"] {
            let made = scene.api.put_user(put(name, PASSWORD, false)).await;
            assert_eq!(code(made), invalid, "{name}");
        }
        for password in ["x", "annabelle", "two\nlines of text"] {
            let made = scene.api.put_user(put("annabelle", password, false)).await;
            assert_eq!(code(made), invalid, "{password}");
        }
        for name in ["Ann Müller", "ann@shop.example", "o'brien", "नमस्ते"] {
            scene
                .api
                .put_user(put(name, PASSWORD, false))
                .await
                .expect(name);
        }
        scene.handle.shutdown().await;
    });
}

#[test]
fn the_audit_sink_continues_after_a_restart() {
    play(async {
        let scene = Scene::start(&[EU]).await;
        let Scene {
            handle,
            env,
            stores,
            directory,
            ..
        } = scene;
        handle.shutdown().await;
        let lines = Arc::new(Mutex::new(Vec::<String>::new()));
        for value in [7, 8] {
            let mut config = config(directory.path(), 1);
            let written = Arc::clone(&lines);
            let write = move |line: &str| written.lock().push(line.to_owned());
            config.bootstrap = Bootstrap::Wait;
            config.audit_sink = Some(AuditSink::new(write));
            let started = Coordinator::start(config, env.clone(), Arc::clone(&stores)).await;
            let handle = started.expect("a coordinator");
            assert_eq!(code(anonymous(&handle.api()).await), STRANGER);
            let root = log_in(&handle.api(), Proof::Connection(Identity::Node)).await;
            let root = root.expect("the key always works");
            until("it leads", || async { handle.is_leading().then_some(()) }).await;
            root.set_setting("max_jobs", value).await.expect("set");
            let progress = directory.path().join("node-1/audit-written");
            let newest = audit(&handle.api(), "").await[0].id.to_string();
            until("the sink has every entry", || async {
                let disk = &env.disk;
                let path = progress.display().to_string();
                (disk.read(&path).ok()? == newest.as_bytes()).then_some(())
            })
            .await;
            handle.shutdown().await;
        }
        let lines = lines.lock();
        let changes = lines.iter().filter(|line| line.contains("SetSetting"));
        let changes: Vec<_> = changes
            .map(|line| {
                let entry: serde_json::Value = serde_json::from_str(line).expect("JSON");
                format!("{} {}", entry["user"], entry["detail"])
            })
            .collect();
        let expected = [r#""root" "set=max_jobs:7""#, r#""root" "set=max_jobs:8""#];
        assert_eq!(changes, expected);
    });
}

#[test]
fn a_user_without_a_password_logs_in_only_by_certificate() {
    play(async {
        let scene = two_sources().await;
        let api = &scene.api;
        let without = |password, alter| v1::PutUserRequest {
            no_password: true,
            ..put("ann", password, alter)
        };
        let both = api.put_user(without(PASSWORD, false)).await;
        assert_eq!(code(both), Some(ErrorCode::InvalidArgument));
        let made = api.put_user(without("", false)).await.expect("made");
        assert_eq!(made.changed, "");
        let granted = api.grant_role(role("ann", "viewer")).await;
        granted.expect("granted");

        let certificate = Proof::Connection(Identity::User("ann".into()));
        let ann = log_in(api, certificate).await.expect("a session");
        ann.list_sources().await.expect("a viewer");
        let with = async |text| log_in(api, Proof::Credentials(password("ann", text))).await;
        assert_eq!(code(with("").await), STRANGER);

        api.put_user(put("ann", PASSWORD, true)).await.expect("set");
        let session = with(PASSWORD).await.expect("a session");
        api.put_user(without("", true)).await.expect("removed");
        assert_eq!(code(session.list_sources().await), STRANGER);
        assert_eq!(code(with(PASSWORD).await), STRANGER);
        ann.list_sources().await.expect("the certificate works");
        scene.handle.shutdown().await;
    });
}

#[test]
fn tokens_and_sessions_end() {
    play(async {
        let scene = two_sources().await;
        let api = &scene.api;
        let address = scene.handle.address();
        api.put_user(put("ann", PASSWORD, false))
            .await
            .expect("made");
        api.grant_role(role("ann", "viewer"))
            .await
            .expect("granted");
        let with_password = client(address, Some(password("ann", PASSWORD)));
        let login = async || {
            let token = with_password.login(v1::LoginRequest::default()).await;
            client(address, Some(bearer(token.expect("a token"))))
        };
        let first = login().await;
        let second = login().await;
        let caller = first.who_am_i().await.expect("a caller");
        assert_eq!((&*caller.name, &*caller.method), ("ann", "token"));
        let renewed = first.login(v1::LoginRequest::default()).await;
        assert_eq!(code(renewed), Some(ErrorCode::InvalidArgument));
        assert_eq!(code(first.put_user(put("ann", "x", true)).await), DENIED);
        let tokens = api.list_tokens().await.expect("tokens").tokens;
        assert_eq!(
            tokens
                .iter()
                .filter(|token| token.last_used.is_empty())
                .count(),
            1
        );
        first.revoke_token("").await.expect("its own");
        assert_eq!(code(first.who_am_i().await), STRANGER);

        // A new password ends the other sessions, but not the one that set it.
        let session = async || log_in(api, Proof::Credentials(password("ann", PASSWORD))).await;
        let own = session().await.expect("in");
        let other = session().await.expect("in");
        own.put_user(put("ann", "a new password", true))
            .await
            .expect("her own");
        assert_eq!(code(second.who_am_i().await), STRANGER);
        assert_eq!(code(other.who_am_i().await), STRANGER);

        let job = scene.submit(full()).await;
        let mut watch = own.watch_job(job).await.expect("a watch");
        watch.next().await.expect("a view").expect("allowed");
        api.drop_user("ann").await.expect("dropped");
        assert_eq!(code(watch.next().await.expect("an error")), STRANGER);
        assert!(watch.next().await.is_none());

        let brief = v1::CreateTokenRequest {
            roles: caller.roles,
            lifetime_ms: 1,
            ..Default::default()
        };
        let brief = client(address, api.create_token(brief).await.ok().map(bearer));
        let fault = until("it expires", || async { brief.who_am_i().await.err() }).await;
        assert!(fault.message.contains("expired"), "{fault}");
        scene.handle.shutdown().await;
    });
}

#[test]
fn a_role_on_one_source_reaches_nothing_of_another() {
    play(async {
        let scene = two_sources().await;
        let api = &scene.api;
        let _worker = scene.worker("w", EU, WorkerBehaviour::Diligent(1)).await;
        let bank = program(api, "bank", &["operator@bank"]).await;
        let shop = program(api, "shop", &["admin@shop"]).await;
        let keyed = |source: &str, into: &str| v1::SubmitBackupRequest {
            request_key: "nightly".to_owned(),
            source: source.to_owned(),
            into: into.to_owned(),
            ..full()
        };
        let job = bank
            .submit_backup(keyed("bank", VAULT))
            .await
            .expect("a job")
            .job;
        assert_eq!(scene.job_in(job, "succeeded").await.owner, "token:bank");
        let again = bank.submit_backup(keyed("bank", VAULT)).await;
        assert!(again.expect("its own key").existed);
        let stolen = shop.submit_backup(keyed("shop", "memory://shop")).await;
        assert_eq!(code(stolen), Some(ErrorCode::AlreadyExists));

        // Not even an operator of the whole cluster may put one source's data in another's store.
        let all = program(api, "all", &["operator"]).await;
        for (caller, into) in [(&all, "memory://shop"), (&bank, "memory://elsewhere")] {
            assert_eq!(
                code(caller.submit_backup(keyed("bank", into)).await),
                DENIED
            );
        }
        let mut second_store = full();
        second_store.more_into = vec!["memory://elsewhere".to_owned()];
        let mut with_kms = full();
        with_kms.encryption.get_or_insert_default().kms = vec!["aws:///k?REGION=r".to_owned()];
        for request in [second_store, with_kms] {
            assert_eq!(code(bank.submit_backup(request).await), DENIED);
        }
        assert_eq!(code(shop.submit_restore(restore("shop")).await), DENIED);
        let reader = program(api, "reader", &["restorer@bank"]).await;
        assert_eq!(code(reader.submit_restore(restore("shop")).await), DENIED);
        // With the store allowed, the source that the backup names is still out of reach.
        api.allow_store(store(VAULT, "shop"))
            .await
            .expect("allowed");
        assert_eq!(code(shop.submit_restore(restore("")).await), DENIED);
        reader
            .submit_restore(restore(""))
            .await
            .expect("its source");
        // Only an admin names a server, and only a dry run goes to one that is not registered.
        let elsewhere = v1::SubmitRestoreRequest {
            proposed_members: source("bank", &[EU]).members,
            ..restore("bank")
        };
        assert_eq!(code(reader.check_restore(elsewhere.clone()).await), DENIED);
        let refusal = api.submit_restore(elsewhere).await.expect_err("no job");
        assert!(refusal.message.contains("only a dry run"), "{refusal}");

        let own = bank
            .create_schedule(schedule())
            .await
            .expect("made")
            .schedules;
        assert_eq!(own[0].owner, "token:bank");
        let alter = |keep_fulls| v1::AlterScheduleRequest {
            schedule: own[0].id,
            label: Some("mine".to_owned()),
            keep_fulls,
            ..Default::default()
        };
        bank.alter_schedule(alter(None)).await.expect("the owner");
        assert_eq!(code(all.alter_schedule(alter(None)).await), DENIED);
        assert_eq!(code(bank.alter_schedule(alter(Some(1))).await), DENIED);

        let namesake = v1::CreateScheduleRequest {
            source: "shop".to_owned(),
            label: "mine".to_owned(),
            if_not_exists: true,
            ..schedule()
        };
        let hidden = shop.create_schedule(namesake).await;
        assert_eq!(code(hidden), Some(ErrorCode::AlreadyExists));

        let jobs = shop.list_jobs(v1::ListJobsRequest::default()).await;
        assert_eq!(jobs.expect("jobs").jobs, []);
        assert_eq!(shop.list_schedules().await.expect("listed").schedules, []);
        assert_eq!(shop.list_sources().await.expect("listed").sources.len(), 1);
        assert_eq!(
            bank.list_allowed_stores()
                .await
                .expect("listed")
                .stores
                .len(),
            1
        );
        assert_eq!(shop.list_tokens().await.expect("listed").tokens.len(), 1);
        scene.handle.shutdown().await;
    });
}

#[test]
fn the_audit_log_has_changes_and_refusals_but_no_secret() {
    play(async {
        let scene = two_sources().await;
        let api = &scene.api;
        let admin = program(api, "ci", &["admin"]).await;
        let job = admin.submit_backup(full()).await.expect("a job").job;
        admin
            .put_user(put("ann", "canary password", false))
            .await
            .expect("made");
        admin
            .put_user(put("ann", "canary password", false))
            .await
            .expect_err("exists");
        let connection = v1::PutConnectionRequest {
            name: "c".to_owned(),
            uri: "s3://b/x?AWS_ACCESS_KEY_ID=a&AWS_SECRET_ACCESS_KEY=canary".to_owned(),
            alter: false,
        };
        admin.put_connection(connection).await.expect("stored");
        let guesses = [("ann", "canary password 2"), ("canary password", "ann")].map(
            |(user, guess)| async move {
                let refused = log_in(api, Proof::Credentials(password(user, guess))).await;
                refused.expect_err("wrong")
            },
        );
        let faults = futures::future::join_all(guesses).await;
        assert_eq!(faults[0], faults[1], "nothing shows who exists");
        let proposals = async || api.cluster_status().await.expect("a status").proposals;
        let before = proposals().await;
        for _ in 0..1000 {
            assert_eq!(code(anonymous(api).await), STRANGER);
        }
        let attempts = audit(api, "Authenticate").await;
        assert!(proposals().await < before + 10);
        assert_eq!(
            attempts.iter().map(|attempt| attempt.count).sum::<u64>(),
            1002
        );
        assert!(
            attempts.iter().any(|attempt| attempt.user == "ann"),
            "{attempts:?}"
        );

        let backup = &audit(api, "SubmitBackup").await[0];
        let who = [
            &backup.user,
            &backup.address,
            &backup.interface,
            &backup.source,
        ];
        assert_eq!(who, ["token:ci", "192.0.2.7", "sql", "bank"]);
        assert_eq!(
            (backup.job, &*backup.detail),
            (job, "uri=memory://vault layer=full")
        );
        let results = audit(api, "PutUser")
            .await
            .into_iter()
            .map(|entry| entry.result);
        assert_eq!(results.collect::<Vec<_>>(), ["failed", "ok"]);

        let mut request = v1::ListAuditRequest::default();
        let mut paged = Vec::new();
        let all = audit(api, "").await;
        while paged.is_empty() || request.before != 0 {
            request.limit = 2;
            let page = api.list_audit(request.clone()).await.expect("a page");
            request.before = page.next;
            paged.extend(page.entries);
        }
        assert_eq!(paged, all);
        assert!(!format!("{all:?}").contains("canary password"), "{all:?}");
        scene.handle.shutdown().await;
    });
}

#[test]
fn the_leader_knows_the_caller_and_a_cut_off_coordinator_trusts_no_token() {
    play(async {
        let mut trio = Trio::start().await;
        let leader = trio.leader().await;
        let follower = trio.follower().await;
        let api = trio.api(leader);
        let address = trio.nodes[&follower].address().to_owned();
        for name in ["bank", "shop"] {
            api.register_source(source(name, &[EU]))
                .await
                .expect("registered");
        }
        let job = api.submit_backup(full()).await.expect("a job").job;
        let shop = client(
            &address,
            Some(new_token(&api, "shop", &["viewer@shop"]).await),
        );
        let jobs = shop.list_jobs(v1::ListJobsRequest::default()).await;
        assert_eq!(jobs.expect("the leader's list").jobs, []);
        assert_eq!(code(shop.get_job(job).await), DENIED);

        // Only a node may name another caller.
        let channel = holdfast_proto::channel(Env::system().net, &address, Default::default());
        let mut raw = v1::control_client::ControlClient::new(channel.expect("a channel"));
        let mut request = tonic::Request::new(v1::ListSourcesRequest {});
        let root = br#"{"subject":"Root","address":"127.0.0.1:1","interface":"grpc"}"#;
        let headers = request.metadata_mut();
        headers.insert(holdfast_coordinator::PASSED_ON, 1.into());
        headers.insert_bin(
            "holdfast-caller-bin",
            tonic::metadata::MetadataValue::from_bytes(root),
        );
        let status = raw.list_sources(request).await.expect_err("a stranger");
        assert_eq!(status.code(), tonic::Code::Unauthenticated);

        for node in (1..=3).filter(|node| *node != follower) {
            trio.stop(node).await;
        }
        let fault = until("the state is too old", || async {
            shop.who_am_i().await.err()
        })
        .await;
        assert_eq!(fault.code, ErrorCode::NoLeader);
        trio.client()
            .cluster_status()
            .await
            .expect("the key needs no leader");
    });
}
