//! Asks many members at once, each through a worker near it. Only the leader can do that.

use futures::{StreamExt, stream};
use holdfast_proto::{CheckWhat, fault_to_wire, v1};
use holdfast_types::{ErrorCode, Fault, MemberName, MemberRecord, SourceKind, name_server};
use std::collections::BTreeMap;
use std::time::Duration;

use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::worker_requests::ask_member;

/// The maximum number of members that are checked at once. It does not exceed one worker's limit.
const AT_ONCE: usize = 8;

/// The timeout for all members of a request. It is longer than a worker's for one member, and
/// shorter than the client's.
const ALL_TIMEOUT: Duration = Duration::from_secs(50);

/// The maximum bytes of reports in one response. They must fit into a message along with its other
/// fields.
const REPORT_BYTES: usize = 12 << 20;

/// Queries all members with bounded concurrency, and returns one result for each, in order.
pub(crate) async fn check_members(
    core: &Core,
    term: &LeaderTerm,
    kind: SourceKind,
    questions: Vec<(MemberRecord, CheckWhat)>,
) -> Result<Vec<v1::CheckedMember>, Fault> {
    let members: Vec<MemberRecord> = questions.iter().map(|(member, _)| member.clone()).collect();
    let asking = questions.into_iter();
    let asking = asking.map(|(member, what)| check_member(core, term, kind, member, what));
    let mut asking = stream::iter(asking).buffer_unordered(AT_ONCE);
    let mut found: BTreeMap<MemberName, v1::CheckedMember> = BTreeMap::new();
    let late = tokio::time::sleep(ALL_TIMEOUT);
    tokio::pin!(late);
    loop {
        tokio::select! {
            biased;
            () = term.over.cancelled() => return Err(no_leader()),
            next = asking.next() => match next {
                Some((name, checked)) => {
                    found.insert(name, checked);
                }
                None => break,
            },
            () = &mut late => break,
        }
    }
    drop(asking);
    let mut room = REPORT_BYTES;
    let checked = members.iter().map(|member| {
        let found = found.remove(&member.name);
        shortened(found.unwrap_or_else(|| unasked(member)), &mut room)
    });
    Ok(checked.collect())
}

pub(crate) fn no_leader() -> Fault {
    Fault::new(
        ErrorCode::NoLeader,
        "cannot check members: no leader is reachable",
    )
    .hint("try again in a moment, or see `holdfast status`")
}

async fn check_member(
    core: &Core,
    term: &LeaderTerm,
    kind: SourceKind,
    member: MemberRecord,
    what: CheckWhat,
) -> (MemberName, v1::CheckedMember) {
    let (worker, outcome) = ask_member(core, term, kind, &member, what).await;
    let outcome = outcome.and_then(|report| {
        String::from_utf8(report.report.into())
            .map_err(|_| Fault::internal(format!("cannot read the report of worker {worker}")))
    });
    let checked = view(&member, worker, outcome);
    (member.name, checked)
}

fn view(
    member: &MemberRecord,
    worker: String,
    outcome: Result<String, Fault>,
) -> v1::CheckedMember {
    let (report, fault) = match outcome {
        Ok(report) => (report, None),
        Err(fault) => (String::new(), Some(fault_to_wire(&fault))),
    };
    v1::CheckedMember {
        name: member.name.to_string(),
        locality: member.locality.to_string(),
        worker,
        fault,
        report,
    }
}

/// Builds the result for a member that was not reached in time, or whose worker did not respond in
/// time.
fn unasked(member: &MemberRecord) -> v1::CheckedMember {
    let fault = Fault::new(
        ErrorCode::DeadlineExceeded,
        format!(
            "no report on {} arrived within {} s",
            name_server(member.name.as_str()),
            ALL_TIMEOUT.as_secs()
        ),
    )
    .hint("check the members one at a time, by name");
    view(member, String::new(), Err(fault))
}

/// Replaces a member's report with an error if it no longer fits into the message.
fn shortened(checked: v1::CheckedMember, room: &mut usize) -> v1::CheckedMember {
    match room.checked_sub(checked.report.len()) {
        Some(rest) => {
            *room = rest;
            checked
        }
        None => v1::CheckedMember {
            fault: Some(fault_to_wire(
                &Fault::new(
                    ErrorCode::ResourceExhausted,
                    "the reports of all members are too long for one response",
                )
                .hint("check the members one at a time, by name"),
            )),
            report: String::new(),
            ..checked
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_has_room_for_so_many_reports() {
        let checked = |bytes: usize| v1::CheckedMember {
            name: "m".to_owned(),
            report: "x".repeat(bytes),
            ..v1::CheckedMember::default()
        };
        let mut room = 10;
        assert_eq!(shortened(checked(8), &mut room), checked(8));
        let refused = shortened(checked(3), &mut room);
        assert!(refused.report.is_empty() && refused.fault.is_some());
        assert_eq!(shortened(checked(2), &mut room), checked(2));
    }
}
