//! The submission of a restore test or a refresh: a restore of a schedule's newest backup.

use holdfast_format::RestorePlan;
use holdfast_proto::v1;
use holdfast_types::{
    AsOf, BackupTemplate, ExclusionPatterns, Fault, Hlc, JobSpec, RequestKey, RestoreJob,
    RestoreSpec, RestoreTest, ScheduleId, ScratchMark, SourceName, TestSample,
};
use std::collections::BTreeSet;

use super::fallback::find_fallback;
use super::members::check_missing;
use super::read_chain::find_chain;
use super::request::read;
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
    pub(crate) purpose: ScratchPurpose,
    pub(crate) request: RequestKey,
}

#[derive(Clone, Copy)]
pub(crate) enum ScratchPurpose {
    Test {
        /// Whether private servers take the places of the source's members.
        is_private: bool,
        sample: Option<TestSample>,
    },
    Refresh,
}

/// Submits the job of a restore test or a refresh.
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
    let give_up_after = template.options.give_up_after;
    if matches!(test.purpose, ScratchPurpose::Refresh) {
        parsed.options = refresh.make_options();
        parsed.options.give_up_after = give_up_after;
        parsed.names.database = Some(refresh.database.clone());
        parsed.names.check(&parsed.target)?;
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
    spec.job = match test.purpose {
        ScratchPurpose::Test { is_private, sample } => {
            let scratch = ScratchMark::new(core.env.entropy.next_u64());
            name_scratch_databases(&mut spec, databases, scratch);
            let test = RestoreTest {
                scratch,
                sample,
                is_private,
            };
            RestoreJob::Test {
                test,
                give_up_after,
            }
        }
        ScratchPurpose::Refresh => {
            if refresh.same_masks {
                spec.resolved.mask_secret =
                    Some(cluster_key.derive_mask_secret(template.source.as_str()));
            }
            RestoreJob::Refresh {
                database: refresh.database.clone(),
                options: Box::new(spec.options()),
            }
        }
    };
    propose(core, JobSpec::Restore(spec), Some(test.request), now).await?;
    Ok(())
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
