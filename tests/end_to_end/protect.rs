//! The cluster of one process that `holdfast protect` starts.

mod bill;
mod changes;
mod full_disk;
mod life;
mod lost_disk;
mod lost_objects;
mod machine;
mod moved;
mod names;
mod service;
mod sizing;
mod vanished_standby;

use holdfast_postgres_testing::{Options, Server};
use holdfast_store_testing::Seaweed;
use holdfast_test_ports::free_port;
use holdfast_tests::{Process, TestDirectory, eventually, type_line};

pub(crate) use machine::Machine;

/// Stops the background process when it is dropped.
struct Background<'a>(&'a TestDirectory);

impl Drop for Background<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = std::fs::read_to_string(self.0.path("one/holdfast.log"));
            eprintln!("the cluster's log:\n{}", log.unwrap_or_default());
        }
        let running = "grep -sqv '^[0-9]* ([^)]*) Z' /proc/$(cat one/holdfast.pid)/task/*/stat";
        let _ = type_line(
            self.0.root(),
            &format!("kill $(cat one/holdfast.pid) && while {running}; do sleep 0.1; done"),
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_moves_to_another_address_and_grows_to_three_without_losing_anything() {
    let server = Server::start(Options::default());
    let place = TestDirectory::create();
    let weed = Seaweed::shared();
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql(
        "shop",
        "CREATE TABLE orders (id int PRIMARY KEY); CREATE TABLE keyless (n int)",
    );
    let [first, console, moved, second, third] =
        [(); 5].map(|()| format!("127.0.0.1:{}", free_port()));
    let background = Background(&place);
    let line = format!(
        "holdfast protect {} INTO '{}' --data-dir one --listen {first} --http-addr {console}",
        server.dsn("shop"),
        weed.uri(&weed.bucket(), "")
    );
    let unasked = type_line(place.root(), &line);
    assert!(
        unasked.code == 4 && unasked.stderr.contains("public.keyless") && !place.exists("one"),
        "{unasked:?}"
    );
    for expected in ["What it costs the server", "nothing was changed"] {
        let done = type_line(place.root(), &format!("{line} --yes"));
        assert!(
            done.code == 0
                && done.stderr.contains(expected)
                && !done.stderr.contains(weed.secret()),
            "{done:?}"
        );
    }
    drop(background);

    type_line(
        place.root(),
        &format!("sed -i 's/^single = true/node-id = 1/; s/{first}/{moved}/' one/holdfast.toml"),
    )
    .assert_ok();
    let start = |name: &str, options: String| {
        Process::start(
            name,
            place.root(),
            format!("start {options}")
                .split(' ')
                .map(Into::into)
                .collect(),
        )
    };
    let mut one = start(
        "one",
        format!("--config {}", place.path("one/holdfast.toml")),
    );
    let key = place.path("one/cluster.key");
    let command = |at: &str, line: &str| {
        type_line(
            place.root(),
            &format!("holdfast {line} --coordinator {at} --key-file {key}"),
        )
    };
    let mut others = Vec::new();
    for (node, address) in [(2, &second), (3, &third)] {
        let directory = place.path(&format!("node{node}"));
        others.push(start(&format!("node{node}"), format!("--secure --node-id {node} --listen {address} --data-dir {directory} --key-file {key}")));
        eventually("it is added", || async {
            (command(&moved, &format!("member add {node}={address}")).code == 0).then_some(())
        })
        .await;
    }
    let members = command(&second, "member list").stdout;
    assert!(
        members.contains(&moved) && !members.contains(&first),
        "{members}"
    );
    one.kill();
    server.psql("shop", "INSERT INTO orders VALUES (7)");
    let query = format!(
        "query shop --as-of latest --server {} --format csv 'TABLE orders'",
        server.dsn("postgres")
    );
    eventually("the others follow the log", || async {
        (command(&format!("{second},{third}"), &query).stdout == "id\n7\n").then_some(())
    })
    .await;
}
