//! Checks of members, such as how they would be backed up.

use bytes::Bytes;
use holdfast_types::check::ScheduleScope;
use holdfast_types::{
    Fault, HoldId, LogEnd, MemberRecord, RestoreSpec, SourceKind, TableName, Target,
};

use super::{ChangeOrder, ExportOrder, LogCopyOrder, from_json, to_json};
use crate::fault::{fault_to_wire, wire_to_fault};
use crate::v1;

/// A hold id that exists on no member.
const NO_HOLD: u64 = u64::MAX;

/// A request to check a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckOrder {
    /// The id that matches the response to the request.
    pub question: u64,
    /// The kind of source.
    pub kind: SourceKind,
    /// The member.
    pub member: MemberRecord,
    /// The check to run.
    pub what: CheckWhat,
}

/// The kind of check to run on a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckWhat {
    /// How it would be backed up.
    Backup,
    /// Whether it has all that a schedule needs.
    Schedule(ScheduleScope),
    /// The status of this hold.
    Hold(HoldId),
    /// The status of all Holdfast holds on it, from any cluster.
    AllHolds,
    /// What a restore would create on it. The number is its index among the restore's members.
    Restore(Box<RestoreSpec>, u32),
    /// The definitions of the objects that a restore would read for the member with this index.
    Definitions(Box<RestoreSpec>, u32),
    /// The databases and tables in this target that it lacks.
    Missing(Target),
    /// The suffixes with which the name of any of these tables is taken.
    TakenEndings(Vec<TableName>, Vec<String>),
    /// Its major version.
    MajorVersion,
    /// What it has after these ends of its collected log.
    LogRemainders(Vec<LogEnd>),
    /// The earlier form of [`WorkerRequest::Changes`](super::WorkerRequest::Changes).
    #[doc(hidden)]
    Changes(Box<ChangeOrder>),
    /// The earlier form of [`WorkerRequest::CopyLog`](super::WorkerRequest::CopyLog).
    #[doc(hidden)]
    CopyLog(Box<LogCopyOrder>),
    /// The earlier form of [`WorkerRequest::Export`](super::WorkerRequest::Export).
    #[doc(hidden)]
    Export(Box<ExportOrder>),
}

/// The result of a check on a member.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct CheckReport {
    /// JSON of `holdfast_source::MemberCheck`, of `holdfast_source::Definitions`, of a version, or of a list of
    /// names or suffixes, depending on the request. Empty for a check of a hold.
    pub report: Bytes,
    /// The status of the requested hold, or of all holds.
    pub holds: Vec<v1::HoldStanding>,
}

/// The response to a [`CheckOrder`].
#[derive(Debug, Clone, PartialEq)]
pub struct CheckAnswer {
    /// As in the order.
    pub question: u64,
    /// The report, or the error that prevented the check.
    pub outcome: Result<CheckReport, Fault>,
}

impl From<&CheckOrder> for v1::CheckOrder {
    fn from(order: &CheckOrder) -> Self {
        let wire = Self {
            question: order.question,
            member: to_json(&order.member),
            kind: order.kind.to_string(),
            ..Self::default()
        };
        match &order.what {
            CheckWhat::Backup => wire,
            CheckWhat::Schedule(scope) => Self {
                schedule: to_json(scope),
                ..wire
            },
            CheckWhat::Hold(hold) => Self {
                hold: hold.0,
                ..wire
            },
            CheckWhat::AllHolds => Self {
                hold: NO_HOLD,
                all_holds: true,
                ..wire
            },
            CheckWhat::MajorVersion => Self {
                hold: NO_HOLD,
                major_version: true,
                ..wire
            },
            CheckWhat::LogRemainders(ends) => Self {
                hold: NO_HOLD,
                log_ends: to_json(ends),
                ..wire
            },
            CheckWhat::Restore(spec, member) => Self {
                restore: to_json(spec),
                restore_member: *member,
                ..wire
            },
            CheckWhat::Definitions(spec, member) => Self {
                restore: to_json(spec.as_ref()),
                restore_member: *member,
                definitions: true,
                ..wire
            },
            CheckWhat::Changes(order) => Self {
                hold: NO_HOLD,
                changes: to_json(order.as_ref()),
                ..wire
            },
            CheckWhat::CopyLog(order) => Self {
                hold: NO_HOLD,
                copy_log: to_json(order.as_ref()),
                ..wire
            },
            CheckWhat::Export(order) => Self {
                hold: NO_HOLD,
                export: to_json(order.as_ref()),
                ..wire
            },
            CheckWhat::Missing(target) => Self {
                target: to_json(target),
                ..wire
            },
            CheckWhat::TakenEndings(tables, endings) => Self {
                target: to_json(&Target::Tables(tables.clone())),
                name_endings: endings.clone(),
                ..wire
            },
        }
    }
}

impl TryFrom<v1::CheckOrder> for CheckOrder {
    type Error = Fault;

    fn try_from(wire: v1::CheckOrder) -> Result<Self, Fault> {
        Ok(Self {
            question: wire.question,
            kind: wire.kind.parse()?,
            member: from_json(&wire.member, "check_order.member")?,
            what: match (wire.hold, wire.restore.is_empty()) {
                _ if wire.all_holds => CheckWhat::AllHolds,
                _ if wire.major_version => CheckWhat::MajorVersion,
                _ if !wire.log_ends.is_empty() => {
                    CheckWhat::LogRemainders(from_json(&wire.log_ends, "check_order.log_ends")?)
                }
                _ if !wire.changes.is_empty() => {
                    CheckWhat::Changes(from_json(&wire.changes, "check_order.changes")?)
                }
                _ if !wire.copy_log.is_empty() => {
                    CheckWhat::CopyLog(from_json(&wire.copy_log, "check_order.copy_log")?)
                }
                _ if !wire.export.is_empty() => {
                    CheckWhat::Export(from_json(&wire.export, "check_order.export")?)
                }
                _ if !wire.schedule.is_empty() => {
                    CheckWhat::Schedule(from_json(&wire.schedule, "check_order.schedule")?)
                }
                (0, true) if wire.target.is_empty() => CheckWhat::Backup,
                (0, true) => match from_json::<Target>(&wire.target, "check_order.target")? {
                    Target::Tables(tables) if !wire.name_endings.is_empty() => {
                        CheckWhat::TakenEndings(tables, wire.name_endings)
                    }
                    target => CheckWhat::Missing(target),
                },
                (0, false) => {
                    let spec = from_json(&wire.restore, "check_order.restore")?;
                    if wire.definitions {
                        CheckWhat::Definitions(spec, wire.restore_member)
                    } else {
                        CheckWhat::Restore(spec, wire.restore_member)
                    }
                }
                (hold, _) => CheckWhat::Hold(HoldId(hold)),
            },
        })
    }
}

impl From<&CheckAnswer> for v1::CheckDone {
    fn from(answer: &CheckAnswer) -> Self {
        let (CheckReport { report, holds }, fault) = match &answer.outcome {
            Ok(report) => (report.clone(), None),
            Err(fault) => (CheckReport::default(), Some(fault_to_wire(fault))),
        };
        Self {
            question: answer.question,
            fault,
            report,
            holds,
            logins: Bytes::new(),
        }
    }
}

impl From<v1::CheckDone> for CheckAnswer {
    fn from(wire: v1::CheckDone) -> Self {
        Self {
            question: wire.question,
            outcome: match wire.fault {
                None => Ok(CheckReport {
                    report: wire.report,
                    holds: wire.holds,
                }),
                Some(fault) => Err(wire_to_fault(fault)),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Locality, Resolved, RestoreJob, RestoreOptions};

    fn restore() -> RestoreSpec {
        RestoreSpec {
            source: "shop".parse().expect("a name"),
            kind: SourceKind::Postgres,
            members: Vec::new(),
            target: Target::Source,
            collection: "memory://vault".to_owned(),
            access: holdfast_types::CollectionAccess::default(),
            layers: Vec::new(),
            as_of: holdfast_types::Hlc::ZERO.into(),
            renamed: Default::default(),
            tables: Default::default(),
            into_existing: false,
            execution_locality: Locality::default(),
            part_size: 1,
            encryption: None,
            job: RestoreJob::default(),
            resolved: Resolved::default(),
        }
    }

    #[test]
    fn questions_and_answers_go_there_and_back() {
        let order = CheckOrder {
            question: 7,
            kind: SourceKind::Postgres,
            member: MemberRecord {
                name: "m1".parse().expect("a name"),
                locality: Locality::default(),
                address: "postgres://backup@db/shop".to_owned(),
                secret: None,
                replica: None,
                login: holdfast_types::LoginStrength::default(),
                limits: holdfast_types::MemberLimits::default(),
            },
            what: CheckWhat::Backup,
        };
        for what in [
            CheckWhat::Backup,
            CheckWhat::Hold(HoldId(5)),
            CheckWhat::AllHolds,
            CheckWhat::MajorVersion,
            CheckWhat::Restore(Box::new(restore()), 2),
            CheckWhat::Restore(
                Box::new(RestoreSpec {
                    job: RestoreJob::Restore(Box::new(RestoreOptions {
                        strict: true,
                        ..RestoreOptions::default()
                    })),
                    ..restore()
                }),
                2,
            ),
            CheckWhat::Definitions(Box::new(restore()), 2),
            CheckWhat::Missing(Target::Databases(vec!["shop".to_owned()])),
            CheckWhat::TakenEndings(
                vec!["shop.public.orders".parse().expect("a table")],
                vec![String::new(), "_old".to_owned()],
            ),
        ] {
            let order = CheckOrder {
                what,
                ..order.clone()
            };
            let back = CheckOrder::try_from(v1::CheckOrder::from(&order));
            assert_eq!(back, Ok(order));
        }
        let fault = Fault::unavailable("nobody answers").hint("start it");
        let report = CheckReport {
            report: Bytes::from_static(b"{}"),
            holds: vec![v1::HoldStanding {
                wal_retained_bytes: 7,
                ..v1::HoldStanding::default()
            }],
        };
        for outcome in [Ok(report), Err(fault)] {
            let answer = CheckAnswer {
                question: 7,
                outcome,
            };
            assert_eq!(CheckAnswer::from(v1::CheckDone::from(&answer)), answer);
        }
        let fault = CheckOrder::try_from(v1::CheckOrder {
            kind: "mvcc".to_owned(),
            ..v1::CheckOrder::default()
        });
        assert!(
            fault
                .expect_err("no member")
                .message
                .contains("check_order.member")
        );
    }
}
