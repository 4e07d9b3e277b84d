//! Checks the server: version, WAL level, privileges and capacity.

use holdfast_env::Env;
use holdfast_postgres_log::hold::{PREFIX, is_standbys_own};
use holdfast_postgres_log::standby::{DECODES_ON_STANDBY, check_recovered};
use holdfast_postgres_server::dsn::{Dsn, Host};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::provider::{Provider, Takes};
use holdfast_postgres_server::replication::{ReplicationSession, SystemIdentity};
use holdfast_postgres_server::session::{CLIENTS, NEWEST, Session};
use holdfast_types::Fault;
use holdfast_types::check::CheckFinding;
use tokio_postgres::Row;

use super::Request;
use super::report::{Finding, Severity};

/// The age in seconds at which a writing transaction is reported, because a hold must wait for it.
const LONG_SECONDS: f64 = 300.0;

/// A running backup easily exceeds a slot WAL limit below this, in MB.
const SMALL_KEEP_MB: i64 = 1024;

/// Selects the server's settings and usage.
const FACTS: &str = include_str!("server/facts.sql");

/// Checks the server. `databases` is the number of slots that a backup needs.
pub(super) async fn check_server(
    session: &Session,
    databases: usize,
    request: &Request,
) -> Result<Vec<Finding>, Fault> {
    let provider = Provider::find(session).await?;
    let row = session.query_one(FACTS, &[]).await?;
    let mut findings = Vec::new();
    let info = session.info();
    if info.major() > NEWEST {
        findings.push(Finding::new(
            Severity::Warning,
            "version",
            format!(
                "PostgreSQL {} is newer than the latest version that Holdfast was tested with \
                 ({NEWEST})",
                info.major()
            ),
        ));
    }
    if info.in_recovery {
        findings.extend(check_standby(session, request).await?);
    }
    log_level(&row, provider, &mut findings);
    replication_right(&row, provider, &info.user, &mut findings);
    room(&row, provider, databases, &mut findings);
    limits(&row, provider, &mut findings);
    findings.extend(transactions(session).await?);
    match idle_slots(session).await {
        // Aurora refuses the WAL functions unless its `wal_level` is logical.
        Err(fault) if !fault.is_retryable() => {}
        found => findings.extend(found?),
    }
    findings.extend(slot_hazards(session).await?);
    Ok(findings)
}

/// Checks whether a standby can keep a chain.
async fn check_standby(session: &Session, request: &Request) -> Result<Vec<Finding>, Fault> {
    const HAS_SLOT: &str = "SELECT pg_catalog.current_setting('primary_slot_name') <> ''";
    let has_slot: bool = session.query_one(HAS_SLOT, &[]).await?.get(0);
    let feedback = check_feedback(session).await?;
    let obstacle = if session.info().major() < DECODES_ON_STANDBY {
        "which can decode its log only from PostgreSQL 16 on"
    } else if feedback.is_some() {
        "whose replication slots need hot_standby_feedback = on"
    } else if !has_slot {
        "and without a primary_slot_name its chain would hold back vacuum of all tables"
    } else if check_recovered(session).await.is_err() {
        "and does not stream from its primary"
    } else if !request.decodes_on_standby {
        "and this backup starts no chain"
    } else {
        let message = "it is a standby: a chain ends with it, and its time advances only with the primary's commits";
        return Ok(vec![Finding::new(Severity::Note, "server", message)]);
    };
    let finding = Finding::new(
        Severity::NoLog,
        "server",
        format!("it is a standby, {obstacle}"),
    )
    .with_remedy("register the primary, and this standby as its --replica");
    Ok([finding].into_iter().chain(feedback).collect())
}

/// Warns if the backup's snapshot would stop a standby's replay, which its readers see as old rows.
async fn check_feedback(session: &Session) -> Result<Option<Finding>, Fault> {
    let sql = "SELECT pg_catalog.current_setting('hot_standby_feedback')::pg_catalog.bool";
    if session.query_one(sql, &[]).await?.get(0) {
        return Ok(None);
    }
    let message = "it is off, so vacuum on the primary stops this standby's replay for up to \
                   max_standby_streaming_delay, and then cancels the backup";
    let finding = Finding::new(Severity::Warning, "hot_standby_feedback", message);
    Ok(Some(finding.with_remedy(
        "set hot_standby_feedback = on on the standby",
    )))
}

/// Tries a replication connection unless `findings` already prevent log mode, because poolers and
/// proxies may block it. Returns the server's identity if it works, and adds a finding if not.
pub(super) async fn try_replication(
    env: &Env,
    dsn: &Dsn,
    findings: &mut Vec<Finding>,
) -> Option<SystemIdentity> {
    if findings
        .iter()
        .any(|finding| finding.severity >= Severity::NoLog)
    {
        return None;
    }
    let identifying = async {
        let mut session = ReplicationSession::connect(env, dsn).await?;
        session.identify().await
    };
    match identifying.await {
        Ok(identity) => Some(identity),
        Err(fault) => {
            let finding = Finding::new(Severity::NoLog, "replication connection", fault.message);
            findings.push(finding.with_remedy(advise_on_replication(&dsn.host)));
            None
        }
    }
}

/// Returns the remedy for a host that takes ordinary connections, but none for replication.
fn advise_on_replication(host: &Host) -> &'static str {
    match host {
        Host::Tcp(name) if name.contains(".rds.") && name.contains(".amazonaws.") => {
            "if the role logs in with an IAM token, set rds.iam_auth_for_replication to 1 in the parameter group; and connect to the instance or the writer, not to RDS Proxy"
        }
        _ => {
            "connect to the server directly: a pooler or proxy might not forward the replication protocol"
        }
    }
}

fn log_level(row: &Row, provider: Provider, findings: &mut Vec<Finding>) {
    let level: &str = row.get("wal_level");
    // Version 19 and later raise the level automatically while a logical slot exists.
    let raised_by_itself: bool = row.get("raises_wal_level");
    if level != "logical" && !(level == "replica" && raised_by_itself) {
        let message = format!("the setting is {level}, so logical decoding is not available");
        findings.push(
            Finding::new(Severity::NoLog, "wal_level", message).with_remedy(provider.logical_log()),
        );
    }
}

fn replication_right(row: &Row, provider: Provider, role: &str, findings: &mut Vec<Finding>) {
    if !row.get::<_, bool>("may_replicate") {
        let about = format!("role {role}");
        let message = "the role may not create replication slots";
        findings.push(
            Finding::new(Severity::NoLog, about, message)
                .with_remedy(provider.replication_right(role)),
        );
    }
}

fn room(row: &Row, provider: Provider, databases: usize, findings: &mut Vec<Finding>) {
    // Each database needs one slot, and the final snapshot briefly needs another.
    let needed = i64::try_from(databases)
        .unwrap_or(i64::MAX)
        .saturating_add(1);
    let slots: i64 = row.get("max_slots");
    let used: i64 = row.get("used_slots");
    if slots - used < needed {
        let message =
            format!("{used} of {slots} slots are in use, and the backup needs {needed} more");
        findings.push(
            Finding::new(Severity::NoLog, "max_replication_slots", message)
                .with_remedy(provider.raise("max_replication_slots", used + needed)),
        );
    }
    let senders: i64 = row.get("max_senders");
    let used: i64 = row.get("used_senders");
    if senders - used < 1 {
        let message =
            format!("{used} of {senders} WAL senders are in use, and creating a slot needs one");
        findings.push(
            Finding::new(Severity::NoLog, "max_wal_senders", message)
                .with_remedy(provider.raise("max_wal_senders", used + 2)),
        );
    }
}

/// Checks that the role has enough free connections.
pub(super) async fn connections(
    session: &Session,
    request: &Request,
) -> Result<Option<Finding>, Fault> {
    let sql = format!(include_str!("server/connections.sql"), clients = CLIENTS);
    let row = session.query_one(&sql, &[]).await?;
    let needed = i64::try_from(request.connections).unwrap_or(i64::MAX);
    let free: i64 = row.get("free");
    let limit: i64 = row.get("role_limit");
    let own: i64 = row.get("role_connections");
    let free = match limit {
        0.. => free.min(limit - own),
        _ => free,
    };
    let message = format!(
        "{} are free for this role, but a backup uses up to {needed}: it will wait for the application to release some",
        free.max(0)
    );
    Ok((free < needed).then(|| Finding::new(Severity::Warning, "connections", message)))
}

fn limits(row: &Row, provider: Provider, findings: &mut Vec<Finding>) {
    let keep: i64 = row.get("slot_keep_size");
    match keep {
        // Its default fits its smallest disks.
        0..SMALL_KEEP_MB if provider == Provider::Supabase => {}
        0..SMALL_KEEP_MB => findings.push(Finding {
            remedy: provider.limit_slots(),
            ..Finding::new(
                Severity::Warning,
                "max_slot_wal_keep_size",
                format!("the server invalidates a slot that is {keep} MB behind, so a chain can break easily"),
            )
        }),
        i64::MIN..0 => findings.push(Finding::new(
            Severity::Note,
            "max_slot_wal_keep_size",
            "the server does not limit the WAL that a slot retains: only Holdfast's own budget keeps a stuck slot from filling the disk",
        )),
        SMALL_KEEP_MB.. => {}
    }
    let idle: i64 = row.get("idle_slot_timeout");
    if idle > 0 {
        findings.push(
            Finding::new(
                Severity::Warning,
                "idle_replication_slot_timeout",
                format!("the server invalidates a slot that is idle for {idle} (in the setting's unit): backups must run more often than that"),
            )
            .with_remedy(provider.set("idle_replication_slot_timeout", "0", Takes::Reload)),
        );
    }
    let threshold: i64 = row.get("old_snapshot_threshold");
    if threshold >= 0 {
        findings.push(
            Finding::new(
                Severity::Warning,
                "old_snapshot_threshold",
                "long reads can fail with \"snapshot too old\"",
            )
            .with_remedy(provider.raise("old_snapshot_threshold", -1)),
        );
    }
}

/// Reports the transactions that a hold would wait for.
async fn transactions(session: &Session) -> Result<Vec<Finding>, Fault> {
    let prepared = session
        .query(
            "SELECT p.gid, p.database::text, pg_catalog.date_trunc('second', p.prepared)::text
             FROM pg_catalog.pg_prepared_xacts p ORDER BY p.prepared",
            &[],
        )
        .await?;
    let mut findings: Vec<Finding> = prepared
        .iter()
        .map(|row| {
            let gid: String = row.get(0);
            let database: String = row.get(1);
            let since: String = row.get(2);
            let message = format!(
                "prepared at {since} in database {database}: a new replication slot waits for \
                 this transaction to end, and until then vacuum cannot clean up"
            );
            let about = format!("prepared transaction {gid}");
            Finding::new(Severity::Warning, about, message).with_remedy(format!(
                "COMMIT PREPARED {0}; -- or: ROLLBACK PREPARED {0};",
                literal(&gid)
            ))
        })
        .collect();
    let writers = session
        .query(
            "SELECT a.pid, coalesce(a.usename::text, '?'), pg_catalog.date_trunc('second', a.xact_start)::text
             FROM pg_catalog.pg_stat_activity a WHERE a.backend_xid IS NOT NULL
               AND a.xact_start < pg_catalog.clock_timestamp() - pg_catalog.make_interval(secs => $1) ORDER BY a.xact_start",
            &[&LONG_SECONDS],
        )
        .await?;
    findings.extend(writers.iter().map(|row| {
        let pid: i32 = row.get(0);
        let role: String = row.get(1);
        let since: String = row.get(2);
        let message = format!(
            "the transaction belongs to role {role} and has been writing since {since}: a new \
             replication slot waits for the transaction to end"
        );
        Finding::new(
            Severity::Warning,
            format!("transaction of process {pid}"),
            message,
        )
        .with_remedy(format!("SELECT pg_terminate_backend({pid});"))
    }));
    Ok(findings)
}

/// Reports what drops Holdfast's slots, or stumbles over them.
async fn slot_hazards(session: &Session) -> Result<Vec<Finding>, Fault> {
    const HAZARDS: &str = include_str!("server/slot_hazards.sql");
    /// The first version whose logical slots `pg_upgrade` tries to carry over.
    const UPGRADES_SLOTS: u32 = 17;
    let row = session.query_one(HAZARDS, &[&PREFIX]).await?;
    let has_patroni: bool = row.get("has_patroni");
    let slots: Vec<String> = row.get("slots");
    let mut findings = Vec::new();
    if has_patroni {
        let what = "it drops the replication slots that it does not know, which ends a chain";
        let remedy = "patronictl edit-config: add `ignore_slots: [{type: logical}]`";
        findings.push(Finding::new(Severity::Note, "Patroni", what).with_remedy(remedy));
    }
    if session.info().in_recovery {
        for slot in &slots {
            if is_standbys_own(session, slot).await? {
                continue;
            }
            let what = "it was left on this former primary, and retains WAL until it is dropped";
            let remedy = format!("SELECT pg_drop_replication_slot({});", literal(slot));
            findings.push(
                Finding::new(
                    Severity::Warning,
                    format!("{}{slot}", CheckFinding::SLOT),
                    what,
                )
                .with_remedy(remedy),
            );
        }
    } else if !slots.is_empty() && session.info().major() >= UPGRADES_SLOTS {
        let what = "it stops at Holdfast's replication slots";
        let remedy = "before an upgrade, run `holdfast source prepare-upgrade SOURCE`";
        findings.push(Finding::new(Severity::Note, "pg_upgrade", what).with_remedy(remedy));
    }
    Ok(findings)
}

/// The retained WAL at which an inactive slot is reported, in bytes. Any slot can fill the server's
/// disk, regardless of its creator.
const LARGE_LOG_BYTES: i64 = 1 << 30;

/// Reports inactive slots that retain a lot of WAL.
async fn idle_slots(session: &Session) -> Result<Vec<Finding>, Fault> {
    let rows = session
        .query(include_str!("server/idle_slots.sql"), &[&LARGE_LOG_BYTES])
        .await?;
    Ok(rows
        .iter()
        .map(|row| {
            let slot: String = row.get("slot");
            let kept: i64 = row.get("kept");
            let message = format!(
                "it is inactive, and retains {} MiB of WAL",
                kept >> 20
            );
            let drop = format!("SELECT pg_drop_replication_slot({});", literal(&slot));
            let remedy = if slot.starts_with(PREFIX) {
format!(
                    "do not drop it while `holdfast hold list` shows its number on the cluster that created it; otherwise: {drop}"
                )
} else {
format!("find out who reads it; only if nobody does: {drop}")
};
            Finding::new(
                Severity::Warning,
                format!("{}{slot}", CheckFinding::SLOT),
                message,
            )
            .with_remedy(remedy)
        })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_replication_connection_at_rds_names_the_iam_parameter() {
        let names_parameter = |name: &str| {
            let advice = advise_on_replication(&Host::Tcp(name.to_owned()));
            advice.contains("rds.iam_auth_for_replication")
        };
        assert!(names_parameter("shop.abc123.eu-west-1.rds.amazonaws.com"));
        assert!(names_parameter("shop.abc.rds.cn-north-1.amazonaws.com.cn"));
        assert!(!names_parameter("pooler.example"));
    }
}
