//! What the network sees of a cluster for which nothing was set up but the key file.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::eventually;

use super::machine::{Machine, address, client, logs};
use crate::relay::Relay;

const ROW: &str = "canary-row-of-a-customer";
const PASSWORD: &str = "canary-password-of-a-source";

impl Relay {
    fn assert_only_tls(&self) {
        assert!(!self.saw(ROW) && !self.saw(PASSWORD));
        let streams = self.streams.lock();
        let used: Vec<_> = streams.iter().filter(|bytes| !bytes.is_empty()).collect();
        assert!(used.len() >= 2, "the traffic passed the relay");
        assert!(used.iter().all(|bytes| bytes.starts_with(b"\x16\x03")));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_capture_of_a_backup_has_no_row_and_no_password() {
    let machine = Machine::new();
    let key = "--key-file ./cluster.key";
    let relays = [Relay::start(address()).await, Relay::start(address()).await];
    let member = Relay::start(address()).await;
    let keyless = Relay::start(address()).await;
    let mut processes = Vec::new();
    for (node, relay) in (1..).zip(&relays) {
        let arguments = format!(
            "start --role coordinator --node-id {node} --data-dir ./c{node} {key} \
             --listen {} --advertise {}",
            relay.behind, relay.address
        );
        processes.push(machine.start(&format!("c{node}"), &arguments));
    }
    for (name, relay, key) in [("member", &member, key), ("keyless", &keyless, "")] {
        let arguments = format!(
            "mvcc serve --data-dir ./{name} --listen {} {key}",
            relay.behind
        );
        let process = machine.start(name, &arguments);
        logs(&process, "listens").await;
        processes.push(process);
        let flags = format!("--member {} {key}", relay.address);
        machine.ok(&format!("holdfast mvcc create-table app.t {flags}"));
        machine.ok(&format!("holdfast mvcc put app.t {ROW} {ROW} {flags}"));
    }
    assert!(keyless.saw(ROW), "without TLS, a relay sees rows");
    for process in &processes {
        logs(process, "listens").await;
    }

    let api = client(machine.key_net("cluster.key").await, &relays[0].address);
    let members = (1..).zip(&relays).map(|(node, relay)| v1::MemberAddress {
        node,
        address: relay.address.clone(),
    });
    let init = v1::InitClusterRequest {
        members: members.collect(),
        ..v1::InitClusterRequest::default()
    };
    api.init_cluster(init).await.expect("a cluster");
    let join = &relays[1].address;
    let worker = format!("start --role worker --worker-id w --join {join} --work-dir ./w {key}");
    processes.push(machine.start("worker", &worker));
    eventually("the worker connects", || async {
        api.cluster_status().await.ok()?.workers.pop()
    })
    .await;

    let hba = "local all all trust\nhost all backup 127.0.0.1/32 scram-sha-256\n\
               host all all 127.0.0.1/32 trust";
    let server = Server::start(Options::default().hba(hba));
    let setup = format!(
        "CREATE ROLE backup LOGIN SUPERUSER PASSWORD '{PASSWORD}'; \
         CREATE TABLE t AS SELECT '{ROW}'::text AS name"
    );
    server.psql("postgres", &setup);
    let dsn = server.dsn_as("backup", "postgres");
    for (kind, address, password) in [("mvcc", &member.address, ""), ("postgres", &dsn, PASSWORD)] {
        let request = v1::RegisterSourceRequest {
            name: kind.to_owned(),
            kind: kind.to_owned(),
            members: vec![v1::Member {
                name: "only".to_owned(),
                address: address.clone(),
                password: password.to_owned(),
                ..v1::Member::default()
            }],
        };
        api.register_source(request).await.expect("a source");
        let job = machine.back_up(&api, kind).await;
        assert!(job.bytes_written > 0, "{job:?}");
    }
    for relay in relays.iter().chain([&member]) {
        relay.assert_only_tls();
    }
}
