//! Writes the audit entries that no ledger command carries, and reads the audit log.
//!
//! The entries of refused and failed calls wait here, and equal entries are merged. A coordinator
//! proposes them at most once a second, and less often for unauthenticated callers, so a flood of
//! calls costs Raft little.

use holdfast_client::TOKEN_PREFIX;
use holdfast_ledger::{AccessChange, Action, AuditEntry, AuditResult};
use holdfast_proto::v1;
use holdfast_types::{ErrorCode, Fault, Millis, Timestamp};
use std::sync::Arc;
use std::time::Duration;

use super::call;
use super::rights::Subject;
use crate::core::Core;

/// The time between two proposals of pending entries.
const FLUSH_EVERY: Duration = Duration::from_secs(1);
/// Rounds between two proposals of strangers' attempts.
const STRANGER_ROUNDS: u32 = 5;
/// How long a caller waits for pending entries to reach the ledger.
const FLUSH_PATIENCE: Duration = Duration::from_secs(2);
/// How long a stopping coordinator waits for pending entries to reach the ledger.
const CLOSE_PATIENCE: Duration = Duration::from_millis(300);
/// The time between two checks for entries that the sink has not seen.
const SINK_EVERY: Duration = Duration::from_millis(250);
/// The accuracy of a token's last use.
const LAST_USE_STEP: Millis = Millis(3_600_000);
/// Entries on one page, by default and at most.
const DEFAULT_LIMIT: usize = 100;
const MAX_LIMIT: usize = 1000;

/// Queues an entry for the ledger.
pub(super) fn queue(core: &Core, entry: AuditEntry) {
    core.access.pending.lock().add(entry.bounded());
}

/// Logs and queues a refused attempt.
pub(super) fn refused(core: &Core, mut entry: AuditEntry, fault: &Fault) {
    entry.result = match fault.code {
        ErrorCode::PermissionDenied => AuditResult::Denied,
        _ => AuditResult::Unauthenticated,
    };
    entry.error = without_tokens(&fault.message);
    if let Some(times) = core.access.refusals.count(core.env.clock.monotonic()) {
        let peer = &entry.address;
        let user = entry.caller.to_string();
        let action = &entry.action;
        tracing::warn!(%peer, user, action, error = entry.error, times, "refused a caller");
    }
    queue(core, entry);
}

/// Hides tokens that a caller pasted where a name belongs.
pub(super) fn without_tokens(text: &str) -> String {
    let mut parts = text.split(TOKEN_PREFIX);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let rest = part.trim_start_matches(|c: char| c.is_ascii_hexdigit());
        match part.len() - rest.len() {
            0..16 => format!("{text}{TOKEN_PREFIX}{part}"),
            _ => format!("{text}{TOKEN_PREFIX}redacted{rest}"),
        }
    })
}

/// Notes the use of a token, unless the ledger has recorded a recent use.
pub(super) fn note_use(core: &Core, subject: &Subject) {
    let Subject::Token(digest) = subject else {
        return;
    };
    let last = core.replica.read(|ledger| ledger.token(digest)?.last_used);
    if last.is_none_or(|last| core.env.clock.now().since(last) >= LAST_USE_STEP) {
        core.access.pending.lock().used_tokens.insert(*digest);
    }
}

/// Proposes what is pending. Returns whether that included attempts of strangers.
async fn flush(core: &Core, with_strangers: bool) -> bool {
    let _flushing = core.access.flushing.lock().await;
    let is_stranger = |entry: &AuditEntry| entry.result == AuditResult::Unauthenticated;
    let (entries, used_tokens) = {
        let mut pending = core.access.pending.lock();
        let all = std::mem::take(&mut pending.entries).into_iter();
        let (due, later): (Vec<_>, _) =
            all.partition(|entry| with_strangers || !is_stranger(entry));
        pending.entries = later;
        (due, std::mem::take(&mut pending.used_tokens))
    };
    if entries.is_empty() && used_tokens.is_empty() {
        return false;
    }
    let had_strangers = entries.iter().any(is_stranger);
    let record = AccessChange::Record {
        entries: entries.clone(),
        used_tokens: used_tokens.iter().copied().collect(),
    };
    if core.replica.make(Action::Access(record)).await.is_err() {
        // The proposal may still succeed. A repeated entry is better than a lost one.
        let mut pending = core.access.pending.lock();
        pending.used_tokens.extend(used_tokens);
        let newer = std::mem::take(&mut pending.entries);
        for entry in entries.into_iter().chain(newer) {
            pending.add(entry);
        }
    }
    had_strangers
}

/// Proposes all pending entries, and waits a short time for their commit.
pub(super) async fn flush_now(core: &Arc<Core>) {
    let core = Arc::clone(core);
    // The flush runs in a separate task, so that no entries are lost if the caller is cancelled.
    let flushing = tokio::spawn(async move {
        let closing = core.closing.clone();
        closing.run_until_cancelled(flush(&core, true)).await
    });
    drop(tokio::time::timeout(FLUSH_PATIENCE, flushing).await);
}

/// Lets an admin's list show what this coordinator has seen. Others cannot cause proposals so.
pub(crate) async fn flush_for_reading(core: &Arc<Core>) {
    if call::current().is_none_or(|call| call.rights.is_admin()) {
        flush_now(core).await;
    }
}

/// Proposes what is pending before the coordinator stops.
pub(crate) async fn close(core: &Core) {
    drop(tokio::time::timeout(CLOSE_PATIENCE, flush(core, true)).await);
}

pub(super) async fn keep_flushing(core: Arc<Core>) {
    let mut rounds_to_wait = 0u32;
    loop {
        tokio::time::sleep(FLUSH_EVERY).await;
        rounds_to_wait = rounds_to_wait.saturating_sub(1);
        if flush(&core, rounds_to_wait == 0).await {
            rounds_to_wait = STRANGER_ROUNDS;
        }
    }
}

/// Hands each new entry of the ledger to the sink. A file keeps the last id across restarts.
pub(super) async fn feed_sink(core: Arc<Core>) {
    let Some(sink) = core.config.audit_sink.clone() else {
        return;
    };
    let path = format!("{}/audit-written", core.config.raft.data_dir);
    let disk = Arc::clone(&core.env.disk);
    let file = path.clone();
    let stored = core.env.blocking(move || disk.read(&file)).await.ok();
    let stored = stored.and_then(|bytes| String::from_utf8(bytes).ok()?.parse().ok());
    let mut written: u64 = stored.unwrap_or(0);
    loop {
        tokio::time::sleep(SINK_EVERY).await;
        let entries: Vec<_> = core.replica.read(|ledger| {
            let new = ledger.audit().take_while(|entry| entry.id > written);
            new.cloned().collect()
        });
        let Some(newest) = entries.first() else {
            continue;
        };
        written = newest.id;
        let sink = sink.clone();
        let disk = Arc::clone(&core.env.disk);
        let path = path.clone();
        let writing = core.env.blocking(move || {
            for entry in entries.iter().rev() {
                (sink.0)(&serde_json::to_string(&view(entry))?);
            }
            disk.write_atomically(&path, written.to_string().as_bytes())
        });
        if let Err(error) = writing.await {
            tracing::warn!(%error, "cannot record the write position of the audit log");
        }
    }
}

/// Returns one page of the audit log.
pub(crate) fn list(
    core: &Core,
    request: &v1::ListAuditRequest,
) -> Result<v1::ListAuditResponse, Fault> {
    let results = AuditResult::ALL.map(AuditResult::as_str);
    if !request.result.is_empty() && !results.contains(&request.result.as_str()) {
        return Err(
            Fault::invalid("there is no such result").hint(format!("use {}", results.join(", ")))
        );
    }
    let since = match request.since.as_str() {
        "" => Timestamp::default(),
        text => text
            .parse()
            .map_err(|_| Fault::invalid("`since` is not a time in RFC 3339"))?,
    };
    let limit = match request.limit {
        0 => DEFAULT_LIMIT,
        limit => (limit as usize).min(MAX_LIMIT),
    };
    let matches = |entry: &AuditEntry| {
        (request.before == 0 || entry.id < request.before)
            && entry.at >= since
            && (request.action.is_empty() || request.action.eq_ignore_ascii_case(&entry.action))
            && (request.result.is_empty() || request.result == entry.result.as_str())
            && (request.source.is_empty() || request.source == entry.source)
            && (request.user.is_empty() || request.user == entry.caller.to_string())
    };
    let mut entries: Vec<_> = core.replica.read(|ledger| {
        let matching = ledger.audit().filter(|entry| matches(entry));
        matching.take(limit + 1).map(|entry| view(entry)).collect()
    });
    let has_more = entries.len() > limit;
    entries.truncate(limit);
    let next = match entries.last() {
        Some(last) if has_more => last.id,
        _ => 0,
    };
    Ok(v1::ListAuditResponse { entries, next })
}

fn view(entry: &AuditEntry) -> v1::AuditEntry {
    v1::AuditEntry {
        id: entry.id,
        time: entry.at.to_string(),
        user: entry.caller.to_string(),
        method: entry.method.clone(),
        address: entry.address.clone(),
        interface: entry.interface.clone(),
        action: entry.action.clone(),
        source: entry.source.clone(),
        detail: entry.detail.clone(),
        result: entry.result.as_str().to_owned(),
        error: entry.error.clone(),
        job: entry.job.map_or(0, |job| job.0),
        count: entry.count,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pasted_tokens_are_hidden() {
        let text = format!("name=hft_{} source=hft_data", "ab".repeat(32));
        assert_eq!(without_tokens(&text), "name=hft_redacted source=hft_data");
    }
}
