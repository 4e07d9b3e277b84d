//! Undos, lists, restores and exports of one customer, with `--for`.

mod copies;
mod generated;
mod next_day;

use holdfast_tests::{Output, Process, ShopServer, assert_ends, eventually};

use crate::exactness::followed_database::FollowedDatabase;
use crate::undo::accept;

/// Ten organisations. The last digit of an id is its organisation, except in the shared tables.
const TEAMS: &str = "
CREATE ROLE app LOGIN CREATEDB; ALTER DATABASE shop OWNER TO app; GRANT ALL ON SCHEMA public TO app; SET ROLE app;
CREATE TABLE schema_migrations (version text PRIMARY KEY);
CREATE TABLE countries (id int PRIMARY KEY, name text NOT NULL);
CREATE TABLE addresses (id int PRIMARY KEY, country_id int NOT NULL REFERENCES countries, street text);
CREATE TABLE organizations (id int PRIMARY KEY, slug text UNIQUE, address_id int REFERENCES addresses, owner_id int);
CREATE TABLE users (id serial PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations ON DELETE CASCADE, name text);
ALTER TABLE organizations ADD FOREIGN KEY (owner_id) REFERENCES users ON DELETE SET NULL;
CREATE TABLE projects (id int8 PRIMARY KEY, organization_id int NOT NULL REFERENCES organizations ON DELETE CASCADE, title text);
CREATE TABLE tasks (id int PRIMARY KEY, project_id int NOT NULL REFERENCES projects ON DELETE CASCADE, title text);
CREATE TABLE comments (id int PRIMARY KEY, task_id int NOT NULL REFERENCES tasks ON DELETE CASCADE,
    user_id int NOT NULL REFERENCES users ON DELETE CASCADE, body text);
CREATE TABLE files (id int PRIMARY KEY, holder_type text NOT NULL, holder_id int NOT NULL, name text);
CREATE TABLE jobs (id serial PRIMARY KEY, payload text);
INSERT INTO schema_migrations VALUES ('1');
INSERT INTO countries SELECT n, 'country ' || n FROM generate_series(0, 2) n;
INSERT INTO addresses SELECT n, n % 3, 'street ' || n FROM generate_series(0, 9) n;
INSERT INTO organizations SELECT n, 'org' || n, n FROM generate_series(0, 9) n;
INSERT INTO users (organization_id, name) SELECT n % 10, 'name of ' || n % 10 FROM generate_series(1, 30) n;
UPDATE organizations SET owner_id = id + 10;
INSERT INTO projects SELECT n, n % 10, 'project' FROM generate_series(1, 30) n;
INSERT INTO tasks SELECT n, 1 + (n - 1) % 30, repeat(md5(n::text), 20) FROM generate_series(1, 6000) n;
INSERT INTO comments SELECT n, n, 1 + (n - 1) % 30, 'words' FROM generate_series(1, 200) n;
INSERT INTO files SELECT n, (ARRAY['Task', 'Project', 'Accounts::User'])[1 + n % 3], n, 'file' FROM generate_series(1, 30) n";

const OWNED_TABLES: [&str; 6] = [
    "organizations",
    "users",
    "projects",
    "tasks",
    "comments",
    "files",
];

/// A followed database, which a role without special rights owns.
struct Teams {
    /// Dropped first, so that a failed test can still print its log.
    _follower: Process,
    shop: ShopServer,
}

impl Teams {
    async fn begin(sql: &str) -> Self {
        let shop = ShopServer::new(sql);
        Self {
            _follower: shop.follow().await,
            shop,
        }
    }

    /// Runs each line as a transaction, and returns the options for their period.
    fn commit(&self, lines: &str) -> String {
        let since = self.shop.now();
        for sql in lines.lines() {
            self.shop.sql(&format!("BEGIN; {sql}; COMMIT"));
        }
        let until = self.shop.now();
        self.shop
            .types("holdfast point add changed ./c")
            .assert_ok();
        format!("--since {since} --until {until}")
    }

    fn undo(&self, options: &str) -> Output {
        let server = self.shop.server.dsn_as("app", "shop");
        self.shop
            .types(&format!("holdfast undo ./c --to {server} --yes {options}"))
    }

    fn restore(&self, database: &str, options: &str) -> Output {
        let server = self.shop.server.dsn_as("app", database);
        self.shop.types(&format!(
            "holdfast restore ./c --to {server} --as-of latest {options}"
        ))
    }
}

/// Sums the rows of a database whose ids meet a condition.
fn sum_rows(shop: &ShopServer, database: &str, condition: &str) -> String {
    let select = |table| {
        format!(
            "SELECT count(*), md5(string_agg(t::text, '' ORDER BY id)) FROM {table} t WHERE {condition};"
        )
    };
    shop.server
        .psql(database, &OWNED_TABLES.map(select).concat())
}

#[tokio::test]
async fn an_undo_changes_only_one_customer_or_says_what_it_leaves() {
    let teams = Teams::begin(TEAMS).await;
    a_deleted_organisation_comes_back_with_its_address(&teams);
    a_project_comes_back_that_was_made_and_deleted_in_the_period(&teams);
    a_row_that_changes_its_owner_is_a_conflict(&teams);
    a_guests_comment_comes_back_with_its_task(&teams);
    the_log_shows_a_table_without_a_path(&teams);
    a_condition_says_that_it_undoes_more(&teams);
}

fn a_deleted_organisation_comes_back_with_its_address(teams: &Teams) {
    let before = sum_rows(&teams.shop, "shop", "id % 10 = 7");
    teams.commit("UPDATE organizations SET owner_id = 27 WHERE id = 8");
    let period = teams.commit(
        "UPDATE tasks SET title = 'touched' WHERE id <= 20
        INSERT INTO projects VALUES (37, 7, 'new'), (33, 3, 'new')
        DELETE FROM files WHERE id % 10 IN (7, 3)
        DELETE FROM organizations WHERE id = 7; DELETE FROM addresses WHERE id = 7
        UPDATE countries SET name = 'renamed'",
    );
    let others = sum_rows(&teams.shop, "shop", "id % 10 <> 7");

    let listed = teams
        .shop
        .types("holdfast changes ./c --for organizations=7 --json")
        .json();
    assert_eq!(
        listed["transactions"].as_array().map(Vec::len),
        Some(4),
        "{listed}"
    );
    let listed = teams
        .shop
        .types("holdfast changes ./c --for projects=4 --json")
        .json();
    assert_eq!(
        listed["transactions"].as_array().map(Vec::len),
        Some(1),
        "{listed}"
    );
    assert_ends(
        &teams.undo(&format!("--for organizations=77 {period}")),
        3,
        "no row has organizations.id=77",
    );

    let (since, _) = period.split_once(" --until").expect("a period");
    let undone = teams.undo(&format!(
        "--for organizations.slug=org7 --kind all --paths {since}"
    ));
    for words in [
        "project_id → projects → organizations",
        "holder_id (guessed)",
        "good writes",
        "1 row of public.addresses",
        "owner_id will keep the null",
    ] {
        assert_ends(&undone, 0, words);
    }
    assert_eq!(sum_rows(&teams.shop, "shop", "id % 10 = 7"), before);
    assert_eq!(sum_rows(&teams.shop, "shop", "id % 10 <> 7"), others);
    assert_eq!(
        teams.shop.sql("SELECT DISTINCT name FROM countries"),
        "renamed"
    );
}

fn a_project_comes_back_that_was_made_and_deleted_in_the_period(teams: &Teams) {
    let period = teams.commit(
        "INSERT INTO projects VALUES (41, 1, 'a'), (42, 2, 'b'); INSERT INTO tasks VALUES (9001, 41, 'a'), (9002, 42, 'b')
        DELETE FROM projects WHERE id IN (41, 42)",
    );
    teams
        .undo(&format!("--for organizations=1 {period}"))
        .assert_ok();
    assert_eq!(
        teams.shop.sql("SELECT id FROM tasks WHERE id > 9000"),
        "9001"
    );
}

fn a_row_that_changes_its_owner_is_a_conflict(teams: &Teams) {
    let count_spoilt = || {
        teams
            .shop
            .sql("SELECT string_agg(id::text, ' ' ORDER BY id) FROM tasks WHERE title = 'spoilt'")
    };
    let period = teams.commit(
        "UPDATE tasks SET title = 'spoilt' WHERE id IN (1004, 1014, 1024)
        UPDATE tasks SET project_id = 5 WHERE id = 1004",
    );
    // The second task goes with its project, after the period.
    teams.commit("UPDATE projects SET organization_id = 5 WHERE id = (SELECT project_id FROM tasks WHERE id = 1014)");
    let options = format!("--for organizations=4 --kind all {period}");
    assert_ends(
        &teams.undo(&options),
        4,
        "2 rows not undone, whose owner has changed",
    );
    assert_eq!(count_spoilt(), "1004 1014 1024");
    accept("public.tasks: 2 rows", |more| {
        teams.undo(&format!("{options} --on-conflict overwrite {more}"))
    });
    assert_eq!(count_spoilt(), "1004 1014");
}

fn a_guests_comment_comes_back_with_its_task(teams: &Teams) {
    teams.commit("INSERT INTO comments VALUES (506, 6, 8, 'of a guest')");
    let period = teams.commit("DELETE FROM tasks WHERE id = 6");
    teams
        .undo(&format!("--for organizations=6 {period}"))
        .assert_ok();
    assert_eq!(
        teams
            .shop
            .sql("SELECT count(*) FROM comments WHERE task_id = 6"),
        "2"
    );
}

fn the_log_shows_a_table_without_a_path(teams: &Teams) {
    let of_all = teams
        .commit("UPDATE users SET name = 'all'; INSERT INTO jobs (payload) VALUES ('for all')");
    assert_ends(
        &teams.undo(&format!("--for organizations=9 --kind all {of_all}")),
        0,
        "keep their changes: public.jobs",
    );
    let own = teams.commit(
        "UPDATE users SET name = 'one' WHERE id = 9; INSERT INTO jobs (payload) VALUES ('for one')",
    );
    let options = format!("--for organizations=9 --kind all {own}");
    assert_ends(
        &teams.undo(&options),
        4,
        "public.jobs is not undone, because it has no path",
    );
    let links = "\u{feff}# a queue\r\njobs=\r\n";
    std::fs::write(teams.shop.directory.path("links.txt"), links).expect("a file");
    teams
        .undo(&format!("{options} --link-file links.txt"))
        .assert_ok();
    assert_eq!(teams.shop.sql("SELECT count(*) FROM jobs"), "2");
}

fn a_condition_says_that_it_undoes_more(teams: &Teams) {
    let period = teams.commit("UPDATE users SET name = 'again'");
    let undone = teams.undo(&format!("--where 'organization_id = 2' {period}"));
    assert_ends(&undone, 0, "also undoes 27 changes that it does not match");
}

#[tokio::test]
async fn a_copy_has_one_customer_and_the_parents_that_it_needs() {
    let teams = Teams::begin(TEAMS).await;
    let shop = &teams.shop;
    let count = |database, table| {
        shop.server
            .psql(database, &format!("SELECT count(*) FROM {table}"))
    };
    teams.commit(
        "UPDATE tasks SET title = 'in the log' WHERE id % 7 = 0; DELETE FROM tasks WHERE id = 17",
    );

    let plan = teams.restore("seven", "--for organizations=7 --dry-run");
    assert_ends(&plan, 0, "599 rows; project_id → projects → organizations");
    assert_ends(
        &teams.restore("seven", "--for organizations=7"),
        0,
        "public.jobs",
    );
    assert_eq!(
        sum_rows(&teams.shop, "seven", "true"),
        sum_rows(&teams.shop, "shop", "id % 10 = 7")
    );
    assert_eq!(
        ["addresses", "countries", "schema_migrations"].map(|table| count("seven", table)),
        ["1"; 3]
    );
    assert_eq!(
        count(
            "seven",
            "pg_constraint WHERE contype = 'f' AND convalidated"
        ),
        "8"
    );
    let inserted = "INSERT INTO users (organization_id) VALUES (7) RETURNING id";
    assert_eq!(shop.server.psql("seven", inserted), "31");

    let export =
        "holdfast export ./c --as-of latest --for organizations=2,3 --for countries -o two.dump";
    shop.types(&format!("{export} && createdb --maintenance-db $SERVER/shop two && pg_restore -d $SERVER/two two.dump")).assert_ok();
    assert_eq!(
        sum_rows(&teams.shop, "two", "true"),
        sum_rows(&teams.shop, "shop", "id % 10 IN (2, 3)")
    );
    assert_eq!(count("two", "countries"), "3");

    assert_ends(
        &teams.restore("none", "--for organizations=70"),
        1,
        "no row has organizations.id=70",
    );
    assert_ends(
        &teams.restore("none", "--for organization=7"),
        1,
        "perhaps you mean public.organizations",
    );
    assert_ends(
        &teams.restore("shop", "--for organizations=7 --replace"),
        2,
        "all other customers",
    );
    assert_ends(
        &teams.restore("none", "--for countries"),
        2,
        "no row is named",
    );

    teams.commit(
        "INSERT INTO comments VALUES (506, 6, 8, 'of a guest'); INSERT INTO files VALUES (36, 'Principal', 6, 'unknown')
        CREATE TABLE notes (id int PRIMARY KEY, tenant int); ALTER TABLE notes OWNER TO app; INSERT INTO notes VALUES (1, 6), (2, 8)
        SET LOCAL ROLE app; SELECT lo_from_bytea(0, 'a contract')",
    );
    let refused = teams.restore("partial", "--for organizations=6");
    let partial = teams.restore(
        "partial",
        "--for organizations=6 --accept links --accept large-objects",
    );
    for words in [
        "files.holder_type:Principal=",
        "`--link notes.tenant=organizations`",
        "1 large object",
    ] {
        assert_ends(&refused, 4, words);
        assert_ends(&partial, 0, words);
    }
    assert_eq!(
        [
            count("partial", "users"),
            count("partial", "pg_largeobject_metadata")
        ],
        ["4", "0"]
    );
    let links = "--link files.holder_type:Principal=users --link notes.tenant=organizations";
    let whole = teams.restore(
        "whole",
        &format!("--for organizations=6 {links} --accept large-objects"),
    );
    assert_ends(&whole, 0, "3 rows and 1 placeholder of public.users");
    assert_eq!(
        ["comments", "files", "notes", "users", "projects"].map(|table| count("whole", table)),
        ["21", "4", "1", "4", "3"]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_customer_is_listed_copied_and_undone_by_sql() {
    let shop = FollowedDatabase::new(
        "CREATE TABLE shops (id int PRIMARY KEY); INSERT INTO shops VALUES (1), (2);
        CREATE TABLE wares (id int PRIMARY KEY, seller int); INSERT INTO wares VALUES (11, 1), (12, 2)",
    )
    .await;
    let deletion = shop.commit("DELETE FROM wares").await;
    shop.run_to_point("INSERT INTO wares VALUES (21, 1), (22, 2)")
        .await;
    let cluster = &shop.followed.system.cluster;
    let collection = cluster.collection();
    let customer = "for = ('shops=2'), links = ('wares.seller=shops')";
    let run =
        |statement: String| cluster.command(&["sql", &format!("{statement} WITH {customer}")]);
    let wares = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM wares";

    assert_ends(
        &run(format!("SHOW CHANGES IN '{collection}'")),
        0,
        &format!("\n{deletion} "),
    );
    let undo = format!("UNDO TRANSACTION {deletion} IN '{collection}'");
    assert_ends(&run(format!("{undo} DRY RUN")), 0, "seller → shops");
    run(undo).assert_ok();
    assert_eq!(shop.psql(wares), "12 21 22");

    let database = &shop.database;
    let restore = format!(
        "RESTORE DATABASE {database} FROM LATEST IN '{collection}' WITH new_db_name = second, {customer}"
    );
    cluster.command(&["sql", &restore]).assert_ok();
    let whole = "SELECT string_agg(id::text, ' ') FROM shops";
    assert_eq!(shop.server.psql("second", whole), "2");
}

#[tokio::test]
async fn a_killed_copy_goes_on_with_the_same_rows() {
    let shop = ShopServer::new(&format!(
        "{TEAMS};
        CREATE FUNCTION wait_at_barrier(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$ BEGIN
            WHILE EXISTS (SELECT FROM pg_roles WHERE rolname = 'barrier') LOOP PERFORM pg_sleep(600); END LOOP;
            RETURN true;
        END $$;
        ALTER TABLE comments ADD CHECK (wait_at_barrier(id))"
    ));
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    shop.sql("CREATE ROLE barrier");
    let (collection, state) = (shop.directory.path("c"), shop.directory.path("state"));
    let server = shop.server.dsn("seven");
    let line =
        format!("restore {collection} --to {server} --for organizations=7 --state-dir {state}");
    let words = line.split(' ').map(str::to_owned).collect();
    let mut restore = Process::start("restore", shop.directory.root(), words);
    let sleeping = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    eventually("the copy loads the comments", || async {
        (shop.sql(&format!("SELECT count(*) {sleeping}")) == "1").then_some(())
    })
    .await;
    restore.kill();
    shop.sql(&format!(
        "DROP ROLE barrier; SELECT pg_terminate_backend(pid) {sleeping}"
    ));

    assert_ends(
        &shop.types(&format!("holdfast {line}")),
        0,
        "resuming the unfinished job",
    );
    assert_eq!(
        sum_rows(&shop, "seven", "true"),
        sum_rows(&shop, "shop", "id % 10 = 7")
    );
}

/// A tracker without foreign keys. Its projects are a nested set, and its users belong to no project.
const TRACKER: &str = "
CREATE ROLE app LOGIN CREATEDB; ALTER DATABASE shop OWNER TO app; GRANT ALL ON SCHEMA public TO app; SET ROLE app;
CREATE TABLE projects (id int PRIMARY KEY, slug text, parent_id int, lft int, rgt int);
CREATE TABLE users (id int PRIMARY KEY);
CREATE TABLE devices (id int PRIMARY KEY, user_id int NOT NULL);
CREATE TABLE issues (id int PRIMARY KEY, project_id int NOT NULL, user_id int NOT NULL, priority_id int NOT NULL);
CREATE TABLE notes (id int PRIMARY KEY, issue_id int NOT NULL);
INSERT INTO projects VALUES (1, 'web', NULL, 1, 4), (2, 'web', 1, 2, 3), (3, 'app', NULL, 5, 6);
INSERT INTO users VALUES (1), (2), (3);
INSERT INTO devices SELECT id, id FROM users;
INSERT INTO issues SELECT id, id, id, 1 FROM users;
INSERT INTO notes SELECT id, id FROM users";

#[tokio::test]
async fn trees_moves_and_the_rows_of_users_are_whole_or_named() {
    let teams = Teams::begin(TRACKER).await;
    let shop = &teams.shop;
    let list = |database, table| {
        let sql = format!("SELECT string_agg(id::text, ' ' ORDER BY id) FROM {table}");
        shop.server.psql(database, &sql)
    };
    assert_ends(
        &teams.restore("web", "--for projects.slug=web"),
        1,
        "2 rows have such a value",
    );
    let copied = teams.restore("third", "--for projects=3 --link users.id=issues.user_id");
    assert_ends(&copied, 0, "issues.priority_id");
    assert_eq!(list("third", "devices"), "3");

    let deletion = teams.commit(
        "DELETE FROM notes WHERE id < 3; DELETE FROM issues WHERE id < 3; DELETE FROM projects WHERE id < 3; \
         UPDATE projects SET lft = 1, rgt = 2
        DELETE FROM devices WHERE id = 1; DELETE FROM users WHERE id = 1",
    );
    let undone = accept("nested set", |more| {
        teams.undo(&format!("--for projects=1 --kind all {deletion} {more}"))
    });
    assert_ends(
        &undone,
        0,
        "`--link projects.parent_id=projects` includes such rows",
    );
    assert_eq!(
        [list("shop", "devices"), list("shop", "notes")],
        ["1 2 3", "1 3"]
    );

    let moving = teams
        .commit("UPDATE issues SET project_id = 1 WHERE id = 3; DELETE FROM notes WHERE id = 3");
    accept("public.notes: 1 row not undone", |more| {
        teams.undo(&format!("--for projects=3 --kind all {moving} {more}"))
    });
    assert_eq!(list("shop", "notes"), "1");
}

#[tokio::test]
async fn a_join_table_without_a_key_and_a_changed_owner_are_named() {
    let teams = Teams::begin(&format!(
        "{TRACKER}; CREATE TABLE labels (project_id int NOT NULL, name text); INSERT INTO labels VALUES (3, 'a');
        ALTER TABLE users ADD name text, ADD active_project_id int REFERENCES projects"
    ))
    .await;
    let period = teams.commit("DELETE FROM labels\nUPDATE users SET name = 'erased'");
    let undone = teams.undo(&format!("--for projects=3 --kind all {period}"));
    assert_ends(&undone, 4, "`--link users.active_project_id=projects`");
    // Nothing changed the table just outside the period, so its complete points are exact.
    teams
        .undo(&format!(
            "--for projects=3 --kind all --table labels {period}"
        ))
        .assert_ok();
    assert_eq!(teams.shop.sql("TABLE labels"), "3|a");

    // Fulls beside the followed chain do not hide its log.
    let shop = &teams.shop;
    let full = "holdfast backup $SERVER/shop INTO ./c";
    shop.types(&format!("{full} && {full}")).assert_ok();
    let time = shop.now();
    teams.commit("DELETE FROM notes");
    shop.types(&format!(
        "holdfast restore ./c --as-of {time} --to $SERVER/then"
    ))
    .assert_ok();
    assert_eq!(shop.server.psql("then", "SELECT count(*) FROM notes"), "3");
}
