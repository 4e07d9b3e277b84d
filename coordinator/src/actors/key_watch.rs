//! The key watch carries a change of the cluster key through the ledger. It seals secrets again
//! with the current key, and reports which keys each process has and what still depends on others.

use holdfast_ledger::{Action, Ledger};
use holdfast_node::ClusterKey;
use holdfast_proto::v1;
use holdfast_types::{Fault, SealPurpose, SealedBytes};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::api::coordinator_keys;
use crate::core::Core;
use crate::leader_term::LeaderTerm;

/// The least time between two rounds.
const PAUSE: Duration = Duration::from_secs(1);
/// After a slow round, the pause is this many times as long as the round.
const PAUSE_FACTOR: u32 = 5;
/// The bytes of secrets after which a command is full. The next round takes the rest.
const MAX_BYTES: usize = 256 << 10;

/// Starts the key watch of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("key watch", core, term, |core, term| async move {
        loop {
            let took = round(&core, &term).await.unwrap_or_else(|fault| {
                tracing::debug!(%fault, "cannot reseal secrets yet");
                Duration::ZERO
            });
            tokio::time::sleep(PAUSE.max(took * PAUSE_FACTOR)).await;
        }
    })
}

/// Returns the last round's report, without the processes that have been removed from the cluster since.
pub(crate) fn read_report(core: &Core, term: &LeaderTerm) -> Option<v1::ClusterKeys> {
    let mut report = term.cluster_keys()?;
    let (present, _) = processes(core, term);
    let names: BTreeSet<String> = present.into_iter().map(|keys| keys.process).collect();
    report
        .processes
        .retain(|keys| names.contains(&keys.process));
    Some(report)
}

/// Updates the term's report, and seals some secrets again. Returns the time that the scan took.
async fn round(core: &Core, term: &LeaderTerm) -> Result<Duration, Fault> {
    // Read the processes' reports before the ledger. The ledger then has every secret that a
    // process sealed before its report.
    let (processes, tasks) = processes(core, term);
    let key = core.config.cluster_key.clone();
    let own = processes.first().map(|process| &process.file);
    let is_alike =
        |report: &v1::ClusterKeys| report.processes.first().map(|process| &process.file) == own;
    let before = term.cluster_keys();
    // If the cluster has a single key and a scan has found no need for another key, no such need
    // can arise later. Further scans are then skipped.
    let is_settled = key.file().keys().len() == 1
        && processes
            .iter()
            .all(|process| process.file.is_none() || Some(&process.file) == own)
        && tasks.is_empty()
        && before
            .as_ref()
            .is_some_and(|before| is_alike(before) && before.needs.is_empty());
    if is_settled {
        let needs = Vec::new();
        term.set_cluster_keys(v1::ClusterKeys { processes, needs });
        return Ok(Duration::ZERO);
    }

    let ledger = core.replica.read(Ledger::clone);
    let began = core.env.clock.monotonic();
    let (needs, pairs) = core.env.blocking(move || scan(&ledger, &key, tasks)).await;
    let took = core.env.clock.monotonic().saturating_sub(began);
    let is_lost = |need: &v1::KeyNeed| need.key.is_empty();
    if needs.iter().any(is_lost) && !before.is_some_and(|report| report.needs.iter().any(is_lost)) {
        tracing::error!(
            file = core.config.cluster_key.origin(),
            "the key file lacks a cluster key that is still needed: see `holdfast cluster-key status`"
        );
    }
    term.set_cluster_keys(v1::ClusterKeys { processes, needs });
    if !pairs.is_empty() {
        let secrets = pairs.len();
        core.replica.make(Action::Reseal { pairs }).await?;
        tracing::info!(secrets, "secrets sealed with the current cluster key");
    }
    Ok(took)
}

/// Returns each process's key file, the leader's first, and the tasks that seal with a former key.
fn processes(core: &Core, term: &LeaderTerm) -> (Vec<v1::ProcessKeys>, Vec<v1::TaskKey>) {
    let mut processes = coordinator_keys(core);
    let mut tasks = Vec::new();
    let workers: Vec<_> = core
        .replica
        .read(|ledger| ledger.workers().map(|worker| worker.id.clone()).collect());
    for worker in workers {
        let (file, own_tasks) = term.sessions.keys_of(&worker);
        tasks.extend(own_tasks);
        let process = format!("worker {worker}");
        processes.push(v1::ProcessKeys { process, file });
    }
    (processes, tasks)
}

/// Returns the needs for keys other than the current key. Also returns a batch of secrets, each
/// sealed with its old key and with the current key.
fn scan(
    ledger: &Ledger,
    key: &ClusterKey,
    tasks: Vec<v1::TaskKey>,
) -> (Vec<v1::KeyNeed>, Vec<(SealedBytes, SealedBytes)>) {
    // The map is indexed by key id. An empty id stands for any key that this process lacks.
    let mut needs: BTreeMap<String, (u64, BTreeSet<u64>)> = BTreeMap::new();
    let current = key.id();
    let other_key = |purpose: &SealPurpose, sealed: &SealedBytes| {
        Some(key.sealed_by(purpose, sealed).unwrap_or_default()).filter(|id| *id != current)
    };
    let mut pairs = Vec::new();
    let mut bytes = 0;
    for (purpose, sealed) in ledger.secrets() {
        let Some(id) = other_key(&purpose, &sealed) else {
            continue;
        };
        needs.entry(id).or_default().0 += 1;
        if bytes < MAX_BYTES
            && let Ok(new) = key.reseal(&purpose, &sealed)
        {
            bytes += sealed.as_bytes().len();
            pairs.push((sealed, new));
        }
    }
    for job in ledger.open_jobs().filter(|job| !job.state().is_terminal()) {
        let ids = job.bounds();
        for id in ids.filter_map(|bound| other_key(&SealPurpose::Bound, &bound)) {
            needs.entry(id).or_default().1.insert(job.id().0);
        }
    }
    for task in tasks.into_iter().filter(|task| task.key != current) {
        needs.entry(task.key).or_default().1.insert(task.job);
    }
    let needs = needs.into_iter().map(|(key, (secrets, jobs))| v1::KeyNeed {
        key,
        secrets,
        jobs: jobs.into_iter().collect(),
    });
    (needs.collect(), pairs)
}
