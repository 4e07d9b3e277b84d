//! Lists the conflicts of an undo by their keys, in pages.

use holdfast_postgres_history::values::shorten;
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use holdfast_types::undo::{Conflict, UndoPlan};

use super::report::{ValueTransfer, ask};
use super::{UndoTable, UndoWork};

/// The number of conflicts that a plan lists, unless all are asked for.
const FIRST_CONFLICTS: usize = 1000;

/// The limits of a page of all conflicts. Each page takes a new comparison, and must fit into one
/// message.
const PAGE_CONFLICTS: usize = 50_000;
const PAGE_BYTES: usize = 4 << 20;

/// The bytes that a conflict has in a message besides its texts.
const FRAME_BYTES: usize = 80;

/// A position in the list has `holdfast_row` in this many low bits, and the table's index above them.
const ROW_BITS: u32 = 40;

impl UndoWork {
    /// Returns the query for the number of `dependents` of each `cause`.
    pub(crate) fn count_dependents(&self) -> String {
        let causes = self.tables.iter().map(|table| {
            format!(
                "SELECT holdfast_cause FROM {} WHERE holdfast_cause IS NOT NULL",
                table.target()
            )
        });
        format!(
            "SELECT holdfast_cause AS cause, count(*) AS dependents FROM ({}) c GROUP BY 1",
            causes.collect::<Vec<_>>().join(" UNION ALL ")
        )
    }
}

impl UndoTable {
    /// Returns the number that tells a target row from those of all tables.
    pub(crate) fn identify_row(&self, alias: &str) -> String {
        format!("{alias}.holdfast_row + {}", self.number << ROW_BITS)
    }

    /// Returns the query for all conflicts. Each has the columns that name its row, `holdfast_row`,
    /// `holdfast_conflict`, `holdfast_applies`, `holdfast_merged` and `holdfast_cause`.
    pub(crate) fn select_conflicts(&self, work: &UndoWork) -> String {
        let naming = self
            .names()
            .filter(|name| !self.columns.has_key() || self.is_key(name));
        let columns: String = naming.map(|name| format!(", {}", quote(name))).collect();
        let reason = if self.repair.may_lack_left_values() {
            "the row was written since; this value may be later, or from the migration"
        } else {
            "written again, perhaps from the wrong value"
        };
        let kept = self.find_kept(work).map(|kept| {
            format!(" UNION ALL SELECT holdfast_row, '{reason}: ' || holdfast_parts, false, true, NULL{columns} FROM {kept}")
        });
        format!(
            "SELECT holdfast_row, holdfast_conflict, holdfast_applies, false AS holdfast_merged, holdfast_cause{columns} FROM {} WHERE holdfast_conflict IS NOT NULL{}",
            self.target(),
            kept.unwrap_or_default()
        )
    }
}

/// Adds the first conflicts that no other has caused to a plan, or the page of all that follows the position `after`.
pub(crate) async fn add_conflicts(
    session: &Session,
    work: &UndoWork,
    after: Option<u64>,
    spelling: ValueTransfer,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    let limit = if after.is_some() {
        PAGE_CONFLICTS
    } else {
        FIRST_CONFLICTS
    };
    let mut position = after.unwrap_or_default();
    let mut bytes = 0;
    for (index, table) in (0_u64..).zip(&work.tables) {
        let start = index << ROW_BITS;
        if position >> ROW_BITS > index
            || plan
                .tables
                .get(index as usize)
                .is_some_and(|own| own.conflicts == 0)
        {
            continue;
        }
        let sql = format!(
            include_str!("conflict_list/page.sql"),
            row_name = spelling.spell(&table.row_name()),
            reason = spelling.spell("holdfast_conflict"),
            conflicts = table.select_conflicts(work),
            dependents = work.count_dependents(),
            row_id = table.identify_row("t"),
            lists_all = after.is_some(),
            after = position.saturating_sub(start),
            limit = limit + 1 - plan.conflicts.len()
        );
        for row in ask(session, &sql).await? {
            if plan.conflicts.len() == limit || bytes > PAGE_BYTES {
                plan.next_conflicts = if after.is_some() { position } else { 0 };
                return Ok(());
            }
            let conflict = Conflict {
                table: table.live.name.to_string(),
                key: shorten(row.text("row_name")),
                reason: shorten(row.text("reason")),
                is_overwritten: row.flag("is_overwritten"),
                is_merged: row.flag("is_merged"),
                dependents: row.number("dependents")?,
            };
            bytes +=
                conflict.table.len() + conflict.key.len() + conflict.reason.len() + FRAME_BYTES;
            position = start + row.number::<u64>("row_number")?;
            plan.conflicts.push(conflict);
        }
    }
    Ok(())
}
