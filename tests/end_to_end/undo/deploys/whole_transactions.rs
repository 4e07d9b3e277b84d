//! An undo brings back the tables and large objects that its rows need, and takes back no deploy in passing.

use holdfast_tests::{assert_ends, wait_until};

use super::Deploy;

const TABLES: &str = "
CREATE TABLE old_orders (id serial PRIMARY KEY, post int REFERENCES posts, price int CHECK (price > 0));
CREATE INDEX old_prices ON old_orders (price);
GRANT SELECT ON old_orders TO PUBLIC;
INSERT INTO old_orders (post, price) SELECT 1, n FROM generate_series(1, 5) n;
DELETE FROM old_orders WHERE id = 5;
CREATE TABLE archive (id int PRIMARY KEY, post int, price int);
CREATE TABLE people (id int PRIMARY KEY, street text);
INSERT INTO people VALUES (1, 'High Street'), (2, 'Low Road');
CREATE TABLE addresses (person int PRIMARY KEY, line text);
CREATE TABLE documents (id int PRIMARY KEY, size int, body oid);
INSERT INTO documents SELECT n, 10000, lo_from_bytea(0, repeat(n::text, 10000)::bytea) FROM generate_series(1, 4) n;
CREATE TABLE shops (id int PRIMARY KEY);
CREATE TABLE wares (id int PRIMARY KEY, shop_id int NOT NULL REFERENCES shops, price int);
INSERT INTO shops VALUES (1), (2);
INSERT INTO wares SELECT n, 1 + n % 2, n FROM generate_series(1, 6) n";

#[tokio::test]
async fn an_undo_is_whole_and_loses_no_last_copy() {
    let deploy = Deploy::begin(TABLES).await;
    an_archived_table_comes_back_with_all_its_parts(&deploy);
    the_copy_of_a_dropped_column_stays_until_the_column_is_back(&deploy);
    deleted_and_overwritten_large_objects_come_back(&deploy);
    a_large_object_without_a_changed_row_stops_the_undo(&deploy);
    a_period_takes_no_deploy_back_and_has_no_work_tables(&deploy);
    a_column_that_was_converted_just_before_its_drop_stops_the_undo(&deploy);
    a_young_table_comes_back_or_stops_the_undo(&deploy);
}

#[tokio::test]
async fn a_table_that_another_migration_has_dropped_stays_dropped() {
    let deploy = Deploy::begin(
        "CREATE TABLE drafts (id int PRIMARY KEY, body text); CREATE TABLE pages (LIKE drafts INCLUDING ALL)",
    )
    .await;
    deploy.freeze_follower();
    // Either of the two may have dropped it.
    deploy.commit("DROP TABLE drafts; INSERT INTO schema_migrations VALUES ('2')");
    deploy.commit("ALTER TABLE posts ADD slug text; INSERT INTO schema_migrations VALUES ('3')");
    let insertion = deploy.commit("INSERT INTO pages VALUES (1, 'new')");
    deploy.add_point();
    let undone = deploy.undo(&insertion, "--yes");
    assert!([0, 4].contains(&undone.code), "{undone:?}");
    assert_eq!(deploy.shop.sql("SELECT to_regclass('drafts')"), "");
}

/// Whether a complete point has the table depends on the follower's rhythm.
fn a_young_table_comes_back_or_stops_the_undo(deploy: &Deploy) {
    let shop = &deploy.shop;
    deploy.commit("CREATE TABLE young (id int PRIMARY KEY); INSERT INTO young VALUES (1)");
    wait_until("the follower has seen the table", || {
        let listed = shop.types("holdfast changes ./c --kind schema --table young");
        listed.stdout.contains("created")
    });
    let dropping = deploy.commit("DROP TABLE young; INSERT INTO schema_migrations VALUES ('y')");
    let undone = deploy.undo(&dropping, "--yes");
    if undone.code == 0 {
        assert_eq!(deploy.read_rows("young"), "(1)");
    } else {
        assert_ends(&undone, 4, "--accept schema:public.young");
    }
}

fn an_archived_table_comes_back_with_all_its_parts(deploy: &Deploy) {
    let shop = &deploy.shop;
    let definition = "pg_dump $SERVER/shop --table 'old_orders*' | grep -v restrict";
    deploy.commit("UPDATE old_orders SET price = 9 WHERE id = 1");
    let expected = shop.types(definition).stdout;
    let archiving = deploy.commit("INSERT INTO archive TABLE old_orders; DROP TABLE old_orders");
    deploy.add_point();

    let half = deploy.undo(&archiving, "--table archive --yes");
    assert_ends(&half, 4, "--accept only-copy:public.archive");
    deploy.undo(&archiving, "--sql undo.sql").assert_ok();
    let trial = "sed 's/^COMMIT;$/SELECT sum(price) * 111 FROM old_orders; ROLLBACK;/' undo.sql";
    assert_ends(
        &shop.types(&format!("{trial} | psql -X $SERVER/shop")),
        0,
        "1998",
    );
    for _ in 0..2 {
        deploy.undo(&archiving, "--yes").assert_ok();
        assert_eq!(shop.types(definition).stdout, expected);
        assert_eq!(deploy.read_rows("archive"), "");
    }
    assert_ne!(shop.types("psql -X $SERVER/shop -f undo.sql").code, 0);
}

fn the_copy_of_a_dropped_column_stays_until_the_column_is_back(deploy: &Deploy) {
    deploy.add_point();
    let people = deploy.read_rows("people");
    let copying = deploy.commit("INSERT INTO addresses TABLE people");
    let drop = deploy.commit("ALTER TABLE people DROP street");
    deploy.add_point();

    assert_ends(
        &deploy.undo(&copying, "--yes"),
        4,
        "the only copy of the dropped column street",
    );
    deploy
        .undo(&format!("{copying},{drop}"), "--yes")
        .assert_ok();
    assert_eq!(
        ["people", "addresses"].map(|table| deploy.read_rows(table)),
        [people, String::new()]
    );
}

fn deleted_and_overwritten_large_objects_come_back(deploy: &Deploy) {
    let read_contents = || {
        deploy.shop.sql(
            "SELECT id, size, md5(lo_get(body)), lomowner::regrole FROM documents LEFT JOIN pg_largeobject_metadata ON oid = body ORDER BY id",
        )
    };
    let expected = read_contents();
    deploy.add_point();
    let accident = deploy.commit(
        "DO 'BEGIN PERFORM lo_unlink(body) FROM documents WHERE id = 1; PERFORM lo_put(body, 9998, ''wrong'') FROM documents WHERE id > 2; END';
        DELETE FROM documents WHERE id = 1; UPDATE documents SET size = 10003 WHERE id > 2",
    );
    deploy.add_point();
    let put_later = |text: &str| {
        deploy.shop.sql(&format!(
            "SELECT lo_put(body, 0, '{text}') FROM documents WHERE id = 4"
        ))
    };
    put_later("x");
    assert_ends(
        &deploy.undo(&accident, "--yes"),
        4,
        "--accept large-objects:public.documents",
    );
    put_later("4");
    deploy.undo(&accident, "--sql objects.sql").assert_ok();
    deploy
        .shop
        .types("sed 's/^COMMIT;$/ROLLBACK;/' objects.sql | psql -X $SERVER/shop")
        .assert_ok();
    deploy.undo(&accident, "--yes").assert_ok();
    assert_eq!(read_contents(), expected);
}

fn a_large_object_without_a_changed_row_stops_the_undo(deploy: &Deploy) {
    deploy.shop.sql("GRANT pg_read_all_data TO owner");
    let accident = deploy.commit(
        "DO 'BEGIN PERFORM lo_put(body, 0, ''wrong''), lo_from_bytea(0, ''new'') FROM documents WHERE id = 2; END';
        UPDATE people SET street = 'Long Lane'",
    );
    deploy.add_point();
    let refused = deploy.undo(&accident, "--yes");
    assert_ends(&refused, 4, "overwritten 1 large object that");
    let accepted = deploy.undo(&accident, "--yes --accept large-objects:shop");
    assert_ends(&accepted, 0, "2 rows set back");
    deploy.shop.sql("REVOKE pg_read_all_data FROM owner");
}

fn a_column_that_was_converted_just_before_its_drop_stops_the_undo(deploy: &Deploy) {
    deploy.freeze_follower();
    deploy.commit("ALTER TABLE wares ALTER price TYPE int USING price * 100");
    let drop = deploy.commit("ALTER TABLE wares DROP price");
    deploy.add_point();
    assert_ends(&deploy.undo(&drop, "--yes"), 4, "hides the values");
}

fn a_period_takes_no_deploy_back_and_has_no_work_tables(deploy: &Deploy) {
    let shop = &deploy.shop;
    let undo = |since: &str| {
        shop.types(&format!(
            "holdfast undo ./c --to $SERVER/shop --for shops=1 --kind all --since {since} --yes"
        ))
    };
    let wares = deploy.read_rows("wares");
    let since = shop.now().to_string();
    deploy.commit("DELETE FROM wares WHERE id = 2");
    deploy.commit("CREATE INDEX ON wares (price); INSERT INTO schema_migrations VALUES ('index')");
    shop.types("holdfast restore ./c --to $SERVER/shop --table people")
        .assert_ok();
    deploy.add_point();
    undo(&since).assert_ok();
    assert_eq!(deploy.read_rows("wares"), wares);
    let listed = shop.types(&format!("holdfast changes ./c --since {since} --limit 100"));
    assert!(
        listed.code == 0 && !listed.stdout.contains("holdfast_restore"),
        "{listed:?}"
    );

    let since = shop.now().to_string();
    deploy.commit("DELETE FROM wares WHERE id = 4");
    let cents = deploy.commit(
        "UPDATE wares SET price = price * 100; INSERT INTO schema_migrations VALUES ('cents')",
    );
    deploy.add_point();
    assert_ends(&undo(&since), 4, &format!("--accept deploy:{cents}"));
    assert_eq!(shop.sql("SELECT min(price) FROM wares"), "100");
}
