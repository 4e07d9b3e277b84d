//! The values that `test_decoding` prints become exactly the bytes that the server sends.

use holdfast_env::Env;
use holdfast_postgres::layer::catalog::Content;
use holdfast_postgres::log::changes::TextDecoder;
use holdfast_postgres::log::scratch_dirs::ScratchDirs;
use holdfast_postgres::server::layout::WalPosition;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::LoggedSource;

use super::support::Job;

const TYPES: &str = r#"
    CREATE TYPE mood AS ENUM ('sad', 'it''s', 'NULL', 'é "x"'); CREATE DOMAIN flag AS bool; CREATE DOMAIN list AS int[];
    CREATE FUNCTION is_for_application() RETURNS bool LANGUAGE sql AS $$ SELECT current_setting('application_name') NOT LIKE '%holdfast%' $$;
    CREATE DOMAIN guarded AS inet CHECK (public.is_for_application());
    CREATE TYPE "a ]: pair" AS (a text, gone int, b guarded, c mood[]); ALTER TYPE "a ]: pair" DROP ATTRIBUTE gone;
    CREATE TYPE words AS RANGE (subtype = text, collation = "C"); CREATE EXTENSION citext; CREATE EXTENSION hstore;
    CREATE FUNCTION pick(VARIADIC text[]) RETURNS text LANGUAGE sql AS 'SELECT $1[1 + floor(random() * cardinality($1))]';
    CREATE FUNCTION word() RETURNS text LANGUAGE sql AS $$
      SELECT coalesce(string_agg(pick(chr(39), '"', '\', ',', '{', '}', '(', ')', ']', ' ', E'\n', 'NULL', 'null', 'é', 'x'), ''), '')
      FROM generate_series(1, (random() * 4)::int) $$;
    CREATE FUNCTION maybe(anyelement) RETURNS anyelement LANGUAGE sql AS 'SELECT CASE WHEN random() < 0.8 THEN $1 END';
    CREATE FUNCTION signed() RETURNS float8 LANGUAGE sql AS 'SELECT random() * 2 - 1';
    CREATE FUNCTION decimals() RETURNS numeric LANGUAGE sql AS
      'SELECT round(signed()::numeric * 10::numeric ^ (signed() * 20)::int, (signed() * 20)::int)'"#;

/// Each type, a random value, and its odd values.
const VALUES: [(&str, &str, &[&str]); 37] = [
    ("bool", "random() < 0.5", &[]),
    ("flag", "random() < 0.5", &[]),
    ("int2", "signed() * 32767", &["-32768"]),
    ("int4", "signed() * 2e9", &["-2147483648"]),
    ("int8", "signed() * 9e18", &["-9223372036854775808"]),
    (
        "float4",
        "signed() * 10 ^ (signed() * 30)",
        &["NaN", "-Infinity", "-0", "1e-45"],
    ),
    (
        "float8",
        "signed() * 10 ^ (signed() * 300)",
        &["NaN", "Infinity", "-0", "5e-324"],
    ),
    (
        "numeric",
        "decimals()",
        &["NaN", "-Infinity", "0", "0.000", "10000", "1e-300", "1e300"],
    ),
    ("numeric(30, 4)", "decimals()", &[]),
    ("text", "word()", &["unchanged-toast-datum"]),
    ("varchar(30)", "word()", &[]),
    ("char(20)", "word()", &[]),
    ("name", "word()", &[]),
    ("citext", "word()", &[]),
    ("mood", "pick('sad', 'it''s', 'NULL', 'é \"x\"')", &[]),
    (
        "json",
        "json_build_object(word(), decimals())",
        &[" [1 ,2] "],
    ),
    ("jsonb", "jsonb_build_object(word(), decimals())", &["null"]),
    ("bytea", "sha256(convert_to(word(), 'UTF8'))", &[""]),
    ("uuid", "md5(word())", &[]),
    (
        "date",
        "date '2000-01-01' + (signed() * 1e6)::int",
        &["infinity", "20000-01-01"],
    ),
    (
        "timestamp",
        "timestamp '2000-01-01' + signed() * interval '2500 years'",
        &["-infinity", "20000-01-01"],
    ),
    (
        "timestamptz",
        "now() + signed() * interval '2500 years'",
        &["infinity", "1999-12-31 23:59:59.5+00"],
    ),
    ("interval", "signed() * interval '100 years 3 days'", &[]),
    ("varbit", "(signed() * 1e9)::int::bit(20)", &[""]),
    ("money", "(signed() * 1e6)::numeric", &[]),
    ("tsvector", "to_tsvector('simple', word() || ' été')", &[]),
    ("hstore", "hstore(word(), maybe(word()))", &[]),
    ("int2vector", "'1 2'", &[]),
    (
        "text[]",
        "ARRAY[word(), maybe(word())]",
        &["{}", "[-1:0][3:3]={{a},{NULL}}"],
    ),
    (
        "numeric[]",
        "ARRAY[[[decimals(), 'NaN'], [1, 2], [3, maybe(decimals())]]]",
        &[],
    ),
    (
        "box[]",
        "ARRAY[box(point(signed(), 1), point(2, 3)), box(point(0, 0))]",
        &[],
    ),
    ("list[]", "ARRAY['{1,2}'::list, '{}'::list]", &[]),
    (
        "\"a ]: pair\"[]",
        "ARRAY[ROW(maybe(word()), maybe('::1'::inet), maybe('{NULL,\"NULL\"}'::mood[]))::\"a ]: pair\"]",
        &[],
    ),
    (
        "words",
        "words(maybe(word()), maybe('ÿ' || word()), pick('[]', '()', '(]'))",
        &["empty"],
    ),
    (
        "tstzrange",
        "tstzrange(maybe(now()), maybe('infinity'::timestamptz))",
        &[],
    ),
    (
        "nummultirange",
        "nummultirange(numrange(maybe(-2.50), -1), numrange(0, abs(decimals())))",
        &["{}"],
    ),
    (
        "words_multirange",
        "words_multirange(words('', 'a' || word()), words('b' || word(), NULL))",
        &[],
    ),
];

async fn compare_values(server: &'static Server, database: &str, hold: u64) {
    let definitions = VALUES
        .iter()
        .enumerate()
        .map(|(number, (kind, ..))| format!("\"é {number}\" {kind}"));
    let definitions = definitions.collect::<Vec<_>>().join(", ");
    let values = VALUES.iter().map(|(kind, random, odd)| {
        let odd = odd.iter().enumerate();
        let odd: String = odd
            .map(|(row, text)| format!("WHEN {row} THEN '{text}'::{kind} "))
            .collect();
        format!("CASE i WHEN -1 THEN NULL {odd} ELSE ({random})::{kind} END")
    });
    let values = values.collect::<Vec<_>>().join(", ");
    let run = |sql: &str| server.psql(database, &format!("SET client_encoding = 'UTF8'; {sql}"));
    run(TYPES);
    run(&format!(
        "CREATE TABLE \"tablé\" (id int PRIMARY KEY, {definitions})"
    ));

    let mut job = Job::new(server, database, hold);
    job.run(false).await.expect("a full backup");
    run(&format!(
        "SELECT setseed(0.{hold}); INSERT INTO \"tablé\" SELECT i, {values} FROM generate_series(-1, 500) i"
    ));
    job.run(false).await.expect("an incremental");
    let catalogs = job.catalogs().await;
    assert_eq!(catalogs[1][0].relations[0].content, Content::Continued);
    job.compare(&[database]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_of_every_kind_have_the_servers_binary_form() {
    let server = Server::of_test();
    compare_values(server, &server.create_database("text_forms"), 431).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_and_values_stay_in_the_encoding_of_the_database() {
    let server = Server::of_test();
    let create = "CREATE DATABASE text_forms_latin TEMPLATE template0 ENCODING 'LATIN1' LOCALE 'C'";
    server.psql("postgres", create);
    compare_values(server, "text_forms_latin", 432).await;
}

/// The transaction is larger than the part of it that stays in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_transaction_waits_for_its_commit_in_a_file() {
    let server = Server::of_test();
    let database = server.create_database("spilled");
    server.psql(&database, "CREATE TABLE t (id int PRIMARY KEY, v text)");
    let mut job = Job::new(server, &database, 433);
    job.run(false).await.expect("a full");
    let insert =
        "INSERT INTO t SELECT i, repeat(md5(i::text), 1000) FROM generate_series(1, 400) i";
    server.psql(&database, &format!("{insert}; DELETE FROM t WHERE id < 3"));
    job.run(false).await.expect("an incremental");
    job.compare(&[&database]).await;
}

/// This needs 4 GiB of memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_value_too_large_as_text_is_copied_and_the_check_names_its_table() {
    let server = Server::start_alike(Options::default()).keep_for_test();
    let database = server.create_database("huge");
    server.psql(&database, "CREATE TABLE t (id int PRIMARY KEY, v bytea)");
    let mut job = Job::new(server, &database, 434);
    job.run(false).await.expect("a full");
    server.psql(
        &database,
        "INSERT INTO t VALUES (1, convert_to(repeat('abc', 180000000), 'UTF8'))",
    );
    job.run(false).await.expect("an incremental");
    // Only a table that was read from the server has a count. Its rows may be stored as a difference.
    assert_eq!(job.catalogs().await[1][0].relations[0].rows, Some(1));

    let findings = format!("{:?}", job.member.check().await.expect("a check"));
    assert!(
        findings.contains("public.t has a value of 500 MiB or more"),
        "{findings}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_that_a_closed_stream_had_begun_to_send_counts_once() {
    let server = Server::start(Options::default());
    let dsn = server.dsn("postgres").parse().expect("an address");
    let env = Env::system();
    let session = Session::connect(&env, &dsn, Purpose::Control)
        .await
        .expect("a session");
    let directory = tempfile::tempdir().expect("a directory");
    let mut decoder = TextDecoder::new(
        "slot",
        &ScratchDirs::new(env, directory.path().display().to_string()),
    );
    let lines = [
        "BEGIN 7",
        "table public.t: INSERT: id[integer]:1",
        "COMMIT 7 (at 2027-01-04 21:29:16.383252+00)",
    ];
    for sent in [&lines[..2], &lines] {
        decoder.forget_lines();
        for line in sent {
            decoder.push(WalPosition(100), (*line).into());
        }
        decoder.convert(&session).await.expect("lines");
    }
    let mut kinds = Vec::new();
    while let Some(message) = decoder.pop().await.expect("a message") {
        kinds.push(message[0]);
    }
    assert_eq!(kinds, b"BRIC");
}
