//! Lists of transactions and of a row's versions, alerts, and restores around a transaction.

use holdfast_tests::eventually;
use serde_json::{Value, json};

use super::{SHOP, assert_refused, numbered, select_all};
use crate::exactness::followed_database::FollowedDatabase;

fn numbers(transactions: &[Value]) -> Vec<&str> {
    transactions
        .iter()
        .filter_map(|transaction| transaction["id"].as_str())
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_accident_is_reported_and_found_among_many_transactions() {
    let shop = FollowedDatabase::with(SHOP, &[("alert_rows", "50")]).await;
    // They are more than a summary names.
    let small = "UPDATE sales SET total = total + 1 WHERE id IN (19, 39);".repeat(60);
    let first = shop.psql(&numbered("UPDATE sales SET state = 'paid' WHERE id = 1"));
    shop.psql(&small);
    let accident = shop.psql(&numbered("DELETE FROM customers WHERE id <= 10"));
    let event = shop.psql(&numbered("INSERT INTO events VALUES (1)"));
    shop.run_to_point(&small).await;
    shop.run_to_point("CREATE INDEX by_state ON sales (state)")
        .await;

    let largest = shop.list(&["--largest", "--limit", "1"]);
    assert_eq!(numbers(&largest), [&accident]);
    let tables = largest[0]["tables"].as_array().expect("tables").iter();
    let deleted: Value = tables
        .map(|table| {
            (
                table["table"].as_str().expect("a name"),
                table["deleted"].clone(),
            )
        })
        .collect();
    assert_eq!(
        deleted,
        json!({"public.customers": 10, "public.sales": 100})
    );
    assert_eq!(numbers(&shop.list(&["--limit", "1000"])).len(), 124);
    assert_eq!(numbers(&shop.list(&["--min-rows", "3"])), [&accident]);
    assert_eq!(numbers(&shop.list(&["--table", "events"])), [&event]);
    assert_eq!(numbers(&shop.list(&["--transaction", &first])), [&first]);
    let schema = Value::from(shop.list(&["--kind", "schema"])).to_string();
    assert!(schema.contains("public.sales"), "{schema}");
    assert_refused(&shop.undo("3", &[]), "has no transaction 3");

    let row = shop
        .holdfast("changes", &["--table", "sales", "--key", "id=1", "--json"])
        .json();
    assert_eq!(
        row["versions"][0]["change"]["columns"],
        json!([{"name": "state", "before": "new", "after": "paid"}]),
        "{row}"
    );
    assert_eq!(row["versions"][1]["change"]["kind"], "delete");
    assert_eq!(row["versions"][1]["transaction"]["id"], *accident);
    assert_refused(
        &shop.holdfast("changes", &["--table", "sales", "--key", "state=new"]),
        "id",
    );

    let cluster = &shop.followed.system.cluster;
    let remedy = format!("holdfast changes exact --transaction {accident}");
    let health = || async {
        Some(cluster.command(&["health"]).stdout).filter(|stdout| stdout.contains(&remedy))
    };
    let health = eventually("the alert", health).await;
    assert!(
        health.contains("deleted 100 rows of public.sales"),
        "{health}"
    );
    let shown = cluster.command(&remedy.split(' ').skip(1).collect::<Vec<_>>());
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
    for list in [
        format!("({first}, {accident},)"),
        format!("'{first}\n{accident}\n'"),
    ] {
        let pasted = sql(&format!(
            "UNDO TRANSACTION {list} HERE DRY RUN WITH all_conflicts"
        ));
        assert!(pasted.contains("transactions"), "{pasted}");
    }
    assert!(sql(&format!("UNDO TRANSACTION {accident} HERE DRY RUN")).contains("put back"));
    assert!(sql(&format!("UNDO TRANSACTION {accident} HERE")).contains("succeeded"));
    assert_eq!(shop.psql("SELECT count(*) FROM sales"), "200");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_in_batches_raise_one_alert_and_a_queue_raises_none() {
    let tables = r#"CREATE TABLE "Order" (id int PRIMARY KEY); INSERT INTO "Order" SELECT generate_series(1, 2000);
        CREATE TABLE queue (id int PRIMARY KEY)"#;
    let shop = FollowedDatabase::with(tables, &[("alert_rows", "100")]).await;
    let churn = "BEGIN; INSERT INTO queue SELECT generate_series(1, 90); COMMIT;
                 BEGIN; DELETE FROM queue; COMMIT;";
    let batch =
        r#"BEGIN; DELETE FROM "Order" WHERE id IN (SELECT id FROM "Order" LIMIT 30); COMMIT;"#;
    for _ in 0..2 {
        shop.run(&[churn, batch].concat().repeat(25)).await;
    }

    let cluster = &shop.followed.system.cluster;
    let health = cluster.command(&["health"]).stdout;
    assert_eq!(health.matches("deleted").count(), 1, "{health}");
    assert!(health.contains("rows of public.Order"), "{health}");
    let (_, remedy) = health.split_once("holdfast changes ").expect("a remedy");
    let selection = remedy.lines().next().expect("a line").replace('\'', "");
    let selection: Vec<_> = selection.split_whitespace().collect();
    let listed = cluster.command(&[&["changes", "--limit=99", "--json"], &selection[..]].concat());
    let transactions = listed.json()["transactions"].as_array().map(Vec::len);
    assert_eq!(transactions, Some(50), "{health}");
    let until = format!("--until={}", shop.run("").await);
    cluster
        .command(&[&["undo", "--yes", &until], &selection[..]].concat())
        .assert_ok();
    assert_eq!(shop.psql(r#"SELECT count(*) FROM "Order""#), "2000");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_gives_the_state_on_either_side_of_a_transaction_or_only_some_rows() {
    let shop = FollowedDatabase::new(SHOP).await;
    let all = select_all(&["customers", "sales"]);
    let before = shop.psql(&format!("UPDATE sales SET state = 'paid'; {all}"));
    let accident = shop.psql(&numbered("DELETE FROM customers WHERE id <= 10"));
    let after = shop.psql(&all);
    shop.run("UPDATE sales SET state = 'later'").await;
    for (side, expected) in [("before", before), ("after", after)] {
        let options = [
            "--as-of",
            &format!("{side}:{accident}"),
            "--database",
            &shop.database,
            "--new-db-name",
            side,
        ];
        shop.holdfast("restore", &options).assert_ok();
        assert_eq!(shop.server.psql(side, &all), expected);
    }

    let as_of = format!("before:{accident}");
    let table = format!("{}.public.sales", shop.database);
    let restore = |condition: &str| {
        shop.holdfast(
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
        shop.psql(
            "SELECT count(*), min(total), min(state), (SELECT count(*) FROM victims) FROM \"some\""
        ),
        "5|106|paid|0"
    );
}
