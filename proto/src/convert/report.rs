//! Workers' reports about their tasks.

use bytes::Bytes;
use holdfast_types::{
    ByteCount, Digest, Fault, Findings, LogReport, LostCommits, NoteKind, ObjectRef, Party,
    PlannedSpan, Relation, RowCount, SealedBytes, SettledDatabase,
};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    Lease, digest_from_wire, from_json, malformed, sealed_to_wire, to_json, wire_to_sealed,
};
use crate::fault::{fault_to_wire, wire_to_fault};
use crate::v1;

const MEMBER: &str = "member";
const STORE: &str = "store";
const WORKER: &str = "worker";

/// A worker's report about a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseReport {
    /// The lease under which the worker reports.
    pub lease: Lease,
    /// Increases by one with every report of a lease. The acknowledgement repeats it.
    pub sequence: u64,
    /// The report's content.
    pub body: LeaseReportBody,
}

/// The content of a worker's report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseReportBody {
    /// Part of a plan.
    Plan {
        /// Counts from 0 within a lease.
        batch: u32,
        /// Relations on the member.
        relations: Vec<Relation>,
        /// Spans, in order.
        spans: Vec<PlannedSpan>,
        /// The plan is complete.
        last: bool,
    },
    /// Durable progress: everything in `[from, to)` is done.
    Checkpoint {
        /// The old frontier.
        from: SealedBytes,
        /// The new frontier.
        to: SealedBytes,
        /// The span is finished.
        last: bool,
        /// The objects that hold the data.
        objects: Vec<ObjectRef>,
        /// Bytes read from the source (backup) or the collection (restore, verify).
        read: ByteCount,
        /// Bytes written to the collection (backup) or the source (restore).
        written: ByteCount,
        /// The number of rows.
        rows: RowCount,
        /// In a settling span's last checkpoint: the database's end position, and its relations in
        /// the layer.
        settled: Option<SettledDatabase>,
        /// For a verification, the damaged objects in the range.
        findings: Findings,
    },
    /// A finish or revert task is done.
    Done {
        /// Rows counted.
        rows: RowCount,
        /// Digest found.
        fingerprint: Option<Digest>,
    },
    /// Information for the user who submitted the job. The task continues.
    Notes {
        /// The notes, for display.
        notes: Vec<String>,
        /// The skipped items, with reasons.
        problems: Vec<String>,
        /// The kinds, by index. The problems count after the notes.
        kinds: BTreeMap<u32, NoteKind>,
    },
    /// A batch of a settling span's relations, when they do not fit in its checkpoint.
    Held {
        /// The relations.
        relations: Vec<Relation>,
    },
    /// A follower has made more of a database's log durable, or cannot.
    Collected(Box<LogReport>),
    /// An incremental has found commits in its chain's log that the member no longer has.
    CommitsLost(LostCommits),
    /// The worker returns the lease; nothing is in flight.
    Released,
    /// The task failed.
    Failed {
        /// The error, with the responsible party.
        fault: Fault,
    },
}

impl LeaseReportBody {
    /// Returns whether accepting this report ends the lease.
    #[must_use]
    pub fn is_final(&self) -> bool {
        match self {
            Self::Plan { last, .. } | Self::Checkpoint { last, .. } => *last,
            Self::Notes { .. } | Self::Held { .. } | Self::Collected(_) | Self::CommitsLost(_) => {
                false
            }
            Self::Done { .. } | Self::Released | Self::Failed { .. } => true,
        }
    }
}

impl From<&LeaseReport> for v1::TaskReport {
    fn from(report: &LeaseReport) -> Self {
        use v1::task_report::Body as Wire;
        let body = match &report.body {
            LeaseReportBody::Plan {
                batch,
                relations,
                spans,
                last,
            } => Wire::Plan(v1::PlanBatch {
                batch: *batch,
                relations: relations.iter().map(to_json).collect(),
                spans: spans.iter().map(v1::PlannedSpan::from).collect(),
                last: *last,
            }),
            LeaseReportBody::Checkpoint {
                from,
                to,
                last,
                objects,
                read,
                written,
                rows,
                settled,
                findings,
            } => Wire::Checkpoint(v1::SpanCheckpoint {
                from: sealed_to_wire(from),
                to: sealed_to_wire(to),
                last: *last,
                objects: objects.iter().map(v1::Object::from).collect(),
                bytes_read: read.0,
                bytes_written: written.0,
                rows: rows.0,
                settled: settled.as_ref().map(to_json).unwrap_or_default(),
                damaged_objects: findings.objects,
                damage: findings.named.clone(),
            }),
            LeaseReportBody::Done { rows, fingerprint } => Wire::Done(v1::TaskDone {
                rows: rows.0,
                fingerprint: fingerprint
                    .map(|digest| Bytes::copy_from_slice(&digest.0))
                    .unwrap_or_default(),
            }),
            LeaseReportBody::Notes {
                notes,
                problems,
                kinds,
            } => Wire::Notes(v1::TaskNotes {
                notes: notes.iter().chain(problems).cloned().collect(),
                problems: (0_u32..).skip(notes.len()).take(problems.len()).collect(),
                kinds: kinds
                    .iter()
                    .map(|(index, kind)| (*index, kind.into()))
                    .collect(),
            }),
            LeaseReportBody::Held { relations } => Wire::Held(v1::TaskHeld {
                relations: relations.iter().map(to_json).collect(),
            }),
            LeaseReportBody::Collected(report) => Wire::Collected(v1::LogCollected {
                report: to_json(report),
            }),
            LeaseReportBody::CommitsLost(commits) => Wire::CommitsLost(v1::CommitsLost {
                commits: to_json(commits),
            }),
            LeaseReportBody::Released => Wire::Released(v1::TaskReleased {}),
            LeaseReportBody::Failed { fault } => Wire::Failed(v1::TaskFailed {
                fault: Some(fault_to_wire(fault)),
                party: match fault.party {
                    None => "",
                    Some(Party::Member) => MEMBER,
                    Some(Party::Store(_)) => STORE,
                    Some(Party::Worker) => WORKER,
                }
                .to_owned(),
                store: match fault.party {
                    Some(Party::Store(number)) => u32::from(number),
                    _ => 0,
                },
            }),
        };
        Self {
            job: report.lease.task.job.0,
            task: report.lease.task.index,
            epoch: report.lease.epoch.0,
            sequence: report.sequence,
            body: Some(body),
        }
    }
}

impl TryFrom<v1::TaskReport> for LeaseReport {
    type Error = Fault;

    fn try_from(wire: v1::TaskReport) -> Result<Self, Fault> {
        use v1::task_report::Body as Wire;
        let body = match wire.body {
            Some(Wire::Plan(plan)) => LeaseReportBody::Plan {
                batch: plan.batch,
                relations: plan
                    .relations
                    .iter()
                    .map(|relation| from_json(relation, "plan.relations"))
                    .collect::<Result<_, _>>()?,
                spans: plan.spans.iter().map(PlannedSpan::from).collect(),
                last: plan.last,
            },
            Some(Wire::Checkpoint(checkpoint)) => LeaseReportBody::Checkpoint {
                from: wire_to_sealed(&checkpoint.from),
                to: wire_to_sealed(&checkpoint.to),
                last: checkpoint.last,
                objects: checkpoint
                    .objects
                    .into_iter()
                    .map(ObjectRef::try_from)
                    .collect::<Result<_, _>>()?,
                read: ByteCount(checkpoint.bytes_read),
                written: ByteCount(checkpoint.bytes_written),
                rows: RowCount(checkpoint.rows),
                settled: if checkpoint.settled.is_empty() {
                    None
                } else {
                    Some(from_json(&checkpoint.settled, "checkpoint.settled")?)
                },
                findings: Findings {
                    objects: checkpoint.damaged_objects,
                    named: checkpoint.damage,
                },
            },
            Some(Wire::Done(done)) => LeaseReportBody::Done {
                rows: RowCount(done.rows),
                fingerprint: if done.fingerprint.is_empty() {
                    None
                } else {
                    Some(digest_from_wire(&done.fingerprint, "done.fingerprint")?)
                },
            },
            Some(Wire::Notes(said)) => {
                let places: BTreeSet<u32> = said.problems.into_iter().collect();
                let all = (0..).zip(said.notes);
                let (problems, notes): (Vec<(u32, String)>, Vec<_>) =
                    all.partition(|(place, _)| places.contains(place));
                let kinds = (0..).zip(notes.iter().chain(&problems));
                let kinds = kinds.filter_map(|(index, (place, _))| {
                    Some((index, said.kinds.get(place)?.read()?))
                });
                let kinds = kinds.collect();
                let texts = |list: Vec<(u32, String)>| list.into_iter().map(|(_, text)| text);
                LeaseReportBody::Notes {
                    notes: texts(notes).collect(),
                    problems: texts(problems).collect(),
                    kinds,
                }
            }
            Some(Wire::Collected(collected)) => {
                LeaseReportBody::Collected(from_json(&collected.report, "collected.report")?)
            }
            Some(Wire::CommitsLost(lost)) => {
                LeaseReportBody::CommitsLost(from_json(&lost.commits, "commits_lost.commits")?)
            }
            Some(Wire::Held(held)) => LeaseReportBody::Held {
                relations: held
                    .relations
                    .iter()
                    .map(|relation| from_json(relation, "held.relations"))
                    .collect::<Result<_, _>>()?,
            },
            Some(Wire::Released(_)) => LeaseReportBody::Released,
            Some(Wire::Failed(failed)) => {
                let party = match failed.party.as_str() {
                    MEMBER => Some(Party::Member),
                    STORE => u16::try_from(failed.store).ok().map(Party::Store),
                    WORKER => Some(Party::Worker),
                    // A newer worker may name an unknown party.
                    _ => None,
                };
                let fault = failed.fault.map(wire_to_fault);
                let fault = fault.ok_or_else(|| malformed("failed.fault", "is missing"))?;
                LeaseReportBody::Failed {
                    fault: Fault { party, ..fault },
                }
            }
            None => return Err(malformed("report.body", "is missing")),
        };
        Ok(Self {
            lease: Lease::new(wire.job, wire.task, wire.epoch),
            sequence: wire.sequence,
            body,
        })
    }
}
