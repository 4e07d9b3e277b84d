//! What a cutover asks of the cluster besides its promotions: that the backups move with the database.

use holdfast_client::setup::UNLIMITED_WAL;
use holdfast_collection::DatabaseMove;
use holdfast_ledger::Ledger;
use holdfast_proto::v1;
use holdfast_types::check::{MemberCheck, Need};
use holdfast_types::standby::BACKUPS;
use holdfast_types::{Fault, JobId, JobSpec, JobState, RestoreJob, RestoreSpec, SourceName};
use std::time::Duration;

use super::handover::Handover;
use super::{find_name, find_origin, resolve};
use crate::core::Core;
use crate::encryption::envelope;
use crate::jobs::restore::StateUse;
use crate::submit::catch_up;

/// How long the answer waits for a schedule to start its full. It ends before the call's own time limit.
const START_DEADLINE: Duration = Duration::from_secs(20);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Checks that a database's backups can go on with its standby's server. Runs only on the leader.
pub(crate) async fn check(
    core: &Core,
    request: v1::CheckCutoverRequest,
) -> Result<v1::CheckCutoverResponse, Fault> {
    let (promotion, _) =
        resolve(core, request.restore.unwrap_or_default(), StateUse::DryRun).await?;
    let mut answer = v1::CheckCutoverResponse::default();
    let planning = async {
        let handover = Handover::plan(core, &promotion, &request.databases).await?;
        let check = handover.check_new_server(core, &promotion).await?;
        if let Some(lack) = handover.find_unlimited_wal(&check) {
            answer.shortfalls.push(v1::Shortfall {
                names: vec![UNLIMITED_WAL.to_owned()],
                what: format!("on the new server, {}", lack.what),
                remedy: lack.remedy.clone().unwrap_or_default(),
            });
        }
        refuse_lacks(check, handover.is_followed())?;
        Ok::<_, Fault>(handover.source)
    };
    match planning.await {
        Ok(source) => answer.source = source.to_string(),
        Err(fault) if fault.is_retryable() => return Err(fault),
        Err(fault) => answer.shortfalls.push(v1::Shortfall {
            names: vec![BACKUPS.to_owned()],
            what: format!(
                "the backups cannot move with the database: {}",
                fault.message
            ),
            remedy: fault.hint.unwrap_or_default(),
        }),
    }
    Ok(answer)
}

/// Fails if the new server lacks something that the source's schedules need.
fn refuse_lacks(check: MemberCheck, is_followed: bool) -> Result<(), Fault> {
    // The rights in the database come only with the promotion.
    let mut lacks = check
        .lacks
        .into_iter()
        .filter(|lack| lack.database.is_none());
    let lack =
        lacks.find(|lack| lack.need == Need::Backup || is_followed && lack.need == Need::Log);
    let (what, remedy) = match (lack, check.why_no_log) {
        (Some(lack), _) => (lack.what, lack.remedy),
        (None, Some(why)) if is_followed => (why, None),
        _ => return Ok(()),
    };
    let mut fault = Fault::precondition(format!("on the new server, {what}"));
    fault.hint = remedy;
    Err(fault)
}

/// Records the move of a cutover's databases, and hands their backups over.
pub(crate) async fn complete(
    core: &Core,
    request: v1::CompleteCutoverRequest,
) -> Result<v1::CompleteCutoverResponse, Fault> {
    catch_up(core).await?;
    let into: SourceName = request.into_source.parse()?;
    let promotions: Vec<(RestoreSpec, bool)> = core.replica.read(|ledger| {
        let names = request.databases.iter();
        names
            .filter_map(|name| find_promotion(ledger, &into, name))
            .collect()
    });
    let mut answer = v1::CompleteCutoverResponse::default();
    if request.record_only {
        for (promotion, _) in &promotions {
            let what = format!("recording the move in {}", promotion.collection);
            core.bounded(
                what,
                Box::pin(record_move(core, promotion, &request.server)),
            )
            .await?;
        }
        return Ok(answer);
    }
    let succeeded = || {
        promotions
            .iter()
            .filter(|(_, has_succeeded)| *has_succeeded)
    };
    let moved: Vec<String> = succeeded()
        .map(|(spec, _)| find_origin(spec).to_owned())
        .collect();
    for (promotion, _) in succeeded() {
        let note = match Handover::plan(core, promotion, &moved).await {
            Ok(handover) => {
                handover.perform(core).await?;
                let fulls = wait_for_fulls(core, &handover).await;
                answer.jobs.extend(fulls.iter().map(|job| job.0));
                format!(
                    "source {} backs up the new server from now on",
                    handover.source
                )
            }
            Err(fault) if fault.is_retryable() => return Err(fault),
            Err(fault) => format!(
                "protect the new database {} with `holdfast protect`: {}",
                find_name(promotion),
                fault.message
            ),
        };
        if !answer.notes.contains(&note) {
            answer.notes.push(note);
        }
    }
    answer.jobs.sort_unstable();
    answer.jobs.dedup();
    Ok(answer)
}

/// Returns the last promotion of a standby, and whether it has succeeded. A repeated cutover's own job fails if the
/// earlier one completes the promotion, so one that has succeeded comes first.
fn find_promotion(ledger: &Ledger, into: &SourceName, name: &str) -> Option<(RestoreSpec, bool)> {
    let promotions = ledger.jobs().filter_map(|job| {
        let JobSpec::Restore(spec) = job.spec().as_ref() else {
            return None;
        };
        let is_meant = matches!(spec.job, RestoreJob::Promotion { .. })
            && spec.source == *into
            && find_name(spec) == name;
        is_meant.then_some((spec, job.state()))
    });
    let last =
        promotions.max_by_key(|(_, state)| *state == JobState::Succeeded || !state.is_terminal());
    last.map(|(spec, state)| (spec.clone(), state == JobState::Succeeded))
}

async fn record_move(core: &Core, promotion: &RestoreSpec, server: &str) -> Result<(), Fault> {
    let unknown = || Fault::not_found("the backup does not say which server it is of");
    let store = core
        .open_collection(&promotion.collection, &promotion.access)
        .await?;
    let key = promotion.encryption.as_ref();
    let store = store.with_envelope(envelope(&core.config.cluster_key, key)?);
    let (path, _) = promotion.layers.last().ok_or_else(unknown)?;
    let layer = store.load_layer(path).await?;
    let mut members = layer.manifest.members.iter();
    let member = members.find(|member| promotion.members.iter().any(|own| own.from == member.name));
    let database = member.and_then(|member| member.identify_database(find_origin(promotion)));
    let to = DatabaseMove {
        server: server.to_owned(),
        name: Some(find_name(promotion).to_owned()),
        is_old_lost: false,
    };
    let now = core.env.clock.now();
    store
        .record_move(database.ok_or_else(unknown)?, to, now)
        .await
}

/// Returns the first fulls at the new address, once each schedule has one. A schedule may wait for an earlier run.
async fn wait_for_fulls(core: &Core, handover: &Handover) -> Vec<JobId> {
    let active = || {
        handover
            .schedules
            .iter()
            .filter(|schedule| schedule.is_active())
    };
    let list = |ledger: &Ledger| -> Vec<JobId> {
        let fulls = active().filter_map(|schedule| {
            let job = ledger.job(ledger.schedule(schedule.id)?.last.as_ref()?.job?)?;
            let mut members = job.spec().members().into_iter();
            members
                .any(|member| member.address == handover.member.address)
                .then(|| job.id())
        });
        fulls.collect()
    };
    let waiting = async {
        while core.replica.read(list).len() < active().count() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let _ = tokio::time::timeout(START_DEADLINE, waiting).await;
    core.replica.read(list)
}
