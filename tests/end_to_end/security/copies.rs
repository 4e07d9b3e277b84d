//! Backups and copies give nobody what production does not give.

use holdfast_tests::{ShopServer, assert_ends};

const USERS: &str = "CREATE ROLE owner LOGIN CREATEDB; CREATE ROLE web; CREATE ROLE report;
    ALTER DATABASE shop OWNER TO owner; GRANT ALL ON SCHEMA public TO owner; SET ROLE owner;
    CREATE TABLE users (id int PRIMARY KEY, email text); INSERT INTO users VALUES (1, 'ann@example.com')";

#[test]
fn no_other_user_reaches_a_file_of_a_collection() {
    let shop = ShopServer::new(USERS);
    shop.types("umask 000; mkdir made").assert_ok();
    for collection in ["made", "new/shop"] {
        let backup = format!("umask 000; holdfast backup $SERVER/shop INTO ./{collection}");
        shop.types(&backup).assert_ok();
    }
    let reachable = shop.types("find made new -type d -perm 700 -prune -o -print");
    assert_eq!(reachable.stdout.trim(), "made");
}

#[test]
fn a_table_beside_the_live_one_gives_no_more_access() {
    let shop = ShopServer::new(&format!(
        "{USERS}; GRANT SELECT, INSERT ON users TO web; GRANT SELECT (id, email) ON users TO report"
    ));
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let server = shop.server.dsn_as("owner", "shop");
    let restore = || {
        let restored = shop.types(&format!("holdfast restore ./c --table users --to {server}"));
        restored.assert_ok();
        let copy =
            shop.sql("SELECT relname FROM pg_class WHERE relname ~ '^users_' AND relkind = 'r'");
        let rights = shop.sql(&format!(
            "SELECT has_table_privilege('web', '{copy}', 'SELECT'), has_table_privilege('web', '{copy}', 'INSERT'),
                has_column_privilege('report', '{copy}', 'id', 'SELECT'),
                has_column_privilege('report', '{copy}', 'email', 'SELECT')"
        ));
        shop.sql(&format!("DROP TABLE {copy}"));
        let offers_swap = (restored.stdout + &restored.stderr).contains("to swap it in");
        (rights, offers_swap)
    };
    assert_eq!(restore(), ("t|t|t|t".to_owned(), true));
    shop.sql("REVOKE SELECT ON users FROM web; REVOKE SELECT (email) ON users FROM report");
    assert_eq!(restore(), ("f|t|t|f".to_owned(), true));

    shop.sql(
        "ALTER TABLE users ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON users USING (id = 1)",
    );
    assert_eq!(restore(), ("f|f|f|f".to_owned(), false));
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    assert_eq!(restore(), ("f|t|t|f".to_owned(), true));
    shop.sql("ALTER POLICY own ON users USING (id = 2)");
    assert_eq!(restore(), ("f|f|f|f".to_owned(), false));
}

#[test]
fn a_swap_is_offered_only_if_it_changes_nobodys_access() {
    let shop = ShopServer::new(&format!(
        "{USERS}; ALTER TABLE users ADD number serial; GRANT USAGE ON users_number_seq TO report;
        ALTER TABLE users ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON users USING (id > 1);
        RESET ROLE; CREATE ROLE admin LOGIN CREATEDB IN ROLE owner, web; GRANT ALL ON SCHEMA public TO web"
    ));
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let server = shop.server.dsn_as("admin", "shop");
    let restore = || {
        let restored = shop.types(&format!("holdfast restore ./c --table users --to {server}"));
        restored.assert_ok();
        let text = restored.stdout + &restored.stderr;
        let steps = text.lines().filter(|line| line.contains(" swap"));
        let statements = steps.filter_map(|line| Some(line.rsplit_once(": ")?.1));
        statements.collect::<String>()
    };
    let copy = "FROM pg_tables WHERE tablename ~ '^users_'";
    for (change, way_back, owner) in [
        ("ADD note text", "DROP note", "owner"),
        (
            "FORCE ROW LEVEL SECURITY",
            "NO FORCE ROW LEVEL SECURITY",
            "admin",
        ),
        ("OWNER TO web", "OWNER TO owner", "admin"),
    ] {
        shop.sql(&format!("ALTER TABLE users {change}"));
        assert_eq!(restore(), "", "{change}");
        assert_eq!(shop.sql(&format!("SELECT tableowner {copy}")), owner);
        let name = shop.sql(&format!("SELECT tablename {copy}"));
        shop.sql(&format!("DROP TABLE {name}; ALTER TABLE users {way_back}"));
    }

    shop.sql(
        "GRANT INSERT, SELECT (id) ON users TO web; GRANT USAGE ON users_number_seq TO web;
        REVOKE ALL ON users_number_seq FROM report",
    );
    let swap = restore();
    assert!(swap.contains("RENAME TO users;"), "{swap}");
    shop.sql(&swap);
    shop.sql("SET ROLE web; INSERT INTO users VALUES (2) RETURNING id");
    let is_given = "SELECT has_sequence_privilege('report', pg_get_serial_sequence('users', 'number'), 'USAGE')";
    assert_eq!(shop.sql(is_given), "f");
}

#[test]
fn a_copy_of_one_customer_has_no_secret_of_production() {
    let shop = ShopServer::new(&format!(
        "{USERS}; RESET ROLE; ALTER ROLE web PASSWORD 'a password'; ALTER ROLE web SET app.key = 'planted-role';
        ALTER DATABASE shop SET app.key = 'planted-database'; CREATE FOREIGN DATA WRAPPER billing;
        CREATE SERVER billing FOREIGN DATA WRAPPER billing OPTIONS (api_key 'planted-server');
        CREATE USER MAPPING FOR web SERVER billing OPTIONS (password 'planted-mapping');
        CREATE FUNCTION sign() RETURNS text LANGUAGE sql SET app.key = E'a\\n    AS planted-function'
            SET work_mem = '7MB' SET app.salt = 'planted-salt' AS $$SELECT current_setting('work_mem')$$;
        CREATE PROCEDURE pay() LANGUAGE sql SET app.key = 'planted-procedure' BEGIN ATOMIC SELECT 1; END"
    ));
    shop.sql("CREATE SUBSCRIPTION prices CONNECTION 'password=planted-subscription' PUBLICATION p WITH (connect = false)");
    shop.types("holdfast backup $SERVER/shop INTO ./c && mkdir all one")
        .assert_ok();
    let count_secrets = |files: &str| {
        let search = format!("grep -ahoE 'planted-[a-z]+|SCRAM-SHA-256' {files} | sort -u");
        shop.types(&search).stdout.lines().count()
    };
    shop.types("holdfast export ./c -o all/shop.dump")
        .assert_ok();
    assert_eq!(count_secrets("all/*"), 9);

    for file in ["ann.dump", "ann.sql"] {
        let export = shop.types(&format!("holdfast export ./c --for users=1 -o one/{file}"));
        assert_ends(&export, 0, "left out of the copy");
    }
    shop.types("holdfast restore ./c --for users=1 --to $SERVER/ann")
        .assert_ok();
    assert_eq!(shop.server.psql("ann", "CALL pay(); SELECT sign()"), "7MB");
    let dump = shop.server.binaries().join("pg_dump");
    shop.types(&format!(
        "{} --create $SERVER/ann >one/restored",
        dump.display()
    ))
    .assert_ok();
    assert_eq!(count_secrets("one/*"), 0);
}
