//! Records what the documented flags, SQL options and fleet keys submit. Release 0.6.0 stores the same for each.

use holdfast_test_ports::free_port;
use holdfast_tests::{Process, ShopServer, assert_ends, wait_until};
use serde_json::Value;
use std::collections::BTreeSet;

const MASK: &str = "[public.orders]\nkeep = [\"id\"]\n";
const AFTER: &str = "SELECT 1\n";

const SCHEDULE_FLAGS: &str = "--database shop --recurring @hourly --full-backup @weekly --keep 30d --keep-fulls 2 \
    --keep-daily 3 --keep-weekly 4 --keep-monthly 5 --keep-yearly 6 --shed --prove @weekly --prove-into spare \
    --copy-to $PWD/copy --copy-keep 60d --prove-copy --revision-history --on-execution-failure pause \
    --on-previous-running skip --strict --exclude-database 'old*' --exclude-schema scratch --exclude-table logs \
    --exclude-table-data sessions --no-globals --give-up-after 2h --description nightly --recovery-point 30s \
    --point-budget 7% --publication --compare --compact --split-tables --prove-limit-mib 64 --alert-rows 500 \
    --refresh staging --refresh-mask mask --refresh-sql after.sql";

const SCHEDULE_KEYS: &str = r#"
[schedules.nightly]
server = "shop"
into = "$PWD/nightly"
encrypted = false
databases = ["shop"]
recurring = "@hourly"
full_backup = "@weekly"
keep = "30d"
keep_fulls = 2
keep_daily = 3
keep_weekly = 4
keep_monthly = 5
keep_yearly = 6
shed = true
prove = "@weekly"
prove_into = "spare"
copy = { to = "$PWD/copy", keep = "60d", tested = true }
revision_history = true
on_execution_failure = "pause"
on_previous_running = "skip"
recovery_point = "30s"
refresh = { database = "staging", mask = "mask", sql = "after.sql" }

[schedules.nightly.options]
strict = true
exclude_databases = ["old*"]
exclude_schemas = ["scratch"]
exclude_tables = ["logs"]
exclude_table_data = ["sessions"]
globals = false
give_up_after = "2h"
description = "nightly"
point_budget = "7%"
publication = true
compare = true
compact = true
split_tables = true
prove_limit_mib = "64"
alert_rows = "500"
"#;

/// The statement that creates the same schedule, as the cluster shows it too.
const SCHEDULE: &str = "CREATE SCHEDULE 'nightly' FOR BACKUP DATABASE shop OF SOURCE shop INTO 'file://$PWD/nightly' \
    WITH revision_history = true, strict = true, exclude_databases = 'old*', exclude_schemas = 'scratch', \
    exclude_tables = 'logs', exclude_table_data = 'sessions', globals = false, give_up_after = '2h', \
    description = 'nightly', recovery_point = '30s', point_budget = '7%', publication = true, compare = true, \
    compact = true, split_tables = true, prove_limit_mib = '64', alert_rows = '500', refresh = 'staging', \
    refresh_mask = '$MASK', refresh_sql = '$AFTER' RECURRING '@hourly' FULL BACKUP '@weekly' \
    WITH SCHEDULE OPTIONS on_execution_failure = 'pause', on_previous_running = 'skip', keep = '30d', \
    keep_fulls = '2', copy_keep = '60d', copy_to = 'file://$PWD/copy', keep_daily = '3', keep_monthly = '5', \
    keep_weekly = '4', keep_yearly = '6', restore_test_copy = 'true', shed = 'true', restore_test = '@weekly', \
    restore_test_into = 'spare'";

/// The flags of some restores, and the same options in SQL, which is also how a job shows them.
const RESTORES: [(&str, &str); 3] = [
    (
        "--schema-only --verify-backup-table-data --no-grants --no-owner --skip-missing-roles --strict \
         --exclude-database 'old*' --exclude-schema scratch --exclude-table logs --no-globals --give-up-after 2h",
        "schema_only, verify_backup_table_data, grants = false, owners = false, skip_missing_roles, strict, \
         exclude_databases = ('old*'), exclude_schemas = ('scratch'), exclude_tables = ('logs'), globals = false, \
         give_up_after = '2h'",
    ),
    (
        "--replace --for orders=1 --link orders.id=orders --exclude-table-data sessions --mask mask --run-sql after.sql",
        "replace, for = ('orders=1'), links = ('orders.id=orders'), exclude_table_data = ('sessions'), \
         mask = '$MASK', run_sql = '$AFTER'",
    ),
    ("--first-table orders", "first_tables = ('orders')"),
];

const TABLE_RESTORE: (&str, &str) = (
    "--skip-missing-foreign-keys --skip-missing-sequences --skip-missing-sequence-owners --where 'id > 0'",
    "skip_missing_foreign_keys, skip_missing_sequences, skip_missing_sequence_owners, where = 'id > 0'",
);

struct Scene {
    _cluster: Process,
    shop: ShopServer,
    address: String,
}

impl Scene {
    fn start() -> Self {
        let shop = ShopServer::new(
            "CREATE TABLE orders (id int PRIMARY KEY); INSERT INTO orders VALUES (1)",
        );
        let root = shop.directory.root();
        std::fs::write(root.join("mask"), MASK).expect("a mask");
        std::fs::write(root.join("after.sql"), AFTER).expect("a script");
        let address = format!("127.0.0.1:{}", free_port());
        let data = root.join("cluster");
        let start = format!(
            "start --single --listen {address} --data-dir {} --external-io-allow-dir {}",
            data.display(),
            root.display()
        );
        let cluster = Process::start(
            "cluster",
            root,
            start.split(' ').map(String::from).collect(),
        );
        let scene = Self {
            _cluster: cluster,
            shop,
            address,
        };
        wait_until("the cluster answers", || {
            scene.types("holdfast status").code == 0
        });
        scene.run(
            "holdfast source add shop $SERVER/shop && holdfast source add spare $SERVER/postgres",
        );
        scene
    }

    fn types(&self, line: &str) -> holdfast_tests::Output {
        let address = &self.address;
        self.shop.types(&format!(
            "export HOLDFAST_COORDINATOR={address} HOLDFAST_KEY_FILE=cluster/cluster.key\n{line}"
        ))
    }

    fn run(&self, line: &str) -> String {
        let output = self.types(line);
        output.assert_ok();
        output.stdout
    }

    fn fill(&self, text: &str, [mask, after]: [&str; 2]) -> String {
        let root = self.shop.directory.root().display().to_string();
        let text = text.replace("$PWD", &root);
        text.replace("$MASK", mask).replace("$AFTER", after)
    }

    /// Returns a text of the first JSON document that a command prints.
    fn read_json(&self, line: &str, pointer: &str) -> String {
        let output = self.run(line);
        let mut documents = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
        let first = documents.next().and_then(Result::ok).expect(&output);
        let text = first.pointer(pointer).and_then(Value::as_str);
        text.expect(&output).to_owned()
    }

    fn write(&self, file: &str, text: &str) {
        let path = self.shop.directory.root().join(file);
        std::fs::write(path, self.fill(text, [MASK, AFTER])).expect("a file");
    }
}

/// The order of options has no meaning.
fn list_options(text: &str) -> BTreeSet<&str> {
    let clauses = text.split(", ").flat_map(|part| part.split(" WITH "));
    clauses.flat_map(|part| part.split(" RECURRING ")).collect()
}

#[test]
fn flags_sql_and_a_fleet_file_submit_the_recorded_schedule() {
    let far = "2100-01-01";
    for line in [
        format!(
            "holdfast schedule add shop --into $PWD/nightly --label nightly --first-run {far} {SCHEDULE_FLAGS}"
        ),
        "holdfast sql <schedule.sql".to_owned(),
        "holdfast apply fleet.toml --yes".to_owned(),
    ] {
        let scene = Scene::start();
        let servers = format!("postgres://postgres@127.0.0.1:{}", scene.shop.server.port());
        let servers = format!(
            "[servers]\nshop = {{ address = '{servers}/shop', protect = false }}\n\
             spare = {{ address = '{servers}/postgres', protect = false }}\n"
        );
        scene.write("fleet.toml", &(servers + SCHEDULE_KEYS));
        scene.write("schedule.sql", SCHEDULE);
        scene.run(&line);
        let shown = scene.read_json(
            "holdfast sql --json 'SHOW CREATE ALL SCHEDULES'",
            "/create_statement",
        );
        let recorded = scene.fill(SCHEDULE, [MASK, AFTER]);
        assert_eq!(list_options(&shown), list_options(&recorded), "{line}");
    }
}

#[test]
fn flags_and_sql_submit_the_recorded_restores() {
    let scene = Scene::start();
    scene.run("holdfast backup shop --into $PWD/c --no-chain");
    let databases = RESTORES.map(|options| ("database", "shop", "new_db_name", options));
    let table = (
        "table",
        "shop.public.orders",
        "new_table_name",
        TABLE_RESTORE,
    );
    for (number, (kind, name, rename, (flags, sql))) in
        databases.into_iter().chain([table]).enumerate()
    {
        let flag = rename.replace('_', "-");
        let (alias, option) = match kind {
            "table" => (format!("AS b{number}"), String::new()),
            _ => (String::new(), format!("{rename} = 'b{number}',")),
        };
        scene.write(
            "restore.sql",
            &format!("RESTORE {kind} {name} {alias} FROM LATEST IN 'file://$PWD/c' INTO SOURCE spare WITH detached, {option} {sql}"),
        );
        for line in [
            format!(
                "holdfast restore --from $PWD/c --into-source spare --detach --{kind} {name} --{flag} a{number} {flags}"
            ),
            "holdfast sql <restore.sql".to_owned(),
        ] {
            scene.run(&line);
            let shown = scene.read_json("holdfast job list --json", "/jobs/0/description");
            let (_, shown) = shown.split_once(" WITH ").expect(&shown);
            let recorded = scene.fill(sql, ["(2 lines, f6466669ce98)", "(1 line, 847acaf1b51d)"]);
            assert_eq!(list_options(shown), list_options(&recorded), "{line}");
        }
    }
}

#[test]
fn a_promotion_has_the_options_of_its_standby() {
    let scene = Scene::start();
    scene
        .shop
        .sql("CREATE ROLE app; GRANT SELECT ON orders TO app");
    scene.run("holdfast backup shop --into $PWD/c");
    let standby = "shop --from $PWD/c --into-source spare --new-db-name heir";
    scene.run(&format!("holdfast standby add {standby} --no-grants"));
    scene.run(&format!(
        "holdfast standby promote {standby} --accept old-open"
    ));
    let may_read = "SELECT has_table_privilege('app', 'orders', 'SELECT')";
    assert_eq!(scene.shop.server.psql("heir", may_read), "f");
}

#[test]
fn an_option_without_effect_is_refused_and_sql_gets_its_hints_in_sql() {
    let scene = Scene::start();
    let add = "holdfast schedule add shop --into $PWD/c --label nightly --recurring @hourly --first-run 2100-01-01";
    assert_ends(
        &scene.types(&format!("{add} --no-chain")),
        2,
        "no_chain contradicts",
    );
    scene.run(add);
    let update = "holdfast schedule update nightly --no-chain true";
    assert_ends(&scene.types(update), 2, "no_chain contradicts");
    let copy = "holdfast schedule update nightly --copy-to /not/allowed";
    assert_ends(&scene.types(copy), 4, "outside the directories");

    scene.run("holdfast backup shop --into $PWD/once --no-chain");
    let restore = "holdfast sql \"RESTORE DATABASE shop FROM LATEST IN 'file://$PWD/once'\"";
    let refused = scene.types(restore);
    assert!(refused.stderr.contains("new_db_name"), "{refused:?}");
    let nothing = "holdfast restore --from $PWD/once --database shop --exclude-database shop";
    assert_ends(&scene.types(nothing), 2, "both named and excluded");
    let apart = "holdfast restore --from external://shop --to $SERVER/other";
    assert_ends(
        &scene.types(apart),
        4,
        "only the cluster has the credentials",
    );
}
