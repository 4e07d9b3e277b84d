//! Lists of transactions and of a row's versions, alerts, and restores around a transaction.

use holdfast_tests::eventually;
use serde_json::{Value, json};

use super::{SHOP, assert_refused, numbered, select_all};
use crate::exactness::follow_scene::Scene;

fn numbers(transactions: &[Value]) -> Vec<&str> {
    transactions
        .iter()
        .filter_map(|it| it["id"].as_str())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accident_is_reported_and_found_among_many_transactions() {
    let scene = Scene::with(SHOP, &[("alert_rows", "50")]).await;
    // They are more than a summary names.
    let small = "UPDATE sales SET total = total + 1 WHERE id IN (19, 39);".repeat(60);
    let first = scene.psql(&numbered("UPDATE sales SET state = 'paid' WHERE id = 1"));
    scene.psql(&small);
    let accident = scene.psql(&numbered("DELETE FROM customers WHERE id <= 10"));
    let event = scene.psql(&numbered("INSERT INTO events VALUES (1)"));
    scene.run_to_point(&small).await;
    scene
        .run_to_point("CREATE INDEX by_state ON sales (state)")
        .await;

    let largest = scene.list(&["--largest", "--limit", "1"]);
    assert_eq!(numbers(&largest), [&accident]);
    let tables = largest[0]["tables"].as_array().expect("tables").iter();
    let deleted = Value::from_iter(
        tables.map(|it| (it["table"].as_str().expect("a name"), it["deleted"].clone())),
    );
    assert_eq!(
        deleted,
        json!({"public.customers": 10, "public.sales": 100})
    );
    assert_eq!(numbers(&scene.list(&["--limit", "1000"])).len(), 123);
    assert_eq!(numbers(&scene.list(&["--min-rows", "3"])), [&accident]);
    assert_eq!(numbers(&scene.list(&["--table", "events"])), [&event]);
    assert_eq!(numbers(&scene.list(&["--transaction", &first])), [&first]);
    let schema = Value::from(scene.list(&["--kind", "schema"])).to_string();
    assert!(schema.contains("public.sales"), "{schema}");
    assert_refused(&scene.undo("3", &[]), "has no transaction 3");

    let row = scene
        .holdfast("changes", &["--table", "sales", "--key", "id=1", "--json"])
        .json();
    assert_eq!(
        row["versions"][0]["change"]["columns"],
        json!([{"name": "state", "before": "new", "after": "paid"}])
    );
    assert_eq!(row["versions"][1]["change"]["kind"], "delete");
    assert_eq!(row["versions"][1]["transaction"]["id"], *accident);
    assert_refused(
        &scene.holdfast("changes", &["--table", "sales", "--key", "state=new"]),
        "id",
    );

    let cluster = &scene.followed.world.cluster;
    let remedy = format!("holdfast changes exact --transaction {accident}");
    let health =
        || async { Some(cluster.command(&["health"]).stdout).filter(|it| it.contains(&remedy)) };
    let health = eventually("the alert", health).await;
    assert!(
        health.contains("deleted 100 rows of public.sales"),
        "{health}"
    );
    let shown = cluster.command(&Vec::from_iter(remedy.split(' ').skip(1)));
    assert!(
        shown.stdout.contains("public.customers"),
        "{}{}",
        shown.stdout,
        shown.stderr
    );

    // SQL has the same.
    let sql = |statement: &str| {
        let output = cluster.command(&[
            "sql",
            &statement.replace("HERE", &format!("IN '{}'", cluster.collection())),
        ]);
        output.assert_ok();
        output.stdout
    };
    assert!(sql("SHOW CHANGES FOR TABLE 'customers' HERE WITH largest").contains(&accident));
    assert!(sql("SHOW ROW 'id=1' FOR TABLE 'sales' HERE").contains("paid"));
    let paid = sql("SHOW CHANGES HERE WITH columns = ('state'), where = 'id = 1'");
    assert_eq!(paid.matches("public.sales").count(), 1, "{paid}");
    let both = sql(&format!(
        "UNDO TRANSACTION '{first},{accident}' HERE DRY RUN"
    ));
    assert!(
        both.contains("transactions") && both.contains("state: new"),
        "{both}"
    );
    assert!(sql(&format!("UNDO TRANSACTION {accident} HERE DRY RUN")).contains("put back"));
    assert!(sql(&format!("UNDO TRANSACTION {accident} HERE")).contains("succeeded"));
    assert_eq!(scene.psql("SELECT count(*) FROM sales"), "200");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_gives_the_state_on_either_side_of_a_transaction_or_only_some_rows() {
    let scene = Scene::new(SHOP).await;
    let all = select_all(&["customers", "sales"]);
    let before = scene.psql(&format!("UPDATE sales SET state = 'paid'; {all}"));
    let accident = scene.psql(&numbered("DELETE FROM customers WHERE id <= 10"));
    let after = scene.psql(&all);
    scene.run("UPDATE sales SET state = 'later'").await;
    for (side, expected) in [("before", before), ("after", after)] {
        let options = [
            "--as-of",
            &format!("{side}:{accident}"),
            "--database",
            &scene.database,
            "--new-db-name",
            side,
        ];
        scene.holdfast("restore", &options).assert_ok();
        assert_eq!(scene.server.psql(side, &all), expected);
    }

    let as_of = format!("before:{accident}");
    let table = format!("{}.public.sales", scene.database);
    let restore = |condition: &str| {
        scene.holdfast(
            "restore",
            &[
                "--as-of",
                &as_of,
                "--table",
                &table,
                "--new-table-name",
                "some",
                "--where",
                condition,
            ],
        )
    };
    for (condition, reason) in [
        ("true); DROP TABLE victims; --", "syntax error"),
        ("id IN (SELECT 1)", "subquery"),
        ("pg_read_file('postgresql.conf') <> ''", "IMMUTABLE"),
        ("nothing = 1", "\"nothing\" does not exist"),
    ] {
        assert_refused(&restore(condition), reason);
    }
    restore("customer = 7 AND total > 100 -- the large ones").assert_ok();
    assert_eq!(
        scene.psql(
            "SELECT count(*), min(total), min(state), (SELECT count(*) FROM victims) FROM \"some\""
        ),
        "5|106|paid|0"
    );
}
