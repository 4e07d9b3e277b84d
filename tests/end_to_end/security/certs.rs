//! TLS between processes, and own certificates.

mod capture;
pub(crate) mod machine;

use holdfast_client::{ControlApi, v1};
use holdfast_env::{Env, Net};
use holdfast_node::TlsOptions;
use holdfast_proto::v1::mvcc_member_client::MvccMemberClient;
use holdfast_proto::v1::raft_transport_client::RaftTransportClient;
use holdfast_proto::v1::worker_link_client::WorkerLinkClient;
use holdfast_proto::{CallKind, ChannelOptions, channel, status_to_fault, wire_to_fault};
use holdfast_tests::eventually;
use holdfast_types::{ErrorCode, Fault};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;
use std::time::Duration;

use machine::{Machine, address, client, logs, net};

const PATIENCE: Duration = Duration::from_secs(60);
const OWN: &str = "--certs-dir certs --ca-key safe/ca.key";

#[test]
fn certificates_are_created_and_never_replaced_silently() {
    let machine = Machine::new();
    let commands = [
        "create-ca",
        "create-node db1.example ::1",
        "create-client ann",
    ];
    for command in commands {
        machine.ok(&format!("holdfast cert {command} {OWN}"));
    }
    for key in ["safe/ca.key", "certs/node.key", "certs/client.ann.key"] {
        let metadata = std::fs::metadata(machine.path(key)).expect(key);
        assert_eq!(metadata.permissions().mode() & 0o777, 0o600, "{key}");
    }
    let verify = "openssl verify -x509_strict -CAfile certs/ca.crt -purpose";
    machine.ok(&format!(
        "{verify} sslserver -verify_hostname db1.example certs/node.crt"
    ));
    machine.ok(&format!(
        "{verify} sslclient certs/node.crt certs/client.ann.crt"
    ));
    machine.ok(&format!("! {verify} sslserver certs/client.ann.crt"));

    let before = machine.ok("cat certs/* safe/*").stdout;
    for command in commands {
        machine.fails(&format!("holdfast cert {command} {OWN}"), 4, "--overwrite");
    }
    for (command, code, text) in [
        ("create-ca --overwrite", 4, "--allow-ca-key-reuse"),
        ("create-node db1:7420 --overwrite", 2, "without ports"),
        ("create-node db1 --overwrite --lifetime 0d", 2, "lifetime"),
        ("create-client ../ann", 2, "file name"),
    ] {
        machine.fails(&format!("holdfast cert {command} {OWN}"), code, text);
    }
    let wrong_key = "holdfast cert create-client bob --certs-dir certs --ca-key certs/node.key";
    machine.fails(wrong_key, 2, "not the key of an authority");
    assert_eq!(machine.ok("cat certs/* safe/*").stdout, before);

    machine.ok(&format!(
        "holdfast cert create-client ann --overwrite --lifetime 1h {OWN}"
    ));
    machine.ok("echo damaged >certs/other.crt");
    let listed = machine
        .ok("holdfast cert list --certs-dir certs --json")
        .json();
    let [authority, ann, node, other] = [0, 1, 2, 3].map(|index| &listed["certificates"][index]);
    assert_eq!(authority["usage"], "authority");
    assert_eq!(
        (&ann["name"], &ann["problem"]),
        (&"ann".into(), &"expires soon".into())
    );
    assert_eq!(node["hosts"], serde_json::json!(["db1.example", "::1"]));
    assert!(other["problem"].to_string().contains("no complete PEM"));
}

#[test]
fn an_authority_of_another_tool_signs_certificates() {
    let machine = Machine::new();
    machine.ok(
        "mkdir certs safe && openssl req -x509 -newkey rsa:2048 -nodes -days 30 \
         -subj '/C=DE/O=Acme/CN=Acme CA' -keyout safe/ca.key -out certs/ca.crt",
    );
    machine.ok(&format!("holdfast cert create-node db1 {OWN}"));
    machine.ok("openssl verify -CAfile certs/ca.crt certs/node.crt");
    let listed = machine
        .ok("holdfast cert list --certs-dir certs --json")
        .json();
    let [authority, node] = [0, 1].map(|index| &listed["certificates"][index]["expires_at"]);
    assert_eq!(authority, node, "no certificate outlives its authority");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_programs_verify_a_coordinator_by_the_authority_of_the_key() {
    let machine = Machine::new();
    let listen = address();
    let port = listen.rsplit(':').next().expect("a port");
    let node = machine.start(
        "node",
        &format!(
            "start --role coordinator --secure --data-dir ./data --key-file ./cluster.key \
             --listen {listen} --advertise backup1.example:{port}"
        ),
    );
    logs(&node, "coordinator listens").await;
    let shown = machine.ok("holdfast cert show-ca --key-file cluster.key >ca.crt");
    let digest = "openssl x509 -in ca.crt -pubkey -noout | openssl pkey -pubin -outform der | \
                  sha256sum | cut -d' ' -f1";
    assert!(
        shown.stderr.contains(&machine.ok(digest).stdout),
        "{shown:?}"
    );
    let connect =
        format!("openssl s_client -connect {listen} -alpn h2 -CAfile ca.crt -verify_return_error");
    machine.ok(&format!("{connect} -verify_hostname backup1.example"));
    machine.ok(&format!("! {connect} -verify_hostname backup2.example"));
    machine.ok(&format!("! {connect} -tls1_2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn own_certificates_are_replaced_without_a_restart() {
    let machine = Machine::new();
    let issue = |directory: &str, lifetime: &str| {
        let files = format!("--certs-dir {directory} --ca-key {directory}.key");
        let node = format!("create-node 127.0.0.1 --lifetime {lifetime}");
        for command in ["create-ca", &node, "create-client root"] {
            machine.ok(&format!("holdfast cert {command} {files}"));
        }
    };
    issue("old", "1h");
    issue("new", "365d");
    machine.ok("cp -r old certs");
    let listen = address();
    let mut node = machine.start(
        "node",
        &format!("start --single --secure --data-dir ./data --certs-dir ./certs --listen {listen}"),
    );
    logs(&node, "a certificate expires soon").await;
    let old = client(machine.user_net("old", "root").await, &listen);
    let new = client(machine.user_net("new", "root").await, &listen);
    eventually("the worker connects", || async {
        old.cluster_status().await.ok()?.workers.pop()
    })
    .await;
    let fault = new.cluster_status().await.expect_err("another authority");
    assert!(fault.message.contains("new/ca.crt"), "{fault}");

    machine.ok("echo half >certs/node.crt");
    logs(&node, "the previous ones stay in use").await;
    let again = client(machine.user_net("old", "root").await, &listen);
    again.cluster_status().await.expect("the old certificate");

    machine.ok("cp new/* certs");
    eventually("the new authority is used", || async {
        let status = new.cluster_status().await.ok()?;
        status.workers.into_iter().find(|worker| worker.connected)
    })
    .await;
    let refused = old.cluster_status().await;
    refused.expect_err("its open connection has ended too");
    assert!(node.is_running());
}

/// Calls raft, the worker link and a member. Returns why each call was refused.
async fn refusals(net: Arc<dyn Net>, coordinator: &str, member: &str) -> [Fault; 3] {
    let open = |address| channel(Arc::clone(&net), address, ChannelOptions::default());
    let open = |address| open(address).expect("an address");
    let fault = |status| status_to_fault(&status, CallKind::Repeatable);
    let mut raft = RaftTransportClient::new(open(coordinator));
    let vote = raft.vote(v1::RaftMessage::default()).await;
    let mut link = WorkerLinkClient::new(open(coordinator));
    let session = match link.session(futures::stream::pending()).await {
        Err(status) => fault(status),
        Ok(answers) => match answers.into_inner().message().await {
            Ok(Some(v1::LeaderMessage {
                body: Some(v1::leader_message::Body::Dismissed(dismissed)),
                ..
            })) => wire_to_fault(dismissed.fault.expect("a reason")),
            other => panic!("not dismissed: {other:?}"),
        },
    };
    let mut member = MvccMemberClient::new(open(member));
    let status = member.status(v1::MvccStatusRequest {}).await;
    let [vote, status] =
        [vote.map(drop), status.map(drop)].map(|result| result.expect_err("refused"));
    [fault(vote), session, fault(status)]
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_processes_of_the_cluster_call_raft_the_worker_link_and_members() {
    let machine = Machine::new();
    for command in ["create-ca", "create-node 127.0.0.1", "create-client root"] {
        machine.ok(&format!("holdfast cert {command} {OWN}"));
    }
    machine.ok("holdfast init --key-file other.key");
    let listen = address();
    let member = address();
    let node = machine.start(
        "node",
        &format!(
            "start --single --secure --data-dir ./data --key-file ./cluster.key \
             --certs-dir ./certs --listen {listen} --mvcc bank=./bank@{member}"
        ),
    );
    logs(&node, "coordinator listens").await;
    let anonymous = TlsOptions {
        ca_file: Some(machine.path("certs/ca.crt")),
        ..TlsOptions::default()
    };
    let only_processes = "only for the processes";
    for (stranger, expected) in [
        (Env::system().net, "needs TLS"),
        (net(anonymous).await, only_processes),
        (machine.user_net("certs", "root").await, only_processes),
        (
            machine.key_net("other.key").await,
            "not issued by the cluster key in",
        ),
    ] {
        for fault in refusals(stranger, &listen, &member).await {
            assert!(fault.message.contains(expected), "{expected}: {fault}");
            assert_ne!(fault.code, ErrorCode::Unavailable, "{fault}");
        }
    }
    logs(&node, "this service needs TLS").await;
    logs(&node, "does not trust certificates").await;

    let worker = format!("start --role worker --worker-id w9 --join {listen} --work-dir ./w9");
    let mut stranger = machine.start("stranger", &format!("{worker} --key-file ./other.key"));
    assert_eq!(stranger.wait(PATIENCE), 4, "{}", stranger.log());
    assert!(stranger.log().contains("other.key"), "{}", stranger.log());
    // The key alone is enough, although the coordinator has its own certificate.
    let worker = machine.start(
        "worker",
        &format!("{worker} --key-file ./cluster.key --secure"),
    );
    logs(&worker, "found the leader").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_needs_the_key_only_if_it_was_told_to() {
    let machine = Machine::new();
    let [keyed, keyless, shared, listen] = [(); 4].map(|()| address());
    let serve = "mvcc serve --data-dir";
    let processes = [
        format!("{serve} ./keyed --listen {keyed} --key-file ./cluster.key"),
        format!("{serve} ./keyless --listen {keyless}"),
        format!("start --single --data-dir ./data --listen {listen} --mvcc bank=./bank@{shared}"),
    ];
    let processes = [0, 1, 2].map(|index| machine.start(&index.to_string(), &processes[index]));
    for process in &processes {
        logs(process, "member listens").await;
    }
    let status =
        |member: &str, flags: &str| format!("holdfast mvcc status --member {member} {flags}");
    machine.ok(&status(&keyed, "--key-file cluster.key"));
    machine.fails(&status(&keyed, ""), 9, "--key-file");
    machine.fails(
        &status(&keyless, "--key-file cluster.key"),
        9,
        "does not support TLS",
    );
    logs(&processes[1], "a client asked for TLS").await;
    machine.ok(&status(&shared, "--key-file data/cluster.key"));
    let variable = "export HOLDFAST_KEY_FILE=cluster.key";
    machine.ok(&format!("{variable}; {}", status(&keyed, "")));
    let exposed = "holdfast mvcc serve --data-dir exposed --listen 0.0.0.0:0";
    machine.fails(exposed, 2, "--key-file");
    machine.ok(&format!(
        "holdfast mvcc create-table app.t --member {shared}"
    ));
    machine.ok(&format!("holdfast mvcc put app.t k v --member {shared}"));
    machine.ok(&format!(
        "holdfast backup bank INTO ./backups --coordinator {listen}"
    ));

    let restore = "restore ./backups --local --database app --new-db-name copy --member";
    machine.fails(&format!("holdfast {restore} bank={keyed}"), 1, "--key-file");
    for (member, flags) in [
        (&keyed, "--key-file cluster.key"),
        (&keyless, ""),
        (&shared, ""),
    ] {
        machine.ok(&format!("holdfast {restore} bank={member} {flags}"));
        machine.ok(&format!(
            "holdfast mvcc get copy.t k --member {member} {flags}"
        ));
    }

    // A command without a cluster has no port, even while it waits for a member.
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let member = silent.local_addr().expect("an address");
    let waiting = machine.start("restore", &format!("{restore} bank={member}"));
    silent.set_nonblocking(true).expect("set");
    let _open = eventually("it connects", || async { silent.accept().ok() }).await;
    assert!(!machine::listens(&waiting));
    assert!(machine::listens(&processes[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfinished_handshakes_hold_no_job_up_and_are_ended() {
    let machine = Machine::new();
    let listen = address();
    let member = address();
    let node = machine.start(
        "node",
        &format!(
            "start --single --data-dir ./data --key-file ./cluster.key --listen {listen} \
             --mvcc bank=./bank@{member}"
        ),
    );
    logs(&node, "coordinator listens").await;
    // Nothing, a part of a record's header, and a hello whose rest never comes.
    let beginnings: [&[u8]; 3] = [b"", b"\x16\x03", b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc"];
    let mut sockets = Vec::new();
    for address in [&listen, &member] {
        for beginning in beginnings.iter().cycle().take(99) {
            let mut socket = TcpStream::connect(address).expect("a connection");
            socket.write_all(beginning).expect("written");
            sockets.push(socket);
        }
    }
    // One after the other, these would take a quarter of an hour to time out.
    machine.ok(&format!(
        "holdfast mvcc create-table app.t --member {member} --key-file cluster.key"
    ));
    let api = client(machine.key_net("cluster.key").await, &listen);
    machine.back_up(&api, "bank").await;
    for mut socket in sockets {
        socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
        socket.read_to_end(&mut Vec::new()).expect("it is ended");
    }
}
