//! The health of databases that a cutover has moved. Backups of the old database are expected to
//! stop, and are not reported. A new database without backups is reported.

use holdfast_proto::v1;
use holdfast_types::{JobKind, printable};

use super::new_protection::{NewPlace, is_same_server, write_commands};
use super::{Health, Problems};

/// The database that every server has. It hardly needs backups by itself.
const MAINTENANCE: &str = "postgres";

/// Whether a database has left every member of a source.
fn has_left(source: &v1::Source, database: &str) -> bool {
    let mut members = source.members.iter();
    members.all(|member| has_left_member(source, &member.name, database))
}

fn has_left_member(source: &v1::Source, member: &str, database: &str) -> bool {
    let mut moves = source.moved.iter();
    moves.any(|moved| moved.member == member && moved.database == database)
}

/// Returns the databases that a target names. Empty: the whole source.
fn list_named(target: Option<&v1::Target>) -> Vec<&str> {
    let Some(target) = target else {
        return Vec::new();
    };
    let tables = target.tables.iter();
    let of_tables = tables.filter_map(|table| table.split('.').next());
    let databases = target.databases.iter().map(String::as_str);
    databases.chain(of_tables).collect()
}

/// Returns the databases that a target stands for. Empty if that is not known.
fn list_covered<'a>(source: &'a v1::Source, target: Option<&'a v1::Target>) -> Vec<&'a str> {
    let mut names = list_named(target);
    if !names.is_empty() {
        return names;
    }
    let parts = source.protection.iter();
    for part in parts.filter(|part| list_named(part.target.as_ref()).is_empty()) {
        let followed = part.log.iter().flat_map(|log| &log.databases);
        names.extend(followed.map(|followed| followed.database.as_str()));
        names.extend(
            part.comparisons
                .iter()
                .map(|compared| compared.database.as_str()),
        );
    }
    names
}

/// Whether all databases of a target have moved, except for those that `is_ignored`.
fn has_only_moved(
    source: &v1::Source,
    target: Option<&v1::Target>,
    is_ignored: fn(&str) -> bool,
) -> bool {
    let names = list_covered(source, target);
    !source.moved.is_empty()
        && !names.is_empty()
        && names
            .iter()
            .all(|name| has_left(source, name) || is_ignored(name))
}

/// Whether no backup of a target can succeed any more.
fn is_finished(source: &v1::Source, target: Option<&v1::Target>) -> bool {
    has_only_moved(source, target, |_| false)
}

fn covers(schedule: &v1::Schedule, database: &str) -> bool {
    let names = list_named(schedule.target.as_ref());
    names.is_empty() || names.contains(&database)
}

impl Health {
    pub(super) fn has_moves(&self) -> bool {
        self.sources.iter().any(|source| !source.moved.is_empty())
    }

    /// Returns the health without the moved databases, and without all that only served them.
    pub(super) fn without_moves(&self) -> Self {
        let mut rest = self.clone();
        for source in self
            .sources
            .iter()
            .filter(|source| !source.moved.is_empty())
        {
            rest.remove_moves(source);
        }
        rest
    }

    fn remove_moves(&mut self, source: &v1::Source) {
        let name = &source.name;
        let stays = |followed: &v1::FollowedDatabase| {
            !has_left_member(source, &followed.member, &followed.database)
        };
        // The warning about the move has the right remedy for a new server without backups.
        let is_scheduled = |name: &str| {
            self.schedules
                .iter()
                .any(|schedule| schedule.source == name)
        };
        if is_scheduled(name) {
            self.sources.retain(|other| {
                let mut places = source.moved.iter().map(NewPlace::read);
                let is_new_server = places.any(|place| place.find_member(other).is_some());
                !is_new_server || !other.protection.is_empty() || is_scheduled(&other.name)
            });
        }
        let mut rest = source.clone();
        rest.moved.clear();
        rest.databases
            .retain(|database| !has_left_member(source, &database.member, &database.database));
        rest.protection
            .retain(|part| !is_finished(source, part.target.as_ref()));
        for log in rest.protection.iter_mut().flat_map(|part| &mut part.log) {
            log.databases.retain(stays);
        }
        self.schedules.retain(|schedule| {
            schedule.source != *name || !is_finished(source, schedule.target.as_ref())
        });
        let is_idle = rest.protection.is_empty()
            && self
                .schedules
                .iter()
                .all(|schedule| schedule.source != *name);
        if let Some(jobs) = &mut self.jobs {
            jobs.retain(|job| {
                let is_stranded = job.kind() == Some(JobKind::Follow)
                    && !job.followed.is_empty()
                    && !job.followed.iter().any(stays);
                job.source != *name || !is_stranded
            });
            for job in jobs.iter_mut().filter(|job| job.source == *name) {
                job.followed.retain(stays);
            }
        }
        if is_idle {
            self.sources.retain(|other| other.name != *name);
            self.status.holds.retain(|hold| hold.source != *name);
        } else if let Some(own) = self.sources.iter_mut().find(|other| other.name == *name) {
            *own = rest;
        }
    }

    /// Reports each moved database of a source that has no backups at its new place. Also reports a source
    /// that has nothing left to back up.
    pub(super) fn check_moves(&self, source: &v1::Source, found: &mut Problems) {
        let name = &source.name;
        let schedules = self.schedules.iter();
        let schedules: Vec<_> = schedules
            .filter(|schedule| schedule.source == *name)
            .collect();
        let is_needless = schedules.iter().all(|schedule| {
            has_only_moved(source, schedule.target.as_ref(), |name| name == MAINTENANCE)
        });
        let stop = format!(
            "stop the old backups, whose replication slots keep WAL on the old server: `holdfast unprotect {name}`"
        );
        let mut is_all_protected = true;
        for moved in &source.moved {
            let mut old = schedules.clone();
            old.retain(|schedule| covers(schedule, &moved.database));
            let place = NewPlace::read(moved);
            if old.is_empty() || self.protects(place) {
                continue;
            }
            is_all_protected = false;
            let commands = write_commands(self, source, place, &old);
            let rest = if is_needless {
                format!("then {stop}")
            } else {
                format!("the backups of source {name} go on without it")
            };
            found.warning(
                printable(&format!(
                    "a cutover has moved database {} of source {name} to {}, where this cluster does not back it up",
                    moved.database, moved.place
                )),
                printable(&format!(
                    "leave the old database closed, and protect the new one with the same settings: {commands}; {rest}"
                )),
            );
            found.alert_unprotected(name, &format!("{} {}", moved.member, moved.database));
        }
        let has_holds = self.status.holds.iter().any(|hold| hold.source == *name);
        let is_served = !source.moved.is_empty() && (has_holds || !schedules.is_empty());
        if is_all_protected && is_needless && is_served {
            found.warning(
                format!("a cutover has moved the data of source {name}, and its old backups are still set up"),
                stop,
            );
        }
    }

    /// Whether a source without a schedule only names servers that another source backs up. That is what is left of a
    /// standby's source after the backups have moved to it.
    pub(super) fn is_second_name(&self, source: &v1::Source) -> bool {
        let is_backed_up = |member: &v1::Member| {
            let mut others = self.sources.iter();
            others.any(|other| {
                let mut members = other.members.iter();
                !other.protection.is_empty()
                    && members.any(|own| is_same_server(&own.address, &member.address))
            })
        };
        let mut schedules = self.schedules.iter();
        schedules.all(|schedule| schedule.source != source.name)
            && source.members.iter().all(is_backed_up)
    }

    /// Whether a schedule backs up a database.
    fn protects(&self, place: NewPlace<'_>) -> bool {
        self.schedules.iter().any(|schedule| {
            let mut sources = self.sources.iter();
            covers(schedule, place.database)
                && sources.any(|source| {
                    source.name == schedule.source && place.find_member(source).is_some()
                })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::SourceState;
    use super::super::tests::{BEFORE, NOW, healthy};
    use super::*;
    use holdfast_types::Millis;

    /// Returns a cluster in which `shop` has just left the source `bank`, and its follower lags.
    fn after_cutover(named: &[&str], followed: &[&str]) -> Health {
        let target = Some(v1::Target {
            databases: named.iter().map(ToString::to_string).collect(),
            tables: Vec::new(),
        });
        let followed = followed.iter().map(|name| v1::FollowedDatabase {
            member: "m".to_owned(),
            database: (*name).to_owned(),
            restorable_until: if *name == "shop" { BEFORE } else { NOW }.to_owned(),
            lag_seconds: if *name == "shop" { 7200.0 } else { 1.0 },
            ..v1::FollowedDatabase::default()
        });
        let mut health = healthy();
        let source = &mut health.sources[0];
        source.moved = vec![v1::MovedDatabase {
            member: "m".to_owned(),
            database: "shop".to_owned(),
            place: "shop on db2:5432".to_owned(),
        }];
        source.protection[0].target.clone_from(&target);
        source.protection[0].log.get_or_insert_default().databases = followed.clone().collect();
        health.schedules[0].target = target;
        health.jobs = Some(vec![v1::Job {
            kind: "FOLLOW".to_owned(),
            source: "bank".to_owned(),
            followed: followed.collect(),
            ..v1::Job::default()
        }]);
        health
    }

    fn protect_new(health: &mut Health) {
        let mut source = healthy().sources.remove(0);
        source.name = "new".to_owned();
        source.members[0].address = "postgres://backup@db2/shop".to_owned();
        source.protection[0].until = NOW.to_owned();
        health.sources.push(source);
        health.schedules.push(v1::Schedule {
            source: "new".to_owned(),
            ..healthy().schedules.remove(0)
        });
    }

    #[test]
    fn a_move_is_one_warning_that_ends_when_the_backups_have_moved_too() {
        let now = NOW.parse().expect("a time");
        let cases: [(&[&str], &[&str], bool); 5] = [
            (&["shop"], &["shop"], true),
            (&[], &["shop"], true),
            (&[], &["postgres", "shop"], true),
            (&[], &["crm", "postgres", "shop"], false),
            (&["crm", "shop"], &["crm", "shop"], false),
        ];
        for (named, followed, must_stop) in cases {
            let mut health = after_cutover(named, followed);
            if followed == ["shop"] {
                health.schedules[0].overdue_since = BEFORE.to_owned();
            }
            let found = health.problems(now, Some(Millis(60_000)));
            let [problem] = found.as_slice() else {
                panic!("{followed:?}: {found:?}");
            };
            assert!(problem.what.contains("to shop on db2:5432"), "{problem:?}");
            assert!(problem.remedy.contains("holdfast protect"), "{problem:?}");
            assert_eq!(problem.remedy.contains("unprotect bank"), must_stop);
            assert_eq!(health.alerts(now).len(), 1);
            let by_source = health.by_source(now);
            assert_eq!(by_source.sources[0].state, SourceState::NeedsAttention);
            assert_eq!(by_source.sources[0].problems, found);
            assert_eq!(by_source.cluster, []);

            protect_new(&mut health);
            let found = health.problems(now, None);
            assert_eq!(found.len(), usize::from(must_stop), "{found:?}");
            assert!(
                found
                    .iter()
                    .all(|problem| problem.remedy.starts_with("stop the old"))
            );
        }
    }

    #[test]
    fn the_problems_of_the_other_databases_stay() {
        let mut health = after_cutover(&[], &["crm", "shop"]);
        health.schedules[0].overdue_since = BEFORE.to_owned();
        let found = health.problems(NOW.parse().expect("a time"), None);
        assert!(found[0].what.contains("overdue"), "{found:?}");
    }
}
