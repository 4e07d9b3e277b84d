//! Output for jobs, backups, sources and plans.

use std::time::Duration;

use holdfast_client::v1;

use super::Scene;
use crate::exec::StatementResult;
use crate::exec::fake::FakeCluster;
use crate::rows::{Rows, Value};

fn job(id: u64, kind: &str, state: &str, finished: &str) -> v1::Job {
    v1::Job {
        id,
        kind: kind.to_owned(),
        description: "x".repeat(150),
        state: state.to_owned(),
        created: "2026-11-23T19:00:00Z".to_owned(),
        started: format!("2026-11-23T19:0{}:00Z", id % 10),
        finished: finished.to_owned(),
        ..v1::Job::default()
    }
}

fn with_jobs() -> Scene {
    let scene = Scene::new(FakeCluster::new());
    for job in [
        job(1, "BACKUP", "succeeded", "2026-11-23T19:10:00Z"),
        job(2, "BACKUP", "running", ""),
        job(3, "RESTORE", "failed", "2026-11-23T19:20:00Z"),
        job(4, "BACKUP", "paused", ""),
    ] {
        scene.cluster.put(job);
    }
    scene
}

#[tokio::test]
async fn jobs_are_shown_in_cockroachdbs_order_and_form() {
    let scene = with_jobs();
    let rows = scene.rows("SHOW JOBS").await;
    let names: Vec<&str> = rows
        .columns
        .iter()
        .map(|column| column.name.as_str())
        .collect();
    assert_eq!(
        names[..6],
        [
            "job_id",
            "job_type",
            "description",
            "statement",
            "user_name",
            "status"
        ]
    );
    let ids: Vec<&Value> = rows.rows.iter().map(|row| &row[0]).collect();
    assert_eq!(
        ids,
        [
            &Value::Int(4),
            &Value::Int(2),
            &Value::Int(3),
            &Value::Int(1)
        ]
    );
    let length = |rows: &Rows| match &rows.rows[0][2] {
        Value::Text(text) => text.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(length(&rows), 100);
    assert_eq!(length(&scene.rows("SHOW JOB 1").await), 150);
    assert!(scene.rows("SHOW JOB 99").await.rows.is_empty());
    assert!(scene.rows("SHOW AUTOMATIC JOBS").await.rows.is_empty());
    let detailed = scene.rows("SHOW JOB 1 WITH EXECUTION DETAILS").await;
    let names: Vec<&str> = (detailed.columns.iter())
        .map(|column| column.name.as_str())
        .collect();
    // Programs read columns by position, so new ones go last.
    assert_eq!(
        names[18..],
        ["execution_errors", "execution_details", "problems"]
    );
    assert_eq!(detailed.rows[0].len(), names.len());
    match detailed.rows[0].get(19) {
        Some(Value::Json(text)) => assert!(text.contains("\"tasks_done\":0"), "{text}"),
        other => panic!("{other:?}"),
    }

    for (sql, expected) in [
        (
            "SELECT job_id FROM [SHOW JOBS] WHERE status = 'failed'",
            vec![3],
        ),
        (
            "WITH x AS (SHOW JOBS) SELECT job_id FROM x WHERE job_type = 'BACKUP' ORDER BY job_id LIMIT 2",
            vec![1, 2],
        ),
        ("SELECT count(*) FROM [SHOW JOBS]", vec![4]),
        (
            "SELECT * FROM (SELECT max(job_id) FROM [SHOW JOBS]) y",
            vec![4],
        ),
        (
            "SELECT job_id FROM [SHOW JOBS SELECT job_id FROM [SHOW JOBS] WHERE status = 'running']",
            vec![2],
        ),
    ] {
        let rows = scene.rows(sql).await;
        let ids: Vec<Vec<Value>> = expected
            .into_iter()
            .map(|id| vec![Value::Int(id)])
            .collect();
        assert_eq!(rows.rows, ids, "{sql}");
    }
    assert_eq!(scene.error("SELECT * FROM jobs").await.state, "42P01");
}

#[tokio::test]
async fn jobs_are_paused_resumed_and_cancelled_with_a_count() {
    let scene = with_jobs();
    assert_eq!(
        scene.done("PAUSE JOB 2 WITH REASON = 'noise'").await,
        "PAUSE JOBS 1"
    );
    assert!(scene.cluster.asked()[0].contains("verb: \"pause\", reason: \"noise\""));
    assert_eq!(
        scene.done("CANCEL JOBS VALUES (2), (4), (2)").await,
        "CANCEL JOBS 2"
    );
    assert_eq!(
        scene
            .done("RESUME JOBS SELECT job_id FROM [SHOW JOBS] WHERE status = 'paused'")
            .await,
        "RESUME JOBS 1"
    );
    scene.cluster.asked();
    for (sql, tag, ids) in [
        ("PAUSE ALL BACKUP JOBS", "PAUSE JOBS 1", &["job: 2"][..]),
        ("RESUME ALL BACKUP JOBS", "RESUME JOBS 1", &["job: 4"]),
        (
            "CANCEL ALL BACKUP JOBS",
            "CANCEL JOBS 2",
            &["job: 4", "job: 2"],
        ),
        ("PAUSE ALL RESTORE JOBS", "PAUSE JOBS 0", &[]),
    ] {
        assert_eq!(scene.done(sql).await, tag);
        let asked = scene.cluster.asked();
        assert_eq!(asked.len(), ids.len(), "{sql}");
        for (asked, id) in asked.iter().zip(ids) {
            assert!(asked.contains(id), "{sql}: {asked}");
        }
    }
    let error = scene.error("PAUSE JOBS VALUES (2), (1)").await;
    assert_eq!(error.state, "55000");
    assert_eq!(
        error.detail.as_deref(),
        Some("1 jobs were changed before the error")
    );
    assert_eq!(scene.error("PAUSE JOB 99").await.state, "42704");
    assert_eq!(scene.error("PAUSE JOB -1").await.state, "22023");
    assert_eq!(scene.error("PAUSE JOB 'x'").await.state, "22P02");
}

#[tokio::test]
async fn when_complete_waits_for_the_end() {
    let scene = with_jobs();
    let ending = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        scene
            .cluster
            .put(job(2, "BACKUP", "succeeded", "2026-11-23T19:30:00Z"));
    };
    let (rows, ()) = tokio::join!(
        scene.rows("SHOW JOBS WHEN COMPLETE VALUES (2), (3)"),
        ending
    );
    let states: Vec<&Value> = rows.rows.iter().map(|row| &row[5]).collect();
    assert_eq!(states, [&Value::text("succeeded"), &Value::text("failed")]);
}

#[tokio::test]
async fn single_backups_are_listed_by_id() {
    let mut scene = Scene::new(FakeCluster::new());
    let set = scene.session.set("use_backups_with_ids", "on");
    set.expect("a variable");
    let (answer, notices) = scene.run_with("SHOW BACKUPS IN 'u'", &[]).await;
    let Ok(StatementResult::Rows { rows, .. }) = answer else {
        panic!("{answer:?}");
    };
    let names: Vec<&str> = rows
        .columns
        .iter()
        .map(|column| column.name.as_str())
        .collect();
    assert_eq!(names, ["id", "backup_time"]);
    // There are sixty in total.
    assert_eq!(rows.rows.len(), 50);
    assert_eq!(rows.rows[0][0], Value::text("2026-11-24T19:08:00Z/0"));
    assert_eq!(notices, ["10 older backups are not listed"]);
    let bounded = "SHOW BACKUPS IN 'u' NEWER THAN '2026-11-23' OLDER THAN '2026-11-25' WITH REVISION START TIME";
    let rows = scene.rows(bounded).await;
    assert_eq!(rows.rows.len(), 60);
    assert_eq!(rows.rows[0][2], Value::Null);
    assert!(matches!(rows.rows[1][2], Value::Time(_)));
    assert!(scene.session.set("use_backups_with_ids", "maybe").is_err());
}

#[tokio::test]
async fn backups_are_listed_and_shown_layer_by_layer() {
    let scene = Scene::new(FakeCluster::new());
    let paths = scene.rows("SHOW BACKUPS IN 'u'").await;
    let cells = |column: usize| -> Vec<Value> {
        let rows = paths.rows.iter();
        rows.map(|row| row[column].clone()).collect()
    };
    assert_eq!(
        cells(0),
        [
            Value::text("/2026/11/23-190800.00"),
            Value::text("/2026/11/24-190800.00")
        ]
    );
    // Check the restorable window and the chain's retention.
    let end = "2026-11-24T19:08:00Z".parse().expect("a time");
    assert_eq!([&cells(1)[1], &cells(2)[1]], [&Value::Time(end); 2]);
    assert_eq!(cells(3), [Value::Int(1), Value::Int(1)]);
    assert_eq!(cells(4), [Value::Null, Value::Null]);
    assert_eq!(cells(5)[0], Value::text("no schedule removes it"));
    assert_eq!(paths.columns[6].name, "description");
    assert_eq!(cells(6), [Value::text("weekly"), Value::text("weekly")]);
    let paths = scene
        .rows("SELECT path FROM [SHOW BACKUPS IN 'u' NEWER THAN '2026-11-24' OLDER THAN '2026-11-25']")
        .await;
    assert_eq!(paths.rows, [[Value::text("/2026/11/24-190800.00")]]);
    let error = scene.error("SHOW BACKUPS IN 'u' NEWER THAN '2 days'").await;
    let expected = "NEWER THAN: interval value '2 days' must be negative";
    assert_eq!(error.message, expected);

    let files = scene.rows("SHOW BACKUP FILES FROM LATEST IN 'u'").await;
    let file: Vec<Value> = files.rows[0].clone();
    assert_eq!(file[0], Value::text("x/data/1"));
    assert_eq!(file[2], Value::text("/app/t/Min"));
    assert_eq!(file[3], Value::text("/app/t/\"k\\x00\""));
    assert_eq!(file[4..6], [Value::text("\\x"), Value::text("\\x6b00")]);
    assert_eq!(file[9], Value::Int(30));
    let error = scene.error("SHOW BACKUP RANGES FROM LATEST IN 'u'").await;
    assert!(error.message.contains("always covers whole tables"));
    assert!(error.hint.is_some());

    let rows = scene
        .rows("SHOW BACKUP FROM LATEST IN 'u' WITH check_files")
        .await;
    let shown: Vec<String> = (rows.rows.iter())
        .map(|row| {
            let cells = row.iter().map(|value| match value {
                Value::Null => "-".to_owned(),
                Value::Text(text) => text.clone(),
                Value::Int(number) => number.to_string(),
                Value::Time(time) => time.to_string(),
                other => format!("{other:?}"),
            });
            cells.collect::<Vec<_>>().join(" ")
        })
        .collect();
    assert_eq!(
        shown,
        [
            "- - bank database full - 2026-11-23T19:08:00Z 0 0 - - 0 m0 -",
            "bank public accounts table full - 2026-11-23T19:08:00Z 60 6 - - 30 m0 -",
            "bank app ledger table full - 2026-11-23T19:08:00Z 40 4 - - 20 m0 -",
            "- - bank database incremental 2026-11-23T19:08:00Z 2026-11-23T20:08:00Z 0 0 - - 0 m0 -",
            "bank public accounts table incremental 2026-11-23T19:08:00Z 2026-11-23T20:08:00Z 60 6 - - 30 m0 -",
            "bank app ledger table incremental 2026-11-23T19:08:00Z 2026-11-23T20:08:00Z 40 4 - - 20 m0 -",
        ]
    );
    let (_, notices) = scene.run_with("SHOW BACKUP FROM LATEST IN 'u'", &[]).await;
    assert_eq!(notices, ["restorable: 2026-11-23T19:08:00Z"]);
    let rows = scene
        .rows("SHOW BACKUP FROM LATEST IN 'u' WITH as_json")
        .await;
    assert!(
        matches!(&rows.rows[0][0], Value::Json(json) if json.contains("\"backup_type\":\"full\""))
    );
    let rows = scene.rows("SHOW BACKUP VALIDATE FROM LATEST IN 'u'").await;
    assert_eq!(rows.rows, [[Value::text("No problems found!")]]);
}

#[tokio::test]
async fn the_windows_of_the_log_name_the_objects_that_differ() {
    let [start, altered, end] =
        ["10", "20", "30"].map(|minute| format!("2026-11-23T20:{minute}:00Z"));
    let window = |database: &str, end: &str| v1::LogWindow {
        member: "m0".to_owned(),
        database: database.to_owned(),
        start: start.clone(),
        end: end.to_owned(),
        ..v1::LogWindow::default()
    };
    let mut cluster = FakeCluster::new();
    cluster.backup.log_windows = vec![window("bank", &end), window("crm", &start)];
    cluster.backup.log_windows[0].gaps_total = 3;
    cluster.backup.log_windows[0].gaps = vec![v1::LogGap {
        object: "app.ledger".to_owned(),
        reason: "altered".to_owned(),
        restorable_until: altered.clone(),
    }];
    let scene = Scene::new(cluster);
    let query = "SELECT database_name, object_name, restorable_until, reason \
                 FROM [SHOW BACKUP WINDOWS FROM LATEST IN 'u']";
    let expected = [
        ("bank", "", &end, ""),
        ("bank", "app.ledger", &altered, "altered"),
        ("bank", "2 more objects", &start, "too many gaps to list"),
        ("crm", "", &start, "no collected log"),
    ];
    let expected = expected.map(|(database, object, until, reason)| {
        let object = Value::some_text(object);
        let reason = Value::some_text(reason);
        [Value::text(database), object, Value::time(until), reason]
    });
    assert_eq!(scene.rows(query).await.rows, expected);
    let (_, notices) = scene.run_with("SHOW BACKUP FROM LATEST IN 'u'", &[]).await;
    assert!(
        notices[1].ends_with("gap: 3, such as app.ledger (altered)"),
        "{notices:?}"
    );
}

#[tokio::test]
async fn definitions_rights_and_numbers_are_shown_where_they_are_asked_for() {
    let scene = Scene::new(FakeCluster::new());
    let show = "SHOW BACKUP SCHEMAS FROM LATEST IN 'u' WITH privileges, debug_ids";
    let (answer, notices) = scene.run_with(show, &[]).await;
    assert!(answer.is_ok(), "{answer:?}");
    assert!(notices[0].contains("2 more definitions of member m0"));
    let query = format!(
        "SELECT object_name, object_type, create_statement, privileges, owner, database_id, object_id FROM [{show}] WHERE backup_type = 'incremental'"
    );
    let rows = scene.rows(&query).await.rows;
    let text = Value::text;
    let seven = Value::Int(7);
    let none = Value::Null;
    assert_eq!(
        rows,
        [
            [
                text("bank"),
                text("database"),
                none.clone(),
                none.clone(),
                none.clone(),
                none.clone(),
                none.clone()
            ],
            [
                text("accounts"),
                text("table"),
                text("CREATE TABLE accounts"),
                text("GRANT SELECT"),
                text("ann"),
                seven.clone(),
                seven.clone()
            ],
            [
                text("ledger"),
                text("table"),
                none.clone(),
                none.clone(),
                none.clone(),
                seven.clone(),
                Value::Int(8)
            ],
            [
                text("app"),
                text("schema"),
                text("CREATE SCHEMA app"),
                none.clone(),
                text("bob"),
                none.clone(),
                none.clone()
            ],
            [
                text("rich"),
                text("view"),
                text("CREATE VIEW rich"),
                none,
                text("ann"),
                seven,
                Value::Int(9)
            ],
        ]
    );
}

#[tokio::test]
async fn missing_files_are_an_error_that_lists_ten() {
    let mut cluster = FakeCluster::new();
    cluster.backup.problems = (0..12)
        .map(|number| format!("object {number} is missing"))
        .collect();
    cluster.backup.problems_left_out = 30;
    let scene = Scene::new(cluster);
    let error = scene
        .error("SHOW BACKUP FROM LATEST IN 'u' WITH check_files")
        .await;
    assert_eq!(
        (error.state, error.message.as_str()),
        ("XX001", "the backup has missing or damaged files")
    );
    let detail = error.detail.unwrap_or_default();
    assert!(
        detail.contains("object 9 is missing") && detail.ends_with("… and 32 more"),
        "{detail}"
    );
}

#[tokio::test]
async fn a_list_of_files_that_is_cut_is_no_damage() {
    let mut cluster = FakeCluster::new();
    cluster.backup.files_left_out = 5;
    let scene = Scene::new(cluster);
    let show = "SHOW BACKUP FILES FROM LATEST IN 'u' WITH check_files";
    let (answer, notices) = scene.run_with(show, &[]).await;
    assert!(answer.is_ok(), "{answer:?}");
    assert_eq!(
        notices,
        ["5 more files are in the collection, and not listed"]
    );
}

#[tokio::test]
async fn sources_and_settings_are_made_and_shown() {
    let scene = Scene::new(FakeCluster::new());
    let asked = scene
        .asks("CREATE SOURCE s MEMBERS (a AT 'postgres://u@h/d' WITH (password = 'p', max_rate = '64MiB', streams = 2), b AT 'postgres://u@i/d')")
        .await;
    for part in [
        "kind: \"postgres\"",
        "bytes_per_second: Some(67108864)",
        "streams: Some(2)",
        "password: \"p\"",
    ] {
        assert!(asked.contains(part), "{asked}");
    }
    assert!(
        scene
            .asks("CREATE SOURCE s AS '127.0.0.1:1'")
            .await
            .contains("kind: \"mvcc\"")
    );
    assert_eq!(
        scene.error("CREATE SOURCE bank AS 'x:1'").await.state,
        "42710"
    );
    let (answer, notices) = scene
        .run_with("CREATE SOURCE IF NOT EXISTS bank AS 'x:1'", &[])
        .await;
    assert!(answer.is_ok() && notices[0].contains("skipping"));
    assert!(scene.done("DROP SOURCE IF EXISTS nowhere").await == "DROP SOURCE");
    assert_eq!(scene.error("DROP SOURCE nowhere").await.state, "42704");
    assert!(
        scene
            .asks("ALTER SOURCE shop AS 'postgres://u@h/d'")
            .await
            .contains("kind: \"postgres\"")
    );
    assert_eq!(
        scene
            .error("CREATE SOURCE s AS 'x:1' WITH streams = 'many'")
            .await
            .state,
        "22023"
    );

    let rows = scene.rows("SHOW CREATE SOURCE bank").await;
    let created = "CREATE SOURCE bank KIND mvcc MEMBERS (m0 AT '127.0.0.1:1' WITH OPTIONS (locality = 'zone=a', password = '*****'))";
    assert_eq!(rows.rows, [[Value::text("bank"), Value::text(created)]]);
    assert_eq!(scene.rows("SHOW SOURCES").await.rows.len(), 2);
    assert_eq!(scene.rows("SHOW SOURCE bank").await.rows.len(), 1);
    let rows = scene.rows("CHECK SOURCE shop").await;
    assert_eq!(
        rows.rows[1][3..7],
        [
            Value::text("wal_level"),
            Value::text("blocks"),
            Value::text("is replica"),
            Value::text("set it to logical")
        ]
    );

    assert_eq!(
        scene.rows("SHOW CLUSTER SETTINGS").await.rows[0][0],
        Value::text("max_jobs")
    );
    assert_eq!(
        scene.rows("SHOW CLUSTER SETTING part_size").await.rows,
        [[Value::Int(5)]]
    );
    let error = scene.error("SHOW CLUSTER SETTING part_sise").await;
    assert_eq!(error.hint.as_deref(), Some("did you mean part_size?"));
    assert!(
        scene
            .asks("SET CLUSTER SETTING part_size = 3 * 2")
            .await
            .contains("(\"set_setting\", \"part_size\", 6)")
    );
    assert!(scene.asks("DROP HOLD 3").await.contains("3"));
    for sql in ["SHOW WORKERS", "SHOW CLUSTER"] {
        assert_eq!(scene.rows(sql).await.rows.len(), 1, "{sql}");
    }
    for sql in ["SHOW HOLDS", "SHOW COORDINATORS"] {
        assert!(scene.rows(sql).await.rows.is_empty(), "{sql}");
    }
}

#[tokio::test]
async fn explain_tells_without_doing() {
    let scene = Scene::new(FakeCluster::new());
    let text = |rows: Rows| {
        let lines = rows.rows.into_iter().flatten().map(|value| match value {
            Value::Text(text) => text,
            other => panic!("{other:?}"),
        });
        lines.collect::<Vec<_>>().join("\n")
    };
    let shown = text(
        scene
            .rows("EXPLAIN BACKUP DATABASE a INTO LATEST IN 's3://hush'")
            .await,
    );
    for part in [
        "BACKUP DATABASE a INTO LATEST IN '*****'",
        "source: bank of kind mvcc",
        "target: a",
        "layer: an incremental on 2026/11/23-190800.00 from 2026-11-23T20:08:00Z",
        "member: m0 in zone=a, workers near it: w0",
    ] {
        assert!(shown.contains(part), "{part} is not in {shown}");
    }
    assert!(!shown.contains("hush"));
    let shown = text(scene.rows("EXPLAIN RESTORE FROM LATEST IN 'u'").await);
    assert!(shown.contains("plan: RESTORE the whole source"), "{shown}");
    let asked = scene.cluster.asked();
    assert!(
        asked.iter().all(|asked| !asked.contains("SubmitBackup")),
        "{asked:?}"
    );
    assert!(text(scene.rows("EXPLAIN SHOW WORKERS").await).contains("columns: worker_id"));
    for (sql, expected) in [
        (
            "EXPLAIN BACKUP OF SOURCE shop INTO 'u'",
            "member m0: log mode\n  database app: 3 tables, 300.0 MiB, in about 5 parts\n  BLOCKS wal_level: is replica",
        ),
        (
            "EXPLAIN VERIFY BACKUP FROM LATEST IN 'u' LAYER '2026-11-23 20:08:00'",
            "incremental ending 2026-11-23T20:08:00Z, 10 rows, 50 bytes stored\nread: 1 objects, 50 B stored",
        ),
        (
            "EXPLAIN VERIFY BACKUP FROM LATEST IN 'u' WITH check_files",
            "stored; none is read",
        ),
        (
            "EXPLAIN COMPACT BACKUP FROM LATEST IN 'u'",
            "merged: nothing, because a restore already reads at most one layer after the full backup",
        ),
        (
            "EXPLAIN CREATE SCHEDULE FOR BACKUP INTO 'u' RECURRING '@hourly'",
            "full: '@daily', first at 2026-12-02T00:00:00Z",
        ),
        (
            "EXPLAIN PAUSE SCHEDULE 70",
            "schedule: 70 \"nightly\", FULL",
        ),
        ("EXPLAIN SET CLUSTER SETTING max_jobs = 9", "now: 6"),
    ] {
        let shown = text(scene.rows(sql).await);
        assert!(shown.contains(expected), "{sql}: {shown}");
    }
    let asked = scene.cluster.asked();
    let made = asked
        .iter()
        .filter(|asked| asked.contains("CreateSchedule"));
    assert!(made.clone().all(|asked| asked.contains("dry_run: true")) && made.count() == 1);
}

#[tokio::test]
async fn a_standby_is_shown_once_although_a_second_job_rebuilds_it() {
    let scene = with_jobs();
    let status = v1::StandbyStatus {
        as_of: "2026-11-23T19:05:00Z".to_owned(),
        blocker: "role app does not exist".to_owned(),
        ..v1::StandbyStatus::default()
    };
    for (id, database, status) in [
        (5, "shop", Some(status)),
        (6, "shop", None),
        (7, "web", None),
    ] {
        let standby = v1::Standby {
            database: database.to_owned(),
            delay_seconds: 60.0,
            lag_seconds: if status.is_some() { 4.0 } else { -1.0 },
            status,
            ..v1::Standby::default()
        };
        scene.cluster.put(v1::Job {
            standby: Some(standby),
            ..job(id, "RESTORE", "running", "")
        });
    }
    let sql = "SELECT job_id, lag_seconds, as_of IS NULL, promotion_blocker FROM [SHOW STANDBYS]";
    let blocker = Value::text("role app does not exist");
    assert_eq!(
        scene.rows(sql).await.rows,
        [
            [
                Value::Int(5),
                Value::Float(4.0),
                Value::Bool(false),
                blocker
            ],
            [Value::Int(7), Value::Null, Value::Bool(true), Value::Null],
        ]
    );
}
