//! What has happened to the columns of a table at the source.

use holdfast_postgres_layer::catalog::Partitions;
use holdfast_postgres_layer::lineage::added_values;
use holdfast_postgres_log::carry::keeps_form;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_state::DatabaseState;
use holdfast_types::Fault;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::position::StandbyPosition;
use crate::source_objects::{SourceColumn, SourceObjects, SourceTable};

#[derive(Clone, Default)]
pub(super) struct TableChange {
    /// Whether all rows have other values, so that loading them is the cheapest way.
    pub(super) is_rewritten: bool,
    pub(super) is_retyped: bool,
    pub(super) dropped: Vec<String>,
    /// The new names by the old ones.
    pub(super) renamed: BTreeMap<String, String>,
    /// The binary values that older rows have in added columns, as far as the backup has them.
    pub(super) added: BTreeMap<String, Vec<u8>>,
}

/// Whether every value of a column is also one of its new type.
fn is_widened(old: &SourceColumn, new: &SourceColumn) -> bool {
    keeps_form(old.type_oid, new.type_oid)
        && (new.typmod < 0 || (0..=new.typmod).contains(&old.typmod))
}

impl TableChange {
    /// Returns the changes of all tables that both states have.
    pub(super) fn list(
        [old, new]: [&SourceObjects; 2],
        position: &StandbyPosition,
        state: &DatabaseState,
    ) -> Result<BTreeMap<Oid, Self>, Fault> {
        let mut changes = BTreeMap::new();
        for (oid, now) in &new.tables {
            let Some(then) = old.tables.get(oid) else {
                continue;
            };
            let files = position.tables.get(oid).zip(state.relation(*oid));
            let has_new_file = files.is_some_and(|(then, now)| then.file != now.layout.file_node);
            let mut change = Self::find(then, now, has_new_file);
            let added = added_values(&state.layers, *oid).into_iter().flatten();
            change.added.extend(added.filter_map(|column| {
                Some((now.columns.get(&column.attnum)?.name.clone(), column.value))
            }));
            changes.insert(*oid, change);
        }
        // The backup lacks the columns of a partitioned table, through which its partitions get theirs.
        let partitions = Partitions::new(&state.newest()?.catalog);
        for oid in new.tables.keys().filter(|oid| old.tables.contains_key(oid)) {
            let leaves = partitions
                .of(*oid)
                .into_iter()
                .filter(|partition| partition.layout.handling.has_rows());
            let best = leaves
                .filter_map(|leaf| changes.get(&leaf.layout.oid))
                .min_by_key(|change| (change.is_rewritten, Reverse(change.added.len())));
            if let Some(change) = best.cloned() {
                changes.insert(*oid, change);
            }
        }
        Ok(changes)
    }

    fn find(old: &SourceTable, new: &SourceTable, has_new_file: bool) -> Self {
        let has_more = new
            .columns
            .keys()
            .any(|attnum| !old.columns.contains_key(attnum))
            || new.generated.len() > old.generated.len();
        let mut change = Self {
            is_rewritten: has_new_file && has_more,
            ..Self::default()
        };
        for (attnum, then) in &old.columns {
            let Some(now) = new.columns.get(attnum) else {
                change.dropped.push(then.name.clone());
                continue;
            };
            change.is_rewritten |= !is_widened(then, now);
            change.is_retyped |= (then.type_oid, then.typmod) != (now.type_oid, now.typmod);
            change.renamed.insert(then.name.clone(), now.name.clone());
        }
        // The backup does not have the numbers of generated columns.
        let generated = old.generated.iter().cloned();
        if old.generated.len() == new.generated.len() {
            change
                .renamed
                .extend(generated.zip(new.generated.iter().cloned()));
        } else {
            change
                .dropped
                .extend(generated.filter(|name| !new.generated.contains(name)));
        }
        change.renamed.retain(|then, now| then != now);
        change
    }
}
