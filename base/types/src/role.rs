//! Roles and their scopes.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::error::Fault;
use crate::ids::SourceName;

/// A set of rights. The ledger stores the variant's position, so add new ones at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Sees jobs, schedules and metrics.
    Viewer,
    /// Backs up, and controls backups and schedules.
    Operator,
    /// Restores and reads backups.
    Restorer,
    /// May do everything.
    Admin,
    /// Restores, and undoes changes in live databases.
    Undoer,
    /// Restores, and promotes standbys.
    Promoter,
}

impl Role {
    /// Every role.
    pub const ALL: [Self; 6] = [
        Self::Viewer,
        Self::Operator,
        Self::Restorer,
        Self::Undoer,
        Self::Promoter,
        Self::Admin,
    ];

    /// The name that users type.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Restorer => "restorer",
            Self::Admin => "admin",
            Self::Undoer => "undoer",
            Self::Promoter => "promoter",
        }
    }

    /// Whether this role has all rights of the other.
    #[must_use]
    pub fn includes(self, other: Self) -> bool {
        self == other
            || self == Self::Admin
            || other == Self::Viewer
            || matches!(
                (self, other),
                (Self::Undoer | Self::Promoter, Self::Restorer)
            )
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = Fault;

    fn from_str(text: &str) -> Result<Self, Fault> {
        let mut roles = Self::ALL.into_iter();
        let found = roles.find(|role| role.as_str().eq_ignore_ascii_case(text));
        found.ok_or_else(|| {
            let shown: String = text.chars().take(63).collect();
            let message = format!("there is no role \"{}\"", shown.escape_debug());
            Fault::invalid(message)
                .hint("use viewer, operator, restorer, undoer, promoter or admin")
        })
    }
}

/// A role on the cluster or on one source.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RoleGrant {
    /// The role.
    pub role: Role,
    /// `None`: the whole cluster.
    pub source: Option<SourceName>,
}

impl RoleGrant {
    /// Reads a role and a source. An empty source means the whole cluster.
    ///
    /// # Errors
    /// `InvalidArgument` for an unknown role or an illegal name.
    pub fn parse(role: &str, source: &str) -> Result<Self, Fault> {
        Ok(Self {
            role: role.parse()?,
            source: (!source.is_empty()).then(|| source.parse()).transpose()?,
        })
    }
}

impl fmt::Display for RoleGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.source {
            Some(source) => write!(f, "{} on source {source}", self.role),
            None => write!(f, "{} on the cluster", self.role),
        }
    }
}
