//! The fake cluster's initial data.

use holdfast_client::v1;
use holdfast_types::Fault;

/// A source with one member.
pub(crate) fn source(name: &str, kind: &str) -> v1::Source {
    v1::Source {
        stored_bytes: 0,
        moved: Vec::new(),
        lost_commits: Vec::new(),
        databases: Vec::new(),
        clock_differences: Vec::new(),
        name: name.to_owned(),
        kind: kind.to_owned(),
        members: vec![v1::Member {
            name: "m0".to_owned(),
            locality: "zone=a".to_owned(),
            address: "127.0.0.1:1".to_owned(),
            has_password: true,
            ..v1::Member::default()
        }],
        registered: "2026-11-23T19:08:00Z".to_owned(),
        collections: Vec::new(),
        protection: Vec::new(),
    }
}

/// A layer with two tables of database `bank`.
pub(super) fn layer(path: &str, kind: &str, start: &str, end: &str) -> v1::Layer {
    let table = |table: &str, rows| v1::LayerTable {
        member: "m0".to_owned(),
        database: "bank".to_owned(),
        table: table.to_owned(),
        rows,
        size_bytes: rows * 10,
        // Tables 7 and 8 of database 7.
        relation: (7 << 32) | if table == "accounts" { 7 } else { 8 },
    };
    v1::Layer {
        path: path.to_owned(),
        backup_type: kind.to_owned(),
        start: start.to_owned(),
        end: end.to_owned(),
        rows: 10,
        size_bytes: 100,
        file_bytes: 50,
        objects: 1,
        tables: vec![table("accounts", 6), table("app.ledger", 4)],
        source: "bank".to_owned(),
        files: vec![v1::LayerFile {
            path: "x/data/1".to_owned(),
            database: "app".to_owned(),
            table: "t".to_owned(),
            end_key: b"k\0".to_vec().into(),
            file_bytes: 30,
            ..v1::LayerFile::default()
        }],
        ..v1::Layer::default()
    }
}

/// A pair of full and incremental schedules.
pub(super) fn schedules() -> Vec<v1::Schedule> {
    let full = v1::Schedule {
        id: 70,
        label: "nightly".to_owned(),
        status: "ACTIVE".to_owned(),
        next_run: "2026-12-02T00:00:00Z".to_owned(),
        recurrence: "@daily".to_owned(),
        backup_type: "FULL".to_owned(),
        partner: 71,
        source: "bank".to_owned(),
        into: "s3://b/x".to_owned(),
        revision_history: true,
        on_execution_failure: "reschedule".to_owned(),
        on_previous_running: "start".to_owned(),
        created: "2026-12-01T08:00:00Z".to_owned(),
        running: vec![9],
        keys: Some(v1::ScheduleKeys {
            passphrase: true,
            kms: vec!["aws:///k".to_owned()],
            former: false,
        }),
        keep: "30d".to_owned(),
        keep_fulls: 8,
        overdue_since: "2026-12-01T00:00:00Z".to_owned(),
        restore_test: Some(v1::RestoreTest {
            recurrence: "@weekly".to_owned(),
            into_source: "staging".to_owned(),
            last: Some(v1::RestoreTestResult {
                job: 8,
                duration_seconds: 1.5,
                error: Some(v1::Fault {
                    message: "an object is damaged".to_owned(),
                    ..v1::Fault::default()
                }),
                ..v1::RestoreTestResult::default()
            }),
            ..v1::RestoreTest::default()
        }),
        ..v1::Schedule::default()
    };
    let incremental = v1::Schedule {
        id: 71,
        status: "PAUSED".to_owned(),
        next_run: String::new(),
        state: "Waiting for initial backup to complete".to_owned(),
        recurrence: "@hourly".to_owned(),
        backup_type: "INCREMENTAL".to_owned(),
        partner: 70,
        on_previous_running: "wait".to_owned(),
        running: Vec::new(),
        overdue_since: String::new(),
        restore_test: None,
        ..full.clone()
    };
    vec![incremental, full]
}

/// Two chains of 30 backups each.
pub(super) fn chains(request: &v1::ListBackupsRequest) -> v1::ListBackupsResponse {
    let backups = |end: &str, count: u32| {
        let backup = |number| v1::Backup {
            id: format!("{end}/{number}"),
            end: end.to_owned(),
            revision_start: match number {
                0 => String::new(),
                _ => "2026-11-23T19:08:00Z".to_owned(),
            },
            ..v1::Backup::default()
        };
        let all = (0..count).map(backup);
        all.filter(|_| request.backups).collect()
    };
    let chain = |subdir: &str, end: &str| v1::Chain {
        subdir: subdir.to_owned(),
        end: end.to_owned(),
        layers: 1,
        start: end.to_owned(),
        kept: "no schedule removes it".to_owned(),
        backups: backups(end, 30),
        options: [("description".to_owned(), "weekly".to_owned())].into(),
        ..v1::Chain::default()
    };
    v1::ListBackupsResponse {
        remains: Vec::new(),
        chains: vec![
            chain("2026/11/24-190800.00", "2026-11-24T19:08:00Z"),
            chain("2026/11/23-190800.00", "2026-11-23T20:08:00Z"),
        ],
    }
}

/// A page of a log that has the entries 1 to 2500.
pub(super) fn audit_page(request: &v1::ListAuditRequest) -> v1::ListAuditResponse {
    let end = if request.before == 0 {
        2501
    } else {
        request.before
    };
    let first = end.saturating_sub(request.limit.into()).max(1);
    let entries = (first..end).rev().map(|id| v1::AuditEntry {
        id,
        ..v1::AuditEntry::default()
    });
    v1::ListAuditResponse {
        entries: entries.collect(),
        next: if first == 1 { 0 } else { first },
    }
}

pub(super) fn status() -> v1::ClusterStatusResponse {
    v1::ClusterStatusResponse {
        cluster_id: "c".to_owned(),
        node: 1,
        leader: 2,
        version: "x".to_owned(),
        settings: [("part_size".to_owned(), 5), ("max_jobs".to_owned(), 6)].into(),
        workers: vec![v1::Worker {
            id: "w0".to_owned(),
            locality: "zone=a,rack=1".to_owned(),
            slots: 4,
            ..v1::Worker::default()
        }],
        ..v1::ClusterStatusResponse::default()
    }
}

/// The channel `ops`, which works, and `dead`, which has yet to get a notification.
pub(super) fn channels() -> v1::ListChannelsResponse {
    let channel = |(name, error): (&str, &str)| v1::NotificationChannel {
        name: name.to_owned(),
        last_error: error.to_owned(),
        ..v1::NotificationChannel::default()
    };
    v1::ListChannelsResponse {
        channels: [("dead", "refused"), ("ops", "")].map(channel).to_vec(),
        notifications: vec![v1::Notification {
            key: "failed/schedule/7".to_owned(),
            pending_channels: vec!["dead".to_owned()],
            ..v1::Notification::default()
        }],
    }
}

pub(super) fn channel(name: &str) -> Result<v1::NotificationChannel, Fault> {
    let found = channels()
        .channels
        .into_iter()
        .find(|channel| channel.name == name);
    found.ok_or_else(|| Fault::not_found("there is none"))
}

/// A full backup and one incremental.
pub(super) fn chain() -> v1::ShowBackupResponse {
    v1::ShowBackupResponse {
        subdir: "2026/11/23-190800.00".to_owned(),
        layers: vec![
            layer("2026/11/23-190800.00", "full", "", "2026-11-23T19:08:00Z"),
            layer(
                "inc",
                "incremental",
                "2026-11-23T19:08:00Z",
                "2026-11-23T20:08:00Z",
            ),
        ],
        restorable: vec!["2026-11-23T19:08:00Z".to_owned()],
        ..v1::ShowBackupResponse::default()
    }
}
