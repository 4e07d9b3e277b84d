//! Finds the alerts that have no fault, and the texts that blame the wrong party.

use std::collections::BTreeSet;
use std::time::Duration;

use super::event::Party;
use super::figures::{covers, list_unprotected_periods};
use super::journal::{Records, format_time};

/// How long after the return of protection an alert may still arrive.
const DELIVERY_TIME: Duration = Duration::from_secs(10);

/// The words that blame a party. The first one that a text has decides, because a text about the
/// store or a worker may also name the server whose commits are at risk.
const BLAMING_WORDS: [(&str, Party); 6] = [
    ("clock", Party::Clock),
    ("store", Party::Store),
    ("worker", Party::Cluster),
    ("coordinator", Party::Cluster),
    ("leader", Party::Cluster),
    ("server", Party::Server),
];

/// Describes each alert that is wrong, and the first wrong problem of `holdfast health`.
pub(super) fn find_false_alerts(records: &Records) -> Vec<String> {
    let mut findings = Vec::new();
    for alert in &records.alerts {
        let parties = list_parties_at_fault(records, alert.time.start);
        if let Err(reason) = check_alert(&alert.summary, &parties) {
            let time = format_time(alert.time.start);
            findings.push(format!("at {time}, an alert {reason}: {}", alert.summary));
        }
    }
    findings.extend(find_wrong_problem(records));
    findings
}

/// Only answers of unprotected periods count. On a slow machine, any party can cause a short lag.
fn find_wrong_problem(records: &Records) -> Option<String> {
    let periods = list_unprotected_periods(records);
    for answer in &records.answers {
        if !periods.iter().any(|period| covers(period, &answer.time)) {
            continue;
        }
        let parties = list_parties_at_fault(records, answer.time.end);
        for problem in &answer.problems {
            if let Err(reason) = check_blame(&problem.text, &parties) {
                let time = format_time(answer.time.end);
                return Some(format!("at {time}, health {reason}: {}", problem.text));
            }
        }
    }
    None
}

/// A fault that has just ended counts only if no other has begun, or it would excuse that one's alerts.
fn list_parties_at_fault(records: &Records, time: Duration) -> BTreeSet<Party> {
    let list = |margin: Duration| -> BTreeSet<Party> {
        let faults = records.faults.iter().filter(|fault| {
            fault.time.start <= time && time <= fault.time.end.saturating_add(margin)
        });
        faults.map(|fault| fault.party).collect()
    };
    let parties = list(Duration::ZERO);
    if parties.is_empty() {
        list(DELIVERY_TIME)
    } else {
        parties
    }
}

fn check_alert(summary: &str, parties: &BTreeSet<Party>) -> Result<(), String> {
    if parties.is_empty() {
        return Err("has no fault".to_owned());
    }
    check_blame(summary, parties)?;
    // Holdfast can always know these two causes.
    let is_known = |party: &Party| matches!(party, Party::Store | Party::Clock);
    let is_named = find_blamed_party(summary).is_some_and(|party| parties.contains(&party));
    if parties.iter().all(is_known) && !is_named {
        return Err(format!("does not name {parties:?}"));
    }
    Ok(())
}

/// The cluster may always be blamed, because a slow machine really delays its processes.
fn check_blame(text: &str, parties: &BTreeSet<Party>) -> Result<(), String> {
    match find_blamed_party(text) {
        Some(party) if party != Party::Cluster && !parties.contains(&party) => {
            Err(format!("blames {party:?} instead of {parties:?}"))
        }
        _ => Ok(()),
    }
}

/// Reads a text as the person on call would. A clause after `, so` is an effect, and blames nobody.
fn find_blamed_party(text: &str) -> Option<Party> {
    let mut words = Vec::new();
    for sentence in text.split("; ") {
        let (cause, _effect) = sentence.split_once(", so ").unwrap_or((sentence, ""));
        words.extend(cause.split(|letter: char| !letter.is_alphabetic()));
    }
    let mut rows = BLAMING_WORDS.into_iter();
    let (_, party) = rows.find(|(word, _)| words.contains(word))?;
    Some(party)
}

#[test]
fn an_alert_needs_a_fault_and_blames_no_other_party() {
    let store = BTreeSet::from([Party::Store]);
    let server = BTreeSet::from([Party::Server]);
    assert!(check_alert("the store does not answer", &store).is_ok());
    assert!(check_alert("the store does not answer", &server).is_err());
    assert!(check_alert("the store does not answer", &BTreeSet::new()).is_err());
    assert!(check_alert("the server does not answer", &store).is_err());
    assert!(check_alert("no restore has the last minute", &store).is_err());
    assert!(check_alert("no restore has the last minute", &server).is_ok());
}
