//! Decides from plain facts about a table how far its logged changes can be believed.
//!
//! [`super::doubts`] gathers the facts from the stamps and from the log.

/// How far the log is believed for a table that DDL has touched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// No rule objects to the table's lines in the log.
    Whole,
    /// The table may have had no replica identity for a while. An update of a key then leaves the old row.
    HidesKeys,
    /// The lines under the table's name belong to the table, but their values may mean something else now.
    OnlyKeys,
    /// The table's lines may be missing, or may belong to another table.
    Nothing,
}

/// What has happened to a planned table during the window.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct TableEvents {
    /// Whether the log has all lines of the table, and no lines of another table under that name.
    pub(super) has_own_lines: bool,
    /// Whether the table had DDL, or lines with its name appeared in a schema that does not exist.
    pub(super) is_touched: bool,
    pub(super) is_truncated: bool,
    /// Whether the file, the columns, the key, the types or the name were written without an excuse.
    pub(super) is_unfit: bool,
    /// Whether the key and the types are the same, so that older values are still valid.
    pub(super) has_same_key_and_types: bool,
    /// Whether an update of a key may be in the log without the old key.
    pub(super) may_hide_keys: bool,
    /// Whether the table is large enough for its harmless DDL to be excused.
    pub(super) is_excused: bool,
    /// Whether DDL without an excuse may have changed the replica identity.
    pub(super) may_have_changed_identity: bool,
}

/// Whether the logged changes of a table are enough for the layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Continuation {
    Certain,
    /// The changes are enough if the chain's rows [add up](super::balances).
    IfBalanced,
    /// The table must be read from the server.
    Doubted(Trust),
}

pub(super) fn judge_continuation(table: TableEvents, has_parent: bool) -> Continuation {
    if !table.has_own_lines || table.is_unfit && !table.has_same_key_and_types {
        return Continuation::Doubted(Trust::Nothing);
    }
    if table.is_unfit {
        return Continuation::Doubted(Trust::OnlyKeys);
    }
    if table.is_excused && !table.is_truncated {
        if !(table.may_hide_keys && table.may_have_changed_identity) {
            return Continuation::Certain;
        }
        // Only an incremental can check the balance, because the page ranges of a full have none.
        if has_parent {
            return Continuation::IfBalanced;
        }
    }
    if table.may_hide_keys {
        Continuation::Doubted(Trust::HidesKeys)
    } else if table.is_touched || table.is_truncated {
        Continuation::Doubted(Trust::Whole)
    } else {
        Continuation::Certain
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Continuation::{Certain, Doubted, IfBalanced};

    #[test]
    fn any_ddl_puts_a_small_table_in_doubt() {
        let quiet = TableEvents {
            has_own_lines: true,
            ..TableEvents::default()
        };
        let touched = TableEvents {
            is_touched: true,
            ..quiet
        };
        let updated = TableEvents {
            may_hide_keys: true,
            ..touched
        };
        let new_key = TableEvents {
            is_unfit: true,
            ..updated
        };
        let new_column = TableEvents {
            has_same_key_and_types: true,
            ..new_key
        };
        let renamed = TableEvents {
            has_own_lines: false,
            ..new_column
        };
        for (table, expected) in [
            (quiet, Certain),
            (touched, Doubted(Trust::Whole)),
            (updated, Doubted(Trust::HidesKeys)),
            (new_key, Doubted(Trust::Nothing)),
            (new_column, Doubted(Trust::OnlyKeys)),
            (renamed, Doubted(Trust::Nothing)),
        ] {
            assert_eq!(judge_continuation(table, true), expected, "{table:?}");
        }
    }

    #[test]
    fn a_large_table_is_not_read_after_harmless_ddl() {
        let harmless = TableEvents {
            has_own_lines: true,
            is_touched: true,
            is_excused: true,
            may_hide_keys: true,
            ..TableEvents::default()
        };
        let granted = TableEvents {
            may_have_changed_identity: true,
            ..harmless
        };
        let never_updated = TableEvents {
            may_hide_keys: false,
            ..granted
        };
        let truncated = TableEvents {
            is_truncated: true,
            ..never_updated
        };
        for (table, has_parent, expected) in [
            (harmless, true, Certain),
            (never_updated, false, Certain),
            (granted, true, IfBalanced),
            (granted, false, Doubted(Trust::HidesKeys)),
            (truncated, true, Doubted(Trust::Whole)),
        ] {
            assert_eq!(judge_continuation(table, has_parent), expected, "{table:?}");
        }
    }
}
