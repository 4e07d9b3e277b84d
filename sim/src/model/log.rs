//! The model's log: transactions, their writes, and the events that a slot decodes from them.

use holdfast_postgres::log::changes::{ChangePosition, Event, RowChange, Transaction, Truncation};
use holdfast_postgres::server::layout::{Layout, Oid, WalPosition};
use holdfast_types::{Fault, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::rows::{COLUMNS, ModelRow, ModelRows, extra_column, key, tuple};

/// A transaction's change to one row or table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Write {
    /// Inserts or updates a row. If `ballast` is `None`, the large value is unchanged and not
    /// logged.
    Put {
        table: Oid,
        /// The new key.
        key: u64,
        /// The previous key, if it changed.
        old_key: Option<u64>,
        /// The account balance.
        balance: u64,
        /// The large value, if it is written.
        ballast: Option<Vec<u8>>,
        /// The values of added columns. The server fills them in, because their number is only
        /// known at commit.
        extra: Vec<u64>,
    },
    /// Deletes a row.
    Delete {
        /// The table.
        table: Oid,
        /// The row's key.
        key: u64,
    },
    /// Removes all rows and gives the table a new file.
    Truncate {
        /// The table.
        table: Oid,
    },
    /// Rewrites the table into a new file with the same rows. This is not logged.
    Rewrite {
        /// The table.
        table: Oid,
    },
    /// Adds a column with this value in every row, without writing any row.
    AddColumn {
        /// The table.
        table: Oid,
        /// The column number, assigned by the server.
        attnum: i16,
        /// The column's value in existing rows.
        value: u64,
    },
    /// Drops the last added column, if any.
    DropColumn {
        /// The table.
        table: Oid,
    },
}

/// A committed transaction in the log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct LogRecord {
    pub(super) commit: WalPosition,
    pub(super) time: Timestamp,
    pub(super) xid: u32,
    pub(super) writes: Vec<Write>,
}

impl Write {
    /// Returns the affected table.
    pub(super) fn table(&self) -> Oid {
        match self {
            Self::Put { table, .. }
            | Self::Delete { table, .. }
            | Self::Truncate { table }
            | Self::Rewrite { table }
            | Self::AddColumn { table, .. }
            | Self::DropColumn { table } => *table,
        }
    }

    /// Whether this write changes the definition of table `oid`, even if only temporarily.
    pub(super) fn defines(&self, oid: Oid) -> bool {
        matches!(self, Self::AddColumn { table, .. } | Self::DropColumn { table } if *table == oid)
    }

    pub(super) fn makes_file(&self, oid: Oid) -> bool {
        matches!(self, Self::Truncate { table } | Self::Rewrite { table } if *table == oid)
    }
}

/// The numbers of the columns that were added to each table.
pub(super) type Columns = BTreeMap<Oid, Vec<i16>>;

/// Applies a write's column changes to `columns`.
pub(super) fn note_columns(columns: &mut Columns, write: &Write) {
    match write {
        Write::AddColumn { table, attnum, .. } => columns.entry(*table).or_default().push(*attnum),
        Write::DropColumn { table } => drop(columns.entry(*table).or_default().pop()),
        _ => {}
    }
}

/// Sets the added columns of a layout.
pub(super) fn set_columns(layout: &mut Layout, added: Option<&Vec<i16>>) {
    layout.columns.truncate(COLUMNS);
    let added = added.into_iter().flatten();
    layout
        .columns
        .extend(added.map(|attnum| extra_column(*attnum)));
}

/// Applies a write to `rows`.
pub(super) fn apply(rows: &mut ModelRows, write: &Write) {
    match write {
        Write::Put {
            table,
            key,
            old_key,
            balance,
            ballast,
            extra,
        } => {
            let rows = rows.entry(*table).or_default();
            let before = rows.remove(&old_key.unwrap_or(*key));
            let kept = || before.map(|row| row.ballast).unwrap_or_default();
            let row = ModelRow {
                balance: *balance,
                ballast: ballast.clone().unwrap_or_else(kept),
                extra: extra.clone(),
            };
            rows.insert(*key, row);
        }
        Write::Delete { table, key } => {
            rows.entry(*table).or_default().remove(key);
        }
        Write::Truncate { table } => rows.entry(*table).or_default().clear(),
        Write::Rewrite { .. } => {}
        Write::AddColumn { table, value, .. } => {
            for row in rows.entry(*table).or_default().values_mut() {
                row.extra.push(*value);
            }
        }
        Write::DropColumn { table } => {
            for row in rows.entry(*table).or_default().values_mut() {
                row.extra.pop();
            }
        }
    }
}

impl LogRecord {
    /// Appends the transaction's decoded events. Unplanned tables are skipped, and so is a
    /// transaction that affects only those. If a table's columns differ from the plan, its changes
    /// become `Reshaped` events.
    pub(super) fn events(
        &self,
        events: &mut Vec<Event>,
        columns: &mut Columns,
        planned: &BTreeMap<Oid, Arc<Layout>>,
    ) -> Result<(), Fault> {
        let transaction = Transaction {
            commit: self.commit,
            time: Some(self.time),
            xid: self.xid,
        };
        events.push(Event::Begin(transaction));
        let before = events.len();
        for (write, ordinal) in self.writes.iter().zip(1..) {
            let position = ChangePosition {
                commit: self.commit,
                ordinal,
            };
            note_columns(columns, write);
            let Some(layout) = planned.get(&write.table()) else {
                continue;
            };
            if let Write::Put { table, .. } | Write::Delete { table, .. } = write {
                let added = columns.get(table).into_iter().flatten().copied();
                let planned_columns = layout.columns.iter().skip(COLUMNS);
                let is_planned = planned_columns.map(|column| column.attnum).eq(added);
                if !is_planned {
                    let relation = *table;
                    events.push(Event::Reshaped { relation, position });
                    continue;
                }
            }
            match write {
                Write::Put {
                    table,
                    key: number,
                    old_key,
                    balance,
                    ballast,
                    extra,
                } => events.push(Event::Row(RowChange {
                    relation: *table,
                    position,
                    key: key(*number)?,
                    old_key: old_key.map(key).transpose()?,
                    new: Some(tuple(*number, *balance, ballast.as_deref(), extra)?),
                })),
                Write::Delete { table, key: number } => events.push(Event::Row(RowChange {
                    relation: *table,
                    position,
                    key: key(*number)?,
                    old_key: None,
                    new: None,
                })),
                Write::Truncate { table } => events.push(Event::Truncate(Truncation {
                    relations: vec![*table],
                    position,
                    xid: self.xid,
                    restart_identity: false,
                })),
                Write::Rewrite { .. } | Write::AddColumn { .. } | Write::DropColumn { .. } => {}
            }
        }
        if events.len() == before {
            drop(events.pop())
        } else {
            events.push(Event::Commit(transaction))
        }
        Ok(())
    }
}
