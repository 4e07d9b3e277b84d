//! Forbids two habits that make a reader look elsewhere for the meaning of a line.

use super::Finding;
use crate::Result;
use crate::tree::Tree;

/// Each forbidden text, and what to write instead. Each text is split in two, so that this file does not match itself.
const HABITS: [(&str, &str); 3] = [
    (concat!("|", "it|"), "name the closure's argument"),
    (concat!("|", "it:"), "name the closure's argument"),
    (concat!("::", "from_iter("), "use `.collect()`"),
];

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    let mut findings = Vec::new();
    for file in tree.files.iter().filter(|file| file.is_rust()) {
        for (number, line) in (1..).zip(file.text.lines()) {
            for (habit, remedy) in HABITS {
                if line.contains(habit) {
                    findings.push(Finding::line(
                        &file.path,
                        number,
                        format!("`{habit}`: {remedy}"),
                    ));
                }
            }
        }
    }
    Ok(findings)
}
