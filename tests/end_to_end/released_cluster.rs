//! Opens all that release 0.6.0 stores: `tests/compat/cluster-0.6.0.tar.gz`.
//!
//! That release wrote it as `holdfast start --single`, with keys of full strength, between two servers of
//! PostgreSQL 15. Every address leads through `/proc/self/cwd`, so the cluster works in any directory.
//!
//! | entry | is |
//! |---|---|
//! | `c` | the encrypted collection of the source `shop`, whose socket was in `old` |
//! | `cluster` | the coordinator's directory, after `kill -9` |
//! | `spare.sql` | `pg_dumpall` of the source `spare`, without the role `postgres` |
//!
//! Its history:
//!
//! 1. The operator `ann` is added, and the schedule `nightly`, with `--keep 2555d --keep-yearly 10`.
//! 2. A full has 100 `orders`, a line in the keyless table `notes`, and a large object.
//! 3. Incrementals have ten paid orders, and the new column `gift`. A restore test passes.
//! 4. A setting is set 10,000 times, so that the coordinator takes a snapshot. All that follows is only in its log.
//! 5. The standby `shop` is added on `spare`.
//! 6. 20 orders become gifts, and `notes` gets a second line. The point `gifts` follows.
//! 7. Transaction 740 deletes 50 orders. The point `accident` follows, and then the undo, as transaction 745.
//! 8. The standby is paused. Order 101 is inserted, and the point `last` follows. The viewer `bob` is added.
//! 9. A restore of `accident` as `resumed` is paused after it has created its tables.
//! 10. The server of `shop` is lost.

use holdfast_postgres_testing::{Options, Server, Version};
use holdfast_test_ports::free_port;
use holdfast_tests::{
    Process, ShopServer, TestDirectory, assert_ends, holdfast_binary, wait_until, workspace_path,
};

const CONTENTS: &str = "SELECT count(*), count(*) FILTER (WHERE state = 'paid'), count(gift),
    (SELECT count(*) FROM notes), encode(lo_get(7000), 'escape') FROM orders";
const NEWEST: &str = "101|10|20|2|invoice";
const AFTER_ACCIDENT: &str = "50|0|20|2|invoice";
const PAUSED_RESTORE: u64 = 1_886_568_702_779_054_047;

/// Unpacks the archive beside a fresh server, which becomes `spare`.
fn unpack() -> ShopServer {
    let spare = ShopServer {
        server: Server::start(Options::of(Version::V15)),
        directory: TestDirectory::create(),
    };
    let archive = workspace_path("tests/compat/cluster-0.6.0.tar.gz");
    let sockets = spare.server.directory();
    let line = format!(
        "tar --no-same-owner -xf '{}' && mkdir spare && ln -s '{}/.s.PGSQL.{}' spare/.s.PGSQL.5432 &&
         PGOPTIONS='-c default_transaction_read_only=off' psql -Xq -v ON_ERROR_STOP=1 -f spare.sql $SERVER/postgres &&
         umask 077 && echo 'correct horse battery staple' >key",
        archive.display(),
        sockets.display(),
        spare.server.port()
    );
    spare.types(&line).assert_ok();
    spare
}

fn check_collection(spare: &ShopServer) {
    let run = |line: &str| spare.types(&format!("holdfast {line} --passphrase-file key"));
    run("verify ./c").assert_ok();
    assert_ends(&run("changes ./c --since 2027-01-01"), 0, " 740 ");
    let report = "holdfast backups report ./c --since 2027-01-01 --until 2027-01-08";
    assert_ends(&spare.types(report), 0, "1 passed");
    for (point, expected) in [("gifts", "100|10|20|2|invoice"), ("latest", NEWEST)] {
        run(&format!("restore ./c --to $SERVER/{point} --as-of {point}")).assert_ok();
        assert_eq!(spare.server.psql(point, CONTENTS), expected, "{point}");
    }
}

#[test]
fn the_collection_the_standby_and_the_coordinator_of_the_last_release_go_on() {
    let spare = unpack();
    check_collection(&spare);

    let address = format!("127.0.0.1:{}", free_port());
    let start = format!(
        "cd '{}' && exec env -u HOLDFAST_SECURE '{}' start --single --data-dir cluster --listen {address} \
         --external-io-allow-dir elsewhere",
        spare.directory.root().display(),
        holdfast_binary().display()
    );
    let words = vec!["-c".to_owned(), start];
    let _cluster = Process::start_binary("sh".as_ref(), "cluster", spare.directory.root(), words);
    let run_as = |login: &str, line: &str| {
        spare.types(&format!(
            "export HOLDFAST_COORDINATOR={address} {login}\n{line}"
        ))
    };
    let run = |line: &str| {
        run_as(
            "HOLDFAST_KEY_FILE=cluster/cluster.key",
            &format!("holdfast {line}"),
        )
    };
    wait_until("the cluster answers", || run("status").code == 0);

    // It required no login. Now it does, and its jobs keep their directories.
    assert_ends(&run_as("", "holdfast status"), 9, "authentication");
    assert_ends(&run("schedule show nightly"), 0, "2555d and 10 yearly");
    run("cert show-ca >ca.crt").assert_ok();
    for (user, role) in [("ann", "operator"), ("bob", "viewer")] {
        let line = format!(
            "echo 'the password of {user}' | holdfast login {user} --ca-file ca.crt --password-file - && holdfast whoami"
        );
        let login = run_as(&format!("HOLDFAST_PROFILE={user}.json"), &line);
        assert_ends(&login, 0, role);
    }

    run(&format!("job resume {PAUSED_RESTORE}")).assert_ok();
    run(&format!("job watch {PAUSED_RESTORE}")).assert_ok();
    assert_eq!(spare.server.psql("resumed", CONTENTS), AFTER_ACCIDENT);

    // A standby that had to be built again would have other files.
    let file = "SELECT pg_relation_filenode('customers')";
    let before = spare.sql(file);
    run("standby promote shop --into-source spare").assert_ok();
    assert_eq!(spare.sql(file), before);
    assert_eq!(spare.sql(CONTENTS), NEWEST);
    let insert = "INSERT INTO orders (customer) VALUES (1) RETURNING id > 101";
    assert_eq!(spare.sql(insert), "t");
}
