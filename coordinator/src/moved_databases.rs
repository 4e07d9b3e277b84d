//! Finds the databases that a cutover has moved, in what backups and followers have reported.

use holdfast_ledger::{Job, Ledger};
use holdfast_proto::v1;
use holdfast_types::{
    FaultKind, JobSpec, JobState, MovedDatabase, NoteKind, SourceName, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};

use crate::submit::is_same_server;

/// A database of a source: its member and its name.
type DatabaseKey<'a> = (&'a SourceName, String, String);

/// Returns the moves that a backup has met, each with its member's name.
pub(crate) fn list_met(job: &Job) -> Vec<(String, MovedDatabase)> {
    let notes = job.problems().named.iter().chain(job.notes());
    let noted = notes.filter_map(|note| match note.find_kind()? {
        NoteKind::MovedDatabase(moved) => Some((note.member, moved)),
        _ => None,
    });
    // A job's error names no member, so the error counts only if the job has a single member.
    let error = match job.fault().and_then(|fault| fault.find_kind()) {
        Some(FaultKind::MovedDatabase(moved)) => Some((None, moved)),
        _ => None,
    };
    let moves = noted.chain(error).filter_map(|(index, moved)| {
        let members = job.spec().members();
        let member = match (index, members.as_slice()) {
            (Some(index), _) => members.get(index as usize)?,
            (None, [only]) => only,
            (None, _) => return None,
        };
        Some((member.name.to_string(), moved))
    });
    moves.collect()
}

/// Returns whether a job's member still has its address. What the job has met at a former one is past.
fn is_still_there(ledger: &Ledger, job: &Job, member: &str) -> bool {
    let source = job.spec().source().and_then(|name| ledger.source(name));
    let mut present = source.into_iter().flat_map(|source| &source.members);
    let mut own = job.spec().members().into_iter();
    let own = own.find(|own| own.name.as_str() == member);
    own.is_some_and(|own| {
        present.find(|now| now.name == own.name).is_some_and(|now| {
            now.address == own.address || is_same_server(&now.address, &own.address)
        })
    })
}

/// Returns the moved databases of each source. A move counts until a later backup of the same target
/// succeeds without meeting it, or a follower reads the database again.
pub(crate) fn list(ledger: &Ledger) -> BTreeMap<&SourceName, Vec<v1::MovedDatabase>> {
    let mut places: BTreeMap<DatabaseKey<'_>, String> = BTreeMap::new();
    let mut followed_until: BTreeMap<DatabaseKey<'_>, Timestamp> = BTreeMap::new();
    for job in ledger.open_jobs().filter(|job| !job.state().is_terminal()) {
        let JobSpec::Follow(spec) = job.spec().as_ref() else {
            continue;
        };
        for (index, name, database) in job.followed() {
            let Some(member) = job
                .spec()
                .members()
                .get(index as usize)
                .map(|member| member.name.to_string())
                .filter(|member| is_still_there(ledger, job, member))
            else {
                continue;
            };
            let key = (&spec.source, member, name.clone());
            if let Some(FaultKind::MovedDatabase(moved)) = database.find_error_kind() {
                places.insert(key.clone(), moved.place);
            }
            followed_until.insert(key, database.until);
        }
    }
    let mut backed_up = BTreeSet::new();
    for job in ledger.jobs().rev() {
        let (JobSpec::Backup(spec), Some(end)) = (job.spec().as_ref(), job.finished_at()) else {
            continue;
        };
        // Before the source was registered, its name may have belonged to another server.
        let is_current = ledger
            .source(&spec.source)
            .is_some_and(|source| source.registered_at <= end);
        let target = (&spec.source, spec.target.normal());
        if !is_current || spec.is_compaction() || backed_up.contains(&target) {
            continue;
        }
        for (member, moved) in list_met(job) {
            if !is_still_there(ledger, job, &member) {
                continue;
            }
            let key = (&spec.source, member, moved.database);
            if followed_until.get(&key).is_none_or(|until| *until < end) {
                places.entry(key).or_insert(moved.place);
            }
        }
        if job.state() == JobState::Succeeded {
            backed_up.insert(target);
        }
    }
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for ((source, member, database), place) in places {
        all.entry(source).or_default().push(v1::MovedDatabase {
            member,
            database,
            place,
        });
    }
    all
}
