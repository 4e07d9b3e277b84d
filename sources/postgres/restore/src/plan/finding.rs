//! The planned outcome for each object of a restore, and any obstacles. A dry run shows this list,
//! and a restore follows it.

use holdfast_source::{Notes, ShortfallKind};
use holdfast_types::{ErrorCode, Fault};
use std::collections::BTreeMap;

/// The hint for a role that does not exist.
pub(crate) const MISSING_ROLE: &str =
    "create the role, restore the database as a role with CREATEROLE, or use skip_missing_roles";

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PlanLevel {
    /// The object is restored unchanged.
    Restored,
    /// No job note is needed, because the user expects it or it is noted when it happens. For
    /// example, an existing object is reused.
    Remark,
    /// The object is restored with a difference, or skipped because of an option. The job gets a
    /// note.
    Changed,
    /// The object is restored, but is not what the user asked for. That is a shortfall.
    Flawed,
    /// The object is left out. The job records a problem, unless that is a shortfall.
    Missing,
    /// The server will reject the object. The job records a problem when it does.
    Refused,
    /// The whole restore is impossible.
    Blocks,
}

/// An object and its planned outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// The object's kind and name.
    pub object: String,
    /// The severity.
    pub level: PlanLevel,
    /// The difference or the reason. If the server rejects something, this is its message.
    pub what: String,
    /// The statement, option or step that fixes it.
    pub help: Option<String>,
    /// Set if rows are missing or wrong. The restore then needs the user's consent.
    pub shortfall: Option<ShortfallKind>,
}

impl Finding {
    fn new(object: impl Into<String>, level: PlanLevel, what: impl Into<String>) -> Self {
        Self {
            object: object.into(),
            level,
            what: what.into(),
            help: None,
            shortfall: None,
        }
    }

    /// Creates a finding for an object that is restored unchanged.
    pub(crate) fn restored(object: impl Into<String>) -> Self {
        Self::new(object, PlanLevel::Restored, "is restored unchanged")
    }

    /// Creates a finding that needs no job note.
    pub(crate) fn remark(object: impl Into<String>, what: impl Into<String>) -> Self {
        Self::new(object, PlanLevel::Remark, what)
    }

    /// Creates a finding for an object that is restored with a difference, or skipped because of an
    /// option.
    pub fn changed(object: impl Into<String>, how: impl Into<String>) -> Self {
        Self::new(object, PlanLevel::Changed, how)
    }

    /// Creates a finding for an object that is left out.
    pub fn missing(object: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(object, PlanLevel::Missing, why)
    }

    /// Creates a finding for an object whose rows are not what the user asked for.
    pub(crate) fn flawed(
        kind: ShortfallKind,
        object: impl Into<String>,
        how: impl Into<String>,
    ) -> Self {
        Self::new(object, PlanLevel::Flawed, how).with_shortfall(kind)
    }

    /// Creates a finding for an object that the server will reject.
    pub fn refused(object: impl Into<String>, why: impl Into<String>) -> Self {
        Self::new(object, PlanLevel::Refused, why)
    }

    /// Creates a finding that blocks the whole restore.
    pub(crate) fn blocks(
        object: impl Into<String>,
        why: impl Into<String>,
        help: impl Into<String>,
    ) -> Self {
        Self::new(object, PlanLevel::Blocks, why).help(help)
    }

    /// Converts an error to a blocking finding.
    ///
    /// # Errors
    /// `fault` itself if it is not about the restore's feasibility, such as a lost connection.
    pub(crate) fn of_fault(object: impl Into<String>, fault: Fault) -> Result<Self, Fault> {
        let is_finding = matches!(
            fault.code,
            ErrorCode::InvalidArgument
                | ErrorCode::NotFound
                | ErrorCode::AlreadyExists
                | ErrorCode::FailedPrecondition
                | ErrorCode::NotCovered
                | ErrorCode::Unsupported
        );
        if !is_finding {
            return Err(fault);
        }
        Ok(Self {
            help: fault.hint,
            ..Self::new(object, PlanLevel::Blocks, fault.message)
        })
    }

    /// Adds a remedy.
    #[must_use]
    pub(crate) fn help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }

    /// Makes the finding a shortfall.
    #[must_use]
    pub(crate) fn with_shortfall(mut self, kind: ShortfallKind) -> Self {
        self.shortfall = Some(kind);
        self
    }

    /// Records the finding in a job's notes, which call the object `name`.
    ///
    /// # Errors
    /// The finding itself if it blocks the job, or if it is a problem of a strict job.
    pub fn record(&self, name: &str, notes: &Notes) -> Result<(), Fault> {
        let help = self.help.as_deref();
        let text = match self.level {
            PlanLevel::Missing | PlanLevel::Refused => format!("{name} is missing: {}", self.what),
            _ => format!("{name}: {}", self.what),
        };
        match (self.level, &self.shortfall) {
            (PlanLevel::Restored | PlanLevel::Remark, _) => Ok(()),
            (PlanLevel::Changed, _) => {
                notes.add(text);
                Ok(())
            }
            (PlanLevel::Blocks, _) => Err(Fault {
                hint: self.help.clone(),
                ..Fault::precondition(text)
            }),
            (_, Some(kind)) => notes.shortfall(kind.describe(text, help)),
            (_, None) => notes.problem(text, help),
        }
    }
}

/// Joins names into a comma-separated list.
pub(crate) fn join_names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let names = names.into_iter();
    let names = names.map(|name| name.escape_debug().to_string());
    names.collect::<Vec<_>>().join(", ")
}

/// Merges `others` into `findings`, replacing findings about the same object. An omission outranks
/// a difference, and a blocking finding outranks everything.
pub(crate) fn merge_findings(
    findings: &mut Vec<Finding>,
    others: impl IntoIterator<Item = Finding>,
) {
    let stands = |finding: &Finding, other: &Finding| match finding.level {
        PlanLevel::Restored | PlanLevel::Changed => false,
        PlanLevel::Remark | PlanLevel::Flawed | PlanLevel::Missing | PlanLevel::Refused => {
            other.level != PlanLevel::Blocks
        }
        PlanLevel::Blocks => true,
    };
    let mut others = others.into_iter().peekable();
    if others.peek().is_none() {
        return;
    }
    let places = findings.iter().enumerate();
    let places: BTreeMap<String, usize> = places
        .map(|(place, finding)| (finding.object.clone(), place))
        .collect();
    for other in others {
        let place = places.get(&other.object).copied();
        match place.and_then(|place| findings.get_mut(place)) {
            // No other finding hides a shortfall.
            Some(_) if other.shortfall.is_some() => findings.push(other),
            Some(finding) if stands(finding, &other) => {}
            Some(finding) => *finding = other,
            None => findings.push(other),
        }
    }
}

/// The length after which a list goes on in another note, in bytes.
const LIST_BYTES: usize = 380;

/// Makes as many notes as a list needs.
pub(crate) fn list_in_notes(object: &str, items: impl Iterator<Item = String>) -> Vec<Finding> {
    let mut notes: Vec<Finding> = Vec::new();
    for item in items {
        match notes.last_mut().filter(|note| note.what.len() < LIST_BYTES) {
            Some(note) => note.what += &format!(", {item}"),
            None => notes.push(Finding::changed(object, item)),
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_hides_nothing_that_matters_more() {
        let changed = |object: &str| Finding::changed(object, "its owner does not exist");
        let blocks = |object: &str| Finding::blocks(object, "why", "help");
        let used = Finding::remark("used", "is there");
        let refused = Finding::refused("r", "no");
        let mut findings = vec![
            Finding::restored("a"),
            blocks("b"),
            used.clone(),
            refused.clone(),
        ];
        merge_findings(&mut findings, ["a", "b", "used", "r", "new"].map(changed));
        let expected = [changed("a"), blocks("b"), used, refused, changed("new")];
        assert_eq!(findings, expected);
        merge_findings(&mut findings, ["a", "r"].map(blocks));
        let levels: Vec<PlanLevel> = findings.iter().map(|finding| finding.level).collect();
        let stops = PlanLevel::Blocks;
        let differs = PlanLevel::Changed;
        assert_eq!(levels, [stops, stops, PlanLevel::Remark, stops, differs]);
    }
}
