//! An undo is right, or writes nothing.

use holdfast_tests::{Output, ShopServer, assert_ends};

use crate::undo::accept;

/// A transaction that the chain has.
pub(super) struct Accident {
    pub(super) shop: ShopServer,
    pub(super) number: String,
}

/// Backs up `tables`, and adds some transactions to the chain. Returns their numbers too.
fn stage_transactions(tables: &str, transactions: &[&str]) -> (ShopServer, Vec<String>) {
    let shop = ShopServer::new(tables);
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    let mut numbers = Vec::new();
    for sql in transactions {
        numbers.push(shop.sql(&format!(
            "BEGIN; {sql}; SELECT pg_current_xact_id(); COMMIT"
        )));
    }
    shop.types(&format!("{backup} --append --revision-history"))
        .assert_ok();
    (shop, numbers)
}

impl Accident {
    /// Backs up `tables`, and runs `sql` as one transaction.
    pub(super) fn stage(tables: &str, sql: &str) -> Self {
        let (shop, mut numbers) = stage_transactions(tables, &[sql]);
        let number = numbers.remove(0);
        Self { shop, number }
    }

    pub(super) fn undo(&self, more: &str) -> Output {
        let number = &self.number;
        self.shop.types(&format!(
            "holdfast undo ./c --to $SERVER/shop --transaction {number} {more}"
        ))
    }

    /// Like [`accept`], for an undo with `options`.
    #[track_caller]
    pub(super) fn undo_despite(&self, options: &str, reason: &str) -> Output {
        accept(reason, |more| self.undo(&format!("--yes {options} {more}")))
    }

    pub(super) fn rows(&self, table: &str) -> String {
        self.shop.sql(&format!(
            "SELECT string_agg(t::text, ' ' ORDER BY t::text) FROM {table} t"
        ))
    }
}

#[test]
fn an_undo_names_a_table_that_was_too_new_for_the_publication() {
    let shop = ShopServer::new("CREATE TABLE old (id int PRIMARY KEY); INSERT INTO old VALUES (1)");
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain --publication"))
        .assert_ok();
    shop.sql("CREATE TABLE new (id int PRIMARY KEY); INSERT INTO new VALUES (1)");
    let since = shop.now();
    let number =
        shop.sql("BEGIN; DELETE FROM old; DELETE FROM new; SELECT pg_current_xact_id(); COMMIT");
    let until = shop.now();
    shop.types(&format!("{backup} --append --revision-history"))
        .assert_ok();
    let undo = "holdfast undo ./c --to $SERVER/shop --yes";
    for choice in [
        format!("--transaction {number}"),
        format!("--table old --table new --since {since} --until {until}"),
    ] {
        let undone = shop.types(&format!("{undo} {choice}"));
        assert_ends(&undone, 4, "public.new is not undone");
        assert_ends(&undone, 4, "so mend the rows by hand");
        assert_eq!(shop.sql("TABLE old"), "");
    }
    let alone = shop.types(&format!("{undo} --transaction {number} --table new"));
    assert_ends(&alone, 3, "the log lacks the changes of public.new");
}

#[test]
fn a_merge_keeps_every_later_write() {
    let accident = Accident::stage(
        "CREATE TABLE t (id int PRIMARY KEY, a text, b text, c text);
        INSERT INTO t SELECT n, 'a', 'b', 'c' FROM generate_series(1, 4) n",
        "UPDATE t SET a = 'bad', b = 'bad'",
    );
    accident.shop.sql(
        "UPDATE t SET c = 'later' WHERE id = 2; UPDATE t SET a = 'mended' WHERE id = 3; DELETE FROM t WHERE id = 4",
    );
    let stopped = accident.undo("--on-conflict stop --yes");
    assert!(
        stopped.code != 0 && stopped.stderr.contains("--on-conflict merge"),
        "{}",
        stopped.stderr
    );

    let wrong = accident.rows("t");
    assert_ends(
        &accident.undo("--sql stops.sql"),
        4,
        "--accept conflicts:public.t",
    );
    assert!(accident.shop.types("test -e stops.sql").code != 0);
    accident
        .undo("--on-conflict stop --sql stops.sql")
        .assert_ok();
    let psql = "psql -X -v ON_ERROR_ROLLBACK=on $SERVER/shop";
    assert_ends(
        &accident.shop.types(&format!("{psql} -f stops.sql")),
        3,
        "conflicts have stopped the undo",
    );
    // Without that line, psql goes on after an error.
    accident
        .shop
        .types(&format!("grep -v ON_ERROR_STOP stops.sql | {psql}"))
        .assert_ok();
    assert_eq!(accident.rows("t"), wrong);

    accident.undo_despite("", "later values of a are kept in 1 row");
    assert_eq!(accident.rows("t"), "(1,a,b,c) (2,a,b,later) (3,mended,b,c)");
}

#[tokio::test]
async fn a_wrong_backfill_of_a_new_column_is_undone() {
    let shop = ShopServer::new(
        "CREATE TABLE accounts (id int PRIMARY KEY); INSERT INTO accounts VALUES (1), (2)",
    );
    let _follower = shop.follow().await;
    let number = shop.sql(
        "ALTER TABLE accounts ADD is_admin bool NOT NULL DEFAULT false;
        BEGIN; UPDATE accounts SET is_admin = true; SELECT pg_current_xact_id(); COMMIT",
    );
    shop.types("holdfast point add later ./c").assert_ok();
    let accident = Accident { shop, number };
    accident.undo("--yes").assert_ok();
    assert_eq!(accident.rows("accounts"), "(1,f) (2,f)");
}

/// An accident in tables that no other case uses.
struct Case<'a> {
    tables: &'a str,
    sql: &'a str,
    judge: fn(&Accident),
}

/// Stages all accidents in one incremental, and then judges them in order.
fn judge_on_one_chain(cases: &[Case<'_>]) {
    let tables: Vec<_> = cases.iter().map(|case| case.tables).collect();
    let transactions: Vec<_> = cases.iter().map(|case| case.sql).collect();
    let (mut shop, numbers) = stage_transactions(&tables.join("; "), &transactions);
    for (case, number) in cases.iter().zip(numbers) {
        let accident = Accident { shop, number };
        (case.judge)(&accident);
        shop = accident.shop;
    }
}

#[test]
fn an_undo_heeds_keys_constraints_and_triggers() {
    judge_on_one_chain(&[
        MOVED_ROWS,
        Case {
            tables: &create_constrained_tables(),
            sql: &empty_constrained_tables(),
            judge: a_row_that_any_constraint_keeps_out_is_a_conflict,
        },
        MOVED_KEYS,
        CASCADE,
        COUNTING_TRIGGER,
        SPELLINGS,
        NEXT_FULL,
    ]);
}

const MOVED_ROWS: Case<'static> = Case {
    tables: "CREATE TABLE people (id int PRIMARY KEY, name text); INSERT INTO people VALUES (1, 'a'), (2, 'b');
        CREATE TABLE notes (person int REFERENCES people ON UPDATE CASCADE);
        CREATE TABLE boxes (id int PRIMARY KEY); INSERT INTO boxes VALUES (1), (2);
        CREATE TABLE tasks (id int, state text, v int, PRIMARY KEY (id, state)) PARTITION BY LIST (state);
        CREATE TABLE open PARTITION OF tasks FOR VALUES IN ('open'); CREATE TABLE done PARTITION OF tasks DEFAULT;
        INSERT INTO tasks VALUES (1, 'open', 0), (2, 'open', 0);
        CREATE TABLE prices (id int PRIMARY KEY, price int, name text); INSERT INTO prices VALUES (1, 1), (2, 2), (3, 3), (4, 4)",
    sql: "UPDATE people SET id = id - 1; UPDATE boxes SET id = id + 100; UPDATE tasks SET state = 'done';
        INSERT INTO tasks VALUES (3, 'open', 0); UPDATE prices SET price = 0",
    judge: a_row_that_has_moved_is_neither_lost_nor_doubled_nor_mixed_up,
};

fn a_row_that_has_moved_is_neither_lost_nor_doubled_nor_mixed_up(accident: &Accident) {
    let shop = &accident.shop;
    shop.sql(
        "INSERT INTO notes VALUES (1); DELETE FROM boxes WHERE id = 101; UPDATE tasks SET v = 9 WHERE id = 1;
        UPDATE tasks SET state = 'done' WHERE id = 3;
        UPDATE prices SET id = -id WHERE id < 3; UPDATE prices SET id = id + 3 WHERE id < 0;
        DELETE FROM prices WHERE id = 3; INSERT INTO prices VALUES (3, 0, 'gift')",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c --append --revision-history")
        .assert_ok();
    accident.undo_despite(
        "",
        "1 row of public.open (it got another key or partition since)",
    );
    assert_eq!(accident.rows("people"), "(0,a) (1,b)");
    assert_eq!(accident.rows("boxes"), "(2)");
    assert_eq!(accident.rows("prices"), "(1,0,) (2,0,) (3,0,gift) (4,4,)");
    assert_eq!(accident.rows("tasks"), "(1,done,9) (2,open,0) (3,done,0)");
}

const TOUCH: &str =
    "CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END'";

/// A table with the rows 1 and 2, and what keeps row 1 out later.
const CONSTRAINTS: [(&str, &str); 9] = [
    (
        "v int, w int, UNIQUE NULLS NOT DISTINCT (v, w)",
        "INSERT INTO {t} VALUES (3, 1)",
    ),
    (
        "v int, w int GENERATED ALWAYS AS (abs(v)) STORED UNIQUE",
        "INSERT INTO {t} VALUES (3, -1)",
    ),
    (
        "v int, EXCLUDE USING gist (int4range(v, v + 1) WITH &&)",
        "INSERT INTO {t} VALUES (3, 1)",
    ),
    (
        "v int, EXCLUDE USING gist (int4range(v, v + 1) WITH &&) DEFERRABLE",
        "INSERT INTO {t} VALUES (3, 1)",
    ),
    ("v int UNIQUE DEFERRABLE", "INSERT INTO {t} VALUES (3, 1)"),
    (
        "v int",
        "CREATE UNIQUE INDEX ON {t} ((CASE WHEN v > 0 THEN 'a' ELSE 'A' END || abs(v)) COLLATE any_case);
         INSERT INTO {t} VALUES (3, -1)",
    ),
    ("v int", "ALTER TABLE {t} ADD CHECK (v > 1)"),
    ("v amount", "ALTER DOMAIN number ADD CHECK (value > 1)"),
    (
        "v int",
        "ALTER TABLE {t} ADD w int GENERATED ALWAYS AS (nullif(v, 1)) STORED NOT NULL",
    ),
];

fn name_constrained_tables() -> [String; CONSTRAINTS.len()] {
    std::array::from_fn(|number| format!("t{number}"))
}

fn create_constrained_tables() -> String {
    let tables = name_constrained_tables();
    let creations = tables.iter().zip(CONSTRAINTS).map(|(table, (columns, _))| {
        format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, {columns}); INSERT INTO {table} VALUES (1, 1), (2, 2);
             CREATE TRIGGER touch BEFORE UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION touch();"
        )
    });
    format!(
        "{TOUCH}; CREATE DOMAIN number int NOT NULL; CREATE DOMAIN amount number;
        CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false); {}",
        creations.collect::<Vec<_>>().concat()
    )
}

fn empty_constrained_tables() -> String {
    let deletions = name_constrained_tables().map(|table| format!("DELETE FROM {table}"));
    deletions.join("; ")
}

fn a_row_that_any_constraint_keeps_out_is_a_conflict(accident: &Accident) {
    let tables = name_constrained_tables();
    for (table, (_, later)) in tables.iter().zip(CONSTRAINTS) {
        accident.shop.sql(&later.replace("{t}", table));
    }
    let plan = accident.undo("--on-conflict skip --json").json();
    let conflicts = plan["conflicts"].as_array().expect("a list").iter();
    let keys: Vec<_> = conflicts.map(|conflict| conflict["key"].clone()).collect();
    assert_eq!(keys, ["id=1"; CONSTRAINTS.len()], "{plan}");
    assert_ends(&accident.undo("--on-conflict skip --yes"), 0, "not undone");
    for table in &tables {
        let ids = accident
            .shop
            .sql(&format!("SELECT id FROM {table} WHERE id < 3"));
        assert_eq!(ids, "2", "{table}");
    }
}

const MOVED_KEYS: Case<'static> = Case {
    tables: r#"CREATE TABLE places (id int PRIMARY KEY, place int UNIQUE);
        INSERT INTO places SELECT n, n FROM generate_series(1, 4) n;
        CREATE TABLE products (id int PRIMARY KEY, code text COLLATE "C" UNIQUE);
        CREATE TABLE stock (id int PRIMARY KEY, code text COLLATE "POSIX" REFERENCES products (code) ON DELETE CASCADE);
        INSERT INTO products VALUES (1, 'a'); INSERT INTO stock VALUES (1, 'a');
        CREATE TABLE items (id int PRIMARY KEY, name text); INSERT INTO items VALUES (1, 'a'), (2, 'b');
        CREATE TABLE added (id int PRIMARY KEY);
        CREATE TABLE ranks (id int PRIMARY KEY, rank int UNIQUE); INSERT INTO ranks SELECT n, n FROM generate_series(1, 8) n"#,
    sql: "UPDATE places SET place = place - 1 WHERE id < 3; UPDATE places SET place = 0 - place WHERE id > 2;
        UPDATE places SET place = 7 + place WHERE id > 2; UPDATE products SET id = 101;
        UPDATE items SET id = id + 100; INSERT INTO added VALUES (7), (8); UPDATE ranks SET rank = rank - 1",
    judge: keys_that_have_moved_are_set_back_with_all_that_depends_on_them,
};

fn keys_that_have_moved_are_set_back_with_all_that_depends_on_them(accident: &Accident) {
    accident.shop.sql(
        "ALTER TABLE items ADD price int; UPDATE items SET price = 5;
        ALTER TABLE added ADD price int DEFAULT 1; UPDATE added SET price = NULL WHERE id = 7",
    );
    let undone = accident.undo_despite(
        "--on-conflict overwrite",
        "2 rows of public.places (it has swapped a unique value with another row)",
    );
    assert_ends(
        &undone,
        0,
        "1 row of public.added (it has values in newer columns)",
    );
    assert_eq!(accident.rows("places"), "(1,1) (2,2) (3,4) (4,3)");
    assert_eq!(accident.rows("products"), "(1,a)");
    assert_eq!(accident.rows("stock"), "(1,a)");
    assert_eq!(accident.rows("items"), "(1,a,5) (2,b,5)");
    assert_eq!(accident.rows("added"), "(7,)");
    assert_eq!(
        accident.shop.sql("SELECT bool_and(id = rank) FROM ranks"),
        "t"
    );
}

const CASCADE: Case<'static> = Case {
    tables: "CREATE TABLE users (id int PRIMARY KEY, mail text UNIQUE); INSERT INTO users VALUES (1, 'a');
        CREATE TABLE orders (id int PRIMARY KEY, mail text REFERENCES users (mail) ON DELETE CASCADE);
        INSERT INTO orders VALUES (1, 'a')",
    sql: "DELETE FROM users; INSERT INTO users VALUES (2, 'a')",
    judge: no_cascade_removes_the_rows_that_come_back,
};

fn no_cascade_removes_the_rows_that_come_back(accident: &Accident) {
    let undone = accident.undo("--fire-triggers --on-conflict skip --yes");
    assert_ends(&undone, 0, "rows of public.orders refer to it");
}

const COUNTING_TRIGGER: Case<'static> = Case {
    tables: "CREATE TABLE votes (id int PRIMARY KEY); CREATE TABLE totals (id int PRIMARY KEY, n int);
        CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN
            UPDATE public.totals SET n = n + CASE tg_op WHEN 'INSERT' THEN 1 ELSE -1 END; RETURN NULL; END$$;
        CREATE TRIGGER tally AFTER INSERT OR DELETE ON votes FOR EACH ROW EXECUTE FUNCTION tally();
        INSERT INTO totals VALUES (1, 0); INSERT INTO votes VALUES (1), (2)",
    sql: "DELETE FROM votes",
    judge: a_trigger_that_fires_does_not_count_twice,
};

fn a_trigger_that_fires_does_not_count_twice(accident: &Accident) {
    let twice = accident.undo("--fire-triggers --yes");
    assert!(
        twice.code != 0 && twice.stderr.contains("count twice"),
        "{}",
        twice.stderr
    );
    accident
        .undo("--fire-triggers --exclude-table totals --yes")
        .assert_ok();
    assert_eq!(accident.rows("totals"), "(1,2)");
}

const SPELLINGS: Case<'static> = Case {
    tables: "CREATE EXTENSION citext; CREATE TABLE trees (a char(5), b citext, c numeric, v int, PRIMARY KEY (a, b, c));
        INSERT INTO trees VALUES ('AB', 'Oak', 1.50, 1)",
    sql: "UPDATE trees SET v = 4711",
    judge: a_key_is_found_as_where_finds_it,
};

fn a_key_is_found_as_where_finds_it(accident: &Accident) {
    let ask = || {
        let key = "--key a=AB --key b=oak --key c=1.5";
        let shown = accident.shop.types(&format!(
            "holdfast changes ./c --table trees {key} --server $SERVER/shop"
        ));
        shown.stdout + &shown.stderr
    };
    assert!(ask().contains("4711"), "{}", ask());
    accident.shop.sql("DELETE FROM trees");
    assert!(ask().contains("exactly as it is spelt"), "{}", ask());
}

const NEXT_FULL: Case<'static> = Case {
    tables: "CREATE TABLE t (id int PRIMARY KEY, price int, name text); INSERT INTO t VALUES (1, 1), (2, 2), (3, 3)",
    sql: "UPDATE t SET price = 0",
    judge: a_row_that_was_replaced_after_the_next_full_is_not_taken_for_the_old_one,
};

/// Must run last, because it starts another chain.
fn a_row_that_was_replaced_after_the_next_full_is_not_taken_for_the_old_one(accident: &Accident) {
    let shop = &accident.shop;
    let backup = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{backup} --start-chain")).assert_ok();
    shop.sql("DELETE FROM t WHERE id = 1; INSERT INTO t VALUES (1, 0, 'gift'); UPDATE t SET id = 20 WHERE id = 2");
    shop.types(&format!("{backup} --append --revision-history"))
        .assert_ok();
    let undone = accident.undo_despite(
        "",
        "1 row of public.t (it got another key or partition since)",
    );
    assert_ends(&undone, 0, "were not kept");
    assert_eq!(accident.rows("t"), "(1,0,gift) (20,0,) (3,3,)");
}

/// These cases write unlogged tables, which every undo of the same incremental reports.
#[test]
fn an_undo_names_the_tables_that_it_leaves_out() {
    judge_on_one_chain(&[TWIN_NAMES, REACHED_TABLES]);
}

const TWIN_NAMES: Case<'static> = Case {
    tables: r#"CREATE SCHEMA a; CREATE SCHEMA "a.b";
        CREATE TABLE a."b.c" (id int PRIMARY KEY); INSERT INTO a."b.c" VALUES (1);
        CREATE TABLE "a.b".c (id int PRIMARY KEY); INSERT INTO "a.b".c VALUES (2);
        CREATE UNLOGGED TABLE a."b.d" (id int); CREATE UNLOGGED TABLE "a.b".d (id int);
        CREATE UNLOGGED TABLE a."b.e" (id int); CREATE UNLOGGED TABLE "a.b".e (id int)"#,
    sql: r#"DELETE FROM a."b.c"; DELETE FROM "a.b".c;
        INSERT INTO a."b.d" VALUES (1); INSERT INTO "a.b".e VALUES (1)"#,
    judge: tables_whose_names_print_alike_are_told_apart,
};

fn tables_whose_names_print_alike_are_told_apart(accident: &Accident) {
    let read_twins = || [r#"a."b.c""#, r#""a.b".c"#].map(|table| accident.rows(table));
    accident.undo(r#"--table '"a.b".c' --yes"#).assert_ok();
    assert_eq!(read_twins(), ["", "(2)"]);

    // Another case has written `cache`, which would be a shortfall too.
    let rest = accident.undo_despite(
        r#"-T '"a.b".c' -T '"a.b".d' -T cache"#,
        "a.b.d is not undone",
    );
    assert_ends(&rest, 0, "a.b.e is not undone");
    assert_eq!(read_twins(), ["(1)", "(2)"]);
}

const REACHED_TABLES: Case<'static> = Case {
    tables: r#"CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1);
        CREATE TABLE lines (id int PRIMARY KEY REFERENCES orders ON DELETE CASCADE); INSERT INTO lines VALUES (1);
        CREATE TABLE heir (PRIMARY KEY (id)) INHERITS (orders); INSERT INTO heir VALUES (2);
        CREATE TABLE events (id int PRIMARY KEY) PARTITION BY RANGE (id);
        CREATE TABLE events_1 PARTITION OF events DEFAULT; INSERT INTO events VALUES (1);
        CREATE SCHEMA x; CREATE SCHEMA "x.y";
        CREATE TABLE x."y.z" (id int PRIMARY KEY); INSERT INTO x."y.z" VALUES (1);
        CREATE TABLE "x.y".z (id int PRIMARY KEY); INSERT INTO "x.y".z VALUES (2);
        CREATE UNLOGGED TABLE cache (id int); CREATE UNLOGGED TABLE quiet (id int);
        CREATE TYPE state AS ENUM ('open', 'done');
        CREATE TABLE tasks (id int PRIMARY KEY, s state, past state[]); INSERT INTO tasks VALUES (1, 'done', '{open,NULL,done}');
        CREATE TYPE step AS (s state); CREATE TABLE nested (id int PRIMARY KEY, s step); INSERT INTO nested VALUES (1, '(done)')"#,
    sql: r#"DELETE FROM orders; TRUNCATE events; DELETE FROM x."y.z"; DELETE FROM "x.y".z; DELETE FROM tasks; DELETE FROM nested;
        INSERT INTO cache VALUES (1)"#,
    judge: what_an_accident_has_reached_comes_back_or_is_named,
};

fn what_an_accident_has_reached_comes_back_or_is_named(accident: &Accident) {
    let shop = &accident.shop;
    shop.server.psql("postgres", "CREATE DATABASE staging");
    shop.server
        .psql("staging", "CREATE TABLE orders (id int PRIMARY KEY)");
    let elsewhere = format!(
        "holdfast undo ./c --to $SERVER/staging --transaction {} --table orders -T lines -T heir --yes",
        accident.number
    );
    let assert_refused = |output: Output, words: &str| {
        assert!(
            output.code != 0 && output.stderr.contains(words),
            "{}",
            output.stderr
        );
    };
    assert_refused(
        shop.types(&elsewhere),
        "is not the database shop that was backed up",
    );
    assert_refused(
        shop.types(&elsewhere.replace("--yes", "--sql -")),
        "is not the database shop that was backed up",
    );
    shop.types(&format!("{elsewhere} --other-database"))
        .assert_ok();
    assert_refused(
        accident.undo("--exclude-table lnies --yes"),
        "matches lnies",
    );

    let narrow = accident.undo("--table orders --yes");
    assert_ends(
        &narrow,
        4,
        "public.lines is not undone, but a cascade from public.orders",
    );
    assert_ends(
        &narrow,
        4,
        "public.heir is not undone, but it inherits from public.orders",
    );

    shop.sql(
        "ALTER TYPE state RENAME VALUE 'done' TO 'archived'; ALTER TYPE state ADD VALUE 'done'",
    );
    let rest = accident.undo_despite(
        "",
        "public.nested is not undone: a label of its enum type was renamed",
    );
    assert_eq!(
        accident.rows("tasks"),
        r#"(1,archived,"{open,NULL,archived}")"#
    );
    assert_ends(
        &rest,
        0,
        "public.cache is not undone, but it is not in the change log",
    );
    assert!(!rest.stderr.contains("quiet"), "{}", rest.stderr);
    let rows =
        ["orders", "lines", "events", r#"x."y.z""#, r#""x.y".z"#].map(|table| accident.rows(table));
    assert_eq!(rows, ["(1) (2)", "(1)", "(1)", "(1)", "(2)"]);
}
