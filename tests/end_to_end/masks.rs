//! Restores and exports with `--mask`.

mod drafts;

use holdfast_postgres_testing::{Options, Server};
use holdfast_test_application::Application;
use holdfast_tests::{Process, ShopServer, TestDirectory, assert_ends, eventually, type_line};

use crate::relay::Relay;

/// Prints the files below some paths that have a marker of `marked.sql`.
fn find_markers(shop: &ShopServer, paths: &str) -> String {
    let found = shop.types(&format!(
        "grep -rlai -e zqxprivate -e 73915824601357 {paths}"
    ));
    assert_eq!(found.stderr, "");
    found.stdout
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_marker_reaches_the_target_even_after_a_kill() {
    let shop = ShopServer::new("SELECT");
    let load = format!(
        "psql -Xq -v ON_ERROR_STOP=1 $SERVER/shop <<'END'\n{}END",
        include_str!("masks/marked.sql")
    );
    shop.types(&load).assert_ok();
    let mut follower = shop.follow().await;
    shop.sql("UPDATE letters SET body = 'zqxprivate again' WHERE id % 9 = 0; DELETE FROM letters WHERE id = 1");
    shop.types("holdfast point add changed ./c").assert_ok();
    follower.kill();
    let staging = Server::start(Options::default().set("log_statement", "all"));
    let relay = Relay::start(format!("127.0.0.1:{}", staging.port())).await;
    let [collection, mask, state] =
        ["c", "mask.toml", "state"].map(|name| shop.directory.path(name));
    let server = format!(
        "postgres://postgres@{}/staging?sslmode=disable",
        relay.address
    );
    let line = format!(
        "restore {collection} --as-of changed --to {server} --mask {mask} --state-dir {state}"
    );

    std::fs::write(&mask, include_str!("masks/marked.toml")).expect("a file");
    let drafted = shop.types(&format!(
        "holdfast {line} >draft.toml; code=$?; cat draft.toml >>{mask}; exit $code"
    ));
    assert_ends(&drafted, 4, "the mask has no rule for");
    assert_eq!(
        staging.psql("postgres", "SELECT count(*) FROM pg_database"),
        "3"
    );

    staging.psql("postgres", "CREATE ROLE barrier");
    let words = line.split(' ').map(str::to_owned).collect();
    let mut restore = Process::start("restore", shop.directory.root(), words);
    let sleeping = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
    eventually("the copy loads the new letters", || async {
        (staging.psql("postgres", &format!("SELECT count(*) {sleeping}")) == "1").then_some(())
    })
    .await;
    restore.kill();
    staging.psql(
        "postgres",
        &format!("DROP ROLE barrier; SELECT pg_terminate_backend(pid) {sleeping}"),
    );
    let resumed = shop.types(&format!("holdfast {line}"));
    for words in [
        "resuming the unfinished job",
        "1 large object",
        "setting app.key",
        "subscription feed",
    ] {
        assert_ends(&resumed, 0, words);
    }

    let facts = "SELECT count(*), count(DISTINCT users.pin), (SELECT count(*) FROM logins), current_setting('work_mem'),
        bool_and(shout = upper(login) AND email::text LIKE '%@example.invalid' AND profile ? 'a' AND mood = 'sad'
            AND phone <> 7391582000 + users.id AND lucky <> ARRAY[[7391582, -users.id]]::int8[] AND home[0] <> 7391582)
        FROM letters JOIN users ON email = sender;
        SELECT DISTINCT code, pin, salary, weight, born, woke, seen = '2001-02-03 03:05:06Z', photo, ip, aliases, profile, mood
        FROM constants";
    assert_eq!(
        staging.psql("staging", facts),
        "9049|300|300|9MB|t\nshort               |-7|0.50|1000|1990-01-31|08:30:00|t|\\x00ff|192.0.2.1|{}|\
         {\"a\": [null, \"é\"], \"zz\": 1.5}|glad"
    );
    staging.psql("postgres", "CHECKPOINT");
    assert_eq!(
        find_markers(&shop, &staging.directory().to_string_lossy()),
        ""
    );
    assert!(relay.saw("@example.invalid"));
    assert!(
        !["zqxprivate", "ZQXprivate", "73915824601357"]
            .iter()
            .any(|marker| relay.saw(marker))
    );

    let export = "holdfast export ./c --as-of changed --compress 0";
    shop.types(&format!(
        "mkdir out && {export} --mask {mask} -o out/all.dump 2>out/messages"
    ))
    .assert_ok();
    shop.types(&format!("{export} -o clear.dump")).assert_ok();
    assert_eq!(find_markers(&shop, "out clear.dump"), "clear.dump\n");
}

const SHOP: &str = "
CREATE TABLE users (id serial PRIMARY KEY, email text UNIQUE, state text CHECK (state IN ('new', 'old')), home circle);
CREATE TABLE orders (id int PRIMARY KEY, email text REFERENCES users (email), note text NOT NULL CHECK (note LIKE 'for %'));
INSERT INTO users VALUES (1, 'ada@x.org', 'new'), (2, 'bob@x.org', 'old');
INSERT INTO orders VALUES (1, 'ada@x.org', 'for Ada'), (2, 'bob@x.org', 'for Bob')";

#[test]
fn a_mask_that_does_not_fit_is_refused_and_staging_keeps_its_settings() {
    let shop = ShopServer::new(SHOP);
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let restore = |rules: &str, options: &str| {
        let rules = format!("\u{feff}otherwise = 'scramble'\n{rules}").replace('\n', "\r\n");
        std::fs::write(shop.directory.path("mask.toml"), rules).expect("a file");
        shop.types(&format!("holdfast restore ./c --mask mask.toml {options}"))
    };
    for (rules, words) in [
        (
            "[users]\nscramble = ['state']",
            "line 3 of the mask: cannot use scramble for public.users.state",
        ),
        (
            "[users]\nset = { email = 'x' }",
            "its values must be unique",
        ),
        (
            "[users]\nscramble = ['home']",
            "type circle has no scramble",
        ),
        ("[users]\nscramble = ['id']", "its sequence"),
        ("[orders]\nnull = ['note']", "it is NOT NULL"),
        (
            "[orders]\nkeep = ['email']",
            "it refers to public.users.email, which has email",
        ),
        ("[orders]\nset = { id = 1 }", "its values must be unique"),
    ] {
        assert_ends(&restore(rules, "--to $SERVER/staging --dry-run"), 4, words);
    }
    assert_ends(
        &restore("[users]\nkeep = [“id”]", "--to $SERVER/staging"),
        2,
        "typographic",
    );
    assert_ends(
        &restore("", "--to $SERVER/shop --replace"),
        1,
        "is the one that was backed up",
    );
    assert_ends(
        &restore("", "--to $SERVER/shop --table orders"),
        1,
        "is the one that was backed up",
    );
    let stale = "[user]\nkeep = 'id'\n[users]\nkeep = 'mail'\n";
    std::fs::write(shop.directory.path("strict.toml"), stale).expect("a file");
    let export = "holdfast export ./c --mask strict.toml -o x.dump";
    let exported = shop.types(&format!("{export} >>strict.toml || {export}"));
    assert_ends(&exported, 0, "what does not exist: user, users.mail");
    let violating = restore("", "--to $SERVER/staging");
    for words in [
        "the mask of note gives values",
        "give those columns rules whose values it accepts",
    ] {
        assert_ends(&violating, 4, words);
    }
    restore("", "--to $SERVER/staging --accept constraints").assert_ok();

    shop.sql("CREATE ROLE tester LOGIN; ALTER DATABASE staging SET app.mode = 'staging'; GRANT CREATE ON DATABASE staging TO tester");
    let refresh = |sql: &str| {
        std::fs::write(shop.directory.path("own.sql"), sql).expect("a file");
        restore(
            "[orders]\nkeep = ['note', 'dropped']",
            "--to $SERVER/staging --replace --for users=2 --run-sql own.sql",
        )
    };
    let facts = "SELECT count(*), current_setting('app.mode'), has_database_privilege('tester', 'staging', 'CREATE') FROM orders";
    assert_ends(&refresh("DELETE FROM carts"), 1, "your SQL has failed");
    let setting = refresh("ALTER DATABASE staging SET app.mode = 'other'");
    assert_ends(&setting, 1, "which is still the old one");
    assert_eq!(shop.server.psql("staging", facts), "2|staging|t");
    refresh("UPDATE users SET state = 'new' -- for the testers").assert_ok();
    assert_eq!(shop.server.psql("staging", facts), "1|staging|t");
    assert_eq!(
        shop.server.psql("staging", "SELECT state FROM users"),
        "new"
    );
}

#[test]
fn the_application_works_on_a_copy_that_a_draft_has_masked() {
    let server = Server::start(Options::default());
    let mut application = Application::start(&server);
    application.stop();
    let directory = TestDirectory::create();
    let account = r#"UPDATE shop.customers SET email = 'customer7@example.com', profile = '{"plan": "free"}' WHERE id = 7"#;
    std::fs::write(directory.path("account.sql"), account).expect("a file");
    std::fs::write(
        directory.path("mask.toml"),
        "[customers]\nkeep = 'region'\n",
    )
    .expect("a file");
    let [shop, staging] = ["shop", "staging"].map(|database| server.dsn(database));
    let restore =
        format!("holdfast restore ./c --to {staging} --mask mask.toml --run-sql account.sql");
    let lines = format!("holdfast backup {shop} INTO ./c; {restore} >>mask.toml; {restore}");
    type_line(directory.root(), &lines).assert_ok();
    let addresses =
        "SELECT count(*) FROM shop.customers WHERE email::text LIKE '%@example.invalid'";
    assert_eq!(server.psql("staging", addresses), "49");
    application.assert_works(&server, "staging", &application.acknowledged());
}

const TEAMS: &str = "CREATE TABLE teams (id serial PRIMARY KEY, national_id bigint UNIQUE);
CREATE TABLE reset_tokens (token uuid PRIMARY KEY, team_id int REFERENCES teams);
CREATE TABLE ar_internal_metadata (key text PRIMARY KEY, value text);
CREATE TABLE notes (id serial PRIMARY KEY, tenant int);
INSERT INTO teams VALUES (1, 12345678);
INSERT INTO reset_tokens VALUES ('deadbeef-dead-4eef-8ead-beefdeadbeef', 1);
INSERT INTO ar_internal_metadata VALUES ('environment', 'production');
INSERT INTO notes VALUES (1, 1)";

#[test]
fn secret_keys_are_masked_and_a_copy_that_lacks_rows_is_refused() {
    let shop = ShopServer::new(TEAMS);
    shop.sql("CREATE DATABASE staging");
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let restore = "holdfast restore ./c --mask mask.toml --to $SERVER/staging --replace";
    let draft = shop.types(&format!("touch mask.toml; {restore} --dry-run"));
    for words in [
        r#"scramble = ["token"]  # a UUID"#,
        r#"scramble = ["national_id"]"#,
        r#"keep = ["key", "value"]"#,
    ] {
        assert_ends(&draft, 4, words);
    }

    std::fs::write(shop.directory.path("mask.toml"), "otherwise = 'scramble'").expect("a file");
    let flawed = shop.types(&format!("{restore} --for teams=1"));
    assert_ends(&flawed, 4, "--accept links:");
    shop.types(&format!("{restore} --for teams=1 --link notes="))
        .assert_ok();
    let facts = "SELECT count(*), bool_or(token::text LIKE 'deadbeef%'), (SELECT count(*) FROM ar_internal_metadata) FROM reset_tokens";
    assert_eq!(shop.server.psql("staging", facts), "1|f|1");
}
