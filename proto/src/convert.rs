//! Typed messages of the worker protocol, validated once at the boundary.
//!
//! Wire data is untrusted. Every failed conversion returns a [`Fault`] that names the field.

mod calendar;
mod check;
mod grant;
mod hold;
mod kinds;
mod lease;
mod options;
mod report;
mod worker_request;

pub use check::{CheckAnswer, CheckOrder, CheckReport, CheckWhat};
pub use grant::{Grant, SpanWork, Work, planned_to_wire};
pub use hold::{HoldAnswer, HoldOrder};
pub use lease::Lease;
pub use report::{LeaseReport, LeaseReportBody};
pub use worker_request::{
    ChangeOrder, ChangeQuery, ExportOrder, LogCopyOrder, WorkerQuestion, WorkerRequest,
};

use bytes::Bytes;
use holdfast_types::{
    ByteCount, ClusterId, Digest, Fault, ObjectRef, PlannedSpan, RelationId, RowCount, SealedBytes,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::v1;

impl From<&ObjectRef> for v1::Object {
    fn from(object: &ObjectRef) -> Self {
        Self {
            name: object.name.clone(),
            length: object.length.0,
            digest: Bytes::copy_from_slice(&object.digest.0),
            rows: object.rows.0,
            logical: object.logical.0,
        }
    }
}

impl TryFrom<v1::Object> for ObjectRef {
    type Error = Fault;

    fn try_from(wire: v1::Object) -> Result<Self, Fault> {
        Ok(Self {
            digest: digest_from_wire(&wire.digest, "object.digest")?,
            name: wire.name,
            length: ByteCount(wire.length),
            rows: RowCount(wire.rows),
            logical: ByteCount(wire.logical),
        })
    }
}

impl From<&PlannedSpan> for v1::PlannedSpan {
    fn from(span: &PlannedSpan) -> Self {
        Self {
            relation: span.relation.0,
            start: sealed_to_wire(&span.start),
            end: sealed_to_wire(&span.end),
            weight: span.weight.0,
            settles: span.settles,
        }
    }
}

impl From<&v1::PlannedSpan> for PlannedSpan {
    fn from(wire: &v1::PlannedSpan) -> Self {
        Self {
            relation: RelationId(wire.relation),
            start: wire_to_sealed(&wire.start),
            end: wire_to_sealed(&wire.end),
            weight: ByteCount(wire.weight),
            settles: wire.settles,
        }
    }
}

/// Converts sealed bytes to a wire field.
#[must_use]
pub fn sealed_to_wire(sealed: &SealedBytes) -> Bytes {
    Bytes::copy_from_slice(sealed.as_bytes())
}

/// Converts a wire field to sealed bytes. This cannot fail, because they are not opened.
#[must_use]
pub(crate) fn wire_to_sealed(wire: &[u8]) -> SealedBytes {
    SealedBytes::from_sealed(wire)
}

/// Parses a cluster id. Returns `None` if the field is empty.
///
/// # Errors
/// The field is neither empty nor 16 bytes.
pub fn cluster_from_wire(wire: &[u8]) -> Result<Option<ClusterId>, Fault> {
    if wire.is_empty() {
        return Ok(None);
    }
    wire.try_into()
        .map(|bytes| Some(ClusterId(bytes)))
        .map_err(|_| malformed("cluster_id", "is not 16 bytes"))
}

/// Parses a digest.
///
/// # Errors
/// The field is not 32 bytes; `field` names it.
pub(crate) fn digest_from_wire(wire: &[u8], field: &str) -> Result<Digest, Fault> {
    wire.try_into()
        .map(Digest)
        .map_err(|_| malformed(field, "is not 32 bytes"))
}

/// Encodes a value as JSON.
#[must_use]
pub fn to_json<T: Serialize>(value: &T) -> Bytes {
    serde_json::to_vec(value)
        .expect("the protocol's types are plain structs, enums and string-keyed maps, which JSON can hold")
        .into()
}

/// Decodes a value from JSON.
///
/// # Errors
/// The field is invalid; `field` names it. The error omits the content, which may hold names and
/// credentials.
pub fn from_json<T: DeserializeOwned>(bytes: &[u8], field: &str) -> Result<T, Fault> {
    serde_json::from_slice(bytes).map_err(|error| {
        malformed(
            field,
            &format!("cannot be read (column {})", error.column()),
        )
        .hint("the peer may run a newer release")
    })
}

fn malformed(field: &str, what: &str) -> Fault {
    Fault::invalid(format!("malformed message: {field} {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{
        BackupMember, BackupSpec, Findings, Hlc, HoldId, JobSpec, LayerPath, Locality,
        MemberRecord, Party, Relation, SettledDatabase, SourceKind, TableName, Target,
    };

    fn grant(work: Work) -> Grant {
        Grant {
            lease: Lease::new(7, 3, 2),
            spec: JobSpec::Backup(BackupSpec {
                source: "shop".parse().expect("a name"),
                kind: SourceKind::Mvcc,
                members: vec![BackupMember {
                    member: MemberRecord {
                        name: "m1".parse().expect("a name"),
                        locality: Locality::default(),
                        address: "localhost:1".to_owned(),
                        secret: Some(SealedBytes::from_sealed(vec![1, 2])),
                        replica: None,
                        login: holdfast_types::LoginStrength::default(),
                        limits: holdfast_types::MemberLimits {
                            streams: Some(2),
                            ..holdfast_types::MemberLimits::default()
                        },
                    },
                }],
                target: Target::Source,
                collection: "memory://c".to_owned(),
                access: holdfast_types::CollectionAccess::default(),
                path: LayerPath::full("2026/11/23-190800.00"),
                parent: None,
                end: Hlc::ZERO.next(),
                history: false,
                execution_locality: Locality::default(),
                part_size: 1 << 20,
                hold: holdfast_types::HoldUse::Chain(HoldId(4)),
                encryption: None,
                uses_log: false,
                next_full: None,
                options: holdfast_types::BackupOptions {
                    strict: true,
                    ..holdfast_types::BackupOptions::default()
                },
            }),
            hold: Some(HoldId(9)),
            cluster: ClusterId([4; 16]),
            work,
        }
    }

    fn relation() -> Relation {
        Relation {
            id: RelationId(5),
            name: TableName {
                database: "app".to_owned(),
                table: "accounts".to_owned(),
            },
            created_at: Hlc::ZERO.into(),
            dropped_at: None,
            definition: vec![0, 255],
        }
    }

    #[test]
    fn every_grant_survives_the_wire() {
        let works = [
            Work::Plan {
                member: 1,
                span_size: ByteCount(64),
            },
            Work::Span(SpanWork {
                member: 0,
                relation: RelationId(5),
                start: SealedBytes::open_end(),
                end: SealedBytes::from_sealed(vec![3; 20]),
                frontier: SealedBytes::from_sealed(vec![2; 20]),
                record: Some(relation()),
                settles: true,
                planned: vec![relation(), relation()],
            }),
            Work::Finish {
                member: 0,
                relations: vec![relation()],
            },
            Work::Revert { member: 2 },
        ];
        for work in works {
            let grant = grant(work);
            let wire = v1::TaskGrant::from(&grant);
            assert_eq!(Grant::try_from(wire), Ok(grant));
        }
    }

    #[test]
    fn every_report_survives_the_wire() {
        let bodies = [
            LeaseReportBody::Plan {
                batch: 1,
                relations: vec![relation()],
                spans: vec![PlannedSpan {
                    relation: RelationId(5),
                    start: SealedBytes::open_end(),
                    end: SealedBytes::open_end(),
                    weight: ByteCount(11),
                    settles: true,
                }],
                last: true,
            },
            LeaseReportBody::Checkpoint {
                from: SealedBytes::open_end(),
                to: SealedBytes::from_sealed(vec![3; 20]),
                last: false,
                objects: vec![ObjectRef {
                    name: "7-3-2-0.hfs".to_owned(),
                    length: ByteCount(1),
                    digest: Digest([6; 32]),
                    rows: RowCount(2),
                    logical: ByteCount(3),
                }],
                read: ByteCount(1),
                written: ByteCount(2),
                rows: RowCount(3),
                settled: Some(SettledDatabase {
                    end: holdfast_types::MemberEnd {
                        position: Hlc::ZERO.into(),
                        at: Hlc::ZERO,
                    },
                    relations: vec![relation()],
                    keeps_history: true,
                }),
                findings: Findings {
                    objects: 12,
                    named: vec!["object x is missing".to_owned()],
                },
            },
            LeaseReportBody::Done {
                rows: RowCount(1),
                fingerprint: Some(Digest([1; 32])),
            },
            LeaseReportBody::Notes {
                notes: vec!["a note".to_owned()],
                problems: vec!["a problem".to_owned()],
                kinds: [(1, holdfast_types::NoteKind::Access)].into(),
            },
            LeaseReportBody::Held {
                relations: vec![relation(), relation()],
            },
            LeaseReportBody::Released,
            LeaseReportBody::Failed {
                fault: Fault::corrupted("object x is damaged").hint("restore it"),
            },
            LeaseReportBody::Failed {
                fault: Fault::unavailable("away").blame(Party::Store(3)),
            },
        ];
        for body in bodies {
            let report = LeaseReport {
                lease: Lease::new(7, 3, 2),
                sequence: 4,
                body,
            };
            let wire = v1::TaskReport::from(&report);
            assert_eq!(LeaseReport::try_from(wire), Ok(report));
        }
    }

    #[test]
    fn garbage_is_refused_by_the_name_of_its_field() {
        let mut wire = v1::TaskGrant::from(&grant(Work::Revert { member: 0 }));
        wire.spec = Bytes::from_static(b"{\"Backup\":");
        let fault = Grant::try_from(wire.clone()).expect_err("cut JSON");
        assert!(fault.message.contains("grant.spec"), "{fault}");
        wire.work = None;
        let fault = Grant::try_from(wire).expect_err("no work");
        assert!(fault.message.contains("grant.work"), "{fault}");
        assert!(digest_from_wire(&[1; 31], "object.digest").is_err());
        assert!(cluster_from_wire(&[1; 3]).is_err());
        assert_eq!(cluster_from_wire(&[]), Ok(None));
    }
}
