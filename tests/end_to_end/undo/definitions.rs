//! Undoing in tables whose definitions have changed since, and in tables that the log lacks.

use super::{SHOP, assert_refused};
use crate::exactness::follow_scene::Scene;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_changed_definition_is_carried_or_refused_by_name() {
    let scene = Scene::new(SHOP).await;
    let accident = scene.commit("DELETE FROM customers WHERE id = 1").await;
    scene.run_to_point("").await;
    let changes = "ALTER TABLE customers RENAME TO people; ALTER TABLE people RENAME name TO title;
        ALTER TABLE people DROP email, ADD level int NOT NULL DEFAULT 7; ALTER TABLE sales ALTER customer TYPE int8";
    scene.run_to_point(changes).await;
    let undone = scene.undo(&accident, &["--yes"]);
    undone.assert_ok();
    assert!(
        undone.stderr.contains("no longer has these columns: email"),
        "{}",
        undone.stderr
    );
    assert_eq!(scene.psql("SELECT p, count(*) FROM people p JOIN sales ON customer = p.id WHERE p.id = 1 GROUP BY 1"), "(1,c1,7)|10");

    scene.run_to_point("").await;
    let accident = scene.commit("DELETE FROM people WHERE id = 2").await;
    scene.run_to_point("").await;
    scene.psql("ALTER TABLE sales ALTER state TYPE int USING 0");
    assert_refused(
        &scene.undo(&accident, &["--yes"]),
        "public.sales (its column state was text, and is now integer)",
    );
    scene
        .undo(&accident, &["--yes", "--exclude-table", "sales"])
        .assert_ok();
    assert_eq!(scene.psql("SELECT count(*) FROM people"), "20");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_period_is_undone_in_the_chosen_tables_even_if_only_points_see_them() {
    let cache = "CREATE UNLOGGED TABLE cache (id int PRIMARY KEY, value text); INSERT INTO cache SELECT n, 'v' FROM generate_series(1, 30) n";
    let scene = Scene::new(&format!("{SHOP}; {cache}")).await;
    let before = scene.rows(&["sales", "cache"]);
    let since = scene.run_to_point("").await.to_string();
    let accidents = "DELETE FROM cache WHERE id > 10; UPDATE cache SET value = 'x' WHERE id = 1; UPDATE sales SET total = 0;
        DELETE FROM sales WHERE id > 100; UPDATE sales SET state = 'x'; UPDATE customers SET name = 'good'";
    let until = scene.run_to_point(accidents).await.to_string();
    scene.run_to_point("").await;
    let stand_in = scene.list(&["--table", "cache"]).remove(0);
    assert!(
        stand_in["since"].is_string() && stand_in["tables"][0]["deleted"] == 20,
        "{stand_in}"
    );
    let period = [
        "--since", &since, "--until", &until, "--table", "sales", "--table", "cache", "--yes",
    ];
    scene.holdfast("undo", &period).assert_ok();
    assert_eq!(scene.rows(&["sales", "cache"]), before);
    assert_eq!(scene.psql("SELECT DISTINCT name FROM customers"), "good");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_column_comes_back_by_sql() {
    let scene = Scene::new(SHOP).await;
    let emails = "SELECT id, email FROM customers ORDER BY id";
    scene
        .run("UPDATE customers SET email = 'new' WHERE id = 1")
        .await;
    let before = scene.psql(emails);
    scene.run_to_point("ALTER TABLE customers DROP email").await;
    scene.psql("ALTER TABLE customers ADD email text");
    let cluster = &scene.followed.world.cluster;
    let statement = format!(
        "UNDO CHANGES FOR TABLE 'customers' IN '{}' WITH dropped_columns = ('email')",
        cluster.collection()
    );
    cluster.command(&["sql", &statement]).assert_ok();
    assert_eq!(scene.psql(emails), before);
}
