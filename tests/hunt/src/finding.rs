//! Findings: what a play shows to be wrong.

use std::fmt;

use crate::group::Group;

/// The number of a message's words that make its symptom.
const SYMPTOM_WORDS: usize = 16;

/// The length at which a message is cut, in characters.
const MESSAGE_LENGTH: usize = 700;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FindingKind {
    /// A reader gave something else than the server had, and did not say so.
    Difference,
    /// A command failed, was refused or had a problem.
    Complaint,
    /// A statement of the application failed, or waited too long.
    Harm,
}

#[derive(Debug, Clone)]
pub(crate) struct Finding {
    pub(crate) kind: FindingKind,
    /// The group that it concerns, if that is known.
    pub(crate) group: Option<Group>,
    /// The message without names and numbers. Findings with one cause usually share it.
    pub(crate) symptom: String,
    pub(crate) message: String,
    /// The place of the step that showed it.
    pub(crate) step: usize,
}

impl Finding {
    pub(crate) fn new(kind: FindingKind, message: &str) -> Self {
        Self {
            kind,
            group: Group::named_in(message),
            symptom: find_symptom(message),
            message: message.replace(char::is_control, " "),
            step: 0,
        }
    }

    /// Whether Holdfast gave a wrong result without a word.
    pub(crate) fn is_silent(&self) -> bool {
        self.kind == FindingKind::Difference
    }

    /// Adds text that is no part of the symptom.
    pub(crate) fn with_detail(mut self, detail: &str) -> Self {
        self.group = self.group.or(Group::named_in(detail));
        self.message = format!(
            "{}: {}",
            self.message,
            detail.replace(char::is_control, " ")
        );
        self
    }

    pub(crate) fn from_complaints(messages: &[String]) -> Vec<Self> {
        messages
            .iter()
            .flat_map(|message| Self::from_complaint(message))
            .collect()
    }

    /// Returns a finding for each group that a message names. A message may list many objects.
    fn from_complaint(message: &str) -> Vec<Self> {
        let mut starts: Vec<(usize, Group)> = Group::find(message).collect();
        starts.dedup_by_key(|(_, group)| *group);
        let Some((first, _)) = starts.first() else {
            return vec![Self::new(FindingKind::Complaint, message)];
        };
        let ends = starts.iter().skip(1).map(|(offset, _)| *offset);
        let parts = starts.iter().zip(ends.chain([message.len()]));
        let head = &message[..*first];
        let texts = parts.map(|((start, _), end)| format!("{head}{}", &message[*start..end]));
        texts
            .map(|text| Self::new(FindingKind::Complaint, &text))
            .collect()
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.message.char_indices().nth(MESSAGE_LENGTH) {
            Some((end, _)) => write!(f, "{} …", &self.message[..end]),
            None => f.write_str(&self.message),
        }
    }
}

/// Keeps the first words of a message that consist of letters and are not quoted. It leaves out what
/// differs between readers: the job and its phase, the database, and the advice.
fn find_symptom(message: &str) -> String {
    let message = message
        .split_once(" on server ")
        .or_else(|| message.split_once(" on the server: "))
        .map_or(message, |(_, rest)| rest);
    let message = message
        .split_once("; to fix it")
        .map_or(message, |(cause, _)| cause);
    let unescaped = message.replace("\\\"", "");
    let unquoted: Vec<_> = unescaped.split('"').step_by(2).collect();
    let unquoted = unquoted.join("_");
    let words = unquoted.split_whitespace();
    let words = words.map(|word| word.trim_matches([',', ':', ';', '(', ')']));
    let is_plain = |word: &&str| {
        word.len() > 1
            && word
                .chars()
                .all(|character| character.is_alphabetic() || character == '\'')
    };
    let words = words.filter(|word| !["main", "database", "shop"].contains(word));
    words
        .filter(is_plain)
        .take(SYMPTOM_WORDS)
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_symptom_has_no_names_numbers_or_values() {
        let symptom = |message| Finding::new(FindingKind::Complaint, message).symptom;
        let first = symptom(r#"table g1_a.b lacks 3 rows: invalid input "x y" (22P02)"#);
        assert_eq!(first, "table lacks rows invalid input");
        assert_eq!(
            first,
            symptom(r#"table "g22_A b".c lacks 10 rows: invalid input "" (22P03)"#)
        );
    }

    #[test]
    fn a_list_of_objects_gives_a_finding_for_each_group() {
        let findings =
            Finding::from_complaint("unknown: g1_a.a (new), g1_a.b (old), g2_a.a (gone)");
        let messages: Vec<_> = findings
            .iter()
            .map(|finding| finding.message.as_str())
            .collect();
        assert_eq!(
            messages,
            [
                "unknown: g1_a.a (new), g1_a.b (old), ",
                "unknown: g2_a.a (gone)"
            ]
        );
        assert_eq!(findings[1].group, Some(Group(2)));
    }
}
