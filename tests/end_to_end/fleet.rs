//! A fleet from one file, and its protection through changed passwords and lost processes.

mod cut_off_worker;
mod hundred_databases;
mod refresh;

use holdfast_postgres_testing::{Options, Server};
use holdfast_test_ports::free_port;
use holdfast_tests::{
    Output, Process, ShopServer, SmallDisk, TestDirectory, assert_ends, eventually,
    holdfast_binary, type_line, wait_for_sql, wait_until, within,
};
use std::time::Duration;

const DEFAULTS: &str = r#"
[stores.main]
uri = "$DIRECTORY/store"
[defaults]
into = "external://main/{name}"
password = { file = "secrets/{name}.password" }
passphrase = { command = "echo correct horse" }
prove = "never"
"#;

/// Secure coordinators and workers, each a process of its own.
struct Fleet {
    coordinators: Vec<Process>,
    workers: Vec<Process>,
    addresses: Vec<String>,
    directory: TestDirectory,
}

impl Fleet {
    fn start(coordinators: usize) -> Self {
        let mut fleet = Self {
            coordinators: Vec::new(),
            workers: Vec::new(),
            addresses: (0..coordinators)
                .map(|_| format!("127.0.0.1:{}", free_port()))
                .collect(),
            directory: TestDirectory::create(),
        };
        fleet
            .types_alone("mkdir secrets store && holdfast init --key-file key")
            .assert_ok();
        for (address, node) in fleet.addresses.iter().zip(1..) {
            let line = format!(
                "--role coordinator --node-id {node} --listen {address} --data-dir $DIRECTORY/node{node}"
            );
            let process = Process::start(
                &format!("coordinator{node}"),
                fleet.directory.root(),
                fleet.complete(&line),
            );
            fleet.coordinators.push(process);
        }
        fleet.wait_for_coordinators();
        fleet
    }

    fn wait_for_coordinators(&self) {
        for address in &self.addresses {
            wait_until("a coordinator listens", || {
                std::net::TcpStream::connect(address).is_ok()
            });
        }
    }

    fn expand(&self, text: &str) -> String {
        text.replace("$DIRECTORY", &self.directory.root().to_string_lossy())
    }

    /// Returns the arguments of a process with these roles.
    fn complete(&self, roles: &str) -> Vec<String> {
        let line = format!(
            "start {roles} --secure --key-file $DIRECTORY/key --external-io-allow-dir $DIRECTORY/store"
        );
        line.split(' ').map(|word| self.expand(word)).collect()
    }

    /// Starts a worker through a `launcher`, such as `unshare -m`.
    fn add_worker(&mut self, launcher: &str, region: &str) {
        let name = format!("worker{}", self.workers.len());
        let line = format!(
            "--role worker --worker-id {name} --work-dir $DIRECTORY/{name} --locality region={region} --join {}",
            self.addresses.join(",")
        );
        let mut words: Vec<String> = launcher.split_whitespace().map(str::to_owned).collect();
        words.push(holdfast_binary().to_string_lossy().into_owned());
        words.extend(self.complete(&line));
        self.workers.push(Process::start_binary(
            "env".as_ref(),
            &name,
            self.directory.root(),
            words,
        ));
    }

    /// The worker must have mounts of its own, from `unshare -m`.
    fn make_store_read_only(&self, worker: usize) {
        let pid = self.workers[worker].pid();
        self.types(&format!(
            "nsenter -m -t {pid} mount --bind -o ro $PWD/store $PWD/store"
        ))
        .assert_ok();
    }

    fn write(&self, file: &str, text: &str) {
        std::fs::write(self.directory.path(file), self.expand(text)).expect("a file is written");
    }

    fn types_alone(&self, line: &str) -> Output {
        type_line(self.directory.root(), line)
    }

    fn types(&self, line: &str) -> Output {
        let addresses = self.addresses.join(",");
        self.types_alone(&format!(
            "export HOLDFAST_COORDINATOR={addresses} HOLDFAST_KEY_FILE=key\n{line}"
        ))
    }

    fn apply(&self, entries: &str, options: &str) -> Output {
        self.write("fleet.toml", &format!("{DEFAULTS}{entries}"));
        self.types(&format!("holdfast apply fleet.toml {options}"))
    }

    fn set_password(&self, name: &str, server: &Server, password: &str) {
        server.psql(
            "postgres",
            &format!("ALTER ROLE backup PASSWORD '{password}'"),
        );
        self.write(&format!("secrets/{name}.password"), password);
    }

    /// Kills all processes, and starts them again without their files.
    fn replace_cluster(&mut self) {
        for process in self.coordinators.iter_mut().chain(&mut self.workers) {
            process.kill();
        }
        self.types_alone("rm -r node? key && holdfast init --key-file key")
            .assert_ok();
        for process in self.coordinators.iter_mut().chain(&mut self.workers) {
            process.restart();
        }
        self.wait_for_coordinators();
    }
}

fn start_server(options: Options) -> Server {
    let server = Server::start(options.hba(
        "local all all trust\nhost all,replication postgres 127.0.0.1/32 trust\nhost all,replication all 127.0.0.1/32 scram-sha-256",
    ));
    server.psql(
        "postgres",
        "CREATE ROLE backup LOGIN REPLICATION CREATEDB IN ROLE pg_read_all_data, pg_monitor",
    );
    server
}

/// Starts a fleet of one server. Returns that server's entry too.
fn start_shop() -> (Fleet, Server, String) {
    start_shop_through("")
}

fn start_shop_through(launcher: &str) -> (Fleet, Server, String) {
    let server = start_server(Options::default());
    server.psql("postgres", "CREATE DATABASE shop");
    server.psql("shop", "CREATE TABLE t (id serial PRIMARY KEY)");
    let mut fleet = Fleet::start(1);
    fleet.add_worker(launcher, "eu");
    fleet.set_password("shop", &server, "first");
    let entry = format!(
        "[servers.shop]\naddress = 'postgres://backup@127.0.0.1:{}/shop'\n",
        server.port()
    );
    (fleet, server, entry)
}

/// Commits a row, and waits until a slot has moved past it, which means that the collection has that row.
async fn store_commit(server: &Server) {
    let position = server.psql(
        "shop",
        "INSERT INTO t DEFAULT VALUES RETURNING pg_current_wal_insert_lsn()",
    );
    let is_stored = format!(
        "bool_or(confirmed_flush_lsn > '{position}') FROM pg_replication_slots WHERE NOT temporary"
    );
    wait_for_sql(server, "shop", &is_stored).await;
}

async fn wait_for_follower(fleet: &Fleet) {
    eventually("the log is followed", || async {
        fleet
            .types("holdfast job list")
            .stdout
            .contains("running, following")
            .then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_file_is_applied_whole_or_not_at_all_and_the_cluster_writes_it_back() {
    let (fleet, server, shop) = start_shop();
    fleet.write("secrets/plain.password", "first");
    let spare = format!(
        "[servers.spare]\naddress = 'postgres://postgres@127.0.0.1:{}'\npassword = false\nprotect = false\n\
         [servers.plain]\naddress = 'postgres://backup@127.0.0.1:{0}'\nprotect = false\n",
        server.port()
    );
    let others = format!(
        "{spare}[standbys.copy]\nof = 'shop'\non = 'spare'\nnew_db_name = 'copy'\n\
         [alarms.pager]\nkind = 'heartbeat'\nurl = {{ file = 'secrets/pager.url' }}\n\
         [users.on_call]\nroles = ['restorer on shop']\n"
    );
    fleet.write(
        "secrets/pager.url",
        &format!("http://127.0.0.1:{}/", free_port()),
    );
    let generated = (0..60).map(|number| format!("[servers.s{number}]\nnonsense = 1\n"));
    let refused = fleet.apply(&generated.collect::<Vec<_>>().concat(), "--init --yes");
    assert_ends(&refused, 2, "and 10 more mistakes");
    let misspelt = format!("{others}{}", shop.replace("/shop", "/shpo"));
    assert_ends(
        &fleet.apply(&misspelt, "--init --yes"),
        3,
        "fleet.toml:25: servers.shop: ",
    );
    let unsupported = format!("{shop}recovery_point = 'none'\noptions.alert_rows = 5\n{others}");
    assert_ends(
        &fleet.apply(&unsupported, "--yes"),
        1,
        "nothing was changed",
    );
    assert!(!fleet.types("holdfast fleet").stdout.contains('['));

    let first = format!("{shop}{others}");
    assert_ends(
        &fleet.apply(&first, ""),
        4,
        "+ role restorer on shop for on_call",
    );
    fleet.apply(&first, "--yes").assert_ok();
    assert_ends(&fleet.apply(&first, "--check --prune"), 0, "has all that");

    let second = format!(
        "{shop}keep = '30d'\ntime_zone = 'Europe/Berlin'\nprove = 'monthly'\nprove_into = 'spare'\nmax_rate_mib = 9\n\
         copy = {{ to = 'external://main/second', keep_yearly = 2 }}\noptions = {{ compact = false, exclude_tables = ['a', 'b'] }}\n{others}"
    );
    assert_ends(&fleet.apply(&second, "--check"), 8, "→ 30d");
    fleet.apply(&second, "--yes").assert_ok();
    fleet.apply(&second, "--check").assert_ok();
    fleet.write("secrets/shop.passphrase", "correct horse");
    fleet
        .types("holdfast fleet > written.toml && holdfast apply written.toml --check --prune")
        .assert_ok();
    assert_ends(
        &fleet.types("unset HOLDFAST_KEY_FILE; holdfast fleet"),
        9,
        "error",
    );
    fleet.apply(&first, "--yes").assert_ok();
    fleet.apply(&first, "--check").assert_ok();
    // The file no longer has a line for the retention.
    assert_ends(
        &fleet.types("holdfast schedule show shop"),
        0,
        "30d and 6 monthly",
    );

    let moved = format!("{shop}into = 'external://main/moved'\n");
    assert_ends(
        &fleet.apply(&format!("{moved}{others}"), "--yes"),
        4,
        "another collection",
    );

    server.psql("postgres", "CREATE DATABASE taken");
    server.psql("taken", "CREATE TABLE t (id int)");
    let in_the_way =
        format!("{first}[standbys.taken]\nof = 'shop'\non = 'spare'\nnew_db_name = 'taken'\n");
    assert_ends(
        &fleet.apply(&in_the_way, "--yes"),
        1,
        "standby taken on spare: ",
    );

    let add = "holdfast schedule add shop INTO external://main/yearly --label yearly --recurring @yearly --full-backup ALWAYS";
    fleet.types(add).assert_ok();
    assert_ends(&fleet.types(add), 0, "nothing was created");
    assert_ends(
        &fleet.types(&format!("{add} --keep 3d")),
        4,
        "keep: none → 3d",
    );
    assert_ends(
        &fleet.types("touch empty.toml; holdfast apply empty.toml --yes --prune"),
        2,
        "is empty",
    );
    assert_ends(&fleet.apply("", "--yes"), 0, "stay unless you add --prune");
    assert_ends(&fleet.apply("", "--yes --prune"), 0, "- server shop");
    assert_eq!(server.psql("shop", "TABLE pg_replication_slots"), "");
    fleet
        .types_alone("holdfast verify store/shop --passphrase-file secrets/shop.passphrase")
        .assert_ok();
}

#[tokio::test]
async fn the_log_goes_on_with_a_new_password_and_without_coordinators_and_a_new_cluster_takes_it_up()
 {
    let (mut fleet, server, shop) = start_shop();
    let shop = format!("{shop}recovery_point = '2s'\n");
    let kept_long = format!("{shop}keep = '2555d'\nkeep_yearly = 10\n");
    fleet.apply(&kept_long, "--init --yes").assert_ok();
    wait_for_follower(&fleet).await;
    store_commit(&server).await;

    let rotated = server.psql("shop", "SELECT now()");
    fleet.set_password("shop", &server, "second");
    assert_ends(&fleet.apply(&shop, "--yes"), 0, "password: another secret");
    let has_new_stream = format!("bool_and(backend_start > '{rotated}') FROM pg_stat_replication");
    wait_for_sql(&server, "shop", &has_new_stream).await;
    store_commit(&server).await;

    fleet.coordinators[0].kill();
    eventually("the leases end", || async {
        fleet.workers[0]
            .log()
            .contains("all tasks but the followers")
            .then_some(())
    })
    .await;
    server.psql(
        "shop",
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'backup'",
    );
    store_commit(&server).await;
    store_commit(&server).await;
    fleet.write("passphrase", "correct horse");
    let restore = format!(
        "holdfast restore store/shop --passphrase-file passphrase --as-of latest --to {}",
        server.dsn("back")
    );
    fleet.types_alone(&restore).assert_ok();
    assert_eq!(
        server.psql("back", "SELECT count(*) FROM t WHERE id <= 3"),
        "3"
    );

    fleet.replace_cluster();
    let in_gap = server.psql("shop", "SELECT now()");
    let other_key = format!("{shop}passphrase = {{ command = 'echo another one' }}");
    assert_ends(&fleet.apply(&other_key, "--init --yes"), 4, "does not open");
    assert_ends(&fleet.apply(&shop, "--init --yes"), 0, "takes up 1 chain");
    let schedule = fleet.types("holdfast schedule show shop");
    assert_ends(&schedule, 0, "2555d, 6 monthly and 10 yearly");
    wait_for_follower(&fleet).await;
    let add = "holdfast schedule add shop INTO external://main/shop --database shop --label second --keep 30d \
        --recurring @yearly --full-backup ALWAYS --ignore-existing-backups && holdfast schedule show second";
    wait_until("the new cluster records its retention", || {
        fleet
            .types_alone("ls store/shop/metadata/retention")
            .stdout
            .lines()
            .count()
            == 2
    });
    assert_ends(&fleet.types(add), 0, "30d, 6 monthly and 10 yearly");
    fleet.types("holdfast schedule remove second").assert_ok();
    let refused = fleet.types_alone(&format!(
        "holdfast restore store/shop --passphrase-file passphrase --as-of '{in_gap}' --to {}",
        server.dsn("gap")
    ));
    assert!(
        refused.stderr.contains("the log of the chain before"),
        "{}",
        refused.stderr
    );

    // Somebody changes the password, and forgets to apply it. Open connections would hide that for a minute.
    fleet.set_password("shop", &server, "third");
    server.psql(
        "shop",
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'backup'",
    );
    let is_refused = || {
        fleet
            .types("holdfast health")
            .stdout
            .contains("refuses the login")
    };
    wait_until("the changed password is reported", is_refused);
    fleet.apply(&shop, "--yes").assert_ok();
    wait_until("the warning has ended", || !is_refused());
}

#[tokio::test]
#[ignore = "long"]
async fn a_changed_password_is_reported_while_open_connections_still_work() {
    let (fleet, server, shop) = start_shop();
    fleet.apply(&shop, "--init --yes").assert_ok();
    wait_for_follower(&fleet).await;
    store_commit(&server).await;

    fleet.set_password("shop", &server, "second");
    within(Duration::from_secs(180), "the login fails", || async {
        store_commit(&server).await;
        let health = fleet.types("holdfast health").stdout;
        health
            .contains("refuses the login, so the next backup")
            .then_some(())
    })
    .await;
    fleet.apply(&shop, "--yes").assert_ok();
    let health = fleet.types("holdfast health").stdout;
    assert!(!health.contains("so the next backup"), "{health}");
}

#[tokio::test]
async fn the_slots_of_a_former_collection_go_once_the_new_one_has_a_chain() {
    let (fleet, server, shop) = start_shop();
    fleet.apply(&shop, "--init --yes").assert_ok();
    wait_for_follower(&fleet).await;
    let old_slot = server.psql(
        "shop",
        "SELECT slot_name FROM pg_replication_slots WHERE NOT temporary",
    );

    let moved = format!("{shop}into = 'external://main/moved'\n");
    fleet.apply(&moved, "--yes").assert_ok();
    let has_only_new_slots =
        format!("bool_and(slot_name <> '{old_slot}') FROM pg_replication_slots");
    wait_for_sql(&server, "shop", &has_only_new_slots).await;
    fleet.apply(&moved, "--check --prune").assert_ok();
}

#[tokio::test]
#[ignore = "long"]
async fn a_lost_former_server_does_not_keep_a_source_from_being_removed() {
    let (fleet, lost, shop) = start_shop();
    fleet.apply(&shop, "--init --yes").assert_ok();
    wait_for_follower(&fleet).await;
    lost.kill();
    let new = start_server(Options::default());
    new.psql("postgres", "CREATE DATABASE shop");
    let address = new.dsn("shop");
    let update = format!("holdfast source update shop {address} --clear-passwords");
    fleet.types(&update).assert_ok();

    fleet.types("holdfast unprotect shop --yes").assert_ok();
    assert_eq!(new.psql("shop", "TABLE pg_replication_slots"), "");
}

#[test]
fn a_frozen_coordinator_is_waited_for() {
    let fleet = Fleet::start(1);
    let pid = fleet.coordinators[0].pid();
    fleet
        .types(&format!(
            "kill -STOP {pid}; (sleep 10; kill -CONT {pid}) & holdfast init --secure"
        ))
        .assert_ok();
}

#[test]
fn an_expiry_makes_room_on_a_full_disk() {
    let Some([disk]) = SmallDisk::mount_all([2 << 20]) else {
        return;
    };
    let shop = ShopServer::new("CREATE TABLE t AS SELECT generate_series(1, 1000)");
    let collection = disk.path().join("c").display().to_string();
    for _ in 0..2 {
        shop.types(&format!("holdfast backup $SERVER/shop INTO {collection}"))
            .assert_ok();
    }
    shop.types(&format!("cat /dev/zero > {collection}.other"));
    shop.types(&format!(
        "holdfast backups expire {collection} --keep-fulls 1 --local"
    ))
    .assert_ok();
    shop.types(&format!(
        "echo room > {collection}.new && holdfast verify {collection}"
    ))
    .assert_ok();
}
