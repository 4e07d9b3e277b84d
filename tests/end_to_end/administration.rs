//! One ordinary success and one failure of each command that manages a cluster's records.

use holdfast_test_ports::free_port;
use holdfast_tests::{
    Accounts, Cluster, Output, SMALL, ShopServer, TestDirectory, eventually, register_servers,
    type_line,
};
use std::path::Path;

use crate::notifications::receivers::Webhook;

/// A command line, its exit code, and a part of its output.
type Case = (&'static str, i32, &'static str);

const BACKUPS: &[Case] = &[
    (
        "backup shop INTO ./c --database shop --start-chain",
        0,
        "succeeded",
    ),
    (
        "backup shop INTO ./c --database shop --append",
        0,
        "succeeded",
    ),
    (
        "backup shop INTO ./c --database shop --append",
        0,
        "succeeded",
    ),
    ("backups compact ./c", 0, "succeeded"),
    ("backups compact ./none", 3, "does not exist"),
    ("backups expire ./none --older-than 1d", 3, "does not exist"),
    (
        "backups pin ./c 2001/01/01-000000.00 --reason audit",
        3,
        "no full backup",
    ),
    (
        "backups unpin ./c 2001/01/01-000000.00",
        3,
        "no full backup",
    ),
    ("backups residency ./c", 0, "file:"),
    ("backups residency ./none", 3, "does not exist"),
    ("backups report ./c --since 30d", 0, "gap: no test passed"),
    ("backups report ./none", 3, "does not exist"),
    ("point list ./none", 3, "does not exist"),
    ("keys show ./none", 3, "does not exist"),
    ("hold list", 0, "shop"),
    ("hold show $HOLD", 0, "shop"),
    ("hold show 4711", 3, "no hold 4711"),
    ("hold remove 4711", 3, "no hold 4711"),
    ("hold remove $HOLD --force", 0, "hold"),
    (
        "source prepare-upgrade other",
        3,
        "no PostgreSQL source other",
    ),
    ("source prepare-upgrade shop", 0, "has no replication slots"),
    ("job watch 4711", 3, "no job 4711"),
    ("job resume 4711", 3, "no job 4711"),
    ("job cancel 4711", 3, "no job 4711"),
];

const SOURCES_AND_SCHEDULES: &[Case] = &[
    ("source show bank", 0, "mvcc"),
    ("source show other", 3, "no source other"),
    ("source check other", 3, "no source other"),
    ("source update other --member m0=127.0.0.1:1", 3, "other"),
    (
        "schedule add other INTO ./s --recurring @yearly",
        3,
        "no source named other",
    ),
    (
        "schedule add bank INTO ./s --recurring @yearly --label yearly",
        0,
        "ACTIVE",
    ),
    ("schedule list", 0, "yearly"),
    ("schedule show yearly", 0, "@yearly"),
    ("schedule update yearly --keep 400d", 0, "yearly"),
    ("schedule pause yearly", 0, "is paused"),
    ("schedule resume yearly", 0, "is resumed"),
    ("schedule remove yearly", 0, "its backups stay"),
    ("schedule show yearly", 3, "no schedule yearly"),
    ("schedule update yearly --keep 1d", 3, "no schedule yearly"),
    ("schedule pause yearly", 3, "no schedule yearly"),
    ("schedule resume yearly", 3, "no schedule yearly"),
    ("schedule run yearly", 3, "no schedule yearly"),
    ("schedule prove yearly", 3, "no schedule yearly"),
    ("schedule remove yearly", 3, "no schedule yearly"),
    ("source remove bank", 0, "is dropped"),
];

const SETTINGS_AND_ACCESS: &[Case] = &[
    ("connection add vault file://$PWD/first", 0, "/first"),
    (
        "connection add vault file://$PWD/first",
        0,
        "nothing was changed",
    ),
    (
        "connection add vault file://$PWD/other",
        4,
        "exists already",
    ),
    ("connection update vault file://$PWD/second", 0, "/second"),
    ("connection list", 0, "/second"),
    ("connection show vault", 0, "/second"),
    ("connection remove vault", 0, "is dropped"),
    ("connection show vault", 3, "no connection vault"),
    (
        "connection update vault file://$PWD/second",
        3,
        "no connection vault",
    ),
    ("connection remove vault", 3, "no connection vault"),
    ("notify add chat webhook gopher://x", 2, "https://"),
    ("notify add chat slack $RECEIVER", 0, "chat"),
    ("notify list", 0, "chat"),
    ("notify test chat", 0, "chat"),
    ("notify remove chat", 0, "chat"),
    ("notify test chat", 3, "chat"),
    ("notify remove chat", 3, "no notification channel chat"),
    ("setting list", 0, "lease_ttl_ms"),
    ("setting show lease_ttl_ms", 0, "10000"),
    ("setting show other", 3, "no setting other"),
    ("user add ann --no-password", 0, "ann"),
    ("user show ann", 0, "no password"),
    ("user show bob", 3, "no user bob"),
    ("role grant viewer ann", 0, "now has the role"),
    ("role grant viewer bob", 3, "no user bob"),
    ("role list", 0, "viewer"),
    ("role revoke viewer ann", 0, "no longer has the role"),
    ("role revoke viewer bob", 3, "no user bob"),
    ("token remove other", 3, "no token"),
    ("store allow file://$PWD", 0, "is allowed"),
    ("store allow gopher://x", 1, "not supported"),
    ("store list", 0, "file://"),
    ("store disallow file://$PWD", 0, "is removed"),
];

const PROCESSES: &[Case] = &[
    ("member list", 0, "leader"),
    ("member show 1", 0, "leader"),
    ("member show 9", 3, "no member 9"),
    ("member remove 2", 0, "2"),
    // The leader's report may be a second old, but must not name the removed coordinator.
    (
        "cluster-key status --key-file cluster.key | grep -c 'coordinator 2'",
        1,
        "0",
    ),
    ("worker list", 0, "w0-0"),
    ("worker show w0-0", 0, "zone=z0"),
    ("worker show other", 3, "no worker other"),
    ("worker remove other", 3, "no worker other"),
    ("mvcc create-database shop $MEMBER", 0, ""),
    ("mvcc create-database shop $MEMBER", 4, "already exists"),
    ("mvcc put shop.none key value $MEMBER", 3, "does not exist"),
    ("mvcc get shop.none key $MEMBER", 3, "does not exist"),
    ("mvcc scan shop.none $MEMBER", 3, "does not exist"),
    ("mvcc delete shop.none key $MEMBER", 3, "does not exist"),
    ("cluster-key status --key-file cluster.key", 0, "revision 0"),
    (
        "cluster-key promote --key-file cluster.key",
        4,
        "no new key",
    ),
    ("cluster-key remove --key-file cluster.key", 4, "no old key"),
    ("cluster-key add --key-file cluster.key", 0, "revision 1"),
    (
        "cluster-key add --key-file cluster.key",
        4,
        "already has a new key",
    ),
    (
        "cluster-key promote --key-file cluster.key --force",
        0,
        "revision 2",
    ),
    (
        "cluster-key remove --key-file cluster.key --force",
        0,
        "revision 3",
    ),
];

/// The directory has a plain file named `file`.
const WITHOUT_A_CLUSTER: &[Case] = &[
    ("cert list --certs-dir none", 3, "cannot list none"),
    ("cert show-ca --key-file none", 3, "cannot read"),
    ("cluster-key status --key-file none", 3, "cannot read"),
    ("mvcc serve --data-dir file", 5, "cannot be created"),
    (
        "mvcc create-table shop.orders --member $NOBODY",
        5,
        "127.0.0.1",
    ),
    ("man file", 5, "cannot write"),
    ("bench copy --directory file", 5, "cannot make a directory"),
    ("bench kills --directory file", 5, "cannot make a directory"),
    (
        "bench memory --directory file",
        5,
        "cannot make a directory",
    ),
    ("bench spans --directory file", 5, "cannot make a directory"),
    ("bench tls --directory file", 5, "cannot make a directory"),
    ("bench tls --size-mib 1 --spans 10 --rounds 1", 0, "RATIO"),
    (
        "bench large --server postgres://postgres@$NOBODY/a",
        1,
        "refused",
    ),
    (
        "bench postgres --server postgres://postgres@$NOBODY/a",
        1,
        "refused",
    ),
    (
        "bench follow --server postgres://postgres@$NOBODY/a",
        1,
        "refused",
    ),
    (
        "bench standby --server postgres://postgres@$NOBODY/a --to postgres://postgres@$NOBODY/b",
        1,
        "refused",
    ),
];

/// The commands that fail only if the cluster does not answer or refuses them.
const NEEDING_ONLY_A_CLUSTER: [&str; 15] = [
    "audit",
    "connection list",
    "hold list",
    "member list",
    "notify list",
    "role list",
    "schedule list",
    "setting list",
    "source list",
    "standby list",
    "store disallow file:///backups",
    "store list",
    "token list",
    "user list",
    "worker list",
];

#[track_caller]
fn assert_case(line: &str, output: &Output, code: i32, text: &str) {
    let has_text = output.stdout.contains(text) || output.stderr.contains(text);
    assert!(output.code == code && has_text, "{line}: {output:?}");
}

/// Runs the cases in order, after the shell statements in `variables`.
fn run_cases(directory: &Path, variables: &str, cases: &[Case]) {
    for (line, code, text) in cases {
        let output = type_line(directory, &format!("{variables}; holdfast {line}"));
        assert_case(line, &output, *code, text);
    }
}

fn name_cluster(cluster: &Cluster) -> String {
    let coordinator = &cluster.coordinator_addresses()[0];
    let member = &cluster.member_addresses()[0];
    format!("export HOLDFAST_COORDINATOR={coordinator} MEMBER='--member {member}'")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_and_their_holds_are_managed() {
    let cluster = Cluster::start(SMALL).await;
    let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
    register_servers(&cluster, "shop", &[("m0", &shop.server, 0)]).await;
    let first_hold = "HOLD=$(holdfast hold list | awk 'NR == 2 { print $1 }')";
    let variables = format!("{}; {first_hold}", name_cluster(&cluster));
    run_cases(cluster.directory(), &variables, BACKUPS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sources_schedules_settings_and_users_are_managed() {
    let cluster = Cluster::start(SMALL).await;
    Accounts::create(cluster.member_addresses(), "bank", 200, 100).await;
    let receiver = Webhook::start(200);
    let variables = format!("{} RECEIVER={}", name_cluster(&cluster), receiver.url());
    run_cases(cluster.directory(), &variables, SOURCES_AND_SCHEDULES);
    run_cases(cluster.directory(), &variables, SETTINGS_AND_ACCESS);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn processes_and_their_key_are_managed() {
    let mut cluster = Cluster::start(SMALL).await;
    let address = format!("127.0.0.1:{}", free_port());
    cluster.start_coordinator(2, &address);
    let member = format!("2={address}");
    eventually("the coordinator is added", || async {
        (cluster.command(&["member", "add", &member]).code == 0).then_some(())
    })
    .await;
    eventually("the worker is connected", || async {
        let workers = cluster.command(&["worker", "list"]).stdout;
        workers.contains("w0-0").then_some(())
    })
    .await;
    run_cases(cluster.directory(), &name_cluster(&cluster), PROCESSES);
}

#[test]
fn a_missing_file_or_server_is_named() {
    let home = TestDirectory::create();
    let variables = format!("touch file; NOBODY=127.0.0.1:{}", free_port());
    run_cases(home.root(), &variables, WITHOUT_A_CLUSTER);
    let demo = "TMPDIR=$PWD/none holdfast demo";
    assert_case(
        demo,
        &type_line(home.root(), demo),
        5,
        "temporary directory",
    );
    let logout = "mkdir -p .config/holdfast; (umask 077; echo { >.config/holdfast/profile.json); holdfast logout";
    let output = type_line(home.root(), logout);
    assert!(
        output.code != 0 && output.stderr.contains("profile.json"),
        "{output:?}"
    );
}

#[test]
fn a_cluster_that_does_not_answer_is_named() {
    let home = TestDirectory::create();
    let nobody = format!("127.0.0.1:{}", free_port());
    // Each command tries for some seconds.
    std::thread::scope(|scope| {
        for command in NEEDING_ONLY_A_CLUSTER {
            let line = format!("holdfast {command} --coordinator {nobody}");
            let directory = home.root();
            scope.spawn(move || {
                assert_case(
                    &line,
                    &type_line(directory, &line),
                    5,
                    "cannot reach coordinator",
                );
            });
        }
    });
}
