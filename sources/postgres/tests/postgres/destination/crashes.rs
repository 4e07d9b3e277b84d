//! A server that crashes and restarts between two phases, so that no statement fails.

use crate::destination::support::{
    Backup, INDEX_LIMITS, Watch, contents, load_table, restore_of, schema_text,
};
use holdfast_postgres::schema::sequences;
use holdfast_postgres::schema::{Plan, PlanOptions};
use holdfast_postgres_testing::{Options, Server};
use holdfast_types::Fault;

const SOURCE: &str = "
    CREATE TABLE item (id serial PRIMARY KEY, parent int REFERENCES item, added date CHECK (added <= current_date));
    INSERT INTO item (parent, added) SELECT 1, '2020-01-01' FROM generate_series(1, 50);
    CREATE MATERIALIZED VIEW items AS SELECT count(*) FROM item;
    GRANT SELECT ON item TO PUBLIC";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn every_finished_phase_survives_a_crash() -> Result<(), Fault> {
    // Asynchronous commits stay in memory for a long time.
    let server = Server::start(Options::default().set("wal_writer_delay", "10000"));
    let crash = || {
        server.kill();
        server.launch();
    };
    let database = server.create_database("crashed");
    server.psql(&database, SOURCE);
    let backup = Backup::take(&server, &database).await;
    let schema = schema_text(&server, &database, None, true).replace(&database, "again");
    let rows = contents(&server, &database);

    let plan = Plan::of(&backup.archive, &PlanOptions::default());
    let restore = restore_of(&server, &backup, 150, "again");
    let watch = &Watch::default();
    restore.create(None, true).await?;
    crash();
    restore.before(&plan, watch).await?;
    crash();
    let session = restore.session().await?;
    for table in &backup.tables {
        load_table(&session, restore.marks(), table).await?;
    }
    crash();
    restore.indexes(&plan, INDEX_LIMITS, watch).await?;
    crash();
    let session = restore.session().await?;
    sequences::restore(&session, &backup.sequences).await?;
    crash();
    restore.after(&plan, INDEX_LIMITS, watch).await?;
    crash();
    let views = &backup.views;
    restore.fill(&plan, views, INDEX_LIMITS, watch).await?;
    crash();
    restore.finish(&plan, watch).await?;
    crash();
    restore.publish(true, true, watch).await?;
    crash();

    assert_eq!(watch.warnings(), Vec::<String>::new());
    assert_eq!(schema_text(&server, "again", None, true), schema);
    assert_eq!(contents(&server, "again"), rows);
    Ok(())
}
