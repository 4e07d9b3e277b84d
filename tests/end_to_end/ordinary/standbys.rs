//! Takes the ordinary databases through a standby.

use holdfast_tests::{Process, TestDirectory, eventually, type_line};

use super::compare::differences;
use super::files::databases;
use super::{OF_PG_CRON, server};

/// Writes each row again, where its table allows that.
const TOUCH_ROWS: &str = "SET session_replication_role = replica; SET default_transaction_read_only = off;
DO $$ DECLARE sql text; BEGIN
    FOR sql IN SELECT DISTINCT ON (c.oid) format('UPDATE ONLY %s SET %2$I = %2$I', c.oid::regclass, a.attname)
        FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
        WHERE c.relkind = 'r' AND c.oid >= 16384 AND a.attgenerated = '' AND a.attidentity = ''
    LOOP
        BEGIN EXECUTE sql; EXCEPTION WHEN OTHERS THEN NULL; END;
    END LOOP;
END $$";

#[tokio::test]
#[ignore = "long: 4 min"]
async fn a_promoted_standby_equals_a_restore() {
    let [source, spare, restored] = [(); 3].map(|()| server());
    let mut wrong = Vec::new();
    for database in databases()
        .iter()
        .filter(|database| database.name != OF_PG_CRON)
    {
        database.create(&source);
        let name = database.name.as_str();
        let directory = TestDirectory::create();
        let run = |line: String| type_line(directory.root(), &line);
        let backup = format!("holdfast backup '{}' INTO ./c", source.dsn(name));
        run(format!("{backup} --start-chain")).assert_ok();
        let to = spare.dsn(name);
        let [from, state] = ["c", "keeper"].map(|name| directory.path(name));
        let words = [
            "standby",
            "add",
            name,
            "FROM",
            &from,
            "--to",
            &to,
            "--state-dir",
            &state,
        ];
        let mut keeper = Process::start(
            "standby",
            directory.root(),
            words.map(String::from).to_vec(),
        );
        eventually(name, || async {
            ["running, as of", "error"]
                .into_iter()
                .find(|text| keeper.log().contains(text))
        })
        .await;
        keeper.kill();
        source.psql(name, TOUCH_ROWS);
        // Two rows with one key make an incremental mend its chain.
        assert!(
            matches!(run(format!("{backup} --append")).code, 0 | 8),
            "{name}"
        );
        source.psql(
            "postgres",
            "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots",
        );

        let promotion = run(format!(
            "holdfast standby promote {name} FROM ./c --to '{to}' --accept old-open"
        ));
        let restore = run(format!(
            "holdfast restore FROM ./c --to '{}'",
            restored.dsn("postgres")
        ));
        if promotion.code != restore.code || promotion.stderr.contains("differed") {
            wrong.push(format!(
                "{name}: {}\n{}",
                keeper.log_tail(),
                promotion.stderr
            ));
            continue;
        }
        wrong.extend(
            differences(&restored, &spare, name)
                .iter()
                .map(|difference| format!("{name}: {difference}")),
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
