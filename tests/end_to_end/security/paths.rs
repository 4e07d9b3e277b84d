//! Requests name only allowed local paths.

use holdfast_client::ControlApi;
use holdfast_collection::{StoreOptions, StoreProvider, SystemStores};
use holdfast_env::{Env, PathPolicy};
use holdfast_keys::{KeyRing, KeyService};
use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{eventually, type_line};
use holdfast_types::Secret;
use object_store::ObjectStoreExt;
use std::fs;
use std::os::unix::fs::symlink;

use crate::security::certs::machine::{Machine, address, client};

#[tokio::test]
async fn links_and_encodings_do_not_lead_out_of_a_directory() {
    let root = tempfile::tempdir().expect("a directory");
    let at = |path: &str| format!("{}/{path}", root.path().display());
    for directory in ["allowed/shop", "private"] {
        fs::create_dir_all(at(directory)).expect(directory);
    }
    fs::write(at("private/file"), "secret").expect("a file");
    for link in ["allowed/link", "allowed/shop/link"] {
        symlink(at("private"), at(link)).expect(link);
    }
    let env = Env {
        paths: PathPolicy::new(vec![at("allowed")], Vec::new()),
        ..Env::system()
    };
    let options = StoreOptions {
        external_io_dir: Some(at("allowed")),
        ..StoreOptions::default()
    };
    let stores = SystemStores::with_options(&env, options);
    let open = |uri: &str| stores.open(&uri.parse()?);
    let opened_before = open(&format!("file://{}", at("private"))).expect("nothing is confined");
    env.paths.confine_while(|| true);

    for path in [
        "../private",
        "%2e%2e/private",
        "..%2fprivate",
        "link/new",
        "%6cink",
    ] {
        open(&format!("file://{}/{path}", at("allowed"))).expect_err(path);
    }
    for path in ["..%2fprivate", "link", "link/new"] {
        open(&format!("nodelocal://self/{path}")).expect_err(path);
    }
    let shop = open("nodelocal://self/shop").expect("it is allowed");
    shop.put(&"own".into(), "x".into()).await.expect("a write");
    shop.delete(&"own".into()).await.expect("a removal");
    for error in [
        shop.get(&"link/file".into()).await.err(),
        shop.put(&"link/new".into(), "x".into()).await.err(),
        shop.delete(&"link/file".into()).await.err(),
        shop.list_with_delimiter(Some(&"link".into())).await.err(),
        opened_before.get(&"file".into()).await.err(),
    ] {
        let error = error.expect("an error").to_string();
        assert!(error.contains("is outside the directories"), "{error}");
    }
    assert_eq!(fs::read_dir(at("private")).expect("a list").count(), 1);

    let vault = format!(
        "vault://127.0.0.1:{}/transit/key?VAULT_TOKEN=hvs.token&VAULT_CACERT={}",
        holdfast_test_ports::free_port(),
        at("allowed/missing.pem")
    );
    let ring = KeyRing::read(None, &[Secret::new(vault)], "").expect("a URI");
    let created = KeyService::new(env)
        .create("2026/11/23-190800.50", &ring)
        .await;
    let fault = created.expect_err("a directory for collections allows no files");
    assert!(fault.message.contains("is outside the files"), "{fault}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn coordinators_and_workers_use_only_their_allowed_paths() {
    let machine = Machine::new();
    let listen = address();
    let both = "--key-file ./cluster.key --external-io-dir ./shared";
    let _coordinator = machine.start(
        "coordinator",
        &format!(
            "start --role coordinator --data-dir ./data --listen {listen} {both} \
             --external-io-allow-dir ./coordinator-only"
        ),
    );
    let _worker = machine.start(
        "worker",
        &format!(
            "start --role worker --worker-id w1 --join {listen} --work-dir ./work {both} \
             --external-io-allow-file ./allowed"
        ),
    );
    let root = client(machine.key_net("cluster.key").await, &listen);
    let holdfast = format!("HOLDFAST_KEY_FILE=cluster.key HOLDFAST_COORDINATOR={listen} holdfast");
    machine.ok(&format!("{holdfast} init"));
    eventually("the worker connects", || async {
        root.cluster_status().await.ok()?.workers.pop()
    })
    .await;
    let server = Server::start_alike(Options::default());
    server.psql("postgres", "CREATE TABLE t AS SELECT 1 AS a");
    for source in ["allowed", "private"] {
        let dsn = server.dsn("postgres");
        let file = machine.path(&format!("{source}/ca.pem"));
        machine.ok(&format!(
            "{holdfast} source add {source} --member 'm={dsn}?sslrootcert={file}'"
        ));
    }
    let backup = |source: &str, into: &str| format!("{holdfast} backup {source} INTO {into}");
    machine.fails(&backup("allowed", "./new"), 4, "--external-io-allow-dir");
    machine.ok("test ! -e new");
    machine.fails(
        &format!("{holdfast} backups list ./anywhere"),
        4,
        "--external-io-allow-dir",
    );
    for (source, into, flag) in [
        ("allowed", "./coordinator-only", "--external-io-allow-dir"),
        ("private", "./shared/private", "--external-io-allow-file"),
    ] {
        let output = type_line(machine.path("").as_ref(), &backup(source, into));
        assert!(
            output.code != 0 && output.stderr.contains(flag),
            "{output:?}"
        );
    }
    machine.ok(&backup("allowed", "nodelocal://self/shop"));
}
