//! What a schedule needs of its server over its whole life, beyond what one backup needs.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_log::hold::PREFIX;
use holdfast_postgres_schema::HIDDEN;
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::lock_capacity::LockCapacity;
use holdfast_postgres_server::provider::Provider;
use holdfast_postgres_server::session::{CLIENTS, Session, sql_state};
use holdfast_postgres_server::throttle::{BACKUP_CONNECTIONS, SETTLING, SPARE_CONNECTIONS};
use holdfast_types::check::{Lack, MemberCheck, Need, ScheduleScope};
use holdfast_types::{ErrorCode, Fault, count_of};
use std::collections::BTreeSet;

use crate::PostgresMember;
use crate::follow::seats;
use crate::preflight::PreflightReport;

/// The WAL senders of two final snapshots and a new slot. Followers do without any if they must.
const SENDERS: i64 = 3;

/// The settings that [`add`] judges anew.
const SETTINGS: [&str; 2] = ["max_replication_slots", "max_wal_senders"];

/// The server's limits, and how much of each is in use.
#[derive(Debug, Clone, Copy)]
struct Capacity {
    max_connections: i64,
    /// The part of them that is reserved for administrators.
    reserved: i64,
    clients: i64,
    /// The limit of the role, or -1.
    role_limit: i64,
    slots: i64,
    used_slots: i64,
    senders: i64,
    used_senders: i64,
    limits_slots: bool,
}

impl Capacity {
    async fn read(session: &Session) -> Result<Self, Fault> {
        let sql = format!(
            include_str!("schedule_needs/capacity.sql"),
            clients = CLIENTS
        );
        let row = session.query_one(&sql, &[]).await?;
        Ok(Self {
            max_connections: row.get("max_connections"),
            reserved: row.get("reserved"),
            clients: row.get("clients"),
            role_limit: row.get("role_limit"),
            slots: row.get("slots"),
            used_slots: row.get("used_slots"),
            senders: row.get("senders"),
            used_senders: row.get("used_senders"),
            limits_slots: row.get("limits_slots"),
        })
    }

    /// Returns the connections that Holdfast needs at its peak, with this many followed databases.
    fn peak(&self, followed: i64) -> i64 {
        BACKUP_CONNECTIONS + seats::count_peak(self.max_connections - self.reserved, followed)
    }

    /// Returns the connections that stay with the application: those that it has, and at least a third.
    fn room(&self) -> i64 {
        (self.clients + SPARE_CONNECTIONS).max((self.max_connections - self.reserved) / 3)
    }

    /// Returns the least `max_connections` that suffices, in steps of ten, unless the present one does.
    fn find_max_connections(mut self, followed: i64) -> Option<i64> {
        let present = self.max_connections;
        while self.peak(followed) + self.room() + self.reserved > self.max_connections {
            self.max_connections = self.max_connections / 10 * 10 + 10;
        }
        (self.max_connections > present).then_some(self.max_connections)
    }
}

/// Adds the schedule's costs and lacks to the check of its first backup.
pub(crate) async fn add(
    check: &mut MemberCheck,
    member: &PostgresMember,
    session: &Session,
    report: &PreflightReport,
    scope: &ScheduleScope,
) -> Result<(), Fault> {
    let capacity = Capacity::read(session).await?;
    let provider = Provider::find(session).await?;
    let readable = report
        .databases
        .iter()
        .filter(|database| database.obstacle().is_none());
    let databases = i64::try_from(readable.count()).unwrap_or(i64::MAX);
    let followed = if scope.is_followed { databases } else { 0 };
    let lacks = &mut check.lacks;
    lacks.retain(|lack| {
        !SETTINGS
            .iter()
            .any(|setting| lack.what.starts_with(setting))
    });
    if scope.is_followed {
        lacks.extend(check_slots(&capacity, provider, databases));
        check.costs.push(format!(
            "Holdfast uses {} ({} during a full backup); a slot retains WAL for a moment, and \
             up to the WAL budget in an outage",
            count_of(databases, "replication slot"),
            count_slots(databases)
        ));
        let usable = capacity.max_connections - capacity.reserved;
        check
            .costs
            .push(seats::describe_standing(usable, databases));
    }
    lacks.extend(check_connections(
        &capacity,
        provider,
        &report.role,
        followed,
    ));
    check.costs.push(format!(
        "Holdfast needs {} of the {} connections at its peak, and uses more only while connections are free",
        capacity.peak(followed),
        capacity.max_connections
    ));
    lacks.extend(check_locks(session, report).await?);
    lacks.extend(check_scratch_database(member, session).await);
    lacks.extend(check_owners(report));
    if !capacity.limits_slots {
        lacks.push(advise_on_slot_limit(provider));
    }
    let own = format!("{PREFIX}{}_", member.tag);
    let strays = check
        .holds
        .iter()
        .filter(|slot| !slot.active && !slot.name.starts_with(&own));
    lacks.extend(strays.map(|slot| {
        let what = format!(
            "replication slot {}: the slot retains WAL for another Holdfast; if that \
             installation is lost, drop the slot",
            slot.name
        );
        let drop = format!("SELECT pg_drop_replication_slot({});", literal(&slot.name));
        lack(Need::Safety, what, drop)
    }));
    lacks.sort_by_key(|lack| lack.need);
    Ok(())
}

fn lack(need: Need, what: String, remedy: String) -> Lack {
    Lack {
        need,
        database: None,
        what,
        remedy: Some(remedy),
    }
}

/// Says how to keep the slots from filling the disk, for a server that sets them no limit.
fn advise_on_slot_limit(provider: Provider) -> Lack {
    let risk = "while Holdfast does not run, nothing keeps its slots from filling the disk";
    match provider.limit_slots() {
        Some(remedy) => {
            let what =
                format!("max_slot_wal_keep_size: {risk}; choose a limit below the free space");
            lack(Need::SlotLimit, what, remedy)
        }
        None => {
            let name = provider.profile().name;
            let what = format!("replication slots: {risk}, and {name} lets you set no limit");
            let remedy = format!("watch the server's storage with an alert at {name}");
            lack(Need::SlotLimit, what, remedy)
        }
    }
}

/// The old chain is followed until the new full has ended, so each database then has two slots.
/// Each final snapshot briefly takes another.
fn count_slots(databases: i64) -> i64 {
    2 * databases + databases.min(i64::try_from(SETTLING).unwrap_or(i64::MAX))
}

fn check_slots(capacity: &Capacity, provider: Provider, databases: i64) -> Vec<Lack> {
    let mut lacks = Vec::new();
    let used = capacity.used_slots;
    let needed = count_slots(databases);
    if used + needed > capacity.slots {
        let what = format!(
            "max_replication_slots: {used} of {} are in use, and a new full of {} needs {needed}",
            capacity.slots,
            count_of(databases, "database")
        );
        lacks.push(lack(
            Need::Log,
            what,
            provider.raise("max_replication_slots", used + needed),
        ));
    }
    let used = capacity.used_senders;
    if used + SENDERS > capacity.senders {
        let what = format!(
            "max_wal_senders: {used} of {} are in use, and backups need {SENDERS}",
            capacity.senders
        );
        lacks.push(lack(
            Need::Log,
            what,
            provider.raise("max_wal_senders", used + SENDERS),
        ));
    }
    lacks
}

fn check_connections(
    capacity: &Capacity,
    provider: Provider,
    role: &str,
    followed: i64,
) -> Vec<Lack> {
    let peak = capacity.peak(followed);
    let need = |is_only_for_log| {
        if is_only_for_log {
            Need::Log
        } else {
            Need::Backup
        }
    };
    let mut lacks = Vec::new();
    if let Some(needed) = capacity.find_max_connections(followed) {
        let what = format!(
            "max_connections: it is {}, but Holdfast needs {peak} at its peak, and leaves {} to the application",
            capacity.max_connections,
            capacity.room()
        );
        let need = need(capacity.find_max_connections(0).is_none());
        lacks.push(lack(need, what, provider.raise("max_connections", needed)));
    }
    if (0..peak).contains(&capacity.role_limit) {
        let what = format!(
            "role {role}: it may have {} connections, and needs {peak}",
            capacity.role_limit
        );
        let remedy = format!("ALTER ROLE {} CONNECTION LIMIT {peak};", quote(role));
        lacks.push(lack(
            need(capacity.role_limit >= capacity.peak(0)),
            what,
            remedy,
        ));
    }
    lacks
}

/// Checks the locks of the schemas that can be dumped at once, for backups and for one point. A quarter
/// of the lock table stays with the application.
async fn check_locks(session: &Session, report: &PreflightReport) -> Result<Option<Lack>, Fault> {
    let mut tables: Vec<_> = report
        .databases
        .iter()
        .map(|database| database.relations.len())
        .collect();
    tables.sort_unstable();
    let peak: usize = tables.iter().rev().take(SETTLING + 1).sum();
    let peak = i64::try_from(peak).unwrap_or(i64::MAX);
    let capacity = LockCapacity::read(session).await?;
    let what = format!(
        "max_locks_per_transaction: pg_dump locks up to {peak} tables at once, and the server guarantees {} locks, also for the application",
        capacity.locks
    );
    let remedy = capacity.raising_remedy(peak.saturating_mul(4) / 3);
    Ok((peak > capacity.locks / 4 * 3).then(|| lack(Need::Backup, what, remedy)))
}

/// Checks that a scratch database could be entered. The trial database does not exist, so the only
/// acceptable error is the server's own "does not exist".
async fn check_scratch_database(member: &PostgresMember, session: &Session) -> Option<Lack> {
    let fault = member.control(&format!("{HIDDEN}trial")).await.err()?;
    let remedy = match (sql_state(&fault), fault.code) {
        (Some("28000"), _) => format!(
            "let role {} into all databases in pg_hba.conf",
            session.info().user
        ),
        (Some("08P01"), ErrorCode::NotFound) => {
            "give the pooler an entry for all databases (*)".to_owned()
        }
        _ => return None,
    };
    let what = format!(
        "scratch databases: they cannot be entered: {}",
        fault.message
    );
    Some(lack(Need::RestoreTest, what, remedy))
}

/// Finds the owners whose objects the role can neither restore nor repair.
fn check_owners(report: &PreflightReport) -> Vec<Lack> {
    let owners: BTreeSet<_> = report
        .databases
        .iter()
        .flat_map(|database| &database.foreign_owners)
        .collect();
    let (superusers, others): (Vec<_>, Vec<_>) =
        owners.into_iter().partition(|owner| owner.is_superuser);
    let role = &report.role;
    let describe = |names: &[&str]| {
        format!(
            "role {role}: it can neither restore nor undo what belongs to {}",
            list(names)
        )
    };
    let mut lacks = Vec::new();
    if !others.is_empty() {
        let names: Vec<_> = others.iter().map(|owner| owner.name.as_str()).collect();
        let quoted: Vec<_> = names.iter().map(|name| quote(name)).collect();
        let remedy = format!("GRANT {} TO {};", quoted.join(", "), quote(role));
        lacks.push(lack(Need::Restore, describe(&names), remedy));
    }
    if let Some(first) = superusers.first() {
        let names: Vec<_> = superusers.iter().map(|owner| owner.name.as_str()).collect();
        let remedy = format!(
            "keep a second login for restore and undo: name the collection and its key, and add --to postgres://{}@HOST",
            first.name
        );
        lacks.push(lack(Need::Restore, describe(&names), remedy));
    }
    lacks
}

#[cfg(test)]
mod tests {
    use super::*;

    const STOCK: Capacity = Capacity {
        max_connections: 100,
        reserved: 3,
        clients: 0,
        role_limit: -1,
        slots: 10,
        used_slots: 0,
        senders: 10,
        used_senders: 0,
        limits_slots: false,
    };

    #[test]
    fn a_stock_server_has_the_connections_for_a_hundred_databases_and_the_slots_for_four() {
        assert_eq!(STOCK.find_max_connections(100), None);
        assert_eq!(check_slots(&STOCK, Provider::Own, 4), []);
        let remedy = check_slots(&STOCK, Provider::Own, 5).remove(0).remedy;
        assert!(remedy.is_some_and(|remedy| remedy.contains("max_replication_slots = 12;")));
    }

    #[test]
    fn the_prescribed_connections_suffice() {
        for (max_connections, clients, followed) in
            [(40, 0, 13), (100, 90, 1), (10, 0, 0), (500, 480, 300)]
        {
            let mut capacity = Capacity {
                max_connections,
                clients,
                ..STOCK
            };
            capacity.max_connections = capacity.find_max_connections(followed).expect("too few");
            assert_eq!(capacity.find_max_connections(followed), None);
        }
    }
}
