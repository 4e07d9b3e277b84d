//! Turns a scan into a table's changes, and finds out whether the log has the same ones.

use futures::TryStreamExt;
use holdfast_postgres_layer::fingerprint::RowForms;
use holdfast_postgres_log::changes::{ChangePosition, RowTally};
use holdfast_postgres_log::fold::{
    ChangedKeys, FoldEntry, FoldedRows, KeepVersions, NetChanges, Op, RelationRange, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::row_identity::KeyBuffers;
use holdfast_postgres_server::copy::rows_of;
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_server::value_shape::ValueForm;
use holdfast_postgres_state::{RowBlock, TableItem, TableReader, new_fold};
use holdfast_source::LayerReader;
use holdfast_types::{Fault, RowSum};
use std::sync::Arc;

use super::continuation::Trust;
use super::key_sorter::{KeySorter, SortedKeys};
use super::scan::TableScan;
use crate::early_reads::row_digests::{HashSum, hash_bytes};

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
    /// The rows that are older than the parent layer, and that the chain lacks.
    pub(super) lacking: u64,
    /// The rows that are gone, although the log does not delete them.
    undeleted: u64,
    /// The rows that changed without a line, or have a line without a change.
    unlogged: u64,
    /// The rows to which the log gives other values.
    misread: u64,
}

/// What a scan says about the log of its window.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogAgreement {
    /// The log gives the same rows as the scan.
    Confirmed,
    /// The log gives other rows, and the DDL on the table explains why.
    Explained,
    /// The log gives other rows, and nothing explains why.
    Wrong,
}

impl MergeCounts {
    /// Decides whether the doubt about a table explains how its log differs from its scan.
    pub(super) fn judge(&self, trust: Trust, may_hide_keys: bool, tally: RowTally) -> LogAgreement {
        let are_keys_hidden = may_hide_keys && self.on_server == self.in_chain + tally.net_rows;
        let is_unexplained = self.unlogged > 0
            || self.undeleted > 0 && !are_keys_hidden
            || self.misread > 0 && trust != Trust::OnlyKeys;
        match trust {
            Trust::Nothing => LogAgreement::Explained,
            _ if is_unexplained => LogAgreement::Wrong,
            _ if self.undeleted + self.misread > 0 => LogAgreement::Explained,
            _ => LogAgreement::Confirmed,
        }
    }
}

/// The keys of the chain that are sorted.
pub(super) enum KeyChoice {
    All,
    /// Only the keys in any of these sets are sorted.
    Within(Vec<Arc<ChangedKeys>>),
}

/// The chain's side of a merge.
pub(super) struct ChainKeys {
    /// Each key has a digest of its row.
    sorted: SortedKeys,
    pub(super) unsorted: HashSum,
}

/// What the server's rows are merged with.
pub(super) struct ScanMerge<'a> {
    pub(super) scan: &'a Arc<TableScan>,
    /// The table without the changes of this layer.
    pub(super) chain: Arc<TableReader>,
    pub(super) layer_reader: &'a dyn LayerReader,
    pub(super) forms: RowForms,
    pub(super) logged: &'a NetChanges,
    pub(super) logged_range: RelationRange,
    pub(super) tally: RowTally,
    pub(super) end: WalPosition,
}

impl ScanMerge<'_> {
    pub(super) async fn sort_chain(&self, choice: KeyChoice) -> Result<ChainKeys, Fault> {
        let scratch = &self.scan.scratch;
        let directory = match choice {
            KeyChoice::All => "chain",
            KeyChoice::Within(_) => "chain_changed",
        };
        let mut keys = scratch
            .blocking(|scratch| KeySorter::new(&scratch, directory))
            .await?;
        let mut unsorted = HashSum::default();
        let table = Arc::clone(&self.chain);
        let forms = self.forms.clone();
        let pick = move |block: RowBlock| pick_chain_keys(&table, &forms, &choice, &block);
        let mut items = self
            .chain
            .read(RowForms::counting(), self.layer_reader, pick);
        while let Some(item) = items.try_next().await? {
            match item {
                TableItem::Rows((entries, others), _) => {
                    unsorted.merge(others);
                    let adding = scratch.blocking(move |_| {
                        for entry in entries {
                            keys.put(entry)?;
                        }
                        Ok(keys)
                    });
                    keys = adding.await?;
                }
                TableItem::End(checked) => {
                    checked?;
                }
            }
        }
        let sorted = scratch.blocking(move |_| keys.finish()).await?;
        Ok(ChainKeys { sorted, unsorted })
    }

    /// The server must have the same unsorted keys as the chain. Returns `None` if the table needs a copy.
    pub(super) async fn find_changes(
        &self,
        server: SortedKeys,
        chain: ChainKeys,
    ) -> Result<Option<ScannedChanges>, Fault> {
        if server.has_duplicates || chain.sorted.has_duplicates {
            return Ok(None);
        }
        let merging = self.merge(server, Some(chain.sorted), chain.unsorted);
        merging.await.map(Some)
    }

    /// Whether the log names every row that has left the table. It would miss those of a rewrite.
    pub(super) fn has_logged_keys(&self) -> bool {
        let table = &self.scan.table;
        table.trust == Trust::OnlyKeys
            && !table.may_hide_keys
            && table.then.file_node == table.now.file_node
    }

    /// Takes the rows that are gone from the log. Returns `None` if the scan contradicts the log.
    pub(super) async fn find_changes_by_log(
        &self,
        server: SortedKeys,
        unsorted: HashSum,
    ) -> Result<Option<ScannedChanges>, Fault> {
        if server.has_duplicates {
            return Ok(None);
        }
        let mut found = self.merge(server, None, unsorted).await?;
        found.counts.in_chain = found.counts.on_server - self.tally.net_rows;
        Ok((found.counts.undeleted + found.counts.unlogged == 0).then_some(found))
    }

    async fn merge(
        &self,
        server: SortedKeys,
        chain: Option<SortedKeys>,
        unsorted: HashSum,
    ) -> Result<ScannedChanges, Fault> {
        let scan = Arc::clone(self.scan);
        let logged = self.logged.clone();
        let range = self.logged_range;
        let forms = self.forms.clone();
        let end = self.end;
        let merging = move |_| {
            let log = SortedEntries::open(&logged, range)?;
            let chain = chain.as_ref().map(|keys| &keys.entries);
            let mut found = merge(&scan, &server.entries, chain, log, &forms, end)?;
            found.counts.on_server += unsorted.rows.cast_signed();
            found.counts.in_chain += unsorted.rows.cast_signed();
            Ok(found)
        };
        self.scan.scratch.blocking(merging).await
    }
}

/// Returns an entry for each chosen key of a block, and the sum of the other keys. Blocking.
fn pick_chain_keys(
    table: &TableReader,
    forms: &RowForms,
    choice: &KeyChoice,
    block: &RowBlock,
) -> Result<(Vec<FoldEntry>, HashSum), Fault> {
    let relation = table.layout.oid;
    let mut sets = match choice {
        KeyChoice::All => Vec::new(),
        KeyChoice::Within(sets) => sets.iter().map(|keys| keys.cursor()).collect(),
    };
    let mut entries = Vec::new();
    let mut others = HashSum::default();
    let mut key_buffers = KeyBuffers::default();
    let mut comparable = Vec::new();
    for row in rows_of(&block.bytes, table.layout.columns.len()) {
        let row = row?;
        let key = table.identity.find_key(row, &mut key_buffers)?;
        let mut is_chosen = matches!(choice, KeyChoice::All);
        for keys in &mut sets {
            if !is_chosen {
                is_chosen = keys.contains(relation, key)?;
            }
        }
        if !is_chosen {
            others.add(hash_bytes(key));
            continue;
        }
        let version = Version {
            relation,
            key: Key::from_own(key.to_vec().into()),
            position: ChangePosition::default(),
        };
        let row = digest(forms.make_comparable(row, &mut comparable)?)?;
        let op = Op::Put { row, origin: None };
        entries.push(FoldEntry { version, op });
    }
    Ok((entries, others))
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

    /// Takes the next entry. Blocking.
    pub(super) fn advance(&mut self) -> Result<Option<FoldEntry>, Fault> {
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
/// even if it came and went. Without the chain's keys, so does each recent row. Blocking.
fn merge(
    scan: &TableScan,
    server: &NetChanges,
    chain: Option<&NetChanges>,
    mut log: SortedEntries,
    forms: &RowForms,
    end: WalPosition,
) -> Result<ScannedChanges, Fault> {
    let mut server = SortedEntries::open(server, server.range())?;
    let directory = if chain.is_some() {
        "changes"
    } else {
        "changes_by_log"
    };
    let chain = chain.map(|keys| SortedEntries::open(keys, keys.range()));
    let mut chain = chain.transpose()?;
    let mut changes = new_fold(&scan.scratch, KeepVersions::Last, directory)?;
    let mut counts = MergeCounts::default();
    let mut buffer = Vec::new();
    while let Some(key) = [
        server.key(),
        chain.as_ref().and_then(SortedEntries::key),
        log.key(),
    ]
    .into_iter()
    .flatten()
    .min()
    .cloned()
    {
        let on_server = server.take(&key)?;
        let in_chain = match &mut chain {
            Some(chain) => chain.take(&key)?,
            None => None,
        };
        let logged = log.take(&key)?;
        counts.on_server += i64::from(on_server.is_some());
        counts.in_chain += i64::from(in_chain.is_some());
        let op = match on_server {
            None => {
                counts.undeleted += u64::from(logged != Some(Op::Delete));
                Op::Delete
            }
            Some(Op::Delete) => {
                counts.lacking += u64::from(chain.is_some() && in_chain.is_none());
                counts.unlogged += u64::from(logged.is_some());
                continue;
            }
            Some(Op::Put { row, .. }) => {
                match logged {
                    Some(Op::Put { row: logged, .. }) => {
                        counts.misread += u64::from(!has_values_of(scan, forms, &logged, &row));
                    }
                    Some(Op::Delete) => counts.unlogged += 1,
                    None if chain.is_none() => {}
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
    let values: Vec<_> = row.fields().collect();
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

#[cfg(test)]
mod tests {
    use super::*;
    use LogAgreement::{Confirmed, Explained, Wrong};

    #[test]
    fn each_doubt_explains_only_its_own_kind_of_difference() {
        let equal = MergeCounts::default();
        let misread = MergeCounts {
            misread: 1,
            ..equal
        };
        let unlogged = MergeCounts {
            unlogged: 1,
            ..equal
        };
        let new_key = MergeCounts {
            undeleted: 1,
            ..equal
        };
        let lost_deletion = MergeCounts {
            in_chain: 1,
            ..new_key
        };
        for (counts, trust, expected) in [
            (equal, Trust::Whole, Confirmed),
            (equal, Trust::Nothing, Explained),
            (misread, Trust::Whole, Wrong),
            (misread, Trust::OnlyKeys, Explained),
            (unlogged, Trust::OnlyKeys, Wrong),
            (unlogged, Trust::Nothing, Explained),
            (new_key, Trust::Whole, Wrong),
            (new_key, Trust::HidesKeys, Explained),
            (lost_deletion, Trust::HidesKeys, Wrong),
        ] {
            let agreement = counts.judge(trust, trust == Trust::HidesKeys, RowTally::default());
            assert_eq!(agreement, expected, "{counts:?} {trust:?}");
        }
    }
}
