//! What the application would notice after a move.

use holdfast_postgres_restore::role_check::RoleProblem;
use holdfast_types::Shortfall;
use serde::{Deserialize, Serialize};

/// Describes what a role can do less or more on the new server.
pub(super) fn describe_role_problem(problem: RoleProblem) -> Shortfall {
    let names = problem.roles.iter().map(|role| format!("rights:{role}"));
    Shortfall {
        names: names.collect(),
        what: problem.what,
        remedy: format!("on the new server, {}", problem.remedy),
    }
}

/// The result of comparing the old database with the new one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// What would break the application. Each stops a cutover unless the user accepts it.
    pub differences: Vec<Shortfall>,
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
