//! Checks a source's members, each through a worker near it. Checks go through the leader, because
//! only it has the workers' streams.

use holdfast_proto::{CheckWhat, v1};
use holdfast_types::check::{MemberCheck, ScheduleScope};
use holdfast_types::{
    AsOf, Fault, JobSpec, MemberName, MemberRecord, RestoreSpec, SourceKind, SourceName, Target,
};
use std::collections::BTreeSet;

use super::job_view::restored;
use super::slot_holders::{holder_of, name_holders};
use crate::core::Core;
use crate::jobs::restore::{StateUse, restore_spec, whole_chain_spec};
use crate::leader_term::LeaderTerm;
use crate::stored_location::for_worker;
use crate::submit::sources::keep_logins;
use crate::submit::{read_source, read_target};
use crate::worker_requests::member_checks::{check_members, no_leader};

/// Checks the members of a source. Runs only on the leader.
pub(super) async fn check_source(
    core: &Core,
    request: &v1::CheckSourceRequest,
) -> Result<v1::CheckSourceResponse, Fault> {
    let Some(present) = core.current_term.handle() else {
        return Err(no_leader());
    };
    let term = &present.term;
    core.replica.linearizable().await?;
    let (kind, members) = find(core, request)?;
    let what = match (read_target(request.target.clone())?, &request.schedule) {
        (Target::Source, None) => CheckWhat::Backup,
        (Target::Source, Some(scope)) => CheckWhat::Schedule(ScheduleScope {
            databases: scope.databases.clone(),
            is_followed: scope.followed,
            has_publication: scope.publication,
        }),
        (target, _) => CheckWhat::Missing(target),
    };
    let questions = members
        .into_iter()
        .map(|member| (member, what.clone()))
        .collect();
    let mut members = check_members(core, term, kind, questions).await?;
    core.replica.read(|ledger| {
        for member in &mut members {
            let report = std::mem::take(&mut member.report);
            member.report = name_holders(report, |hold| holder_of(ledger, hold));
        }
    });
    Ok(v1::CheckSourceResponse { members })
}

/// Checks the members that a restore would write to. Runs only on the leader.
pub(super) async fn check_restore(
    core: &Core,
    request: v1::SubmitRestoreRequest,
) -> Result<v1::CheckRestoreResponse, Fault> {
    let Some(present) = core.current_term.handle() else {
        return Err(no_leader());
    };
    let (spec, notes) = restore_spec(core, request, StateUse::DryRun).await?;
    if !spec.kind.descriptor().has_definitions {
        return Err(Fault::unsupported(format!(
                "a restore to a source of kind {} has no dry run, because its tables have no definitions to check",
                spec.kind
            ),
        )
        .hint("verify the backup with `holdfast verify`; a restore that fails leaves nothing behind"));
    }
    let members = ask_of_restore(core, &present.term, &spec, CheckWhat::Restore).await?;
    let restored = restored(&spec);
    let times = members.iter().filter_map(|member| {
        let report: MemberCheck = serde_json::from_str(&member.report).ok()?;
        report.data_as_of
    });
    let as_of = times
        .min()
        .map_or(AsOf::from(spec.as_of), AsOf::Time)
        .to_string();
    let lines: Vec<String> = std::iter::once(JobSpec::Restore(spec).describe())
        .chain(notes)
        .collect();
    Ok(v1::CheckRestoreResponse {
        members,
        description: lines.join("; "),
        restored,
        as_of,
    })
}

/// Has workers read the definitions in a backup. Runs only on the leader.
pub(super) async fn show_definitions(
    core: &Core,
    request: v1::ShowBackupRequest,
) -> Result<v1::ShowDefinitionsResponse, Fault> {
    let Some(present) = core.current_term.handle() else {
        return Err(no_leader());
    };
    let spec = whole_chain_spec(core, request).await?;
    if !spec.kind.descriptor().has_definitions {
        return Err(Fault::unsupported(format!(
            "a backup of a source of kind {} has no definitions: its tables consist only of rows",
            spec.kind
        )));
    }
    let asking = ask_of_restore(core, &present.term, &spec, CheckWhat::Definitions);
    let mut members = asking.await?;
    for (checked, member) in members.iter_mut().zip(&spec.members) {
        checked.name = member.from.to_string();
    }
    Ok(v1::ShowDefinitionsResponse { members })
}

/// Queries each member that a restore would write to, and returns the results in order.
async fn ask_of_restore(
    core: &Core,
    term: &LeaderTerm,
    spec: &RestoreSpec,
    what: fn(Box<RestoreSpec>, u32) -> CheckWhat,
) -> Result<Vec<v1::CheckedMember>, Fault> {
    // Resolve external connections, because workers do not know them.
    let key = &core.config.cluster_key;
    let worker_spec = core
        .replica
        .read(|ledger| for_worker(ledger, key, &JobSpec::Restore(spec.clone())))?;
    let JobSpec::Restore(worker_spec) = worker_spec else {
        return Err(Fault::internal("expected the specification of a restore"));
    };
    let questions = spec
        .members
        .iter()
        .zip(0..)
        .map(|(member, index)| {
            (
                member.member.clone(),
                what(Box::new(worker_spec.clone()), index),
            )
        })
        .collect();
    check_members(core, term, spec.kind, questions).await
}

fn find(
    core: &Core,
    request: &v1::CheckSourceRequest,
) -> Result<(SourceKind, Vec<MemberRecord>), Fault> {
    let name: SourceName = request.name.parse()?;
    if let Some(proposed) = &request.proposed {
        let key = &core.config.cluster_key;
        let mut source = read_source(proposed.clone(), None, key, core.env.clock.now())?;
        // The check would otherwise send the password in a way that the registered source refuses.
        if let Some(known) = core.replica.read(|ledger| ledger.source(&name).cloned()) {
            for member in &mut source.members {
                keep_logins(member, &known.members);
            }
        }
        return Ok((source.kind, source.members));
    }
    let mut requested = BTreeSet::new();
    for member in &request.members {
        requested.insert(member.parse::<MemberName>()?);
    }
    let found = core.replica.read(|ledger| {
        let source = ledger.source(&name)?;
        Some((source.kind, source.members.clone()))
    });
    let (kind, mut members) = found.ok_or_else(|| {
        Fault::not_found(format!("there is no source {name}"))
            .hint("list the sources with `holdfast source list`")
    })?;
    if !requested.is_empty() {
        members.retain(|member| requested.contains(&member.name));
        for member in &members {
            requested.remove(&member.name);
        }
    }
    match requested.first() {
        None => Ok((kind, members)),
        Some(missing) => Err(
            Fault::not_found(format!("source {name} has no member {missing}"))
                .hint("list the sources with `holdfast source list`"),
        ),
    }
}
