//! Turns a scan into a table's changes, and finds out whether the log has the same ones.

use futures::TryStreamExt;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::changes::{ChangePosition, RowTally};
use holdfast_postgres_log::fold::{
    FoldEntry, FoldedRows, KeepVersions, NetChanges, Op, RelationRange, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_server::value_shape::ValueForm;
use holdfast_postgres_state::{RowBlock, TableItem, TableReader, new_fold};
use holdfast_source::LayerReader;
use holdfast_types::{Fault, RowSum};
use std::sync::Arc;

use super::doubts::Trust;
use super::scan::TableScan;

/// The changes that a scan has found.
pub(super) struct ScannedChanges {
    /// They are in the scan's scratch directory.
    pub(super) changes: NetChanges,
    pub(super) counts: MergeCounts,
}

/// How the server, the chain and the log relate. All are numbers of rows.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct MergeCounts {
    pub(super) on_server: i64,
    pub(super) in_chain: i64,
    /// Those that are older than the parent layer, and that the chain lacks.
    pub(super) lacking: u64,
    /// Those that are gone, although the log does not delete them.
    undeleted: u64,
    /// Those that changed without a line, or have a line without a change.
    unlogged: u64,
    /// Those to which the log gives other values.
    misread: u64,
}

/// What a scan says about the log of its window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogAgreement {
    /// It gives the same rows.
    Confirmed,
    /// It gives other rows, for a reason that the table's doubt names.
    Explained,
    /// It gives other rows, and should not.
    Wrong,
}

impl MergeCounts {
    pub(super) fn judge(&self, scan: &TableScan, tally: RowTally) -> LogAgreement {
        let table = &scan.table;
        let are_keys_hidden =
            table.may_hide_keys && self.on_server == self.in_chain + tally.net_rows;
        let is_unexplained = self.unlogged > 0
            || self.undeleted > 0 && !are_keys_hidden
            || self.misread > 0 && table.trust != Trust::OnlyKeys;
        match table.trust {
            Trust::Nothing => LogAgreement::Explained,
            _ if is_unexplained => LogAgreement::Wrong,
            _ if self.undeleted + self.misread > 0 => LogAgreement::Explained,
            _ => LogAgreement::Confirmed,
        }
    }
}

/// Sorts the keys of the chain's rows, each with a digest of its row.
pub(super) async fn read_chain_keys(
    scan: &TableScan,
    table: &Arc<TableReader>,
    forms: &RowForms,
    layer_reader: &dyn LayerReader,
) -> Result<NetChanges, Fault> {
    let identity = table.identity.clone();
    let layout = Arc::clone(&scan.table.now);
    let forms = forms.clone();
    let index = move |block: RowBlock| {
        let mut buffer = Vec::new();
        let entries = rows_of(&block.bytes, layout.columns.len()).map(|row| {
            let row = row?;
            let version = Version {
                relation: layout.oid,
                key: identity.key_of(row)?,
                position: ChangePosition::default(),
            };
            let row = digest(forms.make_comparable(row, &mut buffer)?)?;
            Ok(FoldEntry {
                version,
                op: Op::Put { row, origin: None },
            })
        });
        entries.collect::<Result<Vec<_>, Fault>>()
    };
    let mut fold = scan
        .scratch
        .blocking(|it| new_fold(&it, KeepVersions::Last, "chain"))
        .await?;
    let mut items = table.read(RowForms::counting(), layer_reader, index);
    while let Some(item) = items.try_next().await? {
        let entries = match item {
            TableItem::Rows(entries, _) => entries,
            TableItem::End(checked) => checked.map(|_| Vec::new())?,
        };
        let adding = move |_| {
            entries
                .into_iter()
                .try_for_each(|it| fold.put(it))
                .map(|()| fold)
        };
        fold = scan.scratch.blocking(adding).await?;
    }
    scan.scratch.blocking(move |_| fold.finish()).await
}

fn digest(row: &[u8]) -> Result<Tuple, Fault> {
    let mut sum = RowSum::default();
    sum.add(&[], row);
    Tuple::build([Field::Value(&sum.digest.0[..16])].into_iter())
}

/// One relation's entries in a fold.
pub(super) struct SortedEntries {
    rows: FoldedRows,
    left: u64,
    head: Option<FoldEntry>,
}

impl SortedEntries {
    /// Blocking.
    pub(super) fn open(changes: &NetChanges, range: RelationRange) -> Result<Self, Fault> {
        let mut entries = Self {
            rows: changes.rows_from(range),
            left: range.rows,
            head: None,
        };
        entries.advance()?;
        Ok(entries)
    }

    fn advance(&mut self) -> Result<Option<FoldEntry>, Fault> {
        let next = if self.left > 0 {
            self.rows.next_entry()?
        } else {
            None
        };
        self.left = self.left.saturating_sub(1);
        Ok(std::mem::replace(&mut self.head, next))
    }

    fn key(&self) -> Option<&Key> {
        self.head.as_ref().map(|entry| &entry.version.key)
    }

    /// Takes the next entry if it has this key.
    fn take(&mut self, key: &Key) -> Result<Option<Op>, Fault> {
        if self.key() != Some(key) {
            return Ok(None);
        }
        Ok(self.advance()?.map(|entry| entry.op))
    }
}

/// Merges a scan with the chain's keys and the log's changes. Each key in the log gets a change too,
/// even if it came and went. Blocking.
pub(super) fn merge(
    scan: &TableScan,
    chain: &NetChanges,
    mut log: SortedEntries,
    forms: &RowForms,
    end: WalPosition,
) -> Result<ScannedChanges, Fault> {
    let mut server = SortedEntries::open(&scan.rows, scan.rows.range())?;
    let mut chain = SortedEntries::open(chain, chain.range())?;
    let mut changes = new_fold(&scan.scratch, KeepVersions::Last, "changes")?;
    let mut counts = MergeCounts::default();
    let mut buffer = Vec::new();
    while let Some(key) = [server.key(), chain.key(), log.key()]
        .into_iter()
        .flatten()
        .min()
        .cloned()
    {
        let on_server = server.take(&key)?;
        let in_chain = chain.take(&key)?;
        let logged = log.take(&key)?;
        counts.on_server += i64::from(on_server.is_some());
        counts.in_chain += i64::from(in_chain.is_some());
        let op = match on_server {
            None => {
                counts.undeleted += u64::from(logged != Some(Op::Delete));
                Op::Delete
            }
            Some(Op::Delete) => {
                counts.lacking += u64::from(in_chain.is_none());
                counts.unlogged += u64::from(logged.is_some());
                continue;
            }
            Some(Op::Put { row, .. }) => {
                match logged {
                    Some(Op::Put { row: logged, .. }) => {
                        counts.misread += u64::from(!has_values_of(scan, forms, &logged, &row));
                    }
                    Some(Op::Delete) => counts.unlogged += 1,
                    None => {
                        let own = digest(forms.make_comparable(row.bytes(), &mut buffer)?)?;
                        if matches!(&in_chain, Some(Op::Put { row, .. }) if *row == own) {
                            continue;
                        }
                        counts.unlogged += 1;
                    }
                }
                Op::Put { row, origin: None }
            }
        };
        let version = Version {
            relation: scan.table.now.oid,
            key,
            position: ChangePosition::just_before(end),
        };
        changes.put(FoldEntry { version, op })?;
    }
    Ok(ScannedChanges {
        changes: changes.finish()?,
        counts,
    })
}

/// Whether a row has the values that the log knows of it, in the columns of the window's start.
fn has_values_of(scan: &TableScan, forms: &RowForms, logged: &Tuple, row: &Tuple) -> bool {
    let values = Vec::from_iter(row.fields());
    scan.table
        .then
        .columns
        .iter()
        .zip(logged.fields())
        .all(|(column, logged)| {
            let Some((place, _)) = scan.table.now.column(column.attnum) else {
                return true;
            };
            let compare = |value| {
                let mut out = Vec::new();
                let converted = forms.shapes[place].convert(value, ValueForm::Comparable, &mut out);
                converted.map(|()| out)
            };
            match (logged, values[place]) {
                (Field::Unchanged, _) => true,
                (Field::Value(logged), Field::Value(own)) => {
                    logged == own || compare(logged) == compare(own)
                }
                (logged, own) => logged == own,
            }
        })
}
