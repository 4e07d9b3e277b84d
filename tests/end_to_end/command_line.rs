//! The command line from a user's view: results on stdout, errors that name the object and the
//! remedy, and exit codes.

use holdfast_test_ports::free_port;
use holdfast_tests::{
    Accounts, Cluster, Output, Process, SMALL, STEP_TIMEOUT, eventually, find_files, run,
};
use std::time::Duration;

/// Runs the binary's commands against one cluster.
struct Cli {
    coordinator: String,
}

impl Cli {
    fn of(cluster: &Cluster) -> Self {
        Self {
            coordinator: cluster.coordinator_addresses().join(","),
        }
    }

    fn run(&self, line: &str) -> Output {
        let mut arguments = vec!["--coordinator", &self.coordinator];
        arguments.extend(line.split_whitespace());
        run(&arguments)
    }

    fn succeeds(&self, line: &str) -> Output {
        let output = self.run(line);
        assert_eq!(output.code, 0, "{line}: {}", output.stderr);
        output
    }

    /// Asserts that a command fails with this exit code, and that its message contains these words.
    fn fails(&self, line: &str, code: i32, words: &[&str]) {
        let output = self.run(line);
        assert_eq!(
            output.code, code,
            "{line}: {}{}",
            output.stdout, output.stderr
        );
        for word in words {
            assert!(
                output.stderr.contains(word),
                "{line}: \"{word}\" is not in: {}",
                output.stderr
            );
        }
        // A followed job prints its own lines before the error.
        assert!(
            output
                .stderr
                .lines()
                .any(|line| line.starts_with("error: ")),
            "{line}: {}",
            output.stderr
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_input_is_named_and_changes_nothing() {
    let cluster = Cluster::start(SMALL).await;
    Accounts::create(cluster.member_addresses(), "bank", 200, 100).await;
    let cli = Cli::of(&cluster);
    let into = cluster.collection();

    cli.fails("job show 4711", 3, &["4711"]);
    cli.fails("job pause 4711", 3, &["4711"]);
    cli.fails(&format!("backup nowhere --into {into}"), 3, &["nowhere"]);
    cli.fails(
        &format!("backup bank --into {into} --table bank.nothing"),
        3,
        &["no table bank.nothing", "hint: "],
    );
    cli.fails(
        "backup bank --into gopher://x/y",
        1,
        &["gopher", "file:///"],
    );
    cli.fails(
        &format!("backup bank --into {into} --append"),
        3,
        &["there is no finished full backup", &into],
    );
    cli.fails(
        &format!("backup bank --into {into} --as-of 2999-01-01T00:00:00Z"),
        2,
        &["future"],
    );
    cli.fails(
        &format!("restore --from {into} --as-of 22.12.2026"),
        2,
        &["--as-of", "write 2026-12-22"],
    );
    cli.fails(
        &format!("backups expire {into} --older-than 12m"),
        2,
        &["--older-than", "12min", "365d"],
    );
    cli.fails(&format!("backups show {into}"), 3, &[&into]);
    cli.fails(&format!("restore --from {into}"), 3, &[&into]);
    cli.fails(&format!("verify --from {into}"), 3, &[&into]);

    let full = cli
        .succeeds(&format!("--json backup bank --into {into}"))
        .json();
    let end = full["as_of"].as_str().expect("an end").to_owned();
    // The same end time maps to the same directory.
    cli.fails(
        &format!("backup bank --into {into} --as-of {end}"),
        4,
        &["is taken by another full backup"],
    );
    cli.fails(
        &format!("backup bank --into {into} --append --as-of {end}"),
        4,
        &["not after the end of the chain"],
    );
    // One time is before the full, which has no history. The other is after the last layer.
    for (time, reason) in [
        ("2020-01-01T00:00:00Z", "precedes the oldest backup"),
        ("2999-01-01T00:00:00Z", "no backup covers that time"),
    ] {
        cli.fails(
            &format!("restore --from {into} --database bank --new-db-name x --as-of {time}"),
            4,
            &["cannot restore as of", reason],
        );
    }
    cli.fails(
        &format!("restore --from {into} --database bank"),
        1,
        &["database \"bank\" already exists", "hint: "],
    );
    cli.fails(
        &format!("restore --from {into} --database vault --new-db-name x"),
        3,
        &["vault"],
    );
    cli.fails(
        &format!("restore --from {into} --table bank.accounts --into-db nowhere"),
        1,
        &["there is no database \"nowhere\" to restore table \"accounts\" into"],
    );
    cli.fails("source add bank --member m0=127.0.0.1:1", 4, &["bank"]);
    cli.fails("source remove nowhere", 3, &["nowhere"]);
    cli.fails("setting set no_such_setting 1", 3, &["no_such_setting"]);
    cli.fails("setting set lease_ttl_ms 1", 2, &["lease_ttl_ms", "500"]);
    cli.succeeds("setting set max_jobs 765");
    assert!(cli.succeeds("setting list").stdout.contains("765"));
    cli.fails("init", 4, &["already"]);

    // For a time inside an incremental without history, the error names the nearest restorable
    // times.
    tokio::time::sleep(Duration::from_millis(1200)).await;
    cli.succeeds(&format!("backup bank --into {into} --append"));
    let wall = end
        .split('.')
        .next()
        .expect("micros")
        .parse::<u64>()
        .expect("micros");
    cli.fails(
        &format!(
            "restore --from {into} --database bank --new-db-name x --as-of {}.0000000000",
            wall + 500_000
        ),
        4,
        &["cannot restore as of", "revision_history"],
    );
    let jobs = cli.succeeds("--json job list --all").json();
    assert!(jobs.to_string().contains("succeeded"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_outlives_its_cluster() {
    let mut cluster = Cluster::start(SMALL).await;
    let accounts = Accounts::create(cluster.member_addresses(), "bank", 2_000, 200).await;
    let cli = Cli::of(&cluster);
    let into = cluster.collection();
    let full = cli
        .succeeds(&format!("--json backup bank --into {into}"))
        .json();
    let end = full["as_of"].as_str().expect("an end").to_owned();
    for process in cluster.workers.iter_mut().chain(&mut cluster.coordinators) {
        process.kill();
    }

    let list = run(&["--json", "backups", "list", &into, "--local"]);
    assert_eq!(list.code, 0, "{}", list.stderr);
    let show = run(&[
        "--json",
        "backups",
        "show",
        &into,
        "--local",
        "--check-files",
    ]);
    assert_eq!(show.code, 0, "{}", show.stderr);
    let verify = run(&["verify", "--local", "--from", &into]);
    assert_eq!(verify.code, 0, "{}", verify.stderr);
    let member = format!("m0={}@zone=z0", cluster.member_addresses()[0]);
    let restore = run(&[
        "restore",
        "--local",
        "--from",
        &into,
        "--member",
        &member,
        "--database",
        "bank",
        "--new-db-name",
        "copy",
    ]);
    assert_eq!(restore.code, 0, "{}", restore.stderr);
    accounts.assert_restored("copy", &end).await;

    // A damaged object is detected, reported and never served.
    let object = find_files(cluster.directory().join("backups"), ".hfs").remove(0);
    let mut bytes = std::fs::read(&object).expect("readable");
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&object, bytes).expect("writable");
    let name = object
        .file_name()
        .expect("a name")
        .to_string_lossy()
        .into_owned();
    let verify = run(&["verify", "--local", "--from", &into]);
    assert_eq!(verify.code, 6, "{}", verify.stderr);
    assert!(verify.stderr.contains(&name), "{}", verify.stderr);
    let count = "1 damaged object: ";
    assert!(verify.stderr.contains(count), "{}", verify.stderr);
    let restore = run(&[
        "restore",
        "--local",
        "--from",
        &into,
        "--member",
        &member,
        "--database",
        "bank",
        "--new-db-name",
        "damaged",
    ]);
    assert_eq!(restore.code, 6, "{}", restore.stderr);
    assert!(restore.stderr.contains(&name), "{}", restore.stderr);

    // A missing object is found both by reading and by listing.
    std::fs::remove_file(&object).expect("removed");
    let line = ["verify", "--local", "--from", &into];
    for verify in [run(&line), run(&[&line[..], &["--check-files"]].concat())] {
        assert_eq!(verify.code, 6, "{}", verify.stderr);
        assert!(verify.stderr.contains(&name), "{}", verify.stderr);
        assert!(verify.stderr.contains(count), "{}", verify.stderr);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_with_a_duplicate_id_and_a_stranger_are_sent_away() {
    let cluster = Cluster::start(SMALL).await;
    let key = cluster
        .directory()
        .join("cluster.key")
        .to_string_lossy()
        .into_owned();
    let join = cluster.coordinator_addresses().join(",");
    let worker = |name: &str| {
        [
            "start",
            "--role",
            "worker",
            "--worker-id",
            name,
            "--join",
            &join,
            "--key-file",
            &key,
        ]
        .map(ToOwned::to_owned)
        .to_vec()
    };
    let mut twin = Process::start("twin", cluster.directory(), worker("w0-0"));
    assert_ne!(twin.wait(STEP_TIMEOUT), 0);
    assert!(twin.log().contains("w0-0"), "{}", twin.log_tail());

    // A coordinator of another cluster is not added.
    let address = format!("127.0.0.1:{}", free_port());
    let data = cluster
        .directory()
        .join("stranger")
        .to_string_lossy()
        .into_owned();
    let arguments = [
        "start",
        "--role",
        "coordinator",
        "--node-id",
        "9",
        "--listen",
        &address,
        "--data-dir",
        &data,
        "--key-file",
        &key,
    ];
    let _stranger = Process::start(
        "stranger",
        cluster.directory(),
        arguments.map(ToOwned::to_owned).to_vec(),
    );
    eventually("the stranger is initialised", || async {
        (run(&["--coordinator", &address, "init"]).code == 0).then_some(())
    })
    .await;
    let cli = Cli::of(&cluster);
    cli.fails(&format!("member add 9={address}"), 4, &["cluster"]);
}
