//! The rules of complete points that random runs rarely need.

use holdfast_postgres_testing::{Options, Server, connect};

use crate::exactness::follow_scene::Scene;
use crate::exactness::truth::Truth;

const TABLES: &str = "CREATE TABLE reused AS SELECT i AS n FROM generate_series(1, 9) i;
    CREATE TABLE sorted AS SELECT -i AS n FROM generate_series(1, 9) i; CREATE INDEX ON sorted (n);
    ALTER TABLE sorted CLUSTER ON sorted_n_idx; CREATE TABLE nested (n int)";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_point_sees_reused_addresses_new_files_and_subtransactions_in_a_later_epoch() {
    let server = Server::start_alike(Options::default()).keep_for_test();
    server.stop();
    server.run_on_data("pg_resetwal", &["--epoch", "3"]);
    server.launch();
    let database = server.create_database("shop");
    let mut scene = Scene::on(server, database.clone(), TABLES, &[]).await;
    scene.run_to_point("INSERT INTO victims VALUES (1)").await;

    // Both leave as many rows as before, at the same addresses.
    let writer = connect(server, &database).await;
    for sql in [
        "DELETE FROM reused WHERE n = 9",
        "VACUUM reused",
        "INSERT INTO reused VALUES (10)",
        "CLUSTER sorted",
    ] {
        writer.batch_execute(sql).await.expect("a change");
    }
    // A later commit moves the snapshot past the subtransaction, which it does not list as running.
    let open = "BEGIN; INSERT INTO victims VALUES (2); SAVEPOINT s; INSERT INTO nested VALUES (1); RELEASE s";
    writer.batch_execute(open).await.expect("a subtransaction");
    scene.run_to_point("DELETE FROM sorted WHERE n = -1").await;
    writer.batch_execute("COMMIT").await.expect("a commit");

    let point = scene
        .run_to_point("SET synchronous_commit = off; INSERT INTO victims VALUES (3)")
        .await;
    let copy = scene.restore(point, &[]).await.expect("a restore");
    Truth::read(server, &database).assert_is(&Truth::read(server, &copy), "the point");
}
