//! Plays and shrinks scripts from files.

use parking_lot::Mutex;
use std::path::Path;

use crate::Result;
use crate::coverage::Tally;
use crate::play::{Outcome, play};
use crate::program::Program;
use crate::record::Record;
use crate::rehearsal::rehearse;
use crate::script::{Reader, Script, Statement, Step};
use crate::shrink::shrink;

/// Rehearses and plays a record.
fn play_record(record: &Record, program: &Program) -> Result<(Script, Outcome)> {
    let script = rehearse(&record.script)?;
    // A seed's script may lose a few statements, whose rows go to partitions by the hash of an OID.
    let dropped = find_dropped(&record.script, &script);
    let mistake =
        dropped.map(|statement| format!("this fails without Holdfast too: {}", statement.sql));
    if let Some(mistake) = mistake.as_ref().filter(|_| record.symptom.is_none()) {
        return Err(mistake.clone().into());
    }
    let outcome = play(&script, program)?;
    if let Some(mistake) = mistake.filter(|_| outcome.findings.is_empty()) {
        return Err(mistake.into());
    }
    Ok((script, outcome))
}

/// Returns the first statement that a rehearsal has left out.
fn find_dropped<'a>(script: &'a Script, rehearsed: &Script) -> Option<&'a Statement> {
    let mut kept = rehearsed
        .statements()
        .filter(|statement| !statement.controls_transaction());
    let mut statements = script
        .statements()
        .filter(|statement| !statement.controls_transaction());
    statements.find(|statement| kept.next().is_none_or(|next| next.sql != statement.sql))
}

/// Plays a record, and returns what it shows.
fn check_record(record: &Record, program: &Program) -> Result<Vec<String>> {
    let (script, outcome) = play_record(record, program)?;
    let findings = outcome.findings.iter();
    let mut faults: Vec<_> = findings
        .map(|finding| {
            format!(
                "{}: {finding}\n  symptom: {}",
                script.steps[finding.step], finding.symptom
            )
        })
        .collect();
    if outcome.coverage.total(Tally::SkippedChecks) > 0 {
        faults.push("a check was left out, because its state was not known".to_owned());
    }
    let checks_rows =
        |step: &Step| matches!(step, Step::Check(reader, _) if *reader != Reader::Verify);
    let has_compared = outcome.coverage.total(Tally::Comparisons)
        + outcome.coverage.total(Tally::AcceptedRefusals)
        > 0;
    if faults.is_empty() && script.steps.iter().any(checks_rows) && !has_compared {
        faults.push("nothing was compared: use schemas whose names begin like g1_".to_owned());
    }
    Ok(faults)
}

/// Plays records, and prints a line for each. Returns whether none showed anything.
pub(crate) fn replay(records: &[Record], program: &Program, jobs: usize) -> Result<bool> {
    if records.is_empty() {
        return Err("there is no script: their names end in .hunt".into());
    }
    let pending = Mutex::new(records.iter());
    let failures = Mutex::new(0);
    crate::run_in_threads(jobs, || {
        loop {
            let Some(record) = pending.lock().next() else {
                return Ok(());
            };
            let faults = check_record(record, program);
            let faults =
                faults.unwrap_or_else(|error| vec![format!("it cannot be played: {error}")]);
            if faults.is_empty() {
                println!("ok {}", record.name());
            } else {
                println!(
                    "FAILED {}\n  {}",
                    record.path.display(),
                    faults.join("\n  ")
                );
                *failures.lock() += 1;
            }
        }
    })?;
    let failures = failures.into_inner();
    println!("{failures} of {} scripts failed", records.len());
    Ok(failures == 0)
}

/// Shrinks a record, and writes the result beside it as `NAME-shrunk`.
pub(crate) fn shrink_file(path: &Path, program: &Program) -> Result<()> {
    let record = Record::read(path)?;
    let (script, outcome) = play_record(&record, program)?;
    let is_meant = |symptom: &String| {
        record
            .symptom
            .as_ref()
            .is_none_or(|recorded| recorded == symptom)
    };
    let finding = outcome
        .findings
        .iter()
        .find(|finding| is_meant(&finding.symptom));
    let finding = finding.ok_or("the script does not show its finding")?;
    let shrunk = shrink(&script, finding, program)?;
    let (script, finding) = shrunk.ok_or("the finding did not show a second time")?;
    let name = format!("{}-shrunk", record.name());
    let record = Record::create(&path.with_file_name(""), &name, script, &finding)?;
    println!(
        "{}\n{}",
        record.path.display(),
        std::fs::read_to_string(&record.path)?
    );
    Ok(())
}
