//! Checks members for the leader: how they would be backed up, and the status of their holds.

use actix::{AsyncContext, Context, Handler};
use bytes::Bytes;
use holdfast_proto::v1::worker_message::Body;
use holdfast_proto::{
    CheckAnswer, CheckOrder, CheckReport, CheckWhat, WorkerQuestion, to_json, v1,
};
use holdfast_source::{CheckFinding, CheckLevel, HoldStatus, MemberCheck};
use holdfast_types::{ErrorCode, Fault, Hlc, LogRemainder, PositionKind, TableName};
use std::sync::Arc;
use tracing::debug;

use super::agent_actor::Agent;
use super::messages::CheckDone;
use super::requests::answer_request;
use crate::bounds::{CHECK_BYTES, CHECK_DEADLINE, CHECKS};
use crate::core::Core;
use crate::task::{check_restore, definitions};

impl Agent {
    pub(super) fn order_check(&mut self, wire: v1::CheckOrder, context: &Context<Self>) {
        let question = wire.question;
        let admission = match WorkerQuestion::try_from(wire) {
            Err(fault) => Err(fault),
            Ok(order) => match Arc::clone(&self.checks).try_acquire_owned() {
                Ok(permit) => Ok((order, permit)),
                Err(_) => Err(Fault::new(
                    ErrorCode::ResourceExhausted,
                    format!("this worker is already checking {CHECKS} members"),
                )
                .hint("try again in a moment")),
            },
        };
        let (order, permit) = match admission {
            Ok(accepted) => accepted,
            Err(fault) => {
                return self.check_done(&CheckAnswer {
                    question,
                    outcome: Err(fault),
                });
            }
        };
        let shared = Arc::clone(&self.shared);
        let agent = context.address();
        tokio::task::spawn_local(async move {
            let outcome = match order {
                WorkerQuestion::Check(order) => run_check_order(&shared, &order).await,
                WorkerQuestion::Request(request) => answer_request(&shared, request).await,
            };
            drop(permit);
            let answer = CheckAnswer { question, outcome };
            // If the agent is gone, the result is not needed.
            let _ = agent.send(CheckDone(answer)).await;
        });
    }

    fn check_done(&mut self, answer: &CheckAnswer) {
        let done = v1::CheckDone {
            logins: self.take_logins(),
            ..answer.into()
        };
        self.send(Body::CheckDone(done));
    }
}

impl Handler<CheckDone> for Agent {
    type Result = ();

    fn handle(&mut self, CheckDone(answer): CheckDone, _: &mut Self::Context) {
        if let Err(fault) = &answer.outcome {
            // The requester receives the error.
            debug!(%fault, "a member check failed");
        }
        self.check_done(&answer);
    }
}

async fn run_check_order(shared: &Arc<Core>, order: &CheckOrder) -> Result<CheckReport, Fault> {
    let what = match &order.what {
        CheckWhat::Backup | CheckWhat::Schedule(_) => {
            format!("checking member {}", order.member.name)
        }
        CheckWhat::Hold(_) | CheckWhat::AllHolds | CheckWhat::LogRemainders(_) => {
            "checking the replication slots".to_owned()
        }
        CheckWhat::MajorVersion => format!("reading the version of member {}", order.member.name),
        CheckWhat::Restore(..) => format!("checking a restore onto member {}", order.member.name),
        CheckWhat::Definitions(..) => "reading the definitions in the backup".to_owned(),
        CheckWhat::Missing(_) | CheckWhat::TakenEndings(..) => {
            format!("looking up names on member {}", order.member.name)
        }
        _ => return Err(no_check()),
    };
    let checking = async {
        if !order.kind.is_logged() {
            return match &order.what {
                CheckWhat::Missing(target) => {
                    let source = shared.sources.member(order.kind, &order.member)?;
                    source.missing(target).await.map(names)
                }
                // Only a job can read such a member, so one that answers may have any commit.
                CheckWhat::LogRemainders(ends) => {
                    check_reachable(shared, order).await?;
                    Ok(remainders(&vec![LogRemainder::Commits; ends.len()]))
                }
                _ => check_reachable(shared, order).await.map(whole),
            };
        }
        let source = shared.sources.logged(order.kind, &order.member)?;
        match &order.what {
            CheckWhat::Backup => source.check().await.map(whole),
            CheckWhat::Schedule(scope) => source.check_schedule(scope).await.map(whole),
            CheckWhat::Missing(target) => source.missing(target).await.map(names),
            CheckWhat::TakenEndings(tables, endings) => Ok(CheckReport {
                report: to_json(&source.taken_endings(tables, endings).await?),
                holds: Vec::new(),
            }),
            CheckWhat::Restore(spec, index) => check_restore(shared, source.as_ref(), spec, *index)
                .await
                .map(whole),
            CheckWhat::Definitions(spec, index) => Ok(CheckReport {
                report: definitions(shared, source.as_ref(), spec, *index).await?,
                holds: Vec::new(),
            }),
            CheckWhat::Hold(hold) => source.look_after_hold(*hold).await.map(standings),
            CheckWhat::AllHolds => source.look_at_holds().await.map(standings),
            CheckWhat::LogRemainders(ends) => Ok(remainders(&source.find_remainders(ends).await?)),
            CheckWhat::MajorVersion => Ok(CheckReport {
                report: to_json(&source.read_major_version().await?),
                holds: Vec::new(),
            }),
            _ => Err(no_check()),
        }
    };
    match tokio::time::timeout(CHECK_DEADLINE, checking).await {
        Ok(outcome) => outcome.map_err(|fault| fault.context(what)),
        Err(_) => Err(Fault::new(
            ErrorCode::DeadlineExceeded,
            format!("{what} took longer than {} s", CHECK_DEADLINE.as_secs()),
        )),
    }
}

fn no_check() -> Fault {
    Fault::internal("the order is not about the member")
}

fn remainders(all: &[LogRemainder]) -> CheckReport {
    CheckReport {
        report: to_json(&all),
        holds: Vec::new(),
    }
}

fn names(names: Vec<TableName>) -> CheckReport {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    CheckReport {
        report: to_json(&names),
        holds: Vec::new(),
    }
}

fn whole(report: MemberCheck) -> CheckReport {
    CheckReport {
        report: encode(report, CHECK_BYTES),
        holds: Vec::new(),
    }
}

fn standings(found: Vec<HoldStatus>) -> CheckReport {
    CheckReport {
        report: Bytes::new(),
        holds: found.into_iter().map(standing).collect(),
    }
}

fn standing(found: HoldStatus) -> v1::HoldStanding {
    v1::HoldStanding {
        member: String::new(),
        name: found.name,
        database: found.database,
        wal_retained_bytes: found.wal_retained_bytes,
        wal_budget_bytes: found.wal_budget_bytes,
        wal_status: found.wal_status,
        xmin_age: found.xmin_age,
        active: found.active,
    }
}

/// Checks a source that can be read as of a past time. It only needs to be reachable.
async fn check_reachable(shared: &Core, order: &CheckOrder) -> Result<MemberCheck, Fault> {
    debug_assert_eq!(order.kind.position_kind(), PositionKind::Hlc);
    let source = shared.sources.member(order.kind, &order.member)?;
    let position = source.position(Hlc::ZERO.into()).await?;
    let databases = source.databases(position).await?;
    Ok(MemberCheck {
        server: format!("{} at {}", order.kind, order.member.address),
        mode: "every backup is consistent at one point in time, and history can be kept".to_owned(),
        why_no_log: None,
        lacks: Vec::new(),
        findings: vec![CheckFinding {
            object: "server".to_owned(),
            level: CheckLevel::Fine,
            what: format!(
                "reachable; it has {} databases, and its clock is at {}",
                databases.len(),
                position.time().unwrap_or_default()
            ),
            remedy: None,
        }],
        ..MemberCheck::default()
    })
}

/// Encodes the report as JSON of at most about `max_bytes` bytes. Blocking findings are kept first, and
/// passing ones are dropped first.
fn encode(mut report: MemberCheck, max_bytes: usize) -> Bytes {
    let whole = to_json(&report);
    if whole.len() <= max_bytes {
        return whole;
    }
    let lengths: Vec<usize> = report
        .findings
        .iter()
        .map(|finding| to_json(finding).len() + 1)
        .collect();
    let mut remaining = max_bytes.saturating_sub(whole.len().saturating_sub(lengths.iter().sum()));
    let mut kept = vec![false; lengths.len()];
    for level in [CheckLevel::Blocks, CheckLevel::Handled, CheckLevel::Fine] {
        let places = report.findings.iter().zip(&lengths).zip(&mut kept);
        for ((finding, length), kept) in places {
            if finding.level == level && *length <= remaining {
                remaining -= length;
                *kept = true;
            }
        }
    }
    let left_out = kept.iter().filter(|kept| !**kept).count();
    let mut kept = kept.into_iter();
    report.findings.retain(|_| kept.next().unwrap_or_default());
    report.findings.push(CheckFinding {
        object: "this report".to_owned(),
        level: CheckLevel::Handled,
        what: format!("{left_out} more findings are omitted, because the report is too long"),
        remedy: None,
    });
    to_json(&report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_report_keeps_what_matters() {
        let finding = |index: usize, level| CheckFinding {
            object: format!("shop.public.t{index}"),
            level,
            what: "x".repeat(80),
            remedy: None,
        };
        let levels = [CheckLevel::Fine, CheckLevel::Blocks, CheckLevel::Handled];
        let report = MemberCheck {
            findings: (0..300)
                .map(|index| finding(index, levels[index % 3]))
                .collect(),
            ..MemberCheck::default()
        };
        assert_eq!(encode(report.clone(), 1 << 20), to_json(&report));
        let short = encode(report, 30_000);
        assert!(short.len() < 30_500, "{} bytes", short.len());
        let read: MemberCheck = holdfast_proto::from_json(&short, "report").expect("legible");
        assert_eq!(read.blocking().count(), 100, "all of them");
        let of = |level| read.findings.iter().filter(|f| f.level == level).count();
        assert!(of(CheckLevel::Handled) > 50 && of(CheckLevel::Fine) == 0);
        let last = read.findings.last().expect("findings");
        assert!(
            last.what.contains("more findings are omitted"),
            "{}",
            last.what
        );
    }
}
