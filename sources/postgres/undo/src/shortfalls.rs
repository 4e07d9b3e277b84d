//! The names by which a user accepts what an undo cannot do right.

use holdfast_types::Shortfall;
use std::fmt::Display;

/// What the user is told about the rows that an undo writes.
#[derive(Debug, Default)]
pub(crate) struct Remarks {
    pub(crate) notes: Vec<String>,
    pub(crate) shortfalls: Vec<Shortfall>,
}

/// The first part of a shortfall's name. The second part is a table, unless the variant says otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ShortfallKind {
    /// The collection lacks changes that the request may cover. It names the database.
    Changes,
    /// Rows were changed again, or break a constraint.
    Conflicts,
    /// Most of the damaged rows were deleted since.
    Deleted,
    /// The undo would take back a deploy that the user has not named. It names the transaction.
    Deploy,
    /// The contents of large objects would not fit their rows. Without such rows, it names the database.
    LargeObjects,
    /// It is not certain which rows belong to the customer.
    Links,
    /// The rows have missed a data migration. It names the transaction.
    Migration,
    /// The undo would remove what may be the last copy of a dropped table or column.
    OnlyCopy,
    /// Changes just outside the period would be undone too.
    Period,
    /// Some or all rows are not undone.
    Rows,
    /// A part of a migration stays. It names the object.
    Schema,
    /// A sequence may issue keys that are taken. It names the sequence.
    Sequence,
    /// The other rows have been converted or filled since.
    Unconverted,
    /// The rows come back without some of their values.
    Values,
}

impl ShortfallKind {
    pub(crate) fn name(self, object: impl Display) -> String {
        let kind = match self {
            Self::Changes => "changes",
            Self::Conflicts => "conflicts",
            Self::Deleted => "deleted",
            Self::Deploy => "deploy",
            Self::LargeObjects => "large-objects",
            Self::Links => "links",
            Self::Migration => "migration",
            Self::OnlyCopy => "only-copy",
            Self::Period => "period",
            Self::Rows => "rows",
            Self::Schema => "schema",
            Self::Sequence => "sequence",
            Self::Unconverted => "unconverted",
            Self::Values => "values",
        };
        format!("{kind}:{object}")
    }

    pub(crate) fn of(
        self,
        object: impl Display,
        what: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Shortfall {
        Shortfall::new(self.name(object), what, remedy)
    }
}
