//! Names the tables that the changes may have reached, and that the undo does not cover.

use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use holdfast_types::undo::{UndoPart, UndoPlan};
use std::collections::BTreeMap;

use super::live_constraints::ForeignKey;
use super::undone_changes::{UndoneChanges, list};
use super::{UndoTable, UndoWork};
use crate::patterns::TablePatterns;

/// Each of some tables, with itself and with all that it inherits from.
const ANCESTORS: &str = "WITH RECURSIVE names(oid, name) AS NOT MATERIALIZED (
    SELECT c.oid, n.nspname || '.' || c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
), up(name, oid) AS (
    SELECT name, oid FROM names WHERE name = ANY ($1)
    UNION SELECT name, inhparent FROM up JOIN pg_inherits ON inhrelid = oid
) SELECT up.name, oid, names.name FROM up JOIN names USING (oid)";

const LIVE_TABLES: &str = "SELECT n.nspname || '.' || c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind IN ('r', 'p')";

/// The tables with rows that inherit from another.
const HEIRS: &str = "SELECT n.nspname || '.' || c.relname FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
    WHERE c.relkind = 'r' AND c.oid IN (SELECT inhrelid FROM pg_inherits)";

/// Refuses a pattern that matches no table, because it is probably mistyped.
pub(super) async fn check_patterns(
    session: &Session,
    changes: &UndoneChanges<'_>,
    patterns: impl Iterator<Item = &String>,
) -> Result<(), Fault> {
    let history = &changes.history;
    for text in patterns {
        let pattern = TablePatterns::new(history, std::slice::from_ref(text))?;
        let mut stored = history.list_layouts();
        if stored.any(|it| pattern.has(&it.display_name()))
            || changes.changed.iter().any(|it| pattern.has(it))
        {
            continue;
        }
        let live = session.query(LIVE_TABLES, &[]).await?;
        if !live.iter().any(|row| pattern.has(row.get(0))) {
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
        let has_updated = places.any(|it| self.difference.updated_columns.contains(&it))
            || has_deleted && self.difference.counts.inserted > 0;
        self.is_at(&key.parent)
            && (key.cascades.on_delete && has_deleted || key.cascades.on_update && has_updated)
    }
}

/// Adds a problem for each table that is left out although the changes reach it by inheritance or by a
/// cascade, or although it is chosen. A note names the others, if a trigger or a further cascade may have written them.
pub(super) async fn describe(
    session: &Session,
    changes: &UndoneChanges<'_>,
    work: &UndoWork,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    let names = Vec::from_iter(changes.left_out.iter().chain(&changes.unlogged));
    if names.is_empty() {
        return Ok(());
    }
    let mut reached: BTreeMap<String, String> = BTreeMap::new();
    for row in session.query(ANCESTORS, &[&names]).await? {
        let table: String = row.get(0);
        let ancestor: &str = row.get(2);
        let mut keys = work
            .foreign_keys
            .iter()
            .filter(|key| key.child.oid == row.get::<_, u32>(1));
        if let Some(key) = keys.find(|key| work.tables.iter().any(|it| it.cascades_through(key))) {
            reached.insert(
                table,
                format!("a cascade from {} may have changed it", key.parent.name),
            );
        } else if ancestor != table && changes.included.has(ancestor) {
            reached.insert(table, format!("it inherits from {ancestor}"));
        }
    }
    for table in changes
        .unlogged
        .iter()
        .filter(|it| changes.included.selects(it))
    {
        let why =
            || "it is not in the change log, and may have changed at about that time".to_owned();
        reached.entry(table.clone()).or_insert_with(why);
    }
    for (table, why) in &reached {
        let remedy = if changes.unlogged.contains(table) {
            "undo a period for it"
        } else {
            "name it too"
        };
        plan.problems.push(format!(
            "{table} is not undone, but {why}: {remedy}, or exclude it"
        ));
    }
    let others = list(
        changes
            .left_out
            .iter()
            .filter(|it| !reached.contains_key(*it))
            .cloned(),
    );
    let has_triggers = work.tables.iter().any(|table| table.live.has_triggers);
    if !others.is_empty() && (has_triggers || !reached.is_empty() || changes.chosen.is_some()) {
        plan.notes.push(format!(
            "these tables were changed too, perhaps by triggers or cascades, and stay as they are: {others}"
        ));
    }
    Ok(())
}

/// Adds a problem for each heir of a chosen table that filters have not looked at, or that gets no values
/// of a dropped column.
pub(super) async fn describe_unread_heirs(
    session: &Session,
    changes: &UndoneChanges<'_>,
    part: &UndoPart,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    let is_unread = |name: &String| match part {
        UndoPart::Whole => false,
        UndoPart::Transactions(choice) => {
            choice.commits.is_empty()
                && !changes.included.selects(name)
                && !changes.left_out.contains(name)
        }
        UndoPart::DroppedColumns(_) => changes.tables.iter().all(|it| it.name() != name),
    };
    let heirs = session
        .query(HEIRS, &[])
        .await?
        .into_iter()
        .map(|row| row.get(0));
    let heirs =
        Vec::from_iter(heirs.filter(|it: &String| is_unread(it) && !changes.excluded.has(it)));
    let mut parents: BTreeMap<String, String> = BTreeMap::new();
    for row in session.query(ANCESTORS, &[&heirs]).await? {
        if row.get::<_, &str>(0) != row.get::<_, &str>(2) && changes.included.has(row.get(2)) {
            parents.insert(row.get(0), row.get(2));
        }
    }
    plan.problems.extend(parents.into_iter().map(|(heir, parent)| {
        format!("{heir} is not undone, but it inherits from {parent}: name it too if it is old enough, or exclude it")
    }));
    Ok(())
}
