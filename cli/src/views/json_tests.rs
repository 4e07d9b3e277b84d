//! The keys and values of `--json` are released. `released.json` holds documents of sample
//! messages.

use holdfast_client::{Health, v1};
use holdfast_types::Timestamp;
use serde_json::{Value, json};

use super::*;

fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

/// The documents of messages whose ids are all `id`, and whose other fields are mostly empty.
fn documents(id: u64) -> Value {
    let job = v1::Job {
        id,
        hold: id,
        eta_seconds: id as f64 - 1.0,
        error: Some(v1::Fault::default()),
        members: vec![v1::JobMember {
            running: vec![v1::RunningTask {
                step: Some(v1::TaskStep::default()),
                ..Default::default()
            }],
            ..Default::default()
        }],
        hold_standings: one(),
        expired: one(),
        restored: one(),
        ..Default::default()
    };
    let hold = v1::Hold {
        id,
        job: id,
        ..Default::default()
    };
    let status = v1::ClusterStatusResponse {
        leader: id,
        coordinators: vec![v1::Coordinator {
            matched_index: id,
            ..Default::default()
        }],
        workers: vec![v1::Worker {
            incarnation: id,
            ..Default::default()
        }],
        holds: vec![hold],
        settings: [("a".to_owned(), id)].into(),
        ..Default::default()
    };
    let health = Health {
        status,
        ..Default::default()
    };
    let mut status = json!(StatusView::new(health, Timestamp::from_micros(0), false));
    // Their wording may change.
    status["problems"] = json!([]);
    let schedule = v1::Schedule {
        id,
        partner: id,
        last_job: id,
        last_expiry: id,
        running: vec![id],
        keys: Some(v1::ScheduleKeys::default()),
        options: (id != 0).then(|| v1::JobOptions {
            given: vec![v1::JobOption {
                name: "strict".to_owned(),
                values: vec!["true".to_owned()],
            }],
        }),
        ..Default::default()
    };
    let source = v1::Source {
        members: vec![v1::Member {
            password: "canary".to_owned(),
            wal_budget: (id != 0).then_some(id),
            ..Default::default()
        }],
        ..Default::default()
    };
    let chain = v1::Chain {
        backups: one(),
        ..Default::default()
    };
    let chains = vec![chain, v1::Chain::default()];
    let shown = v1::ShowBackupResponse {
        layers: vec![v1::Layer {
            job: id,
            tables: one(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let expiry = v1::ExpireBackupsResponse {
        chains: one(),
        ..Default::default()
    };
    let residency = v1::CheckResidencyResponse {
        stores: vec![v1::StoreResidency {
            members: one(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let keys = v1::ChainKeys {
        keys: one(),
        ..Default::default()
    };
    let submitted = v1::SubmitJobResponse {
        job: id,
        ..Default::default()
    };
    json!({
        "chains": ChainsView(v1::ListBackupsResponse { chains, remains: Vec::new() }),
        "connections": ConnectionsView::from(one::<v1::Connection>()),
        "expiry": ExpiryView::new(expiry, true),
        "job": JobView::from(job),
        "keys": KeysView::from(keys),
        "residency": ResidencyView(residency),
        "schedule": ScheduleView(schedule),
        "shown": ShownChainView::from(shown),
        "source": SourceView::from(source),
        "status": status,
        "submitted": SubmittedView(submitted),
        "users": UsersView::from(one::<v1::User>()),
    })
}

/// Fails unless `now` has every key of `released` with the same value. It may have more keys.
fn assert_kept(released: &Value, now: &Value, path: &str) {
    match (released, now) {
        (Value::Object(released), Value::Object(now)) => {
            for (key, value) in released {
                let path = format!("{path}.{key}");
                assert_kept(value, now.get(key).expect(&path), &path);
            }
        }
        (Value::Array(released), Value::Array(now)) if released.len() == now.len() => {
            for (released, now) in released.iter().zip(now) {
                assert_kept(released, now, path);
            }
        }
        _ => assert_eq!(released, now, "{path}"),
    }
}

#[test]
fn documents_keep_their_keys_and_values() {
    let released = serde_json::from_str(include_str!("released.json")).expect("JSON");
    let now = json!([documents(0), documents(7)]);
    assert_kept(&released, &now, "");
    assert!(!now.to_string().contains("canary"));
}
