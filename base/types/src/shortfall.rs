//! What a command knows that it cannot do right. Each shortfall stops the command before it writes, unless the
//! user has accepted that shortfall by name.

use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

use crate::fault_kind::{MAX_SHORTFALL_NAME_BYTES, MAX_SHORTFALL_NAMES};
use crate::{Fault, FaultKind, count_of, printable};

/// The most shortfalls that a refusal describes. Its hint has the names of all.
const MAX_DESCRIBED: usize = 5;

/// Something that a result would lack or have wrong, such as the rows of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shortfall {
    /// What the user types to accept it, such as `last-commits` or `password:app`. One cause may concern several roles.
    pub names: BTreeSet<String>,
    /// The cause, for display.
    pub what: String,
    /// The way to remove the cause. The text may be empty.
    pub remedy: String,
}

impl Shortfall {
    /// The name that accepts a collection without the last commits of a server.
    pub const LAST_COMMITS: &str = "last-commits";
    /// The name that accepts an older state than the requested one.
    pub const OLDER_STATE: &str = "older-state";
    /// The name that accepts the newest state of a database that was emptied or replaced.
    pub const EMPTIED: &str = "emptied";

    /// The name that accepts a shorter retention, which removes backups at once.
    pub const REMOVED_BACKUPS: &str = "removed-backups";

    /// Creates a shortfall with one name.
    pub fn new(
        name: impl Into<String>,
        what: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            names: BTreeSet::from([name.into()]),
            what: what.into(),
            remedy: remedy.into(),
        }
    }

    /// Describes a definition or some rows that a new database will lack.
    pub fn of_object(what: impl Into<String>) -> Self {
        Self::new("objects", what, "")
    }

    /// Returns whether the user has typed all its names.
    #[must_use]
    pub fn is_accepted(&self, accepted: &[String]) -> bool {
        self.names.iter().all(|name| accepted.contains(name))
    }
}

/// Refuses a command unless the user has accepted each of its shortfalls.
///
/// # Errors
/// `FailedPrecondition` of the kind [`FaultKind::Shortfalls`]. The message has the causes, and the hint has the first
/// remedy and the options that go on.
pub fn check_shortfalls(shortfalls: &[Shortfall], accepted: &[String]) -> Result<(), Fault> {
    let stopping: Vec<&Shortfall> = shortfalls
        .iter()
        .filter(|shortfall| !shortfall.is_accepted(accepted))
        .collect();
    if stopping.is_empty() {
        return Ok(());
    }
    let (described, others) = stopping.split_at(stopping.len().min(MAX_DESCRIBED));
    let mut causes: Vec<String> = described
        .iter()
        .map(|shortfall| printable(&shortfall.what))
        .collect();
    if !others.is_empty() {
        causes.push(format!("and {}", count_of(others.len(), "other cause")));
    }
    let names: BTreeSet<&String> = stopping
        .iter()
        .flat_map(|shortfall| &shortfall.names)
        .filter(|name| !accepted.contains(name))
        .collect();
    let remedy = described
        .iter()
        .find(|shortfall| !shortfall.remedy.is_empty())
        .map_or_else(
            || "mend that".to_owned(),
            |first| printable(first.remedy.trim_end_matches(';')),
        );
    let names = names.into_iter().cloned().collect();
    let kind = FaultKind::Shortfalls { names }.bounded();
    let hint = format!("{remedy}{}", describe_options(&kind));
    Err(Fault::precondition(causes.join("; "))
        .hint(hint)
        .with_kind(kind))
}

impl Fault {
    /// For a refusal because of shortfalls, returns its hint without the options of the command line, and the
    /// names that accept them. Other front ends offer those names in their own way.
    #[must_use]
    pub fn split_shortfalls(&self) -> Option<(&str, &[String])> {
        let kind @ FaultKind::Shortfalls { names } = self.kind.as_deref()? else {
            return None;
        };
        let hint = self.hint.as_deref().unwrap_or_default();
        Some((
            hint.strip_suffix(&describe_options(kind)).unwrap_or(hint),
            names,
        ))
    }
}

/// Words the end of a refusal's hint.
fn describe_options(kind: &FaultKind) -> String {
    let FaultKind::Shortfalls { names } = kind else {
        return String::new();
    };
    let options = names
        .iter()
        .map(|name| format!(" --accept {}", quote_word(&printable(name))));
    format!(
        "; or go on in spite of it with{}",
        options.collect::<String>()
    )
}

/// Quotes a word for a shell, unless it is plain.
fn quote_word(word: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || ":_-.".contains(letter);
    if word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

/// Checks the names of the shortfalls that a user accepts.
pub(crate) fn check_names(names: &[String]) -> Result<(), Fault> {
    let is_too_long = |name: &String| name.len() > MAX_SHORTFALL_NAME_BYTES;
    if names.len() > MAX_SHORTFALL_NAMES || names.iter().any(is_too_long) {
        let message = format!(
            "the limit is {MAX_SHORTFALL_NAMES} names of {MAX_SHORTFALL_NAME_BYTES} bytes each"
        );
        return Err(Fault::invalid(message).hint("give only the names that the refusal has"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortfall_stops_a_command_until_all_its_names_are_accepted() {
        let mut shared = Shortfall::new("rights:app", "app and o'neil cannot read", "");
        shared.names.insert("rights:o'neil".to_owned());
        let shortfalls = [shared, Shortfall::new("zone", "the zone differs", "set it")];
        let check = |names: &[&str]| {
            let accepted: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            check_shortfalls(&shortfalls, &accepted)
        };
        let fault = check(&["rights:app"]).expect_err("a refusal");
        assert_eq!(
            fault.to_string(),
            r"app and o'neil cannot read; the zone differs (set it; or go on in spite of it with --accept 'rights:o'\''neil' --accept zone)"
        );
        let names = vec!["rights:o'neil".to_owned(), "zone".to_owned()];
        assert_eq!(fault.split_shortfalls(), Some(("set it", names.as_slice())));
        assert_eq!(check(&["rights:app", "rights:o'neil", "zone"]), Ok(()));
    }
}
