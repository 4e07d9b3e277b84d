//! Opens all that each release stores: `tests/compat/cluster-RELEASE.tar.gz`.
//!
//! Each release wrote its archive as `holdfast start --single`, with keys of full strength, between two servers of
//! PostgreSQL 15. Every address leads through `/proc/self/cwd`, so the cluster works in any directory.
//!
//! | entry | is |
//! |---|---|
//! | `c` | the encrypted collection of the source `shop`, whose socket was in `old` |
//! | `cluster` | the coordinator's directory, after `kill -9` |
//! | `spare.sql` | `pg_dumpall` of the source `spare`, without the role `postgres` |
//!
//! Their history, as far as a release has the feature:
//!
//! 1. The operator `ann` is added, and the schedule `nightly`, with `--keep 2555d` and a recovery point.
//! 2. A full has 100 `orders`, a line in the keyless table `notes`, and a large object.
//! 3. Incrementals have ten paid orders, and the new column `gift`. A restore test passes.
//! 4. A setting is set 10,000 times, so that the coordinator takes a snapshot. All that follows is only in its log.
//! 5. The standby `shop` is added on `spare`.
//! 6. 20 orders become gifts, and `notes` gets a second line. The point `gifts` follows.
//! 7. A transaction deletes 50 orders. In 0.6.0, the point `accident` follows. The deletion is undone.
//! 8. The standby is paused. Order 101 is inserted, and the point `last` or an incremental follows. The viewer `bob`
//!    is added.
//! 9. A restore of `accident`, or else of the newest state, is paused after it has created the tables of `resumed`.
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

/// The first releases with some features, by their second number.
const ROLES: u8 = 2;
const POINTS_AND_UNDO: u8 = 3;
const STANDBYS: u8 = 4;

/// Unpacks an archive beside a fresh server, which becomes `spare`.
fn unpack(release: u8) -> ShopServer {
    let spare = ShopServer {
        server: Server::start(Options::of(Version::V15)),
        directory: TestDirectory::create(),
    };
    let archive = workspace_path(&format!("tests/compat/cluster-0.{release}.0.tar.gz"));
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

fn check_collection(spare: &ShopServer, release: u8) {
    let run = |line: &str| spare.types(&format!("holdfast {line} --passphrase-file key"));
    run("verify ./c").assert_ok();
    run("restore ./c --to $SERVER/newest").assert_ok();
    assert_eq!(spare.server.psql("newest", CONTENTS), NEWEST);
    if release >= POINTS_AND_UNDO {
        assert_ends(
            &run("changes ./c --since 2027-01-01 --kind delete"),
            0,
            " 50 ",
        );
        run("restore ./c --to $SERVER/gifts --as-of gifts").assert_ok();
        assert_eq!(spare.server.psql("gifts", CONTENTS), "100|10|20|2|invoice");
    }
}

/// `resumed` is what the paused restore must give.
fn check_release(release: u8, paused_restore: u64, resumed: &str) -> ShopServer {
    let spare = unpack(release);
    check_collection(&spare, release);

    let address = format!("127.0.0.1:{}", free_port());
    // Only the upgrade from the first release asks to allow the paths in use.
    let allowed = if release == 1 { "c" } else { "elsewhere" };
    let start = format!(
        "cd '{}' && exec env -u HOLDFAST_SECURE '{}' start --single --data-dir cluster --listen {address} \
         --external-io-allow-dir {allowed}",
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
    let keep = if release == 6 {
        "2555d and 10 yearly"
    } else {
        "2555d"
    };
    assert_ends(&run("schedule show nightly"), 0, keep);
    run("cert show-ca >ca.crt").assert_ok();
    for (user, role) in [("ann", "operator"), ("bob", "viewer")] {
        let role = if release >= ROLES { role } else { "none" };
        let line = format!(
            "echo 'the password of {user}' | holdfast login {user} --ca-file ca.crt --password-file - && holdfast whoami"
        );
        let login = run_as(&format!("HOLDFAST_PROFILE={user}.json"), &line);
        assert_ends(&login, 0, role);
    }

    run(&format!("job resume {paused_restore}")).assert_ok();
    run(&format!("job watch {paused_restore}")).assert_ok();
    assert_eq!(spare.server.psql("resumed", CONTENTS), resumed);
    if release < STANDBYS {
        return spare;
    }

    // A standby that had to be built again would have other files.
    let file = "SELECT pg_relation_filenode('customers')";
    let before = spare.sql(file);
    run("standby promote shop --into-source spare").assert_ok();
    assert_eq!(spare.sql(file), before);
    assert_eq!(spare.sql(CONTENTS), NEWEST);
    let insert = "INSERT INTO orders (customer) VALUES (1) RETURNING id > 101";
    assert_eq!(spare.sql(insert), "t");
    spare
}

#[test]
fn all_that_release_0_1_stored_goes_on() {
    check_release(1, 1_886_856_156_167_540_736, NEWEST);
}

#[test]
fn all_that_release_0_2_stored_goes_on() {
    check_release(2, 1_886_856_201_242_677_248, NEWEST);
}

#[test]
fn all_that_release_0_3_stored_goes_on() {
    check_release(3, 1_886_856_642_099_679_232, NEWEST);
}

#[test]
fn all_that_release_0_4_stored_goes_on() {
    check_release(4, 1_886_856_654_144_679_959, NEWEST);
}

#[test]
fn all_that_release_0_5_stored_goes_on() {
    check_release(5, 1_886_856_654_236_457_725, NEWEST);
}

#[test]
fn all_that_release_0_6_stored_goes_on() {
    let spare = check_release(6, 1_886_568_702_779_054_047, AFTER_ACCIDENT);
    let report = "holdfast backups report ./c --since 2027-01-01 --until 2027-01-08";
    assert_ends(&spare.types(report), 0, "1 passed");
}
