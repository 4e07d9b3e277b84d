//! The submission of a restore test's job: a restore of one backup into scratch databases, or a refresh.

use holdfast_format::RestorePlan;
use holdfast_proto::v1;
use holdfast_types::mask::Refresh;
use holdfast_types::{
    AsOf, BackupTemplate, ExclusionPatterns, Fault, Hlc, JobSpec, RequestKey, RestoreSpec,
    ScheduleId, ScratchMark, SourceName, Target, TestSample,
};
use std::collections::BTreeSet;

use super::fallback::find_fallback;
use super::members::check_missing;
use super::read_chain::find_chain;
use super::request::{RestoreRequest, read};
use super::{newest_layer, resolve_in};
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
    parsed.job_options.give_up_after = template.job_options.give_up_after;
    let refresh = &template.job_options.refresh;
    if !refresh.is_empty() {
        make_refresh(&mut parsed, refresh, (&template.source, test.into))?;
    }
    let now = core.env.clock.now();
    let found = find_chain(core, &parsed, now).await?;
    let (plan, _) = found.plan(&parsed)?;
    let newest = newest_layer(&found.chain, &plan)?;
    check_missing(newest, &parsed.target, &[], &ExclusionPatterns::default())?;
    let databases = databases_of(&plan);
    // A gap in the log must not fail the test, so the test restores the last complete state.
    let log_point = match template.job_options.recovery_point {
        Some(_) => found.log_after(&parsed, test.end).await?,
        None => None,
    };
    let fallback = find_fallback(&parsed, &found, (newest, plan.at), log_point.as_ref());
    let fallback = Box::pin(fallback).await?;
    let mut spec = resolve_in(core, &parsed, &found.chain, plan, found.encryption)?;
    spec.job_options.log_point = log_point;
    spec.job_options.fallback = fallback;
    if refresh.is_empty() {
        spec.job_options.sample = test.sample;
        spec.job_options.private_server = test.is_private;
        make_scratch(
            &mut spec,
            databases,
            ScratchMark::new(core.env.entropy.next_u64()),
        );
    } else {
        spec.job_options
            .refresh
            .database
            .clone_from(&refresh.database);
    }
    propose(core, JobSpec::Restore(spec), Some(test.request), now).await?;
    Ok(())
}

/// Turns the request of a restore test into one that replaces a database with a masked copy.
fn make_refresh(
    parsed: &mut RestoreRequest,
    refresh: &Refresh,
    (source, into): (&SourceName, &SourceName),
) -> Result<(), Fault> {
    if source == into {
        let message = "the refresh has lost its scratch source";
        return Err(Fault::precondition(message).hint("name one with --prove-into"));
    }
    parsed.names.database = Some(refresh.database.clone());
    parsed.names.check(&parsed.target)?;
    // The other server keeps its own logins.
    parsed.options.skip_missing_roles = true;
    let options = &mut parsed.job_options;
    options.replace = true;
    options.run_sql.clone_from(&refresh.sql);
    options.set("mask", std::slice::from_ref(&refresh.mask))
}

fn databases_of(plan: &RestorePlan) -> BTreeSet<String> {
    let relations = plan.members.iter().flat_map(|member| &member.relations);
    relations
        .map(|held| held.relation.name.database.clone())
        .collect()
}

/// Turns an ordinary restore into that of a restore test.
fn make_scratch(spec: &mut RestoreSpec, databases: BTreeSet<String>, mark: ScratchMark) {
    spec.job_options.scratch = Some(mark);
    // A backup of tables gets scratch databases too.
    spec.into_existing = false;
    if spec.kind.descriptor().has_definitions {
        // The test creates no roles, and a backup of tables lacks the tables that they refer to.
        let is_of_tables = matches!(spec.target, Target::Tables(_));
        spec.options.skip_missing_roles = true;
        spec.options.skip_missing_foreign_keys = is_of_tables;
        spec.options.skip_missing_sequence_owners = is_of_tables;
    }
    // A log-based source names its hidden databases itself. In any other, an unpublished database
    // already takes its name.
    if !spec.kind.is_logged() {
        let names = (0u32..).map(|number| format!("holdfast_restore_{number}_test{mark}"));
        spec.renamed = databases.into_iter().zip(names).collect();
    }
}
