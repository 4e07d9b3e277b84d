//! What the application would notice after a move.

use holdfast_postgres_restore::role_check::RoleProblem;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Something that would break the application. It stops a cutover unless the user accepts it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Difference {
    /// What the user types to accept it, such as `password:app`. One cause may concern several roles.
    pub names: BTreeSet<String>,
    pub what: String,
    /// The way to remove the difference. The text may be empty.
    pub remedy: String,
}

impl Difference {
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

    /// Describes a definition or some rows that the new database will lack.
    pub fn of_object(what: impl Into<String>) -> Self {
        Self::new("objects", what, "")
    }

    /// Returns whether the user has typed all its names.
    pub fn is_accepted(&self, accepted: &[String]) -> bool {
        self.names.iter().all(|name| accepted.contains(name))
    }
}

impl From<RoleProblem> for Difference {
    fn from(problem: RoleProblem) -> Self {
        Self {
            names: problem
                .roles
                .iter()
                .map(|role| format!("rights:{role}"))
                .collect(),
            what: problem.what,
            remedy: format!("on the new server, {}", problem.remedy),
        }
    }
}

/// The result of comparing the old database with the new one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    pub differences: Vec<Difference>,
    /// What the user should know, and what stops nothing.
    pub remarks: Vec<String>,
}

impl Findings {
    /// Adds the findings that are new. Findings about roles repeat, because the databases of a server share the
    /// roles.
    pub fn merge(&mut self, other: Self) {
        for difference in other.differences {
            if !self.differences.contains(&difference) {
                self.differences.push(difference);
            }
        }
        for remark in other.remarks {
            if !self.remarks.contains(&remark) {
                self.remarks.push(remark);
            }
        }
    }
}
