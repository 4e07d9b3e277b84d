//! TimescaleDB, on the server that `HOLDFAST_TIMESCALE_SERVER` names. No step installs it.

use holdfast_tests::{TestDirectory, type_line};

const METRICS: &str = "CREATE EXTENSION timescaledb;
    CREATE TABLE m (at timestamptz PRIMARY KEY, v int); SELECT create_hypertable('m', 'at');
    INSERT INTO m SELECT '2026-01-01'::timestamptz + n * interval '1 hour', n FROM generate_series(1, 900) AS n;
    ALTER TABLE m SET (timescaledb.compress); SELECT compress_chunk(c) FROM show_chunks('m') AS c LIMIT 3;
    CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS
        SELECT time_bucket('1 day', at), sum(v) FROM m GROUP BY 1 WITH NO DATA;
    CREATE MATERIALIZED VIEW total AS SELECT sum(v) FROM m;
    SELECT add_retention_policy('m', interval '100 years')";

const CHANGES: &str = "SELECT decompress_chunk(c) FROM show_chunks('m') AS c LIMIT 1;
    SELECT compress_chunk(c) FROM (SELECT c FROM show_chunks('m') AS c OFFSET 4) AS later;
    UPDATE m SET v = -v WHERE v % 100 = 0; INSERT INTO m VALUES ('2026-01-09 00:30', 7), ('2027-01-01', 8);
    REFRESH MATERIALIZED VIEW total";

const STATE: &str = "SELECT count(*), sum(v), (SELECT sum(sum) FROM daily), (TABLE total),
    (SELECT count(*) FROM timescaledb_information.chunks WHERE is_compressed),
    (SELECT count(*) FROM timescaledb_information.jobs WHERE job_id >= 1000),
    (SELECT count(*) FROM pg_constraint WHERE convalidated AND conrelid >= 16384),
    current_setting('timescaledb.restoring') FROM m";

#[test]
#[ignore = "needs a server with TimescaleDB in HOLDFAST_TIMESCALE_SERVER"]
fn a_chain_of_hypertables_comes_back_equal() {
    let server = std::env::var("HOLDFAST_TIMESCALE_SERVER");
    let server = server.expect("HOLDFAST_TIMESCALE_SERVER names a server with TimescaleDB");
    let directory = TestDirectory::create();
    let types = |line: &str| {
        let output = type_line(directory.root(), line);
        output.assert_ok();
        output.stdout
    };
    let sql = |database: &str, sql: &str| {
        types(&format!(
            "psql -XAtq -v ON_ERROR_STOP=1 {server}/{database} <<'END'\n{sql}\nEND"
        ))
    };
    let source = format!("metrics_{}", std::process::id());
    sql("postgres", &format!("CREATE DATABASE {source}"));
    for (changes, option) in [(METRICS, "start-chain"), (CHANGES, "append")] {
        sql(&source, changes);
        sql(
            &source,
            "CALL refresh_continuous_aggregate('daily', NULL, NULL)",
        );
        types(&format!(
            "holdfast backup {server}/{source} INTO ./c --{option}"
        ));
        let copy = format!("{source}_copy");
        types(&format!("holdfast restore ./c --to {server}/{copy}"));
        assert_eq!(sql(&copy, STATE), sql(&source, STATE), "{option}");
        sql(&copy, "INSERT INTO m VALUES ('2030-01-01', 1)");
        sql("postgres", &format!("DROP DATABASE {copy} WITH (FORCE)"));
    }
    sql("postgres", &format!("DROP DATABASE {source} WITH (FORCE)"));
}
