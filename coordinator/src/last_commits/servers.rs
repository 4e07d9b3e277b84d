//! Asks a chain's servers what they have after the ends of their databases' logs.

use futures::future::join_all;
use futures::{StreamExt, stream};
use holdfast_format::Manifest;
use holdfast_proto::{CheckWhat, from_json};
use holdfast_types::{
    DatabaseSummary, Fault, FaultKind, Locality, LogEnd, LogRemainder, MemberName, MemberRecord,
    Target,
};
use std::time::Duration;
use tokio::time::timeout;

use super::CommitScope;
use super::decision::ServerAnswer;
use crate::core::Core;
use crate::followed_chain::{FollowedChain, WatchedLog};
use crate::leader_term::LeaderTerm;
use crate::worker_requests::ask_member;
use crate::worker_requests::member_checks::no_leader;

/// The number of servers that are asked at once. It does not exceed one worker's limit.
const AT_ONCE: usize = 4;

/// How long a server may take. It is longer than the time that a worker gives a connection.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a server may take whose follower cannot reach it either. An emergency must not wait for a lost one.
const SECOND_LOOK: Duration = Duration::from_secs(3);

/// The SQLSTATEs of a server that is starting or shutting down.
const NOT_RUNNING: [&str; 3] = ["57P01", "57P02", "57P03"];

/// Returns an answer for each log, in order. The logs of one member must be neighbours.
pub(super) async fn ask(
    core: &Core,
    chain: &FollowedChain,
    layer: &Manifest,
    scope: &CommitScope<'_>,
    logs: &[WatchedLog],
) -> Result<Vec<ServerAnswer>, Fault> {
    if logs.is_empty() {
        return Ok(Vec::new());
    }
    let present = core.current_term.handle().ok_or_else(no_leader)?;
    let term = &present.term;
    let groups = logs.chunk_by(|left, right| left.member == right.member);
    let asking = groups.map(|logs| async move {
        let member = find_member(core, chain, layer, scope, &logs[0].member);
        let Some((member, is_origin)) = member else {
            return vec![ServerAnswer::Unknown; logs.len()];
        };
        let ends = logs
            .iter()
            .map(|log| describe_end(layer, scope.target, log));
        let asking = ask_server(core, term, layer, member, join_all(ends).await);
        let answer = match find_outage(core, chain, &logs[0]) {
            Some(outage) => timeout(SECOND_LOOK, asking).await.unwrap_or(Err(outage)),
            None => timeout(ANSWER_TIMEOUT, asking)
                .await
                .unwrap_or_else(|_| Err(too_slow())),
        };
        match answer {
            Ok(remainders) => remainders
                .into_iter()
                .map(ServerAnswer::Remainder)
                .collect(),
            // The request itself reports a destination that fails.
            Err(_) if !is_origin => vec![ServerAnswer::Unknown; logs.len()],
            Err(fault) if is_lost(&fault) => vec![ServerAnswer::Lost(fault); logs.len()],
            Err(fault) => vec![ServerAnswer::Refused(fault); logs.len()],
        }
    });
    let asking: Vec<_> = asking.collect();
    Ok(stream::iter(asking).buffered(AT_ONCE).concat().await)
}

/// Returns the server that was backed up and `true`, or else the destination, which may be the same server.
fn find_member(
    core: &Core,
    chain: &FollowedChain,
    layer: &Manifest,
    scope: &CommitScope<'_>,
    name: &MemberName,
) -> Option<(MemberRecord, bool)> {
    let followed = chain.read_follower(core, |job| Some(job.spec().source()?.clone()));
    let origin = followed.flatten().unwrap_or_else(|| layer.source.clone());
    core.replica.read(|ledger| {
        let find = |source| {
            let source = ledger
                .source(source)
                .filter(|source| source.kind == layer.kind)?;
            source
                .members
                .iter()
                .find(|member| member.name == *name)
                .cloned()
        };
        match find(&origin) {
            Some(member) => Some((member, true)),
            None => Some((find(scope.destination?)?, false)),
        }
    })
}

async fn describe_end(layer: &Manifest, target: &Target, log: &WatchedLog) -> LogEnd {
    let member = layer
        .members
        .iter()
        .find(|member| member.name == log.member);
    let mut databases = member.into_iter().flat_map(|member| member.databases());
    let summary = databases
        .find(|database| database.id == log.database)
        .and_then(|database| DatabaseSummary::of_definition(&database.definition));
    let tables = match target {
        Target::Tables(names) => names.as_slice(),
        Target::Source | Target::Databases(_) => &[],
    };
    let tables = tables.iter().filter(|name| name.database == log.name);
    let last = log.last.as_ref().filter(|last| last.id.end == log.end());
    let marks = log.read_marks().await;
    LogEnd {
        marks,
        database: log.database,
        name: log.name.clone(),
        system_id: summary.and_then(|summary| Some(summary.server?.0)),
        position: log.end(),
        tables: tables.map(|name| name.table.clone()).collect(),
        snapshot: last.map_or_else(String::new, |last| LogEnd::read_snapshot(&last.details)),
    }
}

async fn ask_server(
    core: &Core,
    term: &LeaderTerm,
    layer: &Manifest,
    mut member: MemberRecord,
    ends: Vec<LogEnd>,
) -> Result<Vec<LogRemainder>, Fault> {
    // A lost region takes its workers with it. The answer has no rows, so any worker may ask.
    let nearest = core
        .replica
        .read(|ledger| term.nearest(ledger, &member.locality));
    if nearest.is_none() {
        member.locality = Locality::default();
    }
    let count = ends.len();
    let asking = ask_member(
        core,
        term,
        layer.kind,
        &member,
        CheckWhat::LogRemainders(ends),
    );
    let (worker, outcome) = asking.await;
    let remainders: Vec<LogRemainder> = from_json(&outcome?.report, "check_done.report")?;
    if remainders.len() != count {
        return Err(Fault::internal(format!(
            "worker {worker} has answered for other databases"
        )));
    }
    Ok(remainders)
}

/// Returns the error of a follower that cannot reach a log's server.
fn find_outage(core: &Core, chain: &FollowedChain, log: &WatchedLog) -> Option<Fault> {
    let database = chain.find_followed(core, log)?;
    let is_unreachable = database.find_error_kind() == Some(FaultKind::Unreachable);
    let fault = Fault::unavailable(database.error?).with_kind(FaultKind::Unreachable);
    is_unreachable.then_some(fault)
}

fn too_slow() -> Fault {
    let seconds = ANSWER_TIMEOUT.as_secs();
    Fault::unavailable(format!("its log was not read within {seconds} s"))
}

fn is_lost(fault: &Fault) -> bool {
    match fault.find_kind() {
        Some(FaultKind::Unreachable) => true,
        Some(FaultKind::Server { sql_state }) => NOT_RUNNING.contains(&sql_state.as_str()),
        _ => false,
    }
}
