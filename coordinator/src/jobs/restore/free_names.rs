//! Chooses new names for restored tables whose names are taken.

use holdfast_format::Manifest;
use holdfast_proto::{CheckWhat, from_json, wire_to_fault};
use holdfast_types::{
    AsOf, ExclusionPatterns, Fault, MemberName, Position, RestoreSpec, TableName, Target, Timestamp,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::request::RestoreRequest;
use crate::core::Core;
use crate::leader_term::LeaderTerm;
use crate::worker_requests::member_checks::check_members;

/// The timeout for the members' responses. The requester is waiting.
const FREE_NAME_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of suffixes that are tried, which limits the restores of one table as of the same
/// minute.
const ENDINGS: u32 = 20;

/// The note for when the members could not be checked in time. The job checks again.
const UNKNOWN: &str =
    "cannot check yet whether the table names are free: the restore fails if one is taken";

/// Gives all restored tables the same suffix if one of their names is taken, so that foreign keys
/// between them still refer to each other. Returns a note for the requester. This does not read the
/// backup, so partitions that are restored with their table are not checked.
///
/// If the user has chosen no members, tables that only some of them lack go back to those alone.
pub(super) async fn free_names(
    core: &Core,
    spec: &mut RestoreSpec,
    newest: &Manifest,
    exclude: &ExclusionPatterns,
    parsed: &RestoreRequest,
) -> Option<String> {
    let utc_offset = parsed.name_clock?;
    if !spec.into_existing || !spec.kind.descriptor().has_schemas {
        return None;
    }
    let Some(present) = core.current_term.handle() else {
        return Some(UNKNOWN.to_owned());
    };
    let endings = (0..=ENDINGS).map(|number| ending(spec.as_of, utc_offset, number));
    let mut endings: Vec<String> = endings.collect();
    // The newest state has moved on since the dry run, and the table keeps the name that it showed.
    if let (Some(AsOf::Latest), Some(expected)) = (parsed.as_of, &parsed.expected_name) {
        endings.splice(1..1, find_ending(spec, expected));
    }
    let asking = taken_endings(core, &present.term, spec, newest, exclude, &endings);
    let taken = match tokio::time::timeout(FREE_NAME_CHECK_TIMEOUT, Box::pin(asking)).await {
        Ok(Ok(taken)) => taken,
        // The job will fail with the same error.
        Ok(Err(fault)) if !fault.is_retryable() => return None,
        Ok(Err(_)) | Err(_) => return Some(UNKNOWN.to_owned()),
    };
    let occupied = taken.iter().filter(|(_, taken)| taken.contains(""));
    let occupied: Vec<&str> = occupied.map(|(member, _)| member.as_str()).collect();
    if occupied.is_empty() {
        return None;
    }
    let names = spec
        .members
        .iter()
        .map(|member| new_names(spec, newest, exclude, &member.from));
    let are_alike = names.collect::<BTreeSet<_>>().len() == 1;
    if occupied.len() < taken.len() && are_alike && parsed.members.is_empty() {
        return Some(leave_out_members(spec, &occupied));
    }
    let is_free = |ending: &String| taken.values().all(|taken| !taken.contains(ending));
    let ending = endings.into_iter().find(is_free)?;
    let tables = match &spec.target {
        Target::Tables(tables) => tables.as_slice(),
        Target::Source | Target::Databases(_) => &[],
    };
    let note = match tables {
        [only] => {
            let taken = spec.new_name(only);
            let new = taken.clone().with_ending(&ending);
            format!("{taken} already exists: the table is restored as {new}")
        }
        _ => format!(
            "tables with these names already exist: all restored tables get the suffix {ending}"
        ),
    };
    spec.resolved.name_ending = Some(ending);
    Some(note)
}

/// Returns the suffix that gives the only table of a restore this full name.
fn find_ending(spec: &RestoreSpec, expected: &str) -> Option<String> {
    let Target::Tables(tables) = &spec.target else {
        return None;
    };
    let own = spec.new_name(tables.first()?);
    let mut endings = expected.match_indices('_').map(|(at, _)| &expected[at..]);
    let found = endings.find(|ending| own.clone().with_ending(ending).to_string() == expected);
    found.map(str::to_owned)
}

/// Removes the members that still have the tables from a restore. Returns a note.
fn leave_out_members(spec: &mut RestoreSpec, occupied: &[&str]) -> String {
    spec.members
        .retain(|member| !occupied.contains(&member.member.name.as_str()));
    let left: Vec<_> = spec
        .members
        .iter()
        .map(|member| member.member.name.as_str())
        .collect();
    format!(
        "restoring only on member {}, where the names are free; to restore beside the tables on {} too, choose that member",
        left.join(", "),
        occupied.join(", ")
    )
}

/// Returns the names that the tables of one member of the backup would get.
fn new_names(
    spec: &RestoreSpec,
    newest: &Manifest,
    exclude: &ExclusionPatterns,
    member: &MemberName,
) -> Vec<TableName> {
    let Target::Tables(tables) = newest.narrow(member, &spec.target) else {
        return Vec::new();
    };
    let tables = tables.iter().chain(&spec.resolved.later_tables);
    let tables = tables.filter(|table| !exclude.covers(table));
    tables.map(|table| spec.new_name(table)).collect()
}

/// Returns, by member, the suffixes for which one of the names is taken.
async fn taken_endings(
    core: &Core,
    term: &LeaderTerm,
    spec: &RestoreSpec,
    newest: &Manifest,
    exclude: &ExclusionPatterns,
    endings: &[String],
) -> Result<BTreeMap<String, BTreeSet<String>>, Fault> {
    let mut questions = Vec::new();
    for member in &spec.members {
        let names = new_names(spec, newest, exclude, &member.from);
        if !names.is_empty() {
            let what = CheckWhat::TakenEndings(names, endings.to_vec());
            questions.push((member.member.clone(), what));
        }
    }
    let mut taken = BTreeMap::new();
    for member in check_members(core, term, spec.kind, questions).await? {
        if let Some(fault) = member.fault {
            return Err(wire_to_fault(fault));
        }
        let found = from_json(member.report.as_bytes(), "report")?;
        taken.insert(member.name, found);
    }
    Ok(taken)
}

/// Returns the suffix for an attempt: none, then `_20261222_0600` at the given UTC offset in
/// seconds, then the same with a number.
fn ending(as_of: Position, utc_offset: i32, number: u32) -> String {
    let time = match as_of {
        Position::Hlc(at) => {
            let ahead = i64::from(utc_offset) * 1_000_000;
            let shown = at.wall.as_micros().saturating_add_signed(ahead);
            Timestamp::from_micros(shown).format("%Y%m%d_%H%M")
        }
        _ => "restored".to_owned(),
    };
    match number {
        0 => String::new(),
        1 => format!("_{time}"),
        _ => format!("_{time}_{number}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{Hlc, Lsn};

    #[test]
    fn names_end_with_the_time_that_is_restored() {
        let at = "2026-12-22T23:30:00Z".parse().expect("a time");
        let at = Position::Hlc(Hlc::at(at));
        assert_eq!(ending(at, 0, 0), "");
        assert_eq!(ending(at, 0, 1), "_20261222_2330");
        assert_eq!(ending(at, 3600, 2), "_20261223_0030_2");
        assert_eq!(ending(at, -5 * 3600, 1), "_20261222_1830");
        assert_eq!(ending(Lsn::at(7).into(), 3600, 1), "_restored");
    }
}
