//! The scripts that remove and purge the Debian package, on a tree in the test's directory.

use holdfast_test_ports::free_port;
use holdfast_tests::{
    Output, Process, STEP_TIMEOUT, ShopServer, assert_ends, holdfast_binary, list_files,
    wait_until, workspace_path,
};
use std::fs;
use std::net::TcpStream;

const STATE: &str = "var/lib/holdfast";

/// Lets a coordinator write its state, and stops it.
fn write_state(shop: &ShopServer) {
    let directory = &shop.directory;
    let listen = format!("127.0.0.1:{}", free_port());
    let state = directory.path(STATE);
    let words = [
        "start",
        "--single",
        "--listen",
        &listen,
        "--data-dir",
        &state,
    ];
    let mut process = Process::start("single", directory.root(), words.map(String::from).to_vec());
    wait_until("the coordinator has its state", || {
        directory.exists(&format!("{STATE}/identity.json")) && TcpStream::connect(&listen).is_ok()
    });
    process.terminate(STEP_TIMEOUT);
    // A process that is stopped while it writes a file leaves the draft.
    fs::write(format!("{state}/identity.json.draft"), "").expect("a file");
}

#[test]
fn a_purge_deletes_the_coordinators_state_and_keeps_backups() {
    let shop = ShopServer::new("CREATE TABLE orders AS SELECT 1 AS id");
    let directory = &shop.directory;
    let script =
        fs::read_to_string(workspace_path("packaging/debian/holdfast.postrm")).expect("the script");
    let script = script.replace("/var/", "var/").replace("/etc/", "etc/");
    assert!(
        !script.contains(" /var") && !script.contains(" /etc"),
        "{script}"
    );
    fs::write(directory.path("postrm"), script).expect("a file");

    shop.types(&format!("mkdir -p {STATE} var/backups/holdfast"))
        .assert_ok();
    write_state(&shop);
    let collections = ["var/backups/holdfast/shop", "var/lib/holdfast/shop"];
    for collection in collections {
        shop.types(&format!("holdfast backup $SERVER/shop INTO ./{collection}"))
            .assert_ok();
    }
    let backups = collections
        .map(|collection| list_files(directory.path(collection)))
        .concat();

    shop.types("sh postrm remove").assert_ok();
    assert!(directory.exists(&format!("{STATE}/raft.redb")));

    let purged = shop.types("sh postrm purge");
    for kept in [STATE, "var/backups/holdfast"] {
        assert_ends(&purged, 0, &format!("{kept} is kept"));
    }
    assert_eq!(list_files(directory.path("var")), backups);
}

/// The packaged service, which keeps a replication slot and a publication in `shop`.
struct Service {
    process: Process,
    listen: String,
    shop: ShopServer,
}

impl Service {
    fn start() -> Self {
        let shop = ShopServer::new("CREATE TABLE orders (id int PRIMARY KEY)");
        let directory = &shop.directory;
        let listen = format!("127.0.0.1:{}", free_port());
        shop.types("mkdir -p bin etc/holdfast var/backups/holdfast")
            .assert_ok();
        std::os::unix::fs::symlink(holdfast_binary(), directory.path("bin/holdfast"))
            .expect("a link");
        let script = read_below(&shop, "packaging/debian/holdfast.prerm");
        fs::write(directory.path("prerm"), script).expect("a file");
        let config = directory.path("etc/holdfast/holdfast.toml");
        let settings = read_below(&shop, "packaging/holdfast.toml");
        fs::write(&config, format!("{settings}listen = \"{listen}\" # ours\n")).expect("a file");
        let words = ["start", "--config", &config].map(String::from);
        let service = Self {
            process: Process::start("service", directory.root(), words.to_vec()),
            listen,
            shop,
        };
        service.wait_for_workers(1);
        service
            .call("source add shop --member only=$SERVER/postgres")
            .assert_ok();
        service
            .call("backup shop --into file://$PWD/var/backups/holdfast/shop --start-chain")
            .assert_ok();
        assert!(service.has_leftovers());
        service
    }

    fn call(&self, words: &str) -> Output {
        let line = format!("holdfast {words} --coordinator {}", self.listen);
        self.shop.types(&line)
    }

    fn wait_for_workers(&self, count: usize) {
        wait_until("the workers are connected", || {
            let status = self.call("status --json").stdout;
            status.matches("\"connected\": true").count() == count
        });
    }

    fn run_prerm(&self, arguments: &str) -> Output {
        let line = format!("PATH=$PWD/bin:$PATH sh prerm {arguments}");
        self.shop.types(&line)
    }

    fn has_leftovers(&self) -> bool {
        let query = "SELECT EXISTS (SELECT FROM pg_replication_slots) OR EXISTS (SELECT FROM pg_publication)";
        self.shop.sql(query).trim() == "t"
    }
}

/// Reads a file of the package, and moves the system's directories into the test's directory.
fn read_below(shop: &ShopServer, file: &str) -> String {
    let text = fs::read_to_string(workspace_path(file)).expect("the file");
    let mut text = text.replace("~root/", "/var/superuser/");
    for top in ["etc", "home", "run", "var"] {
        text = text.replace(&format!("/{top}/"), &format!("<root>/{top}/"));
    }
    text.replace("<root>", &shop.directory.root().to_string_lossy())
}

#[test]
fn a_removal_cleans_the_server_and_an_upgrade_does_not() {
    let service = Service::start();
    for arguments in ["upgrade 9.0.0", "remove in-favour holdfast-next 9.0.0"] {
        service.run_prerm(arguments).assert_ok();
        assert!(service.has_leftovers(), "{arguments}");
    }
    let collection = service.shop.directory.path("var/backups/holdfast/shop");
    let backups = list_files(&collection);

    let removed = service.run_prerm("remove");
    assert_ends(&removed, 0, "ending the protection");
    assert!(!removed.stdout.contains("may be left"), "{removed:?}");
    assert!(!service.has_leftovers());
    let kept = list_files(&collection);
    assert!(backups.iter().all(|file| kept.contains(file)));
}

#[test]
fn a_removal_names_the_state_that_a_user_keeps() {
    let service = Service::start();
    let directories =
        ["var/superuser", "home/deploy"].map(|home| format!("{home}/.local/state/holdfast"));
    for directory in &directories {
        fs::create_dir_all(service.shop.directory.path(directory)).expect("a directory");
    }

    let removed = service.run_prerm("remove");
    for directory in &directories {
        assert_ends(&removed, 0, &format!("{directory} is not touched"));
    }
    assert_ends(&removed, 0, "may be left");
}

#[test]
fn a_removal_leaves_a_cluster_of_several_processes_alone() {
    let service = Service::start();
    let key = service.shop.directory.path(&format!("{STATE}/cluster.key"));
    let words = [
        "start",
        "--role=worker",
        "--worker-id=elsewhere",
        "--join",
        &service.listen,
        "--key-file",
        &key,
    ];
    let root = service.shop.directory.root();
    let _worker = Process::start("worker", root, words.map(String::from).to_vec());
    service.wait_for_workers(2);

    assert_ends(&service.run_prerm("remove"), 0, "no protection was ended");
    assert!(service.has_leftovers());
}

#[test]
fn the_removal_of_a_stopped_service_prints_the_sql_of_the_guide() {
    let mut service = Service::start();
    service.process.terminate(STEP_TIMEOUT);
    let guide = fs::read_to_string(workspace_path("docs/guides/INSTALL.md")).expect("the guide");
    let (_, rest) = guide.split_once("```sql\n").expect("a block");
    let (sql, _) = rest.split_once("```").expect("its end");

    assert_ends(&service.run_prerm("remove"), 0, sql);
    assert!(service.has_leftovers());

    let shop = &service.shop;
    fs::write(shop.directory.path("drop.sql"), sql).expect("a file");
    shop.types("psql $SERVER/shop --set ON_ERROR_STOP=1 --file drop.sql")
        .assert_ok();
    assert!(!service.has_leftovers());
}
