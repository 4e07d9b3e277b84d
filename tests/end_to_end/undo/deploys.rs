//! Undos, lists and restores in the seconds after DDL, as the owner of the tables.
//!
//! Cases that share a follower run one after another, each in its own tables. A later case makes a
//! complete point before its migration, so that no DDL of an earlier case counts as of the same seconds.

mod changed_keys;
mod ways_out;
mod whole_transactions;

use holdfast_postgres_testing::connect;
use holdfast_tests::{Output, Process, ShopServer, assert_ends, eventually};

use super::accept;

const TABLES: &str = "CREATE ROLE owner LOGIN; GRANT ALL ON DATABASE shop TO owner; GRANT ALL ON SCHEMA public TO owner;
    SET ROLE owner;
    CREATE TABLE schema_migrations (version text PRIMARY KEY);
    CREATE TABLE posts (id serial PRIMARY KEY, title text NOT NULL, price numeric(6, 2), note text DEFAULT 'none' NOT NULL);
    CREATE UNIQUE INDEX posts_note ON posts (note);
    INSERT INTO posts (title, price, note) SELECT 'post ' || n, n + 0.25, 'note ' || n FROM generate_series(1, 6) n;
    CREATE TABLE posts_tags (post_id int REFERENCES posts ON DELETE CASCADE, tag int);
    INSERT INTO posts_tags SELECT id, generate_series(1, 3) FROM posts";

/// A followed database.
struct Deploy {
    /// Dropped first, so that a failed test can still print its log.
    follower: Process,
    shop: ShopServer,
}

impl Deploy {
    async fn begin(more_tables: &str) -> Self {
        let shop = ShopServer::new(&format!("{TABLES}; {more_tables}"));
        let follower = shop.follow().await;
        Self { follower, shop }
    }

    /// Runs one transaction, and returns its number.
    fn commit(&self, sql: &str) -> String {
        self.shop.sql(&format!(
            "BEGIN; SET LOCAL ROLE owner; {sql}; SELECT pg_current_xact_id(); COMMIT"
        ))
    }

    /// Removes the migration records of earlier cases.
    fn clear_records(&self) {
        self.shop.sql("DELETE FROM schema_migrations");
    }

    /// Keeps the follower from making a complete point until [`Self::add_point`].
    fn freeze_follower(&self) {
        self.add_point();
        self.shop.freeze_follower(&self.follower);
    }

    /// Returns when the collection has a complete point of the present.
    fn add_point(&self) {
        self.follower.freeze(false);
        self.shop
            .types("holdfast point add deployed ./c")
            .assert_ok();
    }

    fn undo(&self, transaction: &str, more: &str) -> Output {
        let owner = self.shop.server.dsn_as("owner", "shop");
        self.shop.types(&format!(
            "holdfast undo ./c --to {owner} --transaction {transaction} {more}"
        ))
    }

    #[track_caller]
    fn undo_despite(&self, transaction: &str, reason: &str) -> Output {
        accept(reason, |more| {
            self.undo(transaction, &format!("--yes {more}"))
        })
    }

    /// Runs the statements that the shortfalls of an undo advise.
    fn follow_advice(&self, output: &Output) {
        for line in output
            .stdout
            .lines()
            .filter(|line| line.starts_with("SHORTFALL"))
        {
            if let Some((_, advice)) = line.split_once("run `") {
                self.commit(advice.split('`').next().expect("statements"));
            }
        }
    }

    fn read_rows(&self, table: &str) -> String {
        self.shop.sql(&format!(
            "SELECT string_agg(t::text, ' ' ORDER BY t::text) FROM {table} t"
        ))
    }
}

#[tokio::test]
async fn changes_of_a_table_that_only_complete_points_have_are_undone() {
    let deploy = Deploy::begin("").await;
    // A file in the place of their directory keeps the follower's incrementals away.
    std::fs::write(deploy.shop.directory.path("c/incrementals"), "").expect("a file");
    deploy.commit("CREATE TABLE orders (id int PRIMARY KEY, amount int)");
    deploy.add_point();
    deploy.commit("INSERT INTO orders SELECT n, n FROM generate_series(1, 600) n");
    let orders = deploy.read_rows("orders");
    let accident = deploy.commit("UPDATE orders SET amount = 0 WHERE id = 1");
    deploy.add_point();
    deploy.undo(&accident, "--yes").assert_ok();
    let migration = deploy.commit("ALTER TABLE orders DROP amount");
    deploy.add_point();
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_rows("orders"), orders);
}

#[tokio::test]
async fn a_migration_is_undone_with_its_record_or_the_record_stays() {
    let deploy = Deploy::begin("").await;
    let shop = &deploy.shop;
    let posts = deploy.read_rows("posts");
    let migration = deploy.commit(
        "ALTER TABLE posts ALTER price TYPE int, DROP note, ADD slug text; INSERT INTO schema_migrations VALUES ('2')",
    );
    deploy.add_point();
    let listed = shop.types(&format!("holdfast changes ./c --transaction {migration}"));
    assert_ends(
        &listed,
        0,
        "changed column price from numeric(6,2) to integer; dropped column note",
    );

    // A plan and a script change nothing.
    let planned = deploy.undo(&migration, "--sql undo.sql --accept schema:public.posts");
    assert!(
        planned
            .stdout
            .contains("ADD COLUMN \"note\" \"text\" DEFAULT 'none'"),
        "{planned:?}"
    );
    assert_eq!(shop.sql("SELECT sum(price) FROM posts"), "21");
    shop.types("psql -X $SERVER/shop -f undo.sql").assert_ok();
    assert_eq!(
        shop.sql("SELECT sum(price), to_regclass('posts_note') FROM posts"),
        "22.50|posts_note"
    );

    let partial = deploy.undo(&migration, "--yes");
    assert_ends(
        &partial,
        4,
        "run `ALTER TABLE \"public\".\"posts\" DROP COLUMN \"slug\";`",
    );
    assert_eq!(deploy.read_rows("schema_migrations"), "(2)");
    deploy.commit("ALTER TABLE posts DROP slug");
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(deploy.read_rows("schema_migrations"), "");
    assert_eq!(deploy.read_rows("posts"), posts);
}

#[tokio::test]
async fn the_rows_of_a_join_table_are_known_by_their_parents() {
    let deploy = Deploy::begin("").await;
    let shop = &deploy.shop;
    deploy.freeze_follower();
    deploy.commit("DELETE FROM posts_tags WHERE post_id = 6 AND tag = 1; INSERT INTO posts_tags VALUES (1, 9)");
    let cascade = deploy.commit("DELETE FROM posts WHERE id <= 2");
    let unrelated = deploy.commit(
        "DELETE FROM posts_tags WHERE post_id = 5; UPDATE posts SET title = 'wrong' WHERE id = 5",
    );
    deploy.commit("DELETE FROM posts_tags WHERE post_id = 4 AND tag = 1");
    deploy.add_point();

    deploy.undo(&cascade, "--yes").assert_ok();
    let counts = "SELECT string_agg(format('%s:%s', post_id, n), ' ') FROM (SELECT post_id, count(*) n FROM posts_tags GROUP BY 1 ORDER BY 1) t";
    assert_eq!(shop.sql(counts), "1:4 2:3 3:3 4:2 6:2");

    // Nothing tells these rows from those that others deleted.
    let refused = deploy.undo(&unrelated, "--yes");
    assert_ends(&refused, 4, "--accept rows:public.posts_tags");
    assert_eq!(shop.sql(counts), "1:4 2:3 3:3 4:2 6:2");
    assert_eq!(shop.sql("SELECT title FROM posts WHERE id = 5"), "wrong");
}

#[tokio::test]
async fn the_advice_brings_back_all_that_a_migration_took_and_its_whole_record() {
    let deploy = Deploy::begin(
        "CREATE TABLE _prisma_migrations (id int PRIMARY KEY, is_finished bool);
        CREATE TYPE mood AS ENUM ('sad', 'calm', 'glad');
        CREATE TABLE lines (id int PRIMARY KEY, number serial, amount int, mood mood DEFAULT 'glad',
            twice int GENERATED ALWAYS AS (amount * 2) STORED);
        INSERT INTO lines (id, amount) VALUES (1, 5), (2, 6)",
    )
    .await;
    let shop = &deploy.shop;
    let insertion = deploy.commit("INSERT INTO _prisma_migrations VALUES (1, false)");
    let migration = deploy.commit(
        "ALTER TABLE lines DROP number, DROP amount CASCADE, ALTER mood DROP DEFAULT;
        ALTER TYPE mood RENAME TO old_mood; CREATE TYPE mood AS ENUM ('sad', 'glad');
        ALTER TABLE lines ALTER mood TYPE mood USING mood::text::mood, ALTER mood SET DEFAULT 'glad'; DROP TYPE old_mood",
    );
    let update = deploy.commit("UPDATE _prisma_migrations SET is_finished = true");
    deploy.add_point();

    let advice = format!("by adding {insertion} to its list");
    let partial = deploy.undo_despite(&format!("{migration},{update}"), &advice);
    deploy.follow_advice(&partial);
    deploy
        .undo(&format!("{insertion},{migration},{update}"), "--yes")
        .assert_ok();
    assert_eq!(deploy.read_rows("_prisma_migrations"), "");
    let row = "INSERT INTO lines (id, amount, mood) VALUES (3, 7, 'calm') RETURNING number, twice";
    assert_eq!(shop.sql(row), "3|14");
}

#[tokio::test]
async fn tables_that_cannot_be_undone_stop_all_others_until_they_are_accepted() {
    let deploy = Deploy::begin(
        "CREATE TABLE cache (id int PRIMARY KEY); INSERT INTO cache VALUES (1);
        CREATE TYPE mood AS ENUM ('sad'); CREATE DOMAIN feeling AS mood; CREATE TABLE moods (id feeling PRIMARY KEY)",
    )
    .await;
    // An open writer keeps the next backup from recording that the table is unlogged.
    let writer = connect(&deploy.shop.server, "postgres").await;
    let begin = "BEGIN; SELECT pg_current_xact_id()";
    writer.batch_execute(begin).await.expect("a transaction");
    deploy.commit("ALTER TABLE cache SET UNLOGGED");
    let mistake = deploy
        .commit("DELETE FROM cache; INSERT INTO moods VALUES ('sad'); UPDATE posts SET price = 0");
    deploy.add_point();

    let partial = deploy.undo(&mistake, "--yes");
    assert_ends(
        &partial,
        4,
        "public.cache is not undone, but it is not in the change log",
    );
    assert_ends(
        &partial,
        4,
        "public.moods is not undone: the server cannot compare",
    );
    assert_eq!(deploy.shop.sql("SELECT sum(price) FROM posts"), "0.00");
    let accepted = deploy.undo_despite(&mistake, "--accept rows:public.moods");
    assert_ends(&accepted, 0, "accepted rows:public.moods");
    assert_eq!(deploy.shop.sql("SELECT sum(price) FROM posts"), "22.50");
}

const REWRITTEN_TABLES: &str =
    "CREATE TABLE stock (id int PRIMARY KEY, amount int); INSERT INTO stock VALUES (1, 1), (2, 2);
    CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1), (2)";

#[tokio::test]
async fn the_commits_just_after_ddl_are_exact_or_refused() {
    let deploy = Deploy::begin(REWRITTEN_TABLES).await;
    new_renamed_and_altered_tables_have_every_commit(&deploy).await;
    values_that_a_rewrite_has_computed_are_never_guessed(&deploy);
}

/// Must run first: it waits for an automatic incremental, and each earlier one doubles that wait.
async fn new_renamed_and_altered_tables_have_every_commit(deploy: &Deploy) {
    let shop = &deploy.shop;
    deploy.freeze_follower();
    deploy.commit(
        "ALTER TABLE posts ADD likes int DEFAULT 7 NOT NULL, DROP note; ALTER TABLE posts RENAME TO articles;
        CREATE TABLE drafts (id serial PRIMARY KEY, body text); INSERT INTO drafts (body) VALUES ('first')",
    );
    let good = deploy.commit(
        "UPDATE articles SET likes = 8 WHERE id = 1; INSERT INTO drafts (body) VALUES ('second')",
    );
    let expected = ["articles", "drafts"].map(|table| deploy.read_rows(table));
    let mistake = deploy.commit("UPDATE articles SET likes = 0; DELETE FROM drafts");
    deploy.commit("ALTER TABLE schema_migrations ADD later int");
    deploy.add_point();

    let versions = shop.types("holdfast changes ./c --table articles --key id=1");
    assert_ends(&versions, 0, "likes");
    assert!(
        versions.stdout.contains(&good) && versions.stdout.contains(&mistake),
        "{versions:?}"
    );
    eventually("a backup has the new tables", || async {
        // The gaps of the log name the tables earlier.
        let shown = shop.types("holdfast backups show ./c --json").json();
        shown["layers"].to_string().contains("drafts").then_some(())
    })
    .await;
    for (copy, moment) in [
        ("early", format!("before:{mistake}")),
        ("late", format!("after:{good}")),
    ] {
        let tables = "--table shop.public.articles --table shop.public.drafts";
        let line = format!(
            "holdfast restore ./c --to $SERVER/postgres {tables} --into-db {copy} --as-of {moment}"
        );
        shop.sql(&format!("CREATE DATABASE {copy}"));
        shop.types(&line).assert_ok();
        let read = |table| {
            shop.server.psql(
                copy,
                &format!("SELECT string_agg(t::text, ' ' ORDER BY t::text) FROM {table} t"),
            )
        };
        assert_eq!(["articles", "drafts"].map(read), expected, "{moment}");
        assert_eq!(
            shop.server
                .psql(copy, "INSERT INTO drafts DEFAULT VALUES RETURNING id"),
            "3"
        );
    }

    let beside =
        format!("holdfast restore ./c --to $SERVER/shop --table drafts --as-of before:{mistake}");
    assert_ends(&shop.types(&beside), 0, "the table is restored as");

    deploy.undo(&mistake, "--yes").assert_ok();
    assert_eq!(
        ["articles", "drafts"].map(|table| deploy.read_rows(table)),
        expected
    );
}

fn values_that_a_rewrite_has_computed_are_never_guessed(deploy: &Deploy) {
    let shop = &deploy.shop;
    deploy.freeze_follower();
    deploy.commit("ALTER TABLE stock ALTER amount TYPE bigint USING amount * 100");
    deploy.commit("ALTER TABLE users ADD token uuid NOT NULL DEFAULT gen_random_uuid()");
    let since = shop.now();
    deploy.commit("DELETE FROM stock WHERE id = 2");
    let until = shop.now();
    let deletion = deploy.commit("DELETE FROM users WHERE id = 2");
    deploy.add_point();

    let period = format!("--since {since} --until {until} --table stock");
    let refused = shop.types(&format!(
        "holdfast undo ./c --to $SERVER/shop {period} --yes"
    ));
    assert_ends(&refused, 4, "a migration rewrote its column amount");
    assert_eq!(deploy.read_rows("stock"), "(1,100)");
    assert_ends(
        &deploy.undo(&deletion, "--yes"),
        4,
        "column token of public.users was added",
    );
}

const REPLACED_TABLES: &str = "CREATE TABLE a (id int PRIMARY KEY, price numeric); INSERT INTO a VALUES (1, 1.25);
    CREATE TABLE b (id int PRIMARY KEY, price numeric, cents int); INSERT INTO b VALUES (1, 1.25, 125);
    CREATE TABLE c (id int PRIMARY KEY); INSERT INTO c VALUES (1);
    CREATE TABLE d (id int PRIMARY KEY); INSERT INTO d VALUES (1);
    CREATE TABLE e (id int PRIMARY KEY, note text DEFAULT 'none') PARTITION BY RANGE (id);
    CREATE TABLE e1 PARTITION OF e FOR VALUES FROM (0) TO (2); CREATE TABLE e2 PARTITION OF e DEFAULT;
    INSERT INTO e VALUES (1, 'one'), (2, 'two')";

const PAGES: &str =
    "CREATE TABLE pages (id serial PRIMARY KEY, title text NOT NULL, price numeric(6, 2));
    INSERT INTO pages (title, price) SELECT 'page ' || n, n + 0.25 FROM generate_series(1, 6) n";

const LARGE_TABLE: &str = "CREATE TABLE large (id int PRIMARY KEY, body text, score int);
    INSERT INTO large SELECT n, repeat('x', 1000), n FROM generate_series(1, 5000) n";

#[tokio::test]
async fn an_undo_leaves_risky_statements_to_the_user() {
    let deploy = Deploy::begin(&[REPLACED_TABLES, PAGES, LARGE_TABLE].join("; ")).await;
    columns_and_tables_that_have_taken_a_name_keep_their_values(&deploy);
    no_statement_drops_what_another_migration_of_the_deploy_may_have_made(&deploy);
    a_large_table_is_altered_by_its_owner_and_a_broken_constraint_is_named(&deploy);
}

fn columns_and_tables_that_have_taken_a_name_keep_their_values(deploy: &Deploy) {
    let migration = deploy.commit(
        "ALTER TABLE a RENAME price TO old_price; ALTER TABLE a ADD price int; UPDATE a SET price = old_price;
        ALTER TABLE b DROP price; ALTER TABLE b RENAME cents TO price;
        ALTER TABLE c RENAME TO old_c; CREATE TABLE c (id text PRIMARY KEY);
        DROP TABLE d; CREATE TABLE d (id int PRIMARY KEY);
        ALTER TABLE e DROP note; INSERT INTO schema_migrations VALUES ('2')",
    );
    deploy.add_point();

    let first = deploy.undo(&migration, "--yes");
    assert_eq!(
        ["a", "b"].map(|table| deploy.read_rows(table)),
        ["(1,1.25,1)", "(1,125)"]
    );
    deploy.follow_advice(&first);
    let second = deploy.undo_despite(
        &migration,
        "public.d stays: it was dropped, and another table has its name",
    );
    assert!(!second.stdout.contains("run `"), "{second:?}");
    let rows = ["a", "b", "c", "e", "schema_migrations"].map(|table| deploy.read_rows(table));
    assert_eq!(
        rows,
        ["(1,1.25)", "(1,125,1.25)", "(1)", "(1,one) (2,two)", "(2)"]
    );
}

fn no_statement_drops_what_another_migration_of_the_deploy_may_have_made(deploy: &Deploy) {
    deploy.clear_records();
    deploy.freeze_follower();
    deploy.commit("ALTER TABLE pages ADD token text; UPDATE pages SET token = id; INSERT INTO schema_migrations VALUES ('2')");
    let migration = deploy.commit(
        "ALTER TABLE pages ALTER token SET NOT NULL, DROP price; INSERT INTO schema_migrations VALUES ('3')",
    );
    deploy
        .commit("CREATE INDEX later ON pages (title); INSERT INTO schema_migrations VALUES ('4')");
    deploy.add_point();

    let partial = deploy.undo_despite(
        &migration,
        "column token is new, and may be of an earlier migration",
    );
    assert!(!partial.stdout.contains("DROP"), "{partial:?}");
    assert_eq!(
        deploy
            .shop
            .sql("SELECT count(token), sum(price) FROM pages"),
        "6|22.50"
    );
    assert_eq!(deploy.read_rows("schema_migrations"), "(2) (3) (4)");
}

fn a_large_table_is_altered_by_its_owner_and_a_broken_constraint_is_named(deploy: &Deploy) {
    deploy.add_point();
    let shop = &deploy.shop;
    let migration = deploy.commit("ALTER TABLE large DROP score; ALTER TABLE posts DROP note");
    // Both rows will get the column's default, which its unique index does not allow.
    deploy.commit("INSERT INTO posts (title) VALUES ('new'), ('newer')");
    deploy.add_point();

    let statement = "ALTER TABLE public.large ADD COLUMN \"score\" integer;";
    let partial = deploy.undo(&migration, "--yes");
    assert_ends(&partial, 4, &format!("run `{statement}`, and undo again"));
    // Only the job finds out that the index cannot be built.
    let options = "--yes --accept rows:public.large";
    let failed = deploy.undo(&migration, options);
    super::assert_refused(
        &failed,
        "mend those rows, run `CREATE UNIQUE INDEX \"posts_note\"",
    );
    assert_eq!(
        shop.sql("SELECT posts::text FROM posts WHERE id = 6"),
        "(6,\"post 6\",6.25)"
    );
    deploy
        .undo(
            &migration,
            &format!("{options} --accept schema:public.posts"),
        )
        .assert_ok();
    assert_eq!(shop.sql("SELECT note FROM posts WHERE id = 6"), "note 6");
    deploy.commit(&format!(
        "{statement} UPDATE posts SET note = title WHERE id > 6"
    ));
    deploy.undo(&migration, "--yes").assert_ok();
    assert_eq!(
        shop.sql("SELECT count(*) FROM large WHERE score = id"),
        "5000"
    );
}
