//! Tests the hunt itself. Each mutant removes one rule from the PostgreSQL source, so some seed must
//! have a finding that it does not have without the mutant.

use parking_lot::Mutex;
use std::path::Path;

use crate::Result;
use crate::generate::{Limits, generate};
use crate::play::play;
use crate::program::Program;
use crate::record::Record;
use crate::rehearsal::rehearse;
use crate::script::Script;
use crate::shrink::keep_check;

/// The names of the fail points. `docs/internals/HUNT.md` says what each removes.
pub(crate) const MUTANTS: [&str; 8] = [
    "trusts-names",
    "trusts-new-files",
    "ignores-labels",
    "ignores-columns",
    "forgets-added-values",
    "keeps-removed-rows",
    "scan-skips-new-rows",
    "undo-sets-one-column",
];

/// The number of seeds within which each mutant must be caught.
const SEEDS: u64 = 60;

/// Returns whether all mutants were caught. Each script that catches one is written to `directory`.
pub(crate) fn catch_all(
    program: &Program,
    limits: Limits,
    jobs: usize,
    directory: &Path,
) -> Result<bool> {
    let seeds = Mutex::new(1..=SEEDS);
    let free = Mutex::new(MUTANTS.to_vec());
    crate::run_in_threads(jobs, || {
        loop {
            let Some(seed) = seeds.lock().next().filter(|_| !free.lock().is_empty()) else {
                return Ok(());
            };
            let (script, _) = generate(seed, limits)?;
            let groups = play(&script, program)?
                .findings
                .into_iter()
                .filter_map(|it| it.group);
            let sound = &script.groups() - &groups.collect();
            let script = rehearse(&script.keep_groups(&sound))?;
            for mutant in MUTANTS {
                if free.lock().contains(&mutant) && catch(mutant, &script, program, directory)? {
                    println!("mutant {mutant}: caught by seed {seed}");
                    free.lock().retain(|it| *it != mutant);
                }
            }
        }
    })?;
    let free = free.into_inner();
    for mutant in &free {
        println!("mutant {mutant}: not caught in {SEEDS} seeds");
    }
    Ok(free.is_empty())
}

/// Whether a group of a script has a finding with the mutant, and none without it.
fn catch(
    mutant: &'static str,
    script: &Script,
    program: &Program,
    directory: &Path,
) -> Result<bool> {
    let mutated = Program {
        mutant: Some(mutant),
        ..program.clone()
    };
    mutated.check_mutant()?;
    for finding in play(script, &mutated)?.findings {
        let Some(group) = finding.group else {
            continue;
        };
        let own = rehearse(&keep_check(script, &finding).keep_groups(&[group].into()))?;
        if !play(&own, &mutated)?.findings.is_empty() && play(&own, program)?.findings.is_empty() {
            Record::create(directory, mutant, own, &finding)?;
            return Ok(true);
        }
    }
    Ok(false)
}
