//! Chains of backups, whose state is kept between commands.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::{TestDirectory, backup_line, content, left_behind, run, server_with_bank};

#[test]
fn a_chain_without_a_cluster() {
    let (server, bank) = server_with_bank(1);
    let place = TestDirectory::create();
    let dsn = server.dsn(&bank);
    let into = place.collection();
    let state = place.path("state");
    let backup = backup_line(&dsn, &into, &state, &[]);
    run(&[&backup[..], &["--start-chain"]].concat()).assert_ok();
    assert!(!left_behind(&server, &bank).is_empty(), "the log is held");
    server.psql(
        &bank,
        "UPDATE pgbench_accounts SET abalance = 7 WHERE aid % 3 = 0",
    );
    run(&[&backup[..], &["--append"]].concat()).assert_ok();
    server.psql(&bank, "DELETE FROM pgbench_accounts WHERE aid % 5 = 0");
    run(&[&backup[..], &["--append", "--revision-history"]].concat()).assert_ok();
    let other = Server::start(Options::default());
    run(&["restore", "FROM", &into, "--to", &other.dsn("postgres")]).assert_ok();
    assert_eq!(content(&other, &bank), content(&server, &bank));
}

/// Without a snapshot, each command would replay the raft log of all earlier ones.
#[test]
#[ignore = "long: 1 min"]
fn a_long_chain_goes_on_from_a_snapshot_of_its_state() {
    let server = Server::start(Options::default());
    let shop = server.create_database("shop");
    // Each layer adds the names of all tables to the log.
    server.psql(
        &shop,
        "CREATE TABLE orders (id serial PRIMARY KEY);
         DO $$ BEGIN FOR i IN 1..1000 LOOP EXECUTE format('CREATE TABLE %I (id int)', rpad(i::text, 63, 't')); END LOOP; END $$",
    );
    let place = TestDirectory::create();
    let dsn = server.dsn(&shop);
    let into = place.collection();
    let state = place.path("state");
    run(&backup_line(&dsn, &into, &state, &["--start-chain"])).assert_ok();
    let append = || {
        server.psql(&shop, "INSERT INTO orders DEFAULT VALUES");
        run(&backup_line(&dsn, &into, &state, &["--append"])).assert_ok();
    };
    let has_snapshot = || {
        let files = std::fs::read_dir(place.path("state/coordinator")).expect("the state");
        let mut names = files.map(|file| file.expect("a file").file_name());
        names.any(|name| name.to_string_lossy().starts_with("snapshot-"))
    };
    for layers in (1..).take_while(|_| !has_snapshot()) {
        assert!(layers < 20, "no snapshot after {layers} layers");
        append();
    }
    // A command may end before its snapshot is complete. The next one then takes it again.
    append();
    append();
    run(&["restore", "FROM", &into, "--to", &server.dsn("copy")]).assert_ok();
    let orders = "SELECT id FROM orders ORDER BY id";
    assert_eq!(server.psql("copy", orders), server.psql(&shop, orders));
}

#[test]
fn a_chain_that_cannot_be_started_is_told() {
    let server = Server::start(Options::default().set("wal_level", "replica"));
    let bank = server.create_database("bank");
    server.psql(&bank, "CREATE TABLE t (id int PRIMARY KEY)");
    let place = TestDirectory::create();
    let dsn = server.dsn(&bank);
    let into = place.collection();
    let state = place.path("state");
    let line = backup_line(&dsn, &into, &state, &["--start-chain"]);
    let output = run(&line);
    output.assert_ok();
    assert!(
        output.stderr.contains("no chain was started"),
        "{}",
        output.stderr
    );
    assert!(!place.exists("state"), "nothing is left to do");
}
