//! A cluster that is started without any option about security.

use holdfast_tests::{Process, holdfast_binary, workspace_path};

use crate::security::certs::machine::{Machine, address, logs};
use crate::sql::drivers::python_with;

/// Makes a command that of a user who has another home.
const STRANGER: &str = "export HOME=$PWD/other XDG_STATE_HOME=$PWD/other;";

/// Starts a cluster of one process as the user of the machine's commands.
fn start(machine: &Machine, options: &str) -> Process {
    let line = format!(
        "cd '{}' && exec env -u HOLDFAST_SECURE XDG_STATE_HOME=$PWD/state '{}' \
         start --single --data-dir data {options}",
        machine.path(""),
        holdfast_binary().display()
    );
    let words = vec!["-c".to_owned(), line];
    Process::start_binary("sh".as_ref(), "node", machine.path("").as_ref(), words)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whoever_starts_a_cluster_is_logged_in_and_nobody_else() {
    let machine = Machine::new();
    let [listen, sql, member] = [(); 3].map(|()| address());
    let options = format!("--listen {listen} --sql-addr {sql} --mvcc bank=bank@{member}");
    let mut node = start(&machine, &options);
    let line = |line: &str| format!("export HOLDFAST_COORDINATOR={listen}; {line}");
    logs(
        &node,
        &format!("connect with `psql postgres://admin@{sql}`"),
    )
    .await;
    assert!(node.log().contains("data/admin.password"), "{}", node.log());

    let create = format!("holdfast mvcc create-table app.t --member {member}");
    machine.fails(&format!("{STRANGER} {create}"), 9, "--key-file");
    machine.ok(&create);
    let backup = line("holdfast backup bank INTO ./anywhere");
    machine.fails(&format!("{STRANGER} {backup}"), 9, "sudo");
    machine.ok(&backup);
    let psql = format!("psql -XwAt postgres://admin@{sql} -c 'SHOW JOBS'");
    machine.fails(&psql, 2, "no password supplied");
    let psql = format!("PGPASSWORD=$(cat data/admin.password) {psql} | grep succeeded");
    machine.ok(&psql);
    let open_files =
        machine.ok("find data state bank anywhere -maxdepth 0 -perm /o+rwx ! -name state");
    assert_eq!(open_files.stdout, "");

    let requirements = workspace_path("tests/end_to_end/security/grpc-requirements.txt");
    let python = python_with("grpcio-1.86.1", &requirements);
    machine.ok(&line(&format!(
        "holdfast cert show-ca >ca.crt && token=$(holdfast token add lister --role viewer) && \
         HOLDFAST_CA_FILE=ca.crt HOLDFAST_TOKEN=$token PYTHONPATH='{}' no_proxy=127.0.0.1 '{}' '{}' \
         | grep 'BACKUP succeeded'",
        workspace_path("proto/proto").display(),
        python.display(),
        workspace_path("docs/examples/list_jobs.py").display(),
    )));

    // A command may come before the port is open. The password stays.
    node.kill();
    node.restart();
    machine.ok(&line("holdfast job list | grep succeeded"));
    holdfast_tests::wait_until("SQL is served", || node.log().matches("psql").count() == 2);
    machine.ok(&psql);
}

#[test]
fn logins_can_be_turned_off_only_on_loopback() {
    let machine = Machine::new();
    for port in [
        "--listen",
        "--sql-addr",
        "--http-addr",
        "--metrics-addr",
        "--advertise",
    ] {
        let start = format!("holdfast start --single --secure=false --data-dir d {port} 0.0.0.0:0");
        machine.fails(&start, 2, "leave `secure` on");
    }
    machine.ok("test ! -e d");
}
