//! Schedules.

use super::Scene;
use crate::exec::fake::FakeCluster;
use crate::rows::Value;

#[tokio::test]
async fn a_schedule_is_asked_for_as_it_was_written() {
    let scene = Scene::new(FakeCluster::new());
    let asked = scene
        .asks(
            "CREATE SCHEDULE 'nightly' FOR BACKUP TABLE app.t OF SOURCE shop INTO 'u' WITH revision_history \
             RECURRING '@hourly' FULL BACKUP '@daily' \
             WITH SCHEDULE OPTIONS first_run = 'now', on_execution_failure = 'pause', ignore_existing_backups, keep = '30d', keep_fulls = '8'",
        )
        .await;
    for part in [
        "label: \"nightly\"",
        "source: \"shop\"",
        "tables: [\"app.public.t\"]",
        "revision_history: true",
        "recurring: \"@hourly\"",
        "full_backup: \"@daily\"",
        "first_run: \"now\"",
        "on_execution_failure: \"pause\"",
        "ignore_existing_backups: true",
        "keep: \"30d\"",
        "keep_fulls: Some(8)",
    ] {
        assert!(asked.contains(part), "{part}: {asked}");
    }
    let asked = scene
        .asks("CREATE SCHEDULE FOR BACKUP INTO 'u' RECURRING '@daily' WITH SCHEDULE OPTIONS first_run = '2999-12-24 03:00'")
        .await;
    assert!(
        asked.contains("first_run: \"2999-12-24T03:00:00Z\""),
        "{asked}"
    );
    let asked = scene
        .asks("CREATE SCHEDULE FOR BACKUP INTO 'u' RECURRING '@hourly' FULL BACKUP ALWAYS")
        .await;
    assert!(asked.contains("full_backup: \"ALWAYS\""), "{asked}");
    let (answer, notices) = scene
        .run_with(
            "CREATE SCHEDULE IF NOT EXISTS 'nightly' FOR BACKUP INTO 'u' RECURRING '@daily'",
            &[],
        )
        .await;
    assert!(answer.is_ok(), "{answer:?}");
    assert!(notices[0].contains("already exists"), "{notices:?}");
}

#[tokio::test]
async fn a_pair_is_changed_by_either_half() {
    let scene = Scene::new(FakeCluster::new());
    let asked = scene
        .asks(
            "ALTER BACKUP SCHEDULE 71 SET LABEL 'l', SET INTO 'v', SET RECURRING '@daily', SET FULL BACKUP ALWAYS, \
             SET WITH revision_history = false, SET WITH execution locality = 'zone=a', SET SCHEDULE OPTION on_previous_running = 'skip', SET SCHEDULE OPTION keep = 'forever', SET SCHEDULE OPTION keep_fulls = '3', EXECUTE FULL IMMEDIATELY",
        )
        .await;
    for part in [
        "schedule: 71",
        "label: Some(\"l\")",
        "(\"at\", \"v\", [])",
        "recurring: Some(\"@daily\")",
        "full_backup: Some(\"ALWAYS\")",
        "revision_history: Some(false)",
        "execution_locality: Some(\"zone=a\")",
        "on_previous_running: Some(\"skip\")",
        "keep: Some(\"forever\")",
        "keep_fulls: Some(3)",
        "schedule: 70, verb: \"run\"",
    ] {
        assert!(asked.contains(part), "{part}: {asked}");
    }
    let asked = scene
        .asks("ALTER BACKUP SCHEDULE 70 EXECUTE IMMEDIATELY")
        .await;
    assert!(
        asked.contains("schedule: 71, verb: \"run\""),
        "the incrementals: {asked}"
    );
    for (sql, text) in [
        (
            "ALTER BACKUP SCHEDULE 70 SET LABEL 'a', SET LABEL 'b'",
            "SET LABEL is given more than once",
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET WITH detached = false",
            "always run detached",
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET SCHEDULE OPTION updates_cluster_last_backup_time_metric = 'perhaps'",
            "neither true nor false",
        ),
        (
            "CREATE SCHEDULE FOR BACKUP INTO 'u' RECURRING '@daily' WITH SCHEDULE OPTIONS first_run = '-1h'",
            "in the past",
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET SCHEDULE OPTION first_run = 'now'",
            "CREATE SCHEDULE only",
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET SCHEDULE OPTION on_previus_running = 'skip'",
            "no schedule option",
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET SCHEDULE OPTION on_previous_running",
            "needs a value",
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET SCHEDULE OPTION keep_fulls = 'many'",
            "not a number of full backups",
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET SCHEDULE OPTION keep_fulls = '1', SET SCHEDULE OPTION keep_fulls = '2'",
            "more than once",
        ),
    ] {
        let error = scene.error(sql).await;
        assert!(error.message.contains(text), "{sql}: {error:?}");
    }
}

#[tokio::test]
async fn schedules_are_shown_in_cockroachdbs_columns() {
    let scene = Scene::new(FakeCluster::new());
    let made = scene
        .rows("CREATE SCHEDULE FOR BACKUP INTO 'u' RECURRING '@hourly'")
        .await;
    assert_eq!(
        made.rows[0][2],
        Value::text("PAUSED: Waiting for initial backup to complete")
    );
    assert_eq!(made.rows[1][2], Value::text("ACTIVE"));
    let shown = scene.rows("SHOW SCHEDULES FOR BACKUP").await;
    let cells = |row: usize, column: usize| shown.rows[row][column].clone();
    assert_eq!(cells(1, 9), Value::text("NO_WAIT"));
    assert_eq!(cells(1, 10), Value::text("RETRY_SCHED"));
    assert_eq!(cells(0, 12), Value::text("INCREMENTAL"));
    assert_eq!(cells(0, 13), Value::text("30d"));
    assert_eq!(cells(0, 14), Value::Int(8));
    assert_eq!(cells(0, 15), Value::Null);
    assert!(matches!(cells(1, 15), Value::Time(_)));
    let Value::Text(statement) = cells(0, 11) else {
        panic!("a statement");
    };
    assert!(
        statement.starts_with("BACKUP OF SOURCE bank INTO LATEST IN 's3://b/x'"),
        "{statement}"
    );
    assert_eq!(scene.rows("SHOW PAUSED SCHEDULES").await.rows.len(), 1);
    assert_eq!(scene.rows("SHOW SCHEDULE 70").await.rows.len(), 1);
    let created = scene.rows("SHOW CREATE SCHEDULE 71").await;
    let Value::Text(statement) = created.rows[0][1].clone() else {
        panic!("a statement");
    };
    for part in [
        "'nightly'",
        "RECURRING '@hourly'",
        "FULL BACKUP '@daily'",
        "keep = '30d', keep_fulls = '8'",
    ] {
        assert!(statement.contains(part), "{part}: {statement}");
    }
    let all = scene.rows("SHOW CREATE ALL SCHEDULES").await;
    assert_eq!(all.rows.len(), 2);
    let one = "SELECT schedule_id FROM [SHOW CREATE ALL SCHEDULES] WHERE create_statement LIKE '%nightly%' ORDER BY 1 LIMIT 1";
    assert_eq!(scene.rows(one).await.rows.len(), 1);
    let error = scene.error("SHOW SCHEDULE 1").await;
    assert_eq!(error.state, "42704");
}

#[tokio::test]
async fn several_schedules_are_controlled_at_once() {
    let scene = Scene::new(FakeCluster::new());
    assert_eq!(scene.done("PAUSE SCHEDULE 70").await, "PAUSE SCHEDULES 1");
    let sql = "RESUME SCHEDULES SELECT id FROM [SHOW SCHEDULES]";
    assert_eq!(scene.done(sql).await, "RESUME SCHEDULES 2");
    // The incremental schedule is dropped with its full schedule, without a second request.
    scene.cluster.asked();
    let sql = "DROP SCHEDULES VALUES (70), (71)";
    assert_eq!(scene.done(sql).await, "DROP SCHEDULES 2");
    assert_eq!(scene.cluster.asked().len(), 1);
    let error = scene.error("EXECUTE SCHEDULE 70").await;
    assert!(error.message.contains("EXECUTE IMMEDIATELY"), "{error:?}");
}

#[tokio::test]
async fn schedules_go_by_their_labels_too() {
    let scene = Scene::new(FakeCluster::new());
    assert_eq!(scene.rows("SHOW SCHEDULE 'nightly'").await.rows.len(), 2);
    assert_eq!(
        scene.done("PAUSE SCHEDULE 'nightly'").await,
        "PAUSE SCHEDULES 2"
    );
    let asked = scene
        .asks("ALTER BACKUP SCHEDULE 'nightly' SET RECURRING '@daily'")
        .await;
    assert!(asked.contains("schedule: 71"), "{asked}");
    for sql in [
        "SHOW SCHEDULE 'weekly'",
        "RESUME SCHEDULE 'weekly'",
        "ALTER BACKUP SCHEDULE 'weekly' EXECUTE IMMEDIATELY",
    ] {
        let error = scene.error(sql).await;
        assert_eq!(error.state, "42704", "{sql}: {error:?}");
        assert!(error.message.contains("weekly"), "{sql}: {error:?}");
    }
}

#[tokio::test]
async fn job_options_reach_the_request_by_name() {
    let scene = Scene::new(FakeCluster::new());
    for sql in [
        "BACKUP INTO 'u' WITH description = 'it''s v2', globals = false",
        "CREATE SCHEDULE FOR BACKUP INTO 'u' WITH description = 'it''s v2', globals = false RECURRING '@daily'",
        "ALTER BACKUP SCHEDULE 70 SET WITH description = 'it''s v2', SET WITH globals = false",
    ] {
        let asked = scene.asks(sql).await;
        for part in [
            r#"name: "description", values: ["it's v2"]"#,
            r#"name: "globals", values: ["false"]"#,
        ] {
            assert!(asked.contains(part), "{part}: {asked}");
        }
    }
    let error = scene
        .error("BACKUP INTO 'u' WITH description = 'a\nb'")
        .await;
    assert!(error.message.contains("control character"), "{error:?}");
}

#[tokio::test]
async fn restore_tests_are_requested_and_shown() {
    let scene = Scene::new(FakeCluster::new());
    for (sql, part) in [
        (
            "CREATE SCHEDULE FOR BACKUP INTO 'u' RECURRING '@daily' WITH SCHEDULE OPTIONS restore_test = 'weekly', restore_test_into = 's'",
            r#"restore_test: "weekly", restore_test_into: "s""#,
        ),
        (
            "CREATE SCHEDULE FOR RESTORE TEST OF SCHEDULE 5 INTO SOURCE s RECURRING '@daily'",
            r#"restore_test: Some("@daily"), restore_test_into: Some("s")"#,
        ),
        (
            "ALTER BACKUP SCHEDULE 70 SET SCHEDULE OPTION restore_test = 'never'",
            r#"restore_test: Some("never"), restore_test_into: None"#,
        ),
        (
            "ALTER BACKUP SCHEDULE 70 EXECUTE RESTORE TEST IMMEDIATELY",
            r#"schedule: 70, verb: "test""#,
        ),
    ] {
        let asked = scene.asks(sql).await;
        assert!(asked.contains(part), "{sql}: {asked}");
    }
    let again = "FOR RESTORE TEST OF SCHEDULE 'nightly' RECURRING '@daily'";
    let error = scene.error(&format!("CREATE SCHEDULE {again}")).await;
    assert_eq!(error.state, "42710");
    let skipped = format!("CREATE SCHEDULE IF NOT EXISTS {again}");
    assert!(scene.rows(&skipped).await.rows.is_empty());

    let shown = scene
        .rows("SELECT schedule_id, result, duration, error, last_pass FROM [SHOW SCHEDULES FOR RESTORE TEST]")
        .await;
    let expected = [
        Value::Int(70),
        Value::text("FAILED"),
        Value::Interval(1_500_000),
        Value::text("an object is damaged"),
        Value::Null,
    ];
    assert_eq!(shown.rows, [expected]);
    let paused = scene.rows("SHOW PAUSED SCHEDULES FOR RESTORE TEST").await;
    assert!(paused.rows.is_empty());
    let created = scene.rows("SHOW CREATE SCHEDULE 71").await;
    let options = "restore_test = '@weekly', restore_test_into = 'staging'";
    assert!(matches!(&created.rows[0][1], Value::Text(sql) if sql.ends_with(options)));
}

#[tokio::test]
async fn a_recovery_point_becomes_an_option_of_the_backups() {
    let scene = Scene::new(FakeCluster::new());
    for statement in [
        "CREATE SCHEDULE FOR BACKUP INTO 'u' RECURRING '@daily' WITH SCHEDULE OPTIONS recovery_point = '10s'",
        "ALTER BACKUP SCHEDULE 71 SET SCHEDULE OPTION recovery_point = '10s'",
    ] {
        let asked = scene.asks(statement).await;
        let option = "name: \"recovery_point\", values: [\"10s\"]";
        assert!(asked.contains(option), "{statement}: {asked}");
    }
}
