//! The view of a follow job's databases.

use holdfast_ledger::Job;
use holdfast_proto::v1;
use holdfast_types::{Hlc, JobSpec, LargeChange, LogGap, Lsn, Millis, OpenTransaction, Timestamp};
use std::collections::BTreeMap;

use super::view_context::ViewContext;

pub(super) fn seconds(millis: Millis) -> f64 {
    millis.0 as f64 / 1000.0
}

pub(super) fn gap_view(gap: &LogGap) -> v1::LogGap {
    v1::LogGap {
        object: gap.object.clone(),
        reason: gap.reason.clone(),
        restorable_until: gap.until.to_string(),
    }
}

fn large_change_view(change: &LargeChange) -> v1::LargeChange {
    let burst = change.burst.as_ref();
    v1::LargeChange {
        time: change.time.to_string(),
        transaction: change
            .transaction
            .map(|id| id.to_string())
            .unwrap_or_default(),
        what: change.what.clone(),
        table: burst.map(|burst| burst.table.clone()).unwrap_or_default(),
        since: burst
            .map(|burst| burst.since.to_string())
            .unwrap_or_default(),
    }
}

fn new_database_view(gap: &LogGap) -> Option<v1::NewDatabase> {
    Some(v1::NewDatabase {
        name: gap.find_new_database()?.to_owned(),
        since: gap.until.to_string(),
    })
}

fn open_transaction_view(transaction: &OpenTransaction) -> v1::OpenTransaction {
    v1::OpenTransaction {
        pid: transaction.pid.unwrap_or_default(),
        description: transaction.description.clone(),
    }
}

/// Returns how far each database of a follow job is protected. Empty for other jobs.
pub(super) fn followed(job: &Job, context: ViewContext<'_>) -> Vec<v1::FollowedDatabase> {
    let members = job.spec().members();
    let promise = job.spec().recovery_point();
    let is_logged = matches!(job.spec().as_ref(), JobSpec::Follow(spec) if spec.kind.is_logged());
    let clocks = match job.spec().source() {
        Some(source) if is_logged => context.list_clocks(source),
        _ => BTreeMap::new(),
    };
    let time_of = |member: u32| {
        let member = members.get(member as usize);
        let clock = member.and_then(|member| clocks.get(&member.name));
        // The lag of a job that has ended no longer grows.
        let time = job.finished_at().or(clock.map(|clock| clock.now));
        time.unwrap_or(context.now)
    };
    let workers: BTreeMap<u32, String> = job
        .leased_tasks()
        .filter_map(|task| Some((task.member?, task.lease?.worker.to_string())))
        .collect();
    job.followed()
        .map(|(member, name, database)| v1::FollowedDatabase {
            member: members
                .get(member as usize)
                .map(|member| member.name.to_string())
                .unwrap_or_default(),
            worker: workers.get(&member).cloned().unwrap_or_default(),
            database: name.clone(),
            restorable_until: database.until.to_string(),
            lag_seconds: seconds(time_of(member).since(database.until)),
            recovery_point_seconds: seconds(promise.unwrap_or_default()),
            position: match database.end {
                0 => String::new(),
                end if is_logged => Lsn::at(end).to_string(),
                end => Hlc::at(Timestamp::from_micros(end)).to_string(),
            },
            gaps: database.gaps.iter().map(gap_view).collect(),
            gaps_total: database.gaps_total,
            new_databases: database.gaps.iter().filter_map(new_database_view).collect(),
            open_transaction: database
                .open_transaction
                .as_ref()
                .map(open_transaction_view),
            error: database.error.clone().unwrap_or_default(),
            error_kind: database.find_error_kind().as_ref().map(Into::into),
            complete_until: database
                .complete_until
                .map(|time| time.to_string())
                .unwrap_or_default(),
            hindrance: database.hindrance.clone().unwrap_or_default(),
            large_changes: database
                .large_changes
                .iter()
                .map(large_change_view)
                .collect(),
        })
        .collect()
}

/// Returns the running status of a follow job that waits for nothing as a whole.
pub(super) fn following_status(job: &Job) -> String {
    let failed = job.followed().find_map(|(_, name, database)| {
        let error = database.error.as_ref()?;
        Some(format!(
            "database {} is not followed: {error}",
            name.escape_debug()
        ))
    });
    let unprotected = || {
        job.followed().find_map(|(_, name, database)| {
            let gap = database
                .gaps
                .first()
                .filter(|gap| LogGap::is_unreadable(&gap.reason))?;
            Some(format!("following, but {}", gap.describe_loss(name)))
        })
    };
    let hindered = || {
        job.followed().find_map(|(_, name, database)| {
            let why = database.hindrance.as_ref()?;
            Some(format!(
                "following, but database {} has no recent complete point: {why}",
                name.escape_debug()
            ))
        })
    };
    let waiting = || {
        job.followed().find_map(|(_, _, database)| {
            let name = database.gaps.iter().find_map(LogGap::find_new_database)?;
            let transaction = database.open_transaction.as_ref()?;
            Some(format!(
                "following, but the new database {} waits for the transaction of {}",
                name.escape_debug(),
                transaction.description
            ))
        })
    };
    failed
        .or_else(unprotected)
        .or_else(waiting)
        .or_else(hindered)
        .unwrap_or_else(|| "following".to_owned())
}
