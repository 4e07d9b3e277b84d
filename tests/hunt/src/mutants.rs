//! Tests the hunt itself. Each mutant removes one rule from the PostgreSQL source, so some seed or
//! script must have a finding that it does not have without the mutant.

use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::path::Path;

use crate::Result;
use crate::finding::Finding;
use crate::generate::{Limits, generate};
use crate::group::Group;
use crate::play::play;
use crate::program::Program;
use crate::record::{CLOSED, EXTENSION, Record};
use crate::rehearsal::rehearse;
use crate::script::{Reader, Script, Step};
use crate::shrink::keep_check;

/// The names of the fail points. `docs/internals/HUNT.md` says what each removes.
pub(crate) const MUTANTS: [&str; 12] = [
    "trusts-names",
    "trusts-open-transactions",
    "trusts-identities",
    "drops-deletions",
    "alters-updates",
    "trusts-new-files",
    "ignores-labels",
    "ignores-columns",
    "forgets-added-values",
    "keeps-removed-rows",
    "scan-skips-new-rows",
    "undo-sets-one-column",
];

/// The mutants that need a course of events which few seeds have, each with a closed script that has it.
const SCRIPTED: [(&str, &str); 4] = [
    (
        "trusts-open-transactions",
        "open-transaction-across-a-backup-and-swapped-labels",
    ),
    ("trusts-identities", "key-update-without-an-identity"),
    ("trusts-new-files", "rules-of-incrementals"),
    ("scan-skips-new-rows", "points-of-scanned-tables"),
];

/// The number of seeds within which each mutant must be caught.
const SEEDS: u64 = 60;

/// A mutant, with a script that has a finding only with it.
struct Catch {
    mutant: &'static str,
    script: Script,
    finding: Finding,
}

/// Returns whether all mutants were caught. Each script that catches one is written to `directory`.
pub(crate) fn catch_all(
    program: &Program,
    limits: Limits,
    jobs: usize,
    directory: &Path,
) -> Result<bool> {
    program.mutate(&MUTANTS).check_mutants()?;
    let seeds = Mutex::new(1..=SEEDS);
    let mut are_scripted_caught = true;
    for (mutant, name) in SCRIPTED {
        are_scripted_caught &= catch_by_script(program, mutant, name)?;
    }
    let mut unscripted = MUTANTS.to_vec();
    unscripted.retain(|mutant| SCRIPTED.iter().all(|(scripted, _)| scripted != mutant));
    let free = Mutex::new(unscripted);
    crate::run_in_threads(jobs, || {
        loop {
            let mutants = free.lock().clone();
            let Some(seed) = seeds.lock().next().filter(|_| !mutants.is_empty()) else {
                return Ok(());
            };
            let (script, _) = generate(seed, limits)?;
            for catch in catch_with(&script, program, &mutants)? {
                println!("mutant {}: caught by seed {seed}", catch.mutant);
                free.lock().retain(|mutant| *mutant != catch.mutant);
                Record::create(directory, catch.mutant, catch.script, &catch.finding)?;
            }
        }
    })?;
    let free = free.into_inner();
    for mutant in &free {
        println!("mutant {mutant}: not caught in {SEEDS} seeds");
    }
    Ok(are_scripted_caught && free.is_empty())
}

/// Returns whether a closed script has a finding with a mutant, and none without it.
fn catch_by_script(program: &Program, mutant: &'static str, name: &str) -> Result<bool> {
    let path = Path::new(CLOSED).join(name).with_extension(EXTENSION);
    let script = rehearse(&Record::read(&path)?.script)?;
    let is_caught = !play(&script, &program.mutate(&[mutant]))?
        .findings
        .is_empty()
        && play(&script, program)?.findings.is_empty();
    let verdict = if is_caught { "caught" } else { "not caught" };
    println!("mutant {mutant}: {verdict} by {name}");
    Ok(is_caught)
}

/// Plays a script once with all `mutants`. Only the groups that have a finding are played again.
fn catch_with(script: &Script, program: &Program, mutants: &[&'static str]) -> Result<Vec<Catch>> {
    let script = keep_checks(script, |_, reader| {
        matches!(reader, Reader::Restore | Reader::Undo)
    });
    let findings = play(&script, &program.mutate(mutants))?.findings;
    if findings.is_empty() {
        return Ok(Vec::new());
    }
    let suspects = keep_suspects(&script, &findings)?;
    let unsound = list_groups(&play(&suspects, program)?.findings);
    let sound = &suspects.groups() - &unsound;
    if sound.is_empty() {
        return Ok(Vec::new());
    }
    find_culprits(&rehearse(&suspects.keep_groups(&sound))?, program, mutants)
}

/// Halves `mutants` down to those that give a finding by themselves. The script has none without.
fn find_culprits(
    script: &Script,
    program: &Program,
    mutants: &[&'static str],
) -> Result<Vec<Catch>> {
    let findings = play(script, &program.mutate(mutants))?.findings;
    let Some(finding) = findings.iter().find(|finding| finding.group.is_some()) else {
        return Ok(Vec::new());
    };
    if let [mutant] = mutants {
        return Ok(vec![Catch {
            mutant,
            script: keep_check(script, finding),
            finding: finding.clone(),
        }]);
    }
    let suspects = keep_suspects(script, &findings)?;
    let (first, second) = mutants.split_at(mutants.len() / 2);
    let mut catches = find_culprits(&suspects, program, first)?;
    catches.extend(find_culprits(&suspects, program, second)?);
    Ok(catches)
}

fn list_groups(findings: &[Finding]) -> BTreeSet<Group> {
    findings
        .iter()
        .filter_map(|finding| finding.group)
        .collect()
}

/// Returns a script with only the groups and the checks that had findings.
fn keep_suspects(script: &Script, findings: &[Finding]) -> Result<Script> {
    let script = keep_checks(script, |place, _| {
        findings.iter().any(|finding| finding.step == place)
    });
    rehearse(&script.keep_groups(&list_groups(findings)))
}

fn keep_checks(script: &Script, is_kept: impl Fn(usize, Reader) -> bool) -> Script {
    let steps = script.steps.iter().enumerate();
    let kept = steps.filter(|(place, step)| match step {
        Step::Check(reader, _) => is_kept(*place, *reader),
        _ => true,
    });
    script.with_steps(kept.map(|(_, step)| step.clone()))
}
