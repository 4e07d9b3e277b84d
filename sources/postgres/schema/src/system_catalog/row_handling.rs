//! Decides how to back up a relation's rows, based on its catalog entries.

use holdfast_postgres_server::layout::{Column, DefinitionReason, Handling, WholeReason};

/// The properties that determine a relation's handling.
pub(super) struct Traits<'a> {
    /// `pg_class.relkind`.
    pub(super) kind: u8,
    /// `pg_class.relpersistence`.
    pub(super) persistence: u8,
    /// `pg_class.relreplident`.
    pub(super) identity: u8,
    /// Whether the relation uses the built-in heap storage.
    pub(super) is_heap: bool,
    /// `Some` if the relation belongs to an extension, with `true` for a configuration table.
    pub(super) extension: Option<bool>,
    /// The index of the replica identity, or else the primary key: whether it is checked immediately,
    /// and its column numbers.
    pub(super) key: Option<(bool, &'a [i16])>,
    /// The stored columns.
    pub(super) columns: &'a [Column],
    /// Whether some columns have a different format in the change log than in a copy.
    pub(super) copy_only: bool,
    /// Whether any column is generated.
    pub(super) has_generated: bool,
    /// Whether the role may read the relation's changes. To publish them, it must be the owner.
    pub(super) may_follow: bool,
    /// Whether the server is a standby.
    pub(super) in_recovery: bool,
}

/// Returns the relation's handling and the indexes of its key columns, which are empty unless it is
/// keyed.
pub(super) fn classify(traits: &Traits<'_>) -> (Handling, Vec<usize>) {
    let whole = |reason| (Handling::Whole(reason), Vec::new());
    let definition = |reason| (Handling::Definition(reason), Vec::new());
    match traits.kind {
        b'p' => return definition(DefinitionReason::Partitioned),
        b'f' => return definition(DefinitionReason::Foreign),
        b'm' => return definition(DefinitionReason::MaterializedView),
        _ => {}
    }
    if traits.persistence == b'u' && traits.in_recovery {
        return definition(DefinitionReason::UnloggedOnStandby);
    }
    match traits.extension {
        Some(true) => return whole(WholeReason::ExtensionConfiguration),
        Some(false) => return definition(DefinitionReason::ExtensionMember),
        None => {}
    }
    if traits.persistence == b'u' {
        return whole(WholeReason::Unlogged);
    }
    if !traits.is_heap {
        return whole(WholeReason::AccessMethod);
    }
    match (traits.identity, traits.key) {
        (b'd', _) | (b'i', Some(_)) => {}
        // From 18, such a table cannot be updated if it is published and has a generated column.
        (b'f', Some(_)) if !traits.has_generated => {}
        (b'f', _) => return whole(WholeReason::IdentityFull),
        (b'i', None) => return whole(WholeReason::IdentityIndex),
        _ => return whole(WholeReason::IdentityNothing),
    }
    let Some((immediate, numbers)) = traits.key else {
        return whole(WholeReason::NoKey);
    };
    if !immediate {
        return whole(WholeReason::DeferrableKey);
    }
    let place = |number: &i16| {
        traits
            .columns
            .iter()
            .position(|column| column.attnum == *number)
    };
    let Some(key) = numbers.iter().map(place).collect::<Option<Vec<_>>>() else {
        // The change log omits a generated key column. PostgreSQL 18 allows stored ones in
        // constraints.
        return whole(WholeReason::ColumnForm);
    };
    let text_in_key = key
        .iter()
        .filter_map(|index| traits.columns.get(*index))
        .any(|c| c.as_text);
    if traits.copy_only || text_in_key {
        return whole(WholeReason::ColumnForm);
    }
    if !traits.may_follow {
        return whole(WholeReason::NotOwner);
    }
    (Handling::Keyed, key)
}
