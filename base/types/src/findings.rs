//! Findings about damaged stored objects.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::error::Fault;

/// The number of damaged or missing objects, with descriptions of the first few. Ten examples
/// suffice to show that a backup is damaged, and the count shows how badly.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Findings {
    /// The total number of objects, including those without a description.
    pub objects: u64,
    /// Human-readable descriptions of the first few objects.
    pub named: Vec<String>,
}

impl Findings {
    /// The maximum number of objects that are described.
    pub const MOST_NAMED: usize = 10;
    /// The maximum length of a description in bytes. Longer ones are truncated, because jobs store
    /// them.
    const MAX_DESCRIPTION_BYTES: usize = 600;

    /// Returns whether there are no findings.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.objects == 0
    }

    /// Records one more object.
    pub fn add(&mut self, what: &str) {
        self.objects += 1;
        self.name(what);
    }

    /// Adds all findings from `other`.
    pub fn merge(&mut self, other: &Self) {
        self.objects = self.objects.saturating_add(other.objects);
        other.named.iter().for_each(|what| self.name(what));
    }

    fn name(&mut self, what: &str) {
        if self.named.len() < Self::MOST_NAMED {
            let kept = what.floor_char_boundary(Self::MAX_DESCRIPTION_BYTES.min(what.len()));
            (self.named).push(what.get(..kept).unwrap_or_default().to_owned());
        }
    }

    /// Converts the findings into an error, if there are any.
    #[must_use]
    pub fn fault(&self) -> Option<Fault> {
        (!self.is_empty()).then(|| {
            Fault::corrupted(self.to_string()).hint(
                "what stands on them cannot be restored: bring them back from a copy, or take a new full backup",
            )
        })
    }
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.objects {
            1 => f.write_str("1 damaged object: ")?,
            objects => write!(f, "{objects} damaged objects: ")?,
        }
        f.write_str(&self.named.join("; "))?;
        match self.objects.saturating_sub(self.named.len() as u64) {
            0 => Ok(()),
            more => write!(f, "; and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorCode;

    #[test]
    fn ten_are_named_and_all_are_counted() {
        let mut all = Findings::default();
        assert_eq!(all.fault(), None);
        for round in 0..4 {
            let mut some = Findings::default();
            (0..3).for_each(|number| some.add(&format!("object {round}{number} is missing")));
            all.merge(&some);
        }
        let text = all.to_string();
        assert!(text.starts_with("12 damaged objects: object 00 is missing; object 01"));
        assert!(text.ends_with("object 30 is missing; and 2 more"), "{text}");
        assert_eq!(
            all.fault().map(|fault| fault.code),
            Some(ErrorCode::Corrupted)
        );
    }

    #[test]
    fn a_description_is_bounded() {
        let mut one = Findings::default();
        one.add(&"ü".repeat(1000));
        assert_eq!(
            one.to_string(),
            format!("1 damaged object: {}", "ü".repeat(300))
        );
    }
}
