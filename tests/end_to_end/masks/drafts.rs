//! What an unedited draft gives, and what a few lines add to it.

use holdfast_tests::{ShopServer, assert_ends};

/// Each personal value has `zqx`. Production's owner does not exist for staging's role.
const APPLICATION: &str = r#"
CREATE ROLE app; CREATE ROLE stage LOGIN CREATEDB IN ROLE pg_signal_backend; GRANT ALL ON SCHEMA public TO app;
CREATE EXTENSION pg_buffercache; CREATE PUBLICATION feed FOR ALL TABLES; CREATE VIEW cached AS SELECT count(*) FROM pg_buffercache;
SET ROLE app; CREATE TYPE address AS (street text, number int);
CREATE TABLE users (id uuid PRIMARY KEY, login text UNIQUE, password text, is_staff bool, tz text, tier text, reset_code uuid,
    phone text NOT NULL UNIQUE CHECK (phone ~ '^\+[1-9][0-9]{7,14}$'), otp int, income numeric, diagnosis_type text, stripe_id text,
    nickname text, created_at timestamptz);
CREATE TABLE events (id serial PRIMARY KEY, kind text, actor text, rank int, subject_id uuid, data jsonb, stored text);
CREATE TABLE homes (id int PRIMARY KEY, place point NOT NULL, fence polygon NOT NULL, area box NOT NULL, device macaddr NOT NULL UNIQUE,
    network cidr NOT NULL, stay daterange NOT NULL, rooms int4range NOT NULL, form xml NOT NULL, flags bit(5) NOT NULL,
    postal address NOT NULL, rent money NOT NULL, EXCLUDE USING gist (stay WITH &&));
CREATE TABLE schema_migrations (version text PRIMARY KEY);
CREATE TABLE variables AS SELECT 'DB_PASSWORD' AS key, 'zqxhorse' AS value FROM generate_series(1, 20);
CREATE TABLE employees AS SELECT 30 + n AS rate FROM generate_series(1, 20) n;
CREATE TABLE permissions AS SELECT 'edit articles' AS name;
CREATE TABLE visits AS SELECT '4242' AS card_last4, 'zqx' AS hiv_status, 'zqxjdoe' AS approver, 'zqxword1' AS network, n % 3 AS gender,
    'amazon' AS service_name, '{"pw": "zqx", "pregnant": true, "channel": "general"}'::jsonb AS data FROM generate_series(1, 20) n;
CREATE FUNCTION call_out() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TRIGGER welcome AFTER INSERT ON users FOR EACH ROW EXECUTE FUNCTION call_out('{"Authorization": "Bearer zqxzqxzqx"}');
INSERT INTO users SELECT md5(n::text)::uuid, CASE n WHEN 1 THEN 'boss' ELSE 'zqx' || chr(96 + n) END, CASE n WHEN 1 THEN 'hash' ELSE 'zqx' END,
    n = 1, 'Europe/Berlin', (ARRAY['free', 'paid'])[1 + n % 2], md5('r' || n)::uuid, '+9991550' || 1000 + n, 481516 + n, 84210.5 + n,
    CASE WHEN n > 1 THEN 'zqx' END, CASE WHEN n > 1 THEN 'cus_zqx' END, CASE WHEN n > 1 THEN 'zqx' END, '2026-01-31 12:00:01Z'
    FROM generate_series(1, 20) n;
INSERT INTO events (kind, actor, rank, subject_id, data, stored) SELECT 'signed_in', 'zqxb', n, md5(n::text)::uuid,
    jsonb_build_object('user', md5(n::text)::uuid, 'at', now(), 'state', 'open', 'note', 'zqx', 'shared', jsonb_build_object('zqxc', 1, 'zqxd', 2),
        'mail', jsonb_build_object('zqx@shop.example', 1, 'z', 2, 'a long key of the code', 3)),
    '{"to": "zqx@shop.example", "up": true}' FROM generate_series(1, 20) n;
INSERT INTO homes SELECT n, '(13.4,52.5)', '((1,1),(2,3),(4,1))', '((1,1),(2,2))', ('02:00:00:aa:bb:0' || n)::macaddr, '192.0.2.0/23',
    daterange('2026-01-01'::date + 10 * n, '2026-01-11'::date + 10 * n), '[2,4)', '<name by="zqx">zqx</name>', '10110', '(zqx,1)', 950
    FROM generate_series(1, 5) n;
INSERT INTO schema_migrations VALUES ('20260101120000')"#;

#[test]
fn the_draft_hides_what_is_private_and_keeps_what_the_application_needs() {
    let shop = ShopServer::new(APPLICATION);
    let staging = shop.server.dsn_as("stage", "staging");
    let restore = format!("holdfast restore ./c --to {staging} --replace --mask mask.toml");
    let drafted = shop.types(&format!(
        "holdfast backup $SERVER/shop INTO ./c >log; touch mask.toml; {restore} | tee -a mask.toml"
    ));
    assert!(
        drafted.stdout.contains("a few repeated codes") && !drafted.stdout.contains("zqx"),
        "{drafted:?}"
    );
    let restored = shop.types(&restore);
    for words in [
        "publication feed",
        "a secret in trigger",
        "the restoring role owns",
    ] {
        assert_ends(&restored, 0, words);
    }
    let sql = |query| shop.server.psql("staging", query);
    // A scramble may have those letters by chance, but not at the start of a value.
    let dump = shop.types("pg_dump $SERVER/staging | grep -E '(\t|\"|>|_| )zqx'");
    assert!(dump.stdout.lines().count() <= 1, "{dump:?}");
    let same = "SELECT count(*) FROM users WHERE reset_code = md5('r1')::uuid OR phone = '+99915501001' OR login = 'boss'
        OR (otp, income) = (481517, 84211.5)";
    assert_eq!(sql(same), "0");
    let working = "SELECT count(*), min(tz), max(tier), min(kind), sum(rank), min(data->>'state'), count((data->>'at')::timestamptz),
        bool_and(stored::jsonb ? 'up' AND created_at = '2026-01-31 12:00:01Z' AND data->'mail' ? 'z'), (TABLE schema_migrations)
        FROM events JOIN users ON users.id = subject_id AND users.id::text = data->>'user'";
    assert_eq!(
        sql(working),
        "20|Europe/Berlin|paid|signed_in|210|open|20|t|20260101120000"
    );
    let visits = "SELECT DISTINCT card_last4 = '4242', hiv_status, gender, service_name, data - 'pw' FROM visits";
    assert_eq!(
        sql(visits),
        r#"f|||amazon|{"channel": "general", "pregnant": false}"#
    );
    let others = "SELECT (TABLE permissions), (SELECT min(value) = 'zqxhorse' FROM variables), max(rate) > 50 OR min(rate) < 31 FROM employees";
    assert_eq!(sql(others), "edit articles|f|t");
    let homes = "SELECT count(*), bool_or(place ~= '(13.4,52.5)' OR area(area) > 0 OR (postal).street IS NOT NULL OR NOT isempty(rooms)
        OR lower(stay) = '2026-01-01'::date + 10 * id), min(masklen(network)) FROM homes";
    assert_eq!(sql(homes), "5|f|23");

    shop.sql(
        r#"ALTER TABLE visits REPLICA IDENTITY FULL; UPDATE visits SET data = '{"channel": {"owner": "zqxann", "zqx@shop.example": 1}}'"#,
    );
    shop.sql(
        r#"UPDATE events SET kind = 'zqxann.smith', data = '{"state": "zqx@shop.example"}' WHERE id = 20;
        INSERT INTO events (kind) VALUES ('signed_in'), ('signed_out')"#,
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let more = "[users]\nkeep_rows = { is_staff = true }\n[events]\nnull = 'data.shared'\nset = { 'data.mail.*' = 7 }\n";
    let again = format!("{restore} --mask-secret secret");
    shop.types(&format!(
        "printf \"{more}\" >>mask.toml; echo 'correct horse battery staple' >secret; {again}"
    ))
    .assert_ok();
    let staff = "SELECT login, password, data->'shared', data->'mail'->'z' FROM users JOIN events ON users.id = subject_id WHERE is_staff";
    assert_eq!(sql(staff), "boss|hash|null|7");
    assert_eq!(
        sql("SELECT count(*) FROM visits WHERE data::text ~ 'zqx(ann|@)'"),
        "0"
    );
    let kinds = "SELECT count(*) FILTER (WHERE kind LIKE 'signed%'), bool_or(kind || data ~* 'zqx(ann|@)') FROM events";
    assert_eq!(sql(kinds), "21|f");
    let logins = "SELECT string_agg(login || id, ' ' ORDER BY login) FROM users";
    let first = sql(logins);
    shop.types(&again).assert_ok();
    assert_eq!(sql(logins), first);
    assert_eq!(
        shop.sql("SELECT count(*) FROM pg_database WHERE datname LIKE 'staging%'"),
        "1"
    );
}

#[test]
fn a_constant_fits_each_type_and_a_rule_that_cannot_work_fails_in_the_dry_run() {
    let shop = ShopServer::new(
        "CREATE DOMAIN code AS text CHECK (VALUE LIKE 'DE-%');
        CREATE TABLE homes (id int PRIMARY KEY, place point NOT NULL, device macaddr NOT NULL, network cidr NOT NULL, stay daterange NOT NULL,
            form xml NOT NULL, rent money NOT NULL, term interval NOT NULL, code code, shelf int, UNIQUE (shelf, network));
        INSERT INTO homes SELECT n, '(1,2)', '02:00:00:aa:bb:cc', '192.0.2.7/32', '[2026-01-01,)', '<b/>', 9, '1 day', 'DE-' || n * 1000, n
            FROM generate_series(1, 2) n",
    );
    shop.types("holdfast backup $SERVER/shop INTO ./c")
        .assert_ok();
    let restore = |rules: &str, options: &str| {
        let constants = "set = { place = '(0,0)', device = '02:00:00:00:00:00', network = '192.0.2.0/24', stay = 'empty', \
            form = '<a/>', rent = 100, term = '2h' }";
        std::fs::write(
            shop.directory.path("mask.toml"),
            format!("[homes]\n{constants}\n[homes]\n{rules}"),
        )
        .expect("a file");
        shop.types(&format!(
            "holdfast restore ./c --to $SERVER/staging --mask mask.toml {options}"
        ))
    };
    let tried = restore(
        "keep = 'id'\nscramble = 'code'\nset = { shelf = 1 }",
        "--dry-run",
    );
    for words in [
        "the mask of code gives values",
        "the unique key (shelf, network)",
    ] {
        assert_ends(&tried, 4, words);
    }
    restore("keep = ['id', 'shelf']\nnull = 'code'", "").assert_ok();
    let row =
        "SELECT place, device, network, stay, form, rent::numeric, term FROM homes WHERE id = 1";
    assert_eq!(
        shop.server.psql("staging", row),
        "(0,0)|02:00:00:00:00:00|192.0.2.0/24|empty|<a/>|100.00|02:00:00"
    );
}
