//! Runs `holdfast bench postgres` on very little data. Checks that the measurements in
//! `docs/reference/BENCHMARKS.md` can be repeated and leave nothing on the server.

use holdfast_postgres_testing::{Options, Server};
use holdfast_tests::run;
use serde_json::Value;

/// A query for the objects that the benchmark may have left on a server.
const LEFT: &str = "SELECT concat_ws(' ', (SELECT string_agg(datname, ',') FROM pg_database WHERE datname LIKE 'holdfast%'), \
    (SELECT string_agg(slot_name, ',') FROM pg_replication_slots))";

#[test]
#[ignore = "long"]
fn everything_is_measured_and_nothing_is_left() {
    let server = Server::start(Options::default());
    let to = server.dsn("postgres");
    let line = ["bench", "postgres", "--server", &to, "--json"];
    let little = ["--size-mib", "2", "--rounds", "1", "--small-tables", "30"];
    let output = run(&[&line[..], &little].concat());
    assert_eq!(output.code, 0, "{}", output.stderr);
    let view: Value = serde_json::from_str(&output.stdout).expect("JSON");
    let is_near = |bytes: u64| bytes.abs_diff(2 << 20) < 400_000;
    assert!(view["data_bytes"].as_u64().is_some_and(is_near), "{view}");
    assert_eq!(view["machine"]["server_is_here"], true);
    let figures = view["figures"].as_array().expect("figures");
    let of = |name: &str| {
        let mut all = figures.iter();
        let is_match = |figure: &&Value| {
            figure["name"]
                .as_str()
                .is_some_and(|text| text.contains(name))
        };
        all.find(is_match)
            .unwrap_or_else(|| panic!("no {name}: {view}"))
    };
    for name in [
        "COPY TO",
        "holdfast backup",
        "-Z0",
        "-Z1",
        "COPY FROM",
        "pg_restore",
        "holdfast restore",
        "holdfast backup, 30 small tables",
        "incremental of nothing, 50 small tables",
    ] {
        assert!(
            of(name)["seconds"]
                .as_f64()
                .is_some_and(|seconds| seconds > 0.0),
            "{name}"
        );
        assert!(of(name)["server_cpu_seconds"].is_number(), "{name}");
    }
    let stored = |name: &str| of(name)["stored_bytes"].as_u64().expect("stored bytes");
    assert!(stored("holdfast backup") < stored("-Z0"));
    let unchanged = stored("incremental, unchanged rows, all");
    assert!(unchanged < stored("incremental, scattered rows, all"));
    assert!(
        of("holdfast backup")["peak_bytes"]
            .as_u64()
            .is_some_and(|peak| peak > 1 << 20)
    );
    let ratios = view["ratios"].as_array().expect("ratios");
    let unknown: Vec<_> = ratios
        .iter()
        .filter(|ratio| ratio["ratio"].is_null())
        .collect();
    assert!(unknown.is_empty(), "{unknown:?}");
    assert_eq!(server.psql("postgres", LEFT).trim(), "");
}

#[test]
#[ignore = "long"]
fn a_failed_bench_leaves_nothing_either() {
    // Chains need the server's full log. The benchmark detects its absence only after creating the
    // first databases.
    let server = Server::start(Options::default().set("wal_level", "replica"));
    let to = server.dsn("postgres");
    let line = ["bench", "postgres", "--server", &to, "--json"];
    let output = run(&[&line[..], &["--size-mib", "1", "--rounds", "1"]].concat());
    assert_ne!(output.code, 0, "{}", output.stdout);
    assert_eq!(
        server.psql("postgres", LEFT).trim(),
        "",
        "{}",
        output.stderr
    );
}

#[test]
#[ignore = "long"]
fn following_is_measured_and_nothing_is_left() {
    let server = Server::start(Options::default());
    let to = server.dsn("postgres");
    let line = ["bench", "follow", "--server", &to, "--json"];
    let little = [
        "--seconds",
        "2",
        "--scale",
        "1",
        "--recovery-point",
        "1s",
        "--points",
    ];
    let output = run(&[&line[..], &little].concat());
    assert_eq!(output.code, 0, "{}", output.stderr);
    let loads: Vec<Value> = serde_json::from_str(&output.stdout).expect("JSON");
    let is_positive = |value: &Value| value.as_f64().is_some_and(|number| number > 0.0);
    assert_eq!(loads.len(), 5);
    for load in &loads {
        assert!(is_positive(&load["transactions_per_second"]), "{load}");
    }
    let followed = &loads[3];
    assert!(
        is_positive(&followed["log"]["lag_p99_seconds"]),
        "{followed}"
    );
    assert!(is_positive(&followed["incremental_seconds"]), "{followed}");
    assert_eq!(server.psql("postgres", LEFT).trim(), "");
}

#[test]
#[ignore = "long"]
fn a_standby_is_measured_and_nothing_is_left() {
    let servers = [(); 2].map(|()| Server::start(Options::default()));
    let [from, to] = servers.each_ref().map(|server| server.dsn("postgres"));
    let output = run(&[
        "bench",
        "standby",
        "--server",
        &from,
        "--to",
        &to,
        "--json",
        "--seconds=2",
        "--scale=1",
        "--rate=50",
    ]);
    output.assert_ok();
    let figures = output.json();
    for name in ["lag_p99", "standby_cpu", "promotion", "cutover_pause"] {
        assert!(figures[name].as_f64() > Some(0.0), "{figures}");
    }
    for server in &servers {
        assert_eq!(server.psql("postgres", LEFT).trim(), "");
    }
}

#[test]
#[ignore = "long"]
fn a_cutover_is_measured_through_pgbouncer() {
    let servers = [(); 2].map(|()| Server::start(Options::default()));
    let [from, to] = servers.each_ref().map(|server| server.dsn("postgres"));
    let settings = "pool_mode = transaction\nadmin_users = postgres";
    let pooler = holdfast_postgres_testing::Pooler::start(&servers[0], &["postgres"], settings);
    let admin = pooler.dsn("pgbouncer");
    let line = [
        "bench",
        "standby",
        "--server",
        &from,
        "--to",
        &to,
        "--pgbouncer",
        &admin,
    ];
    let output = run(&[&line[..], &["--json", "--scale=1", "--rate=200"]].concat());
    output.assert_ok();
    let figures = output.json();
    assert!(figures["longest_request"].as_f64() > Some(0.0), "{figures}");
    assert_eq!(figures["failed_clients"], 0);
}

#[test]
#[ignore = "long"]
fn two_sizes_are_counted_and_nothing_is_left() {
    let server = Server::start(Options::default());
    let address = server.dsn("postgres");
    let output = run(&[
        "bench",
        "large",
        "--server",
        &address,
        "--json",
        "--size-mib=10",
    ]);
    output.assert_ok();
    let sizes = output.json();
    for size in [&sizes[0], &sizes[1]] {
        let full = &size["backups"][0];
        assert!(
            full["pages_read"].as_u64() >= size["table_pages"].as_u64(),
            "{size}"
        );
        for name in ["stored_bytes", "retained_wal_bytes", "cached_share"] {
            assert!(full[name].as_f64() > Some(0.0), "{name}: {size}");
        }
        assert_eq!(size["backups"][4]["name"], "with --compare");
    }
    assert_eq!(server.psql("postgres", LEFT).trim(), "");
}
