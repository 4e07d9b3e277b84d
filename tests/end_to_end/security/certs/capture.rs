//! What the network sees of a cluster for which nothing was set up but the key file.

use holdfast_client::{ControlApi, v1};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::eventually;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use super::machine::{Machine, address, client, logs};

const ROW: &str = "canary-row-of-a-customer";
const PASSWORD: &str = "canary-password-of-a-source";

/// The bytes of each direction of each connection.
type Streams = Arc<Mutex<Vec<Vec<u8>>>>;

/// A relay in front of a server, which records all that passes.
struct Relay {
    address: String,
    /// Where the server listens.
    behind: String,
    streams: Streams,
}

impl Relay {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let relay = Self {
            address: listener.local_addr().expect("an address").to_string(),
            behind: address(),
            streams: Streams::default(),
        };
        let behind = relay.behind.clone();
        let streams = Arc::clone(&relay.streams);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(&behind).await else {
                    continue;
                };
                let client = client.into_split();
                let server = server.into_split();
                tokio::spawn(record(client.0, server.1, Arc::clone(&streams)));
                tokio::spawn(record(server.0, client.1, Arc::clone(&streams)));
            }
        });
        relay
    }

    fn saw(&self, text: &str) -> bool {
        let streams = self.streams.lock();
        (streams.iter()).any(|bytes| memchr::memmem::find(bytes, text.as_bytes()).is_some())
    }

    fn assert_only_tls(&self) {
        assert!(!self.saw(ROW) && !self.saw(PASSWORD));
        let streams = self.streams.lock();
        let used: Vec<_> = streams.iter().filter(|bytes| !bytes.is_empty()).collect();
        assert!(used.len() >= 2, "the traffic passed the relay");
        assert!(used.iter().all(|bytes| bytes.starts_with(b"\x16\x03")));
    }
}

async fn record(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, streams: Streams) {
    let index = {
        let mut streams = streams.lock();
        streams.push(Vec::new());
        streams.len() - 1
    };
    let mut buffer = vec![0; 16 << 10];
    while let Ok(length @ 1..) = from.read(&mut buffer).await {
        streams.lock()[index].extend(&buffer[..length]);
        if to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_capture_of_a_backup_has_no_row_and_no_password() {
    let machine = Machine::new();
    let key = "--key-file ./cluster.key";
    let relays = [Relay::start().await, Relay::start().await];
    let member = Relay::start().await;
    let keyless = Relay::start().await;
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
