//! Builds the message that grants a lease to its worker.

use holdfast_ledger::{Job, Ledger, Setting, TaskKind, TaskView};
use holdfast_proto::{planned_to_wire, sealed_to_wire, to_json, v1};
use holdfast_types::{Digest, JobKind, JobSpec};
use std::sync::Arc;

use crate::config::CoordinatorConfig;
use crate::spec_cache::SpecCache;

/// Builds the message that grants a leased task. Returns `None` if the ledger no longer has the job
/// or its cluster, or if secrets cannot be decrypted.
pub(crate) fn task_grant(
    ledger: &Ledger,
    specs: &SpecCache,
    config: &CoordinatorConfig,
    task: &TaskView,
) -> Option<v1::TaskGrant> {
    let job = ledger.job(task.id.job)?;
    let cluster = ledger.cluster()?;
    let member = task.member.unwrap_or_default();
    let spec = match specs.of(ledger, &config.cluster_key, job) {
        Ok(spec) => spec,
        Err(fault) => {
            tracing::error!(job = %task.id.job, %fault, "a lease cannot be granted");
            return None;
        }
    };
    let work = match &task.kind {
        TaskKind::Plan => v1::task_grant::Work::Plan(v1::PlanWork {
            member,
            span_size: ledger.settings().get(Setting::SpanSize),
        }),
        TaskKind::Span {
            relation,
            start,
            end,
            frontier,
            settles,
            ..
        } => v1::task_grant::Work::Span(v1::SpanWork {
            member,
            relation: relation.0,
            start: sealed_to_wire(start),
            end: sealed_to_wire(end),
            frontier: sealed_to_wire(frontier),
            // Without a source, spans refer to layers, which the specification lists.
            relation_record: job
                .spec()
                .source()
                .and_then(|_| job.relation_of_task(task.id))
                .map(to_json)
                .unwrap_or_default(),
            settles: *settles,
            planned: if *settles {
                job.planned_with(task.id)
                    .iter()
                    .map(planned_to_wire)
                    .collect()
            } else {
                Vec::new()
            },
        }),
        TaskKind::Finish => {
            let relations = match job.spec().as_ref() {
                // A log-based source reads the relations from the layers. Those of a large database
                // would not fit into a message.
                JobSpec::Restore(spec) if spec.kind.is_logged() => Arc::default(),
                _ => job.relations(member),
            };
            v1::task_grant::Work::Finish(v1::FinishWork {
                member,
                relations: to_json(relations.as_ref()),
            })
        }
        TaskKind::Revert => v1::task_grant::Work::Revert(v1::RevertWork { member }),
    };
    Some(v1::TaskGrant {
        job: task.id.job.0,
        task: task.id.index,
        epoch: task.epoch.0,
        spec,
        hold: job.hold().map_or(0, |hold| hold.0),
        cluster_id: cluster.0.to_vec().into(),
        may_go_on_alone: job.kind() == JobKind::Follow && config.allows_lone_followers,
        access_digest: digest_access(ledger, job).0.to_vec().into(),
        work: Some(work),
    })
}

/// Returns a digest that changes with the addresses, secrets, limits and settings that a job's workers get.
pub(crate) fn digest_access(ledger: &Ledger, job: &Job) -> Digest {
    let names = job.spec().access().connections.iter();
    let connections = names.filter_map(|name| ledger.connection(name));
    let changes: Vec<_> = connections
        .map(|connection| connection.changed_at)
        .collect();
    let source = job.spec().source().and_then(|name| ledger.source(name));
    let access = (changes, source.map(|source| &source.members));
    match job.settings_version() {
        // The release before sends this digest too, and an upgrade restarts no task.
        0 => Digest::of(&to_json(&access)),
        version => Digest::of(&to_json(&(access, version))),
    }
}
