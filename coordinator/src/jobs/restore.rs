//! The submission of restores.

mod departed_tables;
mod export;
mod fallback;
mod free_names;
mod from_log;
mod members;
mod moves;
mod names;
mod newest_state;
mod read_chain;
mod request;
mod scratch;
mod shortfalls;

use futures::future::try_join;
use holdfast_format::{Chain, Manifest, RestorePlan};
use holdfast_proto::v1;
use holdfast_types::mask::MaskSecret;
use holdfast_types::{
    ChainKey, Fault, JobSpec, LogPoint, Millis, Resolved, RestoreJob, RestoreSpec, SourceRecord,
    TableName, Target, Timestamp, check_shortfalls,
};
use std::collections::BTreeSet;

use self::departed_tables::find_departed_tables;
pub(crate) use self::export::export_spec;
use self::fallback::find_fallback;
use self::free_names::free_names;

use self::members::{check_missing, choose, map_members};
use self::moves::find_moves;
use self::newest_state::{find_current_chain, open_own_chains};
use self::read_chain::find_chain;
pub(crate) use self::request::StateUse;
use self::request::{RestoreRequest, check_kind, read};
pub(crate) use self::scratch::{ScratchPurpose, ScratchRestore, submit_scratch_restore};
use self::shortfalls::{describe_losses, find_shortfalls};
use super::undo::resolve_side;
use crate::access::call;
use crate::core::Core;
use crate::kept_links;
use crate::last_commits::find_promising_schedule;
use crate::location::Collection;
use crate::submit::sources::identify;
use crate::submit::{catch_up, earlier_job, own_key, part_size, propose, read_source};

/// The maximum number of accepted shortfalls that a job names.
const MAX_SHORTFALLS: usize = 20;

/// Accepts a restore.
pub(crate) async fn submit_restore(
    core: &Core,
    mut request: v1::SubmitRestoreRequest,
) -> Result<v1::SubmitJobResponse, Fault> {
    let key = own_key(&request.request_key)?;
    catch_up(core).await?;
    if let Some(earlier) = earlier_job(core, key.as_ref()) {
        return Ok(earlier);
    }
    let side = Box::pin(resolve_side(core, &mut request)).await?;
    let from = Collection::to_restore(core, &request.from, &request.more_from)?;
    let parsed = read(request, from)?;
    let now = core.env.clock.now();
    let (spec, mut notes) = resolve(core, &parsed, now).await?;
    notes.splice(..0, side);
    if let Some(expected) = &parsed.expected_name {
        check_name(&spec, expected)?;
    }
    let submitted = propose(core, JobSpec::Restore(spec), parsed.request, now).await?;
    Ok(v1::SubmitJobResponse { notes, ..submitted })
}

/// Checks that a restore's only table gets the name that its dry run showed.
fn check_name(spec: &RestoreSpec, expected: &str) -> Result<(), Fault> {
    let name = match &spec.target {
        Target::Tables(tables) if tables.len() == 1 => spec.new_name(&tables[0]).to_string(),
        _ => {
            let message = "\"expected_name\" is a single name: restore exactly one table with it";
            return Err(Fault::invalid(message));
        }
    };
    if name == expected {
        return Ok(());
    }
    let message = format!(
        "the table would now be restored as {}, and the dry run showed {}",
        name.escape_debug(),
        expected.escape_debug()
    );
    Err(Fault::precondition(message).hint("repeat the dry run"))
}

/// Resolves a request to a restore specification without starting a job. Also returns the notes for
/// the requester.
pub(crate) async fn restore_spec(
    core: &Core,
    mut request: v1::SubmitRestoreRequest,
    state_use: StateUse,
) -> Result<(RestoreSpec, Vec<String>), Fault> {
    catch_up(core).await?;
    let side = Box::pin(resolve_side(core, &mut request)).await?;
    let from = Collection::to_restore(core, &request.from, &request.more_from)?;
    let mut parsed = read(request, from)?;
    parsed.state_use = state_use;
    parsed.last_state &= state_use != StateUse::Standby;
    let (spec, mut notes) = resolve(core, &parsed, core.env.clock.now()).await?;
    notes.splice(..0, side);
    notes.extend(spec.resolved.shortfalls.iter().cloned());
    Ok((spec, notes))
}

/// Collects the last commits for a restore that another process runs, if this cluster protects its collection.
pub(crate) async fn collect_for_restore(
    core: &Core,
    request: v1::SubmitRestoreRequest,
) -> Result<v1::CollectCommitsResponse, Fault> {
    let from = Collection::to_restore(core, &request.from, &request.more_from)?;
    let mut parsed = read(request, from)?;
    parsed.into_source = None;
    let is_protected = !open_own_chains(core, &parsed).await?.is_empty()
        || find_promising_schedule(core, &parsed.collection.to_string()).is_some();
    if !is_protected || !parsed.needs_last_commits() {
        return Ok(v1::CollectCommitsResponse::default());
    }
    let (_, commits) = Box::pin(find_current_chain(core, &parsed, core.env.clock.now())).await?;
    check_shortfalls(&commits.shortfalls, &parsed.options.accept)?;
    let accepted = commits
        .shortfalls
        .into_iter()
        .map(|shortfall| shortfall.what);
    Ok(v1::CollectCommitsResponse {
        is_collected: true,
        notes: [commits.lost_servers, commits.hindrances, accepted.collect()].concat(),
        schedules: Vec::new(),
    })
}

/// Builds the specification of a restore of a whole chain. It is never submitted, and only defines
/// what to read and through which members.
pub(crate) async fn whole_chain_spec(
    core: &Core,
    request: v1::ShowBackupRequest,
) -> Result<RestoreSpec, Fault> {
    catch_up(core).await?;
    let from = Collection::to_restore(core, &request.collection, &request.more_collections)?;
    let has_time = !request.as_of.is_empty();
    let request = v1::SubmitRestoreRequest {
        subdir: request.subdir,
        as_of: request.as_of,
        encryption: request.encryption,
        ..v1::SubmitRestoreRequest::default()
    };
    let mut parsed = read(request, from)?;
    // Only layers have definitions.
    parsed.reads_log = false;
    parsed.last_state = false;
    if !has_time {
        parsed.as_of = None;
    }
    let now = core.env.clock.now();
    let found = find_chain(core, &parsed, now).await?;
    if let Some(newest) = found.chain.last() {
        parsed.target = newest.manifest.held_target();
    }
    let (plan, _) = found.plan(&parsed)?;
    resolve_in(core, &parsed, &found.chain, plan, found.encryption)
}

/// Resolves a parsed request to a specification and the notes for the requester.
async fn resolve(
    core: &Core,
    parsed: &RestoreRequest,
    now: Timestamp,
) -> Result<(RestoreSpec, Vec<String>), Fault> {
    let (found, commits) = Box::pin(find_current_chain(core, parsed, now)).await?;
    let (plan, log_point) = found.plan(parsed)?;
    let newest = newest_layer(&found.chain, &plan)?;
    let exclude = parsed.options.exclude.read()?;
    check_missing(newest, &parsed.target, &parsed.members, &exclude)?;
    let of_state = async {
        if parsed.state_use == StateUse::Standby {
            return Ok(Default::default());
        }
        let lost = Box::pin(find_shortfalls(core, parsed, &found, plan.at));
        try_join(lost, Box::pin(describe_losses(core, parsed, &found))).await
    };
    let moves = Box::pin(find_moves(core, parsed, &found, newest));
    let (mut shortfalls, (lost, losses)) = try_join(moves, of_state).await?;
    shortfalls.extend([commits.shortfalls, lost, losses].into_iter().flatten());
    if log_point.is_none() {
        shortfalls.extend(find_departed_tables(parsed, &found.chain, &plan, newest)?);
    }
    check_shortfalls(&shortfalls, &parsed.options.accept)?;
    let fallback = find_fallback(parsed, &found, (newest, plan.at), log_point.as_ref());
    let mut fallback = Box::pin(fallback).await?;
    // The recovery point is what a lost server may cost. This one answers.
    if commits.lacks_point
        && parsed.state_use == StateUse::Result
        && let Some(fallback) = &mut fallback
    {
        fallback.recovery_point = Millis(0);
    }
    let mut spec = resolve_in(core, parsed, &found.chain, plan, found.encryption)?;
    let is_growing = commits.has_grown && commits.lost_servers.is_empty();
    let mut notes = [commits.lost_servers, commits.hindrances].concat();
    notes.extend(found.note);
    spec.resolved.log_point = log_point.map(|point| LogPoint {
        is_growing,
        ..point
    });
    spec.resolved.fallback = fallback;
    let accepted = shortfalls.into_iter().take(MAX_SHORTFALLS);
    spec.resolved.shortfalls = accepted.map(|shortfall| shortfall.what).collect();
    notes.extend(free_names(core, &mut spec, newest, &exclude, parsed).await);
    Ok((spec, notes))
}

fn resolve_in(
    core: &Core,
    parsed: &RestoreRequest,
    chain: &Chain,
    plan: RestorePlan,
    encryption: Option<ChainKey>,
) -> Result<RestoreSpec, Fault> {
    let newest = newest_layer(chain, &plan)?;
    let source = if parsed.is_export {
        export::unconnected_source(core, newest)
    } else {
        find_destination(core, parsed, newest)?
    };
    let mut spec = spec_of(parsed, plan, newest, source, part_size(core))?;
    if let RestoreJob::Restore(options) = &mut spec.job {
        options
            .customer
            .add_kept_links(&kept_links::find(core, chain));
        // A job's options are shown to viewers.
        options.mask_secret.clear();
    }
    if parsed.options.mask.is_some() {
        spec.resolved.mask_secret = Some(match parsed.options.mask_secret.trim() {
            "" => draw_mask_secret(core),
            given => MaskSecret::derive(given.as_bytes()),
        });
    }
    Ok(RestoreSpec {
        encryption,
        access: parsed.collection.access(&core.config.cluster_key),
        ..spec
    })
}

/// Returns the source that a restore writes to.
fn find_destination(
    core: &Core,
    parsed: &RestoreRequest,
    newest: &Manifest,
) -> Result<SourceRecord, Fault> {
    let into = parsed.into_source.as_ref().unwrap_or(&newest.source);
    call::check_restore_into(into)?;
    if parsed.proposed_members.is_empty() {
        return Ok(core.replica.read(|ledger| identify(ledger, into))?.1);
    }
    call::check_admin()?;
    if parsed.state_use != StateUse::DryRun {
        return Err(Fault::invalid("only a dry run takes \"proposed_members\"")
            .hint("register the source, and leave them out"));
    }
    let proposed = v1::RegisterSourceRequest {
        name: into.to_string(),
        kind: newest.kind.to_string(),
        members: parsed.proposed_members.clone(),
    };
    let known = core.replica.read(|ledger| ledger.source(into).cloned());
    let now = core.env.clock.now();
    read_source(proposed, known.as_ref(), &core.config.cluster_key, now)
}

fn draw_mask_secret(core: &Core) -> MaskSecret {
    let mut secret = MaskSecret([0; 32]);
    core.env.entropy.fill(&mut secret.0);
    secret
}

/// Returns the layer that contains the restored instant. It records which members existed then.
fn newest_layer<'a>(chain: &'a Chain, plan: &RestorePlan) -> Result<&'a Manifest, Fault> {
    plan.layers
        .last()
        .and_then(|(path, _)| {
            chain
                .all_layers()
                .find(|layer| layer.manifest.path == *path)
        })
        .map(|layer| &layer.manifest)
        .ok_or_else(|| Fault::internal("a restore plan names no layer"))
}

fn spec_of(
    parsed: &RestoreRequest,
    plan: RestorePlan,
    newest: &Manifest,
    source: SourceRecord,
    part_size: u64,
) -> Result<RestoreSpec, Fault> {
    if source.kind != newest.kind {
        return Err(Fault::invalid(format!(
            "source {} is of kind {}, but the backup comes from a source of kind {}",
            source.name, source.kind, newest.kind
        )));
    }
    check_kind(parsed, source.kind)?;
    let plan = choose(plan, newest, &parsed.target, &parsed.members)?;
    let target = resolved_target(&parsed.target, &plan);
    let renamed = parsed.names.resolve(&target)?;
    let resolved = Resolved {
        later_tables: list_later_tables(&target, newest),
        ..Resolved::default()
    };
    Ok(RestoreSpec {
        members: map_members(&plan, newest, &source, &parsed.members)?,
        source: source.name,
        kind: source.kind,
        renamed: renamed.databases,
        tables: renamed.tables,
        into_existing: matches!(target, Target::Tables(_)),
        target,
        collection: parsed.collection.to_string(),
        access: holdfast_types::CollectionAccess::default(),
        layers: plan.layers,
        as_of: plan.at,
        execution_locality: parsed.execution_locality.clone(),
        part_size,
        encryption: None,
        job: RestoreJob::Restore(Box::new(parsed.options.clone())),
        resolved,
    })
}

/// Lists the tables of a resolved target that a layer does not have.
fn list_later_tables(target: &Target, layer: &Manifest) -> Vec<TableName> {
    let Target::Tables(names) = target else {
        return Vec::new();
    };
    let relations = layer.members.iter().flat_map(|member| &member.relations);
    let held: BTreeSet<&TableName> = relations.map(|own| &own.relation.name).collect();
    names
        .iter()
        .filter(|name| !held.contains(name))
        .cloned()
        .collect()
}

/// Expands the wildcards of a target as of the restored instant.
fn resolved_target(target: &Target, plan: &RestorePlan) -> Target {
    match target {
        Target::Source | Target::Databases(_) => target.clone(),
        Target::Tables(_) => {
            let names: BTreeSet<&TableName> = plan
                .members
                .iter()
                .flat_map(|member| &member.relations)
                .map(|relation| &relation.relation.name)
                .collect();
            Target::Tables(names.into_iter().cloned().collect())
        }
    }
}
