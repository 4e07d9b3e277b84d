//! Fits a job's problems onto a screen: the most serious first, and one line for many with the same cause.

use holdfast_client::v1;
use holdfast_types::NoteKind;

/// Up to this many problems are shown one by one.
const SHOWN_SINGLY: usize = 12;

/// Returns the lines for a job's problems.
pub(super) fn summarize(job: &v1::Job) -> Vec<String> {
    let mut sorted: Vec<&String> = job.problems.iter().collect();
    sorted.sort_by_cached_key(|problem| job.find_note_kind(problem) != Some(NoteKind::Access));
    if sorted.len() <= SHOWN_SINGLY {
        return sorted.into_iter().cloned().collect();
    }
    let mut groups: Vec<(String, Vec<&String>)> = Vec::new();
    for problem in sorted {
        let cause = find_cause(problem);
        match groups.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, members)) => members.push(problem),
            None => groups.push((cause, vec![problem])),
        }
    }
    let hidden: usize = groups
        .iter()
        .skip(SHOWN_SINGLY)
        .map(|(_, members)| members.len())
        .sum();
    let mut lines = Vec::new();
    for (_, members) in groups.into_iter().take(SHOWN_SINGLY) {
        lines.push(match members.len() - 1 {
            0 => members[0].clone(),
            more => format!("{} (and {more} more with this cause)", members[0]),
        });
    }
    let others = if hidden > 0 {
        format!("and {hidden} others; ")
    } else {
        String::new()
    };
    lines.push(format!("{others}--json lists every problem"));
    lines
}

/// Returns what follows the object's name in a problem, without the remedy and without quoted names.
fn find_cause(problem: &str) -> String {
    let what = problem.split("; to fix it: ").next().unwrap_or(problem);
    let cause = [
        "is missing: ",
        "are missing, ",
        "is not in the backup: ",
        "NOT VALID: ",
    ]
    .iter()
    .find_map(|words| what.split_once(words));
    match cause {
        Some((_, cause)) => cause.split('"').step_by(2).collect(),
        None => what.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_problems_do_not_hide_the_one_that_matters() {
        let missing = |number| {
            format!(
                "database shop: index i{number} is missing: relation \"t{number}\" does not exist"
            )
        };
        let mut problems: Vec<String> = (0..84).map(missing).collect();
        let serious = "role app cannot log in".to_owned();
        problems.push(serious.clone());
        let lines = summarize(&v1::Job {
            problems,
            typed_notes: vec![v1::TypedNote::new(serious, &NoteKind::Access)],
            ..v1::Job::default()
        });
        assert_eq!(lines.len(), 3, "{lines:?}");
        assert!(lines[0].ends_with("cannot log in"));
        assert!(lines[1].ends_with("(and 83 more with this cause)"));
    }
}
