//! Values and definitions that depend on settings of the server or of a role.

use holdfast_postgres::backup::{Limits, PostgresMember};
use holdfast_postgres_testing::{Options, Server};
use holdfast_source::LoggedSource;
use holdfast_types::{HoldId, TableName, Target};

use crate::collection::Chain;
use crate::restore::{member, renamed, restorer, scratch};

/// A check, a generated column and a view that depend on the time zone. The instant is on January 2
/// in Tokyo, on January 1 in UTC, and still in the morning in Lima.
const VISITS: &str = "
    CREATE FUNCTION local_time(timestamptz) RETURNS text LANGUAGE plpgsql IMMUTABLE AS $$ BEGIN RETURN to_char($1, 'DD HH24'); END $$;
    CREATE TABLE visit (at timestamptz, day date CHECK (day = at::date), local text GENERATED ALWAYS AS (local_time(at)) STORED);
    INSERT INTO visit SELECT at, at::date FROM CAST('2026-01-01 16:00+00' AS timestamptz) AS at;
    CREATE INDEX ON visit (local_time(at));
    CREATE MATERIALIZED VIEW visits AS SELECT to_char(at, 'DD HH24') AS local FROM visit;";

/// Reads the stored values. The last query finds its row only if the index is from Tokyo.
const STORED: &str = "SELECT local FROM visit; SELECT local FROM visits;
    SET enable_seqscan = off; SET enable_bitmapscan = off; SELECT count(*) FROM visit WHERE local_time(at) = '02 01'";

const AS_IN_TOKYO: &str = "02 01\n02 01\n1";

fn server_in(zone: &str) -> Server {
    Server::start_alike(Options::default().set("timezone", zone))
}

async fn back_up(source: &PostgresMember, database: &str) -> Chain {
    let mut store = Chain::default();
    let target = Target::Databases(vec![database.to_owned()]);
    Box::pin(store.backup(source, 80, target, false, |_| {})).await;
    source.release(HoldId(80)).await.expect("released");
    store
}

/// Restores the database as `again`, and returns the notes.
async fn restore(store: &Chain, database: &str, target: &Server) -> Vec<String> {
    let request = renamed(800, database, "again", None);
    let restored = Box::pin(store.restore(&restorer(target), &request)).await;
    restored.expect("restored");
    request.notes.take()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn values_are_computed_in_the_time_zone_of_the_source() {
    let source = server_in("Asia/Tokyo");
    let target = server_in("America/Lima");
    let database = source.create_database("zone");
    source.psql(&database, VISITS);
    let store = back_up(&member(&source, "settings"), &database).await;
    assert_eq!(restore(&store, &database, &target).await, [""; 0]);
    assert_eq!(target.psql("again", STORED), AS_IN_TOKYO);

    let mut request = renamed(801, &database, "postgres", None);
    let table = "public.visit".to_owned();
    request.target = Target::Tables(vec![TableName { database, table }]);
    request.into_existing = true;
    let restored = Box::pin(store.restore(&restorer(&target), &request)).await;
    restored.expect("restored");
    assert_eq!(target.psql("postgres", "SELECT local FROM visit"), "02 01");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn values_are_computed_in_the_time_zone_of_their_owner() {
    let server = server_in("UTC");
    let database = server.create_database("owners");
    let sql = format!(
        "CREATE ROLE app SUPERUSER; CREATE ROLE reports SUPERUSER;
         ALTER DATABASE {database} SET timezone = 'Europe/Berlin';
         ALTER ROLE app IN DATABASE {database} SET timezone = 'Asia/Tokyo'; ALTER ROLE app SET timezone = 'Asia/Dubai';
         ALTER ROLE reports SET timezone = 'America/Lima';
         SET ROLE app; SET timezone = 'Asia/Tokyo'; {VISITS}
         SET ROLE reports; SET timezone = 'America/Lima';
         CREATE MATERIALIZED VIEW lima AS SELECT local_time(at) FROM visit;
         CREATE TABLE report (at timestamptz); CREATE INDEX ON report (local_time(at));
         RESET ROLE; SET timezone = 'Europe/Berlin';
         CREATE MATERIALIZED VIEW berlin AS SELECT local_time(at) FROM visit"
    );
    server.psql(&database, &sql);
    let store = back_up(&member(&server, "settings"), &database).await;
    let notes = restore(&store, &database, &server).await;
    assert_eq!(server.psql("again", STORED), AS_IN_TOKYO);
    assert_eq!(
        server.psql("again", "TABLE lima; TABLE berlin"),
        "01 11\n01 17"
    );
    let is_named =
        |text: &str| text.contains("role reports") && text.contains("timezone of role app");
    assert!(matches!(&notes[..], [note] if is_named(note)), "{notes:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_time_zone_of_the_backup_role_is_not_used() {
    let server = server_in("Asia/Tokyo");
    let database = server.create_database("hidden");
    let role = "CREATE ROLE backup LOGIN SUPERUSER; ALTER ROLE backup SET timezone = 'UTC'";
    server.psql(&database, &format!("{VISITS} {role}"));
    let dsn = server
        .dsn_as("backup", "postgres")
        .parse()
        .expect("a connection string");
    let env = holdfast_env::Env::system();
    let source = PostgresMember::new(env, dsn, "settings", scratch(), Limits::default());
    let store = back_up(&source.expect("a member"), &database).await;
    assert_eq!(restore(&store, &database, &server).await, [""; 0]);
    assert_eq!(server.psql("again", STORED), AS_IN_TOKYO);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn amounts_of_money_in_definitions_keep_their_value() {
    // This locale writes `$ 1,50`, which the C locale reads as 150.
    let options = Options::default()
        .locale("es_AR")
        .set("lc_monetary", "es_AR");
    let source = Server::start_alike(options);
    let other = server_in("UTC");
    let database = source.create_database("money");
    source.psql(
        &database,
        "CREATE TABLE fee (amount money DEFAULT '1,50' CHECK (amount >= '1,25' OR now() IS NULL)); INSERT INTO fee DEFAULT VALUES;
         CREATE MATERIALIZED VIEW shown AS SELECT amount::text FROM fee",
    );
    let store = back_up(&member(&source, "settings"), &database).await;
    let amounts = "INSERT INTO fee DEFAULT VALUES; SELECT amount::numeric FROM fee";
    assert_eq!(restore(&store, &database, &source).await, [""; 0]);
    assert_eq!(source.psql("again", amounts), "1.50\n1.50");
    assert_eq!(source.psql("again", "TABLE shown"), "$ 1,50");

    let notes = restore(&store, &database, &other).await;
    assert_eq!(other.psql("again", amounts), "1.50\n1.50");
    let is_named = |note: &str| note.contains("setting lc_monetary = es_AR");
    assert!(matches!(&notes[..], [note] if is_named(note)), "{notes:?}");
}
