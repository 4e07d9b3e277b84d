//! Compares two states of a table, in bounded memory.
//!
//! The rows that may differ are sorted by their keys, or by their contents if they have none. If both
//! states share their base, those are only the rows whose last changes differ.

use bytes::Bytes;
use holdfast_types::Fault;
use holdfast_types::changes::RowCounts;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::table_rows::{FilledSink, RowSink, fill, read_all};
use crate::log::changes::ChangePosition;
use crate::log::fold::{
    Entry, Fold, FoldedRows, KeepVersions, NetChanges, Op, RelationRange, Version,
};
use crate::log::key::Key;
use crate::log::multiset::content_key;
use crate::log::scratch_dirs::ScratchDir;
use crate::server::layout::Oid;
use crate::server::tuple::{Field, Tuple};
use crate::state::moment::ChainReader;
use crate::state::{TableReader, new_fold};

/// One of the two states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Before,
    After,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::Before, Self::After];
}

/// Makes the rows of both states comparable with each other, and with the live table.
#[derive(Debug, Clone, Default)]
pub(super) struct Projection {
    pub(super) columns: Vec<ProjectedColumn>,
    /// The indexes of the key's columns. Empty if the rows have no key.
    pub(super) key: Vec<usize>,
}

/// Where the rows of the earlier state have a column.
#[derive(Debug, Clone)]
pub(super) enum EarlierValue {
    /// At this index.
    Column(usize),
    /// Nowhere. It was added with this value.
    Added(Option<Bytes>),
}

#[derive(Debug, Clone)]
pub(super) struct ProjectedColumn {
    pub(super) earlier: EarlierValue,
    /// Its index in the rows of the later state.
    pub(super) later: usize,
    /// For an integer, the number of bytes to which it is extended.
    pub(super) width: usize,
}

impl Projection {
    /// The result shares no memory with `row`, so it does not keep a block alive.
    fn apply(&self, side: Side, row: &Tuple) -> Result<Tuple, Fault> {
        let fields = Vec::from_iter(row.fields());
        let picked = Vec::from_iter(self.columns.iter().map(|column| {
            let place = match (side, &column.earlier) {
                (Side::After, _) => column.later,
                (Side::Before, EarlierValue::Column(place)) => *place,
                (Side::Before, EarlierValue::Added(value)) => {
                    return value.as_deref().map_or(Field::Null, Field::Value);
                }
            };
            fields.get(place).copied().unwrap_or(Field::Unchanged)
        }));
        let widen = |(column, field): (&ProjectedColumn, &Field<'_>)| match *field {
            Field::Value(value @ [first, ..]) if value.len() < column.width => {
                let sign = if *first < 0x80 { 0 } else { 0xff };
                Some([&[sign; 8][value.len() + 8 - column.width..], value].concat())
            }
            _ => None,
        };
        let widened = Vec::from_iter(self.columns.iter().zip(&picked).map(widen));
        let columns = picked.iter().zip(&widened);
        let row = Tuple::build(
            columns.map(|(field, wide)| wide.as_deref().map_or(*field, Field::Value)),
        )?;
        if row.is_whole() {
            Ok(row)
        } else {
            Err(Fault::corrupted("a row of the backup lacks values"))
        }
    }
}

/// The rows that differ. Dropping it removes its files.
#[derive(Debug)]
pub(super) struct TableDifference {
    /// Each side is a relation. A row starts with two `int8`: a number that pairs it with the other
    /// side, and the number of its copies.
    rows: NetChanges,
    ranges: BTreeMap<Oid, RelationRange>,
    /// What leads from the earlier state to the later one.
    pub(super) counts: RowCounts,
    /// The indexes of the columns that differ in any updated row.
    pub(super) updated_columns: BTreeSet<usize>,
    /// Whether the table may have been truncated in between.
    pub(super) has_new_base: bool,
    _scratch: ScratchDir,
}

impl TableDifference {
    /// Compares two states. Without `after`, the table became empty. `only_deleted` ignores the rows
    /// that the later state has gained. The inner error says why a state's rows are not exact.
    pub(super) async fn find(
        chain: ChainReader<'_>,
        before: &Arc<TableReader>,
        after: Option<&Arc<TableReader>>,
        projection: &Projection,
        only_deleted: bool,
    ) -> Result<Result<Self, Fault>, Fault> {
        let scratch = chain.scratch_dirs.take().await?;
        let (env, own) = (scratch.env().clone(), scratch.clone());
        let fold = env
            .blocking(move || new_fold(&own, KeepVersions::Last, "candidates"))
            .await?;
        let candidates = Candidates {
            fold,
            projection: projection.clone(),
            side: Side::Before,
            count: 0,
        };
        let is_alike = |after: &&Arc<TableReader>| {
            before.has_base_of(after)
                && before.layout.is_tracked()
                && after.layout.is_tracked()
                && before.layout.same_form(&after.layout)
                && !projection.key.is_empty()
        };
        let has_new_base =
            after.is_none_or(|after| !before.has_base_of(after) || after.base_objects() == 0);
        let filled = match after.filter(is_alike) {
            Some(after) => {
                Box::pin(find_changed(chain, &scratch, [before, after], candidates)).await?
            }
            None => match (read_all(chain, before, candidates).await?, after) {
                (FilledSink::Exact(mut candidates), Some(after)) => {
                    candidates.side = Side::After;
                    read_all(chain, after, candidates).await?
                }
                (filled, _) => filled,
            },
        };
        let candidates = match filled {
            FilledSink::Exact(candidates) => candidates,
            FilledSink::Inexact(mismatch) => return Ok(Err(mismatch)),
        };
        let pairing = move || {
            let mut pairs = Pairs {
                fold: new_fold(&scratch, KeepVersions::Last, "pairs")?,
                has_key: !candidates.projection.key.is_empty(),
                only_deleted,
                count: 0,
                counts: RowCounts::default(),
                updated_columns: BTreeSet::new(),
            };
            pairs.add_all(candidates.fold.finish()?.rows())?;
            let rows = pairs.fold.finish()?;
            Ok(Self {
                ranges: rows.relations()?,
                rows,
                counts: pairs.counts,
                updated_columns: pairs.updated_columns,
                has_new_base,
                _scratch: scratch,
            })
        };
        env.blocking(pairing).await.map(Ok)
    }

    /// Returns a reader that starts at one side's rows, and their number.
    pub(super) fn rows_of(&self, side: Side) -> (FoldedRows, u64) {
        let range = self
            .ranges
            .get(&Oid(side as u32))
            .copied()
            .unwrap_or_default();
        (self.rows.rows_from(range), range.rows)
    }

    /// Returns the size of all rows, in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.rows.range().bytes
    }
}

fn make_entry(relation: Oid, key: Key, op: Op) -> Entry {
    Entry {
        version: Version {
            relation,
            key,
            position: ChangePosition::default(),
        },
        op,
    }
}

/// Sorts rows by their identity, and then by their side.
struct Candidates {
    fold: Fold,
    projection: Projection,
    side: Side,
    count: u64,
}

impl RowSink for Candidates {
    fn take(&mut self, row: Tuple) -> Result<(), Fault> {
        let row = self.projection.apply(self.side, &row)?;
        let identity = match self.projection.key.as_slice() {
            [] => content_key(row.bytes())?,
            key => Key::of(&row, key)?,
        };
        self.count += 1;
        let key = Key::join(&[
            Some(identity.bytes()),
            Some(&[self.side as u8]),
            Some(&self.count.to_be_bytes()),
        ])?;
        self.fold
            .put(make_entry(Oid(0), key, Op::Put { row, origin: None }))
    }
}

/// Finds the candidates of two states with one base.
async fn find_changed(
    chain: ChainReader<'_>,
    scratch: &ScratchDir,
    states: [&Arc<TableReader>; 2],
    mut candidates: Candidates,
) -> Result<FilledSink<Candidates>, Fault> {
    let own = scratch.clone();
    let entries = states.map(|it| it.entries());
    let comparing = move || {
        let mut needed = new_fold(&own, KeepVersions::Last, "needed")?;
        compare_changes(entries, &mut candidates, &mut needed)?;
        Ok::<_, Fault>((candidates, needed.finish()?.touched()?))
    };
    let (candidates, needed) = scratch.env().blocking(comparing).await?;
    let items = TableReader::read_shared_base(states.map(Arc::clone), needed, chain.layer_reader);
    let take = |candidates: &mut Candidates, sides: [Vec<Tuple>; 2]| {
        for (side, rows) in Side::BOTH.into_iter().zip(sides) {
            candidates.side = side;
            rows.into_iter().try_for_each(|row| candidates.take(row))?;
        }
        Ok(())
    };
    fill(scratch.env(), items, candidates, take).await
}

/// Passes on the changed rows that differ, and notes the keys of the base rows that the comparison
/// needs too. Blocking.
fn compare_changes(
    mut entries: [Option<FoldedRows>; 2],
    candidates: &mut Candidates,
    needed: &mut Fold,
) -> Result<(), Fault> {
    let mut read = |side: Side| {
        entries[side as usize]
            .as_mut()
            .map_or(Ok(None), FoldedRows::next_entry)
    };
    let mut heads = [read(Side::Before)?, read(Side::After)?];
    loop {
        let order = match &heads {
            [None, None] => return Ok(()),
            [Some(before), Some(after)] => before.version.key.cmp(&after.version.key),
            [Some(_), None] => Ordering::Less,
            [None, Some(_)] => Ordering::Greater,
        };
        let mut pair = [None, None];
        for (side, is_next) in [(Side::Before, order.is_le()), (Side::After, order.is_ge())] {
            if is_next {
                pair[side as usize] = std::mem::replace(&mut heads[side as usize], read(side)?);
            }
        }
        if matches!(&pair, [Some(before), Some(after)] if before.op == after.op) {
            continue;
        }
        for (side, entry) in Side::BOTH.into_iter().zip(pair) {
            let Some(Entry { version, op }) = entry else {
                continue;
            };
            if order.is_ne() {
                needed.put(make_entry(Oid(0), version.key, Op::Delete))?;
            }
            candidates.side = side;
            match op {
                Op::Put {
                    origin: Some(key), ..
                } => needed.put(make_entry(Oid(0), key, Op::Delete))?,
                Op::Put { row, origin: None } => candidates.take(row)?,
                Op::Delete => {}
            }
        }
    }
}

/// The rows with one identity: on each side, one of them and their number.
type Group = [Option<(Tuple, u64)>; 2];

/// Keeps the groups whose sides differ.
struct Pairs {
    fold: Fold,
    has_key: bool,
    only_deleted: bool,
    count: u64,
    counts: RowCounts,
    updated_columns: BTreeSet<usize>,
}

impl Pairs {
    fn add_all(&mut self, mut candidates: FoldedRows) -> Result<(), Fault> {
        let (mut identity, mut group) = (Vec::new(), Group::default());
        while let Some(Entry {
            version,
            op: Op::Put { row, .. },
        }) = candidates.next_entry()?
        {
            let mut parts = version.key.parts();
            let (own, is_after) = (parts.next().unwrap_or_default(), parts.next() != Some(&[0]));
            if own != identity {
                self.add(std::mem::take(&mut group))?;
                own.clone_into(&mut identity);
            }
            group[usize::from(is_after)].get_or_insert((row, 0)).1 += 1;
        }
        self.add(group)
    }

    fn add(&mut self, group: Group) -> Result<(), Fault> {
        let [before, after] = group
            .each_ref()
            .map(|side| side.as_ref().map_or(0, |(_, copies)| *copies));
        if self.has_key && before.max(after) > 1 {
            return Err(Fault::corrupted("two rows of the backup have the same key"));
        }
        if group[0] == group[1] || self.only_deleted && before < after {
            return Ok(());
        }
        self.counts.deleted += before.saturating_sub(after);
        self.counts.inserted += after.saturating_sub(before);
        if let ([Some((old, _)), Some((new, _))], true) = (&group, self.has_key) {
            self.counts.updated += 1;
            let fields = old.fields().zip(new.fields()).enumerate();
            self.updated_columns.extend(
                fields
                    .filter(|(_, (old, new))| old != new)
                    .map(|(place, _)| place),
            );
        }
        self.count += 1;
        for (side, rows) in Side::BOTH.into_iter().zip(group) {
            let Some((row, copies)) = rows else { continue };
            let numbers = [self.count, copies].map(u64::to_be_bytes);
            let fields = Vec::from_iter(
                numbers
                    .iter()
                    .map(|it| Field::Value(it))
                    .chain(row.fields()),
            );
            let op = Op::Put {
                row: Tuple::build(fields.into_iter())?,
                origin: None,
            };
            self.fold.put(make_entry(
                Oid(side as u32),
                Key::join(&[Some(&numbers[0])])?,
                op,
            ))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_projection_picks_columns_and_widens_integers() {
        let (small, negative) = (7_i16.to_be_bytes(), (-2_i32).to_be_bytes());
        let row = [
            Field::Value(b"gone"),
            Field::Value(&small),
            Field::Null,
            Field::Value(&negative),
        ];
        let column = |place, width| ProjectedColumn {
            earlier: EarlierValue::Column(place),
            later: 0,
            width,
        };
        let projection = Projection {
            columns: vec![column(1, 4), column(2, 8), column(3, 8)],
            key: Vec::new(),
        };
        let projected =
            projection.apply(Side::Before, &Tuple::build(row.into_iter()).expect("a row"));
        let (small, negative) = (7_i32.to_be_bytes(), (-2_i64).to_be_bytes());
        assert_eq!(
            projected,
            Tuple::build([Field::Value(&small), Field::Null, Field::Value(&negative)].into_iter())
        );
    }
}
