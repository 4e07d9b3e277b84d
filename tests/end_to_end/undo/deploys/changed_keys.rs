//! An undo knows a row by its key only for as long as the table has kept that key.

use holdfast_tests::assert_ends;

use super::Deploy;

/// The tables of the accident, each with what a migration does to its key just before.
const MIGRATIONS: [(&str, &str); 4] = [
    ("dropped", "DROP CONSTRAINT dropped_pkey"),
    (
        "replaced",
        "DROP CONSTRAINT replaced_pkey, ADD PRIMARY KEY (code)",
    ),
    (
        "deferred",
        "DROP CONSTRAINT deferred_pkey, ADD PRIMARY KEY (id) DEFERRABLE",
    ),
    ("nameless", "REPLICA IDENTITY NOTHING"),
];

fn create_table(name: &str) -> String {
    format!(
        "CREATE TABLE {name} (id int PRIMARY KEY, code int, amount int);
        INSERT INTO {name} SELECT n, n, n * 10 FROM generate_series(1, 4) n;"
    )
}

#[tokio::test]
async fn an_undo_near_a_change_of_a_table_is_exact_or_writes_nothing() {
    let names = MIGRATIONS.map(|(name, _)| name).into_iter();
    let names = names.chain(["renumbered", "doubled", "widened", "rebuilt", "retired"]);
    let deploy = Deploy::begin(&names.map(create_table).collect::<String>()).await;
    keys_that_changed_just_after_a_migration_are_not_taken_for_unchanged(&deploy);
    rows_that_changed_places_without_a_key_are_conflicts(&deploy);
    an_index_with_duplicates_is_no_key(&deploy);
    an_insertion_just_after_a_column_has_rewritten_its_table_is_undone(&deploy);
    a_table_that_another_has_replaced_stops_the_undo(&deploy);
}

fn a_table_that_another_has_replaced_stops_the_undo(deploy: &Deploy) {
    for (name, removal) in [
        ("rebuilt", "DROP TABLE rebuilt"),
        ("retired", "ALTER TABLE retired RENAME TO retired_old"),
    ] {
        deploy.add_point();
        let accident = deploy.commit(&format!("DELETE FROM {name} WHERE id = 1"));
        deploy.add_point();
        deploy.commit(&format!(
            "CREATE TABLE new (LIKE {name} INCLUDING ALL); INSERT INTO new SELECT id, code, amount * 100 FROM {name};
            {removal}; ALTER TABLE new RENAME TO {name}"
        ));
        deploy.add_point();
        let refused = deploy.undo(&accident, "--yes");
        assert_ends(&refused, 4, &format!("--accept unconverted:public.{name}"));
        assert_eq!(deploy.read_rows(name), "(2,2,2000) (3,3,3000) (4,4,4000)");
    }
}

fn keys_that_changed_just_after_a_migration_are_not_taken_for_unchanged(deploy: &Deploy) {
    deploy.freeze_follower();
    let mut accident = String::new();
    for (name, action) in MIGRATIONS {
        deploy.commit(&format!(
            "ALTER TABLE {name} {action}; UPDATE {name} SET amount = 1 WHERE id = 1"
        ));
        accident += &format!("UPDATE {name} SET id = id + 10, code = code + 10 WHERE id > 2;");
    }
    let accident = deploy.commit(&accident);
    deploy.add_point();
    let refused = deploy.undo(&accident, "--yes");
    for (name, _) in MIGRATIONS {
        assert_ends(
            &refused,
            4,
            &format!("public.{name} (the log lacks its rows"),
        );
    }
}

fn rows_that_changed_places_without_a_key_are_conflicts(deploy: &Deploy) {
    let accident = deploy.commit("UPDATE renumbered SET amount = 0");
    deploy.add_point();
    deploy.commit(
        "ALTER TABLE renumbered DROP CONSTRAINT renumbered_pkey; UPDATE renumbered SET id = 3 - id WHERE id < 3;
        ALTER TABLE renumbered ADD PRIMARY KEY (id)",
    );
    deploy.add_point();
    deploy.undo_despite(
        &accident,
        "2 rows of public.renumbered (it may have got another key",
    );
    assert_eq!(
        deploy.read_rows("renumbered"),
        "(1,2,0) (2,1,0) (3,3,30) (4,4,40)"
    );
}

fn an_index_with_duplicates_is_no_key(deploy: &Deploy) {
    let accident = deploy.commit("UPDATE doubled SET amount = 0 WHERE id = 1");
    deploy.add_point();
    // This is what a concurrent build leaves if a duplicate arrives while it runs.
    deploy.shop.sql(
        "ALTER TABLE doubled DROP CONSTRAINT doubled_pkey; CREATE UNIQUE INDEX failed ON doubled (id);
        UPDATE pg_index SET indisvalid = false WHERE indexrelid = 'failed'::regclass",
    );
    assert_ends(
        &deploy.undo(&accident, "--yes"),
        4,
        "it no longer has its key",
    );
}

fn an_insertion_just_after_a_column_has_rewritten_its_table_is_undone(deploy: &Deploy) {
    deploy.freeze_follower();
    deploy.commit("ALTER TABLE widened ADD token uuid DEFAULT gen_random_uuid()");
    deploy.commit("INSERT INTO widened VALUES (5)");
    let before = deploy.read_rows("widened");
    let accident = deploy.commit("INSERT INTO widened VALUES (6), (7)");
    deploy.add_point();
    deploy.undo(&accident, "--yes").assert_ok();
    assert_eq!(deploy.read_rows("widened"), before);
}
