//! The times that a collection reports as restorable.

use holdfast_client::{ControlApi, GrpcClient, v1};
use holdfast_tests::within;
use holdfast_types::{Millis, Timestamp};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::week::fleet::{Fleet, PATIENCE};
use crate::week::source::{Source, target};

/// The gap between a layer's end time and its snapshot. Definitions are unknown during that gap, so
/// instants in it are rejected.
const SNAPSHOT_GAP: Millis = Millis(10_000);

/// The rejection message for an instant in a longer gap. Another instant is then drawn.
const TOO_EARLY: &str = "the previous backup's final snapshot was not taken until";

/// The number of concurrent restores.
const CONCURRENT_RESTORES: usize = 4;

/// A time that can be restored.
#[derive(Debug, Clone)]
pub(crate) struct Promise {
    /// The chain, identified by the directory of its full.
    chain: String,
    pub(crate) at: Timestamp,
    /// Whether a layer ends there.
    pub(crate) is_end: bool,
}

impl Promise {
    /// Restores this time under another name, and returns the job.
    pub(crate) async fn restore(&self, client: &GrpcClient, source: &Source, copy: &str) -> u64 {
        let request = v1::SubmitRestoreRequest {
            request_key: format!("{}-{copy}", source.name),
            from: source.collection.clone(),
            subdir: self.chain.clone(),
            target: target(),
            as_of: self.at.to_string(),
            new_db_name: copy.to_owned(),
            ..v1::SubmitRestoreRequest::default()
        };
        let submitted = within(PATIENCE, "a restore is submitted", || async {
            match client.submit_restore(request.clone()).await {
                Err(fault) if !fault.is_retryable() => panic!("{self:?}: {fault}"),
                submitted => submitted.ok(),
            }
        });
        submitted.await.job
    }
}

async fn chains(client: &GrpcClient, source: &Source) -> Vec<v1::Chain> {
    let request = v1::ListBackupsRequest {
        collection: source.collection.clone(),
        backups: true,
        revisions: true,
        options: true,
    };
    let listed = within(PATIENCE, "backups are listed", || async {
        client.list_backups(request.clone()).await.ok()
    });
    listed.await.chains
}

fn end_of(chain: &v1::Chain, backup: &v1::Backup) -> Promise {
    Promise {
        chain: chain.subdir.clone(),
        at: backup.end.parse().expect("a time"),
        is_end: true,
    }
}

/// Returns the end times of a source's layers, with the newest chain last.
pub(crate) async fn promised_ends(client: &GrpcClient, source: &Source) -> Vec<Promise> {
    let chains = chains(client, source).await;
    let ends = chains.iter().flat_map(|chain| {
        let backups = chain.backups.iter();
        backups.map(move |backup| end_of(chain, backup))
    });
    ends.collect()
}

/// Returns the end times of a source's layers, plus a random instant inside each layer with
/// history.
async fn promises(client: &GrpcClient, source: &Source, random: &mut StdRng) -> Vec<Promise> {
    let mut promises = Vec::new();
    for chain in chains(client, source).await {
        for backup in &chain.backups {
            let end = end_of(&chain, backup);
            if let Ok(start) = backup.revision_start.parse::<Timestamp>() {
                promises.extend(inside(start, &end, random));
            }
            promises.push(end);
        }
    }
    promises
}

/// Returns an instant between the end of the previous layer and `end`.
fn inside(start: Timestamp, end: &Promise, random: &mut StdRng) -> Option<Promise> {
    let known = start.plus(SNAPSHOT_GAP);
    if known >= end.at {
        return None;
    }
    let micros = random.random_range(known.as_micros()..end.at.as_micros());
    Some(Promise {
        at: Timestamp::from_micros(micros),
        is_end: false,
        ..end.clone()
    })
}

/// Restores some of a source's restorable times and compares them with the source's state at those
/// times. Returns how many it checked.
pub(crate) async fn check(
    fleet: &Fleet,
    source: &Source,
    most: usize,
    random: &mut StdRng,
) -> usize {
    let client = fleet.client();
    let mut left = promises(client, source, random).await;
    let mut copies = 0;
    let mut kept = 0;
    while kept < most && !left.is_empty() {
        let mut restores = Vec::new();
        while restores.len() < CONCURRENT_RESTORES.min(most - kept) && !left.is_empty() {
            let promise = left.swap_remove(random.random_range(0..left.len()));
            copies += 1;
            let copy = format!("then_{copies}");
            let job = promise.restore(client, source, &copy).await;
            restores.push((job, promise, copy));
        }
        for (job, promise, copy) in restores {
            let job = fleet.until_over(job).await;
            let error = job.error.as_ref();
            if error.is_some_and(|error| !promise.is_end && error.message.contains(TOO_EARLY)) {
                continue;
            }
            assert_eq!(job.state, "succeeded", "{promise:?}: {job:#?}");
            source.assert_was(promise.at, promise.is_end, &copy);
            kept += 1;
        }
    }
    assert!(kept > 0, "{} promises nothing", source.name);
    kept
}
