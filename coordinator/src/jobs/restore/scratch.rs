//! The submission of a restore test's job: a restore of one backup into scratch databases, or a refresh.

use holdfast_format::RestorePlan;
use holdfast_proto::v1;
use holdfast_types::{
    AsOf, BackupTemplate, ExclusionPatterns, Fault, Hlc, JobSpec, Refresh, RequestKey, RestoreJob,
    RestoreSpec, RestoreTest, ScheduleId, ScratchMark, SourceName, TestSample,
};
use std::collections::BTreeSet;

use super::fallback::find_fallback;
use super::members::check_missing;
use super::read_chain::find_chain;
use super::request::{RestoreRequest, read};
use super::{draw_mask_secret, newest_layer, resolve_in};
use crate::core::Core;
use crate::location::Collection;
use crate::read_keys::ReadKeys;
use crate::stored_location::written;
use crate::submit::{propose, wire_target};

/// The backup that a restore test restores, and its destination.
pub(crate) struct ScratchRestore<'a> {
    /// The schedule that took the backup. Its keys open the chain.
    pub(crate) schedule: ScheduleId,
    pub(crate) template: &'a BackupTemplate,
    /// The directory of the backup's full.
    pub(crate) chain: &'a str,
    /// The backup's end.
    pub(crate) end: Hlc,
    /// The scratch source.
    pub(crate) into: &'a SourceName,
    /// Whether private servers take the places of that source's members.
    pub(crate) is_private: bool,
    pub(crate) sample: Option<TestSample>,
    pub(crate) request: RequestKey,
}

/// Submits the job of a restore test.
///
/// # Errors
/// Any error with which a restore of that backup would be refused.
pub(crate) async fn submit_scratch_restore(
    core: &Core,
    test: ScratchRestore<'_>,
) -> Result<(), Fault> {
    let template = test.template;
    let cluster_key = &core.config.cluster_key;
    let (from, more_from) = match template.copy.as_ref().filter(|copy| copy.is_tested) {
        Some(copy) => written(cluster_key, &copy.to.collection, &copy.to.access)?,
        None => written(cluster_key, &template.collection, &template.access)?,
    };
    let request = v1::SubmitRestoreRequest {
        subdir: test.chain.to_owned(),
        target: Some(wire_target(&template.target)),
        into_source: test.into.to_string(),
        execution_locality: template.execution_locality.to_string(),
        ..v1::SubmitRestoreRequest::default()
    };
    let mut parsed = read(request, Collection::to_read(core, &from, &more_from)?)?;
    parsed.keys = ReadKeys::Schedule(test.schedule);
    // Without the exact end, a lost manifest would let the test pass on an older backup.
    parsed.as_of = Some(AsOf::Exact(test.end));
    parsed.reads_log = false;
    let refresh = &template.options.refresh;
    if !refresh.is_empty() {
        name_refreshed_database(&mut parsed, refresh, (&template.source, test.into))?;
    }
    let now = core.env.clock.now();
    let found = find_chain(core, &parsed, now).await?;
    let (plan, _) = found.plan(&parsed)?;
    let newest = newest_layer(&found.chain, &plan)?;
    check_missing(newest, &parsed.target, &[], &ExclusionPatterns::default())?;
    let databases = databases_of(&plan);
    // A gap in the log must not fail the test, so the test restores the last complete state.
    let log_point = match template.options.recovery_point {
        Some(_) => found.log_after(&parsed, test.end).await?,
        None => None,
    };
    let fallback = find_fallback(&parsed, &found, (newest, plan.at), log_point.as_ref());
    let fallback = Box::pin(fallback).await?;
    let mut spec = resolve_in(core, &parsed, &found.chain, plan, found.encryption)?;
    spec.resolved.log_point = log_point;
    spec.resolved.fallback = fallback;
    let give_up_after = template.options.give_up_after;
    if refresh.is_empty() {
        let scratch = ScratchMark::new(core.env.entropy.next_u64());
        name_scratch_databases(&mut spec, databases, scratch);
        let test = RestoreTest {
            scratch,
            sample: test.sample,
            is_private: test.is_private,
        };
        spec.job = RestoreJob::Test {
            test,
            give_up_after,
        };
    } else {
        spec.resolved.mask_secret = Some(draw_mask_secret(core));
        spec.job = RestoreJob::Refresh {
            refresh: refresh.clone(),
            give_up_after,
        };
    }
    propose(core, JobSpec::Restore(spec), Some(test.request), now).await?;
    Ok(())
}

/// Gives a request the name of the database that a refresh replaces.
fn name_refreshed_database(
    parsed: &mut RestoreRequest,
    refresh: &Refresh,
    (source, into): (&SourceName, &SourceName),
) -> Result<(), Fault> {
    if source == into {
        let message = "the refresh has lost its scratch source";
        return Err(Fault::precondition(message).hint("name one with --prove-into"));
    }
    parsed.names.database = Some(refresh.database.clone());
    parsed.names.check(&parsed.target)
}

fn databases_of(plan: &RestorePlan) -> BTreeSet<String> {
    let relations = plan.members.iter().flat_map(|member| &member.relations);
    relations
        .map(|held| held.relation.name.database.clone())
        .collect()
}

/// Leads a restore into the scratch databases of a test.
fn name_scratch_databases(spec: &mut RestoreSpec, databases: BTreeSet<String>, mark: ScratchMark) {
    // A backup of tables gets scratch databases too.
    spec.into_existing = false;
    // A log-based source names its hidden databases itself. In any other, an unpublished database
    // already takes its name.
    if !spec.kind.is_logged() {
        let names = (0u32..).map(|number| format!("holdfast_restore_{number}_test{mark}"));
        spec.renamed = databases.into_iter().zip(names).collect();
    }
}
