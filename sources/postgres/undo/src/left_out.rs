//! Names the tables that the changes may have reached, and that the undo does not cover.

use holdfast_postgres_history::patterns::TablePatterns;
use holdfast_postgres_server::qualified_name::QualifiedName;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use holdfast_types::undo::{UndoPart, UndoPlan};
use std::collections::BTreeMap;

use super::live_constraints::ForeignKey;
use super::shortfalls::ShortfallKind;
use super::undone_changes::{NO_EARLIER_ROWS, UndoneChanges, list};
use super::{UndoTable, UndoWork};

/// Pairs each named table with itself, and with every table that it inherits from.
const ANCESTORS: &str = include_str!("left_out/ancestors.sql");

/// The tables with rows that inherit from another.
const HEIRS: &str = "SELECT n.nspname::text, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND c.oid IN (SELECT inhrelid FROM pg_inherits)";

/// A row of [`ANCESTORS`].
struct Descent {
    table: QualifiedName,
    ancestor: QualifiedName,
    ancestor_oid: u32,
}

async fn read_ancestors(
    session: &Session,
    tables: &[QualifiedName],
) -> Result<Vec<Descent>, Fault> {
    let schemas: Vec<_> = tables.iter().map(|table| &table.schema).collect();
    let names: Vec<_> = tables.iter().map(|table| &table.name).collect();
    let rows = session.query(ANCESTORS, &[&schemas, &names]).await?;
    let descents = rows.iter().map(|row| Descent {
        table: QualifiedName::new(row.get("table_schema"), row.get("table_name")),
        ancestor: QualifiedName::new(row.get("ancestor_schema"), row.get("ancestor_name")),
        ancestor_oid: row.get("ancestor_oid"),
    });
    Ok(descents.collect())
}

/// Refuses a pattern that matches no table, because it is probably mistyped.
pub(crate) fn check_patterns<'a>(
    changes: &UndoneChanges<'_>,
    patterns: impl Iterator<Item = &'a String>,
) -> Result<(), Fault> {
    let history = &changes.history;
    for text in patterns {
        let pattern = TablePatterns::new(history, std::slice::from_ref(text))?;
        let mut known = changes.names.iter().chain(&changes.changed);
        if !known.any(|table| pattern.has(table)) {
            let message = format!(
                "no table of database {} matches {text}",
                history.last().name
            );
            return Err(
                Fault::not_found(message).hint("list the tables with `holdfast backups show`")
            );
        }
    }
    Ok(())
}

impl UndoTable {
    /// Whether its changes have set off the action of a foreign key.
    fn cascades_through(&self, key: &ForeignKey) -> bool {
        let mut places = key
            .parent
            .columns
            .iter()
            .filter_map(|name| self.columns.place_of(name));
        let has_deleted = self.difference.counts.deleted > 0;
        // A row whose key was changed looks like a deleted and an inserted one.
        let has_updated = places.any(|place| self.difference.updated_columns.contains(&place))
            || has_deleted && self.difference.counts.inserted > 0;
        self.is_at(&key.parent)
            && (key.cascades.on_delete && has_deleted || key.cascades.on_update && has_updated)
    }
}

/// Adds a shortfall for each table that is not undone, although it is chosen or the changes reach it by
/// inheritance or by a cascade. A note names the other changed tables, if a trigger or a further cascade may
/// have written them.
pub(crate) async fn describe(
    session: &Session,
    changes: &UndoneChanges<'_>,
    work: &UndoWork,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    let names: Vec<_> = changes
        .left_out
        .iter()
        .chain(&changes.unlogged)
        .cloned()
        .collect();
    if names.is_empty() {
        return Ok(());
    }
    let mut reached: BTreeMap<QualifiedName, String> = BTreeMap::new();
    for Descent {
        table,
        ancestor,
        ancestor_oid,
    } in read_ancestors(session, &names).await?
    {
        let mut keys = work
            .foreign_keys
            .iter()
            .filter(|key| key.child.oid == ancestor_oid);
        if let Some(key) = keys.find(|key| {
            work.tables
                .iter()
                .any(|parent| parent.cascades_through(key))
        }) {
            reached.insert(
                table,
                format!("a cascade from {} may have changed it", key.parent.name),
            );
        } else if ancestor != table && changes.included.has(&ancestor) {
            reached.insert(table, format!("it inherits from {ancestor}"));
        }
    }
    for table in changes
        .unlogged
        .iter()
        .filter(|table| changes.included.selects(table))
    {
        let why =
            || "it is not in the change log, and may have changed at about that time".to_owned();
        reached.entry(table.clone()).or_insert_with(why);
    }
    for (table, why) in &reached {
        let remedy = if changes.too_new.contains(table) {
            NO_EARLIER_ROWS
        } else if changes.unlogged.contains(table) {
            "undo a period for it"
        } else {
            "name it too"
        };
        let what = format!("{table} is not undone, but {why}");
        plan.shortfalls.push(ShortfallKind::Rows.of(
            table,
            what,
            format!("{remedy}, or exclude it"),
        ));
    }
    let others = list(
        changes
            .left_out
            .iter()
            .filter(|table| !reached.contains_key(*table)),
    );
    let has_triggers = work.tables.iter().any(|table| table.live.has_triggers());
    if !others.is_empty() && (has_triggers || !reached.is_empty() || changes.chosen.is_some()) {
        plan.notes.push(format!(
            "these tables were changed too, perhaps by triggers or cascades, and stay as they are: {others}"
        ));
    }
    Ok(())
}

/// Adds a shortfall for each heir of a chosen table that filters have not looked at, or that gets no values
/// of a dropped column.
pub(crate) async fn describe_unread_heirs(
    session: &Session,
    changes: &UndoneChanges<'_>,
    part: &UndoPart,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    let is_unread = |name: &QualifiedName| match part {
        UndoPart::Whole | UndoPart::Deletions => false,
        UndoPart::Transactions(choice) => {
            choice.commits.is_empty()
                && !changes.included.selects(name)
                && !changes.left_out.contains(name)
        }
        UndoPart::DroppedColumns(_) => changes.tables.iter().all(|table| table.name() != name),
    };
    let heirs = session
        .query(HEIRS, &[])
        .await?
        .into_iter()
        .map(|row| QualifiedName::new(row.get(0), row.get(1)));
    let heirs: Vec<_> = heirs
        .filter(|heir| is_unread(heir) && !changes.excluded.has(heir))
        .collect();
    let mut parents = BTreeMap::new();
    for descent in read_ancestors(session, &heirs).await? {
        if descent.table != descent.ancestor && changes.included.has(&descent.ancestor) {
            parents.insert(descent.table, descent.ancestor);
        }
    }
    for (heir, parent) in parents {
        let what = format!("{heir} is not undone, but it inherits from {parent}");
        let remedy = "name it too if it is old enough, or exclude it";
        plan.shortfalls
            .push(ShortfallKind::Rows.of(heir, what, remedy));
    }
    Ok(())
}
