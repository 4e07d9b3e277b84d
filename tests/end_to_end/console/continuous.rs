//! The console and the listings of a source whose log is followed.

use holdfast_client::{ControlApi, protected_until};
use holdfast_postgres_testing::Server;
use holdfast_tests::eventually;
use serde_json::{Value, json};

use crate::console::browser::{client, jobs, now, play, rows, shop};
use crate::console::fixture::{Node, between};
use crate::console::pages::shows;

/// The distance from a chosen time to the nearest commit, in microseconds. It is many pixels wide.
const MARGIN: u64 = 2_000_000;

/// Waits until every object of `shop` can be restored as of a time, in microseconds.
async fn protected(node: &Node, time: u64) {
    eventually("the source is protected until then", || async {
        let sources = client(node).list_sources().await.ok()?.sources;
        let until = protected_until(sources.iter().find(|source| source.name == "shop")?)?;
        (until.as_micros() >= time).then_some(())
    })
    .await;
}

/// Commits a statement, and waits until it is in the collection.
pub(crate) async fn commit(node: &Node, server: &Server, sql: &str) {
    server.psql("shop", sql);
    protected(node, now(server)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn in_a_panic_a_dropped_table_comes_back_with_the_rows_after_its_last_backup() {
    let (node, server) = shop("--recovery-point 2s --passphrase-file password").await;
    let late = "INSERT INTO orders (status) SELECT 'late' FROM generate_series(1, 7)";
    commit(&node, &server, late).await;
    assert_eq!(jobs(&node, "BACKUP").await.len(), 1, "no backup has them");
    let orders = rows(&server, "orders");
    server.psql("shop", "DROP TABLE orders");
    play(
        &node,
        "lastMoment",
        &json!({ "table": "shop.public.orders" }),
    );
    assert_eq!(rows(&server, "orders"), orders);
    let statement = &jobs(&node, "RESTORE").await[0].description;
    assert!(statement.contains("TIME 'latest'"), "{statement}");

    // This table was ruined before it was dropped, so the reader picks a time on the timeline.
    protected(&node, now(&server)).await;
    server.psql("shop", "INSERT INTO audit.log VALUES (51, 'late')");
    let log = rows(&server, "audit.log");
    let time = now(&server) + MARGIN;
    protected(&node, time + MARGIN).await;
    commit(&node, &server, "UPDATE audit.log SET line = 'ruined'").await;
    commit(&node, &server, "DROP TABLE audit.log").await;
    let arguments = json!({ "table": "shop.audit.log", "time": time });
    play(&node, "beforeTheDrop", &arguments);
    assert_eq!(rows(&server, "audit.log"), log);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_followed_source_is_green_only_while_its_log_restores_everything() {
    let (node, server) = shop("--recovery-point 2s").await;
    let visitor = node.visitor("http");
    commit(&node, &server, "DELETE FROM orders WHERE id = 1").await;
    // A busy machine may miss so short a recovery point for a moment, and the page then says so.
    let is_green = || {
        eventually("the source is green, with all its tables", || async {
            let overview = shows(&visitor, "/", "behind").await;
            let line = between(&overview, "id=\"source-shop\"", "</tr>");
            (line.contains("status ok") && !line.contains("other tables")).then_some(())
        })
    };
    is_green().await;
    let query = "SELECT count(*) FROM [SHOW BACKUPS IN 'external://vault/shop'] \
                 WHERE restorable_until > restorable_from";
    assert!(node.sql(query).lines().any(|line| line.trim() == "1"));

    let job = jobs(&node, "FOLLOW").await[0].id;
    node.holdfast(&format!("job pause {job}"));
    let overview = shows(&visitor, "/", "follow job is paused").await;
    assert!(!between(&overview, "id=\"source-shop\"", "</tr>").contains("status ok"));
    node.holdfast(&format!("job resume {job}"));

    // The new table causes an incremental, and still has a gap after it. Complete points cover that.
    protected(&node, now(&server)).await;
    server.psql("shop", "CREATE TABLE notes (line text)");
    shows(
        &visitor,
        &format!("/jobs/{job}"),
        "copied whole: no primary key",
    )
    .await;
    commit(&node, &server, "INSERT INTO notes VALUES ('late')").await;
    is_green().await;

    let show = format!(
        "backups show {}/shop --local --json",
        node.collection("vault")
    );
    let shown: Value = serde_json::from_str(&node.holdfast(&show)).expect("JSON");
    let windows = shown["log_windows"].as_array().expect("windows").iter();
    let windows: Vec<&Value> = windows
        .filter(|window| window["database"] == "shop")
        .collect();
    let [closed, open] = windows.as_slice() else {
        panic!("{shown}");
    };
    assert_eq!(closed["end"], open["start"], "{shown}");
    assert_eq!(closed["gaps"][0]["reason"], "created since the last backup");
    assert_ne!(closed["gaps"][0]["restorable_until"], closed["start"]);
    assert_eq!(open["gaps"][0]["object"], "public.notes");
    assert_eq!(open["gaps"][0]["restorable_until"], open["start"]);
    assert!(open["complete_until"].is_string(), "{shown}");

    node.holdfast(&format!("job cancel {job}"));
    shows(&visitor, "/", "no job follows its log").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn a_mass_delete_is_found_and_undone_with_the_mouse() {
    let (node, server) = shop("--recovery-point 2s --passphrase-file password").await;
    let lines = "CREATE TABLE \"<b>lines\" (id int PRIMARY KEY REFERENCES orders ON DELETE CASCADE, note text);
        INSERT INTO \"<b>lines\" SELECT id, '<script>alert(1)</script>' FROM orders";
    commit(&node, &server, lines).await;
    eventually("an incremental has the new table", || async {
        let backups = jobs(&node, "BACKUP").await;
        (backups
            .iter()
            .filter(|job| job.state == "succeeded")
            .count()
            == 2)
            .then_some(())
    })
    .await;
    let good = "UPDATE orders SET status = 'sent' WHERE id > 490";
    let all = "SELECT * FROM orders LEFT JOIN \"<b>lines\" USING (id) ORDER BY id";
    let untouched = server.psql("shop", all);
    let expected = server.psql("shop", &format!("BEGIN; {good}; {all}; ROLLBACK"));
    commit(
        &node,
        &server,
        &format!("DELETE FROM orders WHERE id <= 400; {good}"),
    )
    .await;
    play(&node, "massDelete", &json!({}));
    assert_eq!(server.psql("shop", all), expected);

    for change in ["DROP note", "ADD note text"] {
        commit(
            &node,
            &server,
            &format!("ALTER TABLE \"<b>lines\" {change}"),
        )
        .await;
    }
    play(&node, "bugAndDroppedColumn", &json!({}));
    assert_eq!(server.psql("shop", all), untouched);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long"]
async fn one_customer_is_undone_and_copied_in_the_console() {
    let (node, server) = shop("--recovery-point 2s").await;
    let tables = "CREATE TABLE organizations (id int PRIMARY KEY); INSERT INTO organizations VALUES (0), (1), (2);
        CREATE TABLE projects (id int PRIMARY KEY, organization_id int NOT NULL);
        INSERT INTO projects SELECT n, n % 3 FROM generate_series(1, 30) n";
    commit(&node, &server, tables).await;
    eventually("an incremental has the new tables", || async {
        let backups = jobs(&node, "BACKUP").await;
        (backups
            .iter()
            .filter(|job| job.state == "succeeded")
            .count()
            == 2)
            .then_some(())
    })
    .await;
    let time = holdfast_tests::clock(&server).to_string();
    commit(
        &node,
        &server,
        "DELETE FROM projects WHERE organization_id > 0",
    )
    .await;
    play(&node, "oneCustomer", &json!({ "time": time }));
    let owners = "SELECT organization_id, count(*) FROM projects GROUP BY 1 ORDER BY 1";
    assert_eq!(server.psql("shop", owners), "0|10\n1|10");
    assert_eq!(server.psql("second", owners), "2|10");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_writes_exactly_the_undo_that_it_has_shown() {
    let (node, server) = shop("--recovery-point 2s").await;
    let mut visitor = node.visitor("http");
    let accident = "BEGIN; UPDATE orders SET status = 'lost' WHERE id <= 3; SELECT pg_current_xact_id(); COMMIT";
    let accident = server.psql("shop", accident);
    commit(
        &node,
        &server,
        "UPDATE orders SET status = 'later' WHERE id = 1",
    )
    .await;
    let list = shows(
        &visitor,
        "/sources/shop/changes?for=orders%3D2",
        "Bring one customer back",
    )
    .await;
    assert!(
        between(&list, "/undo?", ">Undo<").contains("for=orders%3D2"),
        "{list}"
    );
    assert!(!between(&list, "Bring one customer back", "</form>").contains("until"));

    let path = format!("/sources/shop/undo?transaction={accident}");
    let plan = shows(&visitor, &path, "<code>conflicts:public.orders</code>").await;
    let planned = between(&plan, "name=\"planned\" value=\"", "\"");
    let mut write = async |choice: (&str, &str)| {
        let fields = [
            ("transaction", accident.as_str()),
            ("planned", &planned),
            choice,
        ];
        visitor.act("/sources/shop/undo/apply", &fields).await
    };
    let replanned = write(("on_conflict", "overwrite")).await;
    assert!(replanned.ends_with("on_conflict=overwrite"), "{replanned}");
    let job = write(("accept", "conflicts:public.orders")).await;
    let page = shows(&visitor, &job, "accepted conflicts:public.orders").await;
    assert!(!page.contains("0 B") && !page.contains("0 of 0"), "{page}");
    let wrong = "SELECT string_agg(status, ' ') FROM orders WHERE status IN ('lost', 'later')";
    assert_eq!(server.psql("shop", wrong), "later");
}
