//! Compares two states of a table, in bounded memory.
//!
//! The rows that may differ are sorted by their keys, or by their contents if they have none. If both
//! states share their base, those are only the rows whose last changes differ.

mod narrowing;

pub(crate) use narrowing::NumberedPair;

use bytes::Bytes;
use holdfast_postgres_history::availability::Availability::{self, Available, Unavailable};
use holdfast_postgres_history::label_map::LabelMap;
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_log::changes::ChangePosition;
use holdfast_postgres_log::fold::{
    Fold, FoldEntry, FoldedRows, KeepVersions, NetChanges, Op, RelationRange, Version,
};
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::multiset::content_key;
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_log::scratch_dirs::ScratchDir;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::moment::ChainReader;
use holdfast_postgres_state::table_rows::{FilledSink, RowSink, fill, read_all};
use holdfast_postgres_state::{TableReader, new_fold};
use holdfast_types::Fault;
use holdfast_types::changes::RowCounts;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::planner::row_marks::{ColumnSet, RowMarks};

/// One of the two states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Before,
    After,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::Before, Self::After];
}

/// Makes the rows of both states comparable with each other, and with the live table.
#[derive(Debug, Clone, Default)]
pub(crate) struct Projection {
    pub(crate) columns: Vec<ProjectedColumn>,
    /// The indexes of the key's columns. Empty if the rows have no key.
    pub(crate) key: Vec<usize>,
}

/// Where the rows of the earlier state have a column.
#[derive(Debug, Clone)]
pub(crate) enum EarlierValue {
    /// At this index.
    Column(usize),
    /// The earlier state lacks the column, which was added later with this value.
    Added(Option<Bytes>),
}

#[derive(Debug, Clone)]
pub(crate) struct ProjectedColumn {
    pub(crate) earlier: EarlierValue,
    /// Its index in the rows of the later state.
    pub(crate) later: usize,
    /// For an integer, the number of bytes to which it is extended.
    pub(crate) width: usize,
    /// For an enum type whose labels were renamed since.
    pub(crate) labels: Option<Arc<LabelMap>>,
}

impl Projection {
    /// Returns the projection that leaves the rows of a table as they are.
    pub(crate) fn of_all(layout: &Layout) -> Self {
        let keep = |place| ProjectedColumn {
            earlier: EarlierValue::Column(place),
            later: place,
            width: 0,
            labels: None,
        };
        Self {
            columns: (0..layout.columns.len()).map(keep).collect(),
            key: if layout.is_tracked() {
                layout.key.clone()
            } else {
                Vec::new()
            },
        }
    }

    /// Whether a row of the earlier state has a value for each projected column.
    pub(crate) fn has_values(&self, row: &Tuple) -> bool {
        self.columns.iter().all(|column| match column.earlier {
            EarlierValue::Column(place) => row
                .fields()
                .nth(place)
                .is_some_and(|field| field != Field::Unchanged),
            EarlierValue::Added(_) => true,
        })
    }

    /// Picks and converts the columns of a row. The result shares no memory with `row`, so that the row's
    /// block can be freed.
    pub(crate) fn apply(&self, side: Side, row: &Tuple) -> Result<Tuple, Fault> {
        let fields: Vec<_> = row.fields().collect();
        let picked: Vec<_> = self
            .columns
            .iter()
            .map(|column| {
                let place = match (side, &column.earlier) {
                    (Side::After, _) => column.later,
                    (Side::Before, EarlierValue::Column(place)) => *place,
                    (Side::Before, EarlierValue::Added(value)) => {
                        return value.as_deref().map_or(Field::Null, Field::Value);
                    }
                };
                fields.get(place).copied().unwrap_or(Field::Unchanged)
            })
            .collect();
        let convert = |(column, field): (&ProjectedColumn, &Field<'_>)| match *field {
            Field::Value(value @ [first, ..]) if value.len() < column.width => {
                let sign = if *first < 0x80 { 0 } else { 0xff };
                Some([&[sign; 8][value.len() + 8 - column.width..], value].concat())
            }
            Field::Value(value)
                if side == Side::After || matches!(column.earlier, EarlierValue::Column(_)) =>
            {
                column.labels.as_ref()?.rename(value)
            }
            _ => None,
        };
        let converted: Vec<_> = self.columns.iter().zip(&picked).map(convert).collect();
        let columns = picked.iter().zip(&converted);
        let row =
            Tuple::build(columns.map(|(field, new)| new.as_deref().map_or(*field, Field::Value)))?;
        if row.is_whole() {
            Ok(row)
        } else {
            Err(Fault::corrupted("a row of the backup lacks values"))
        }
    }
}

/// The names of the `int8` that precede the values of a row in a [`TableDifference`]: a number that
/// pairs it with the other side, the number of its copies, and its [`RowMarks`].
pub(crate) const LEADING_COLUMNS: [&str; 7] = [
    "holdfast_row",
    "holdfast_copies",
    "holdfast_group",
    "holdfast_other_change",
    "holdfast_added_since",
    "holdfast_repaired",
    "holdfast_rewritten",
];

/// Marks a projected row, given its key in the log. It returns `None` for one that is left out.
pub(crate) type RowMarker =
    Arc<dyn Fn(Side, &Key, &Tuple) -> Result<Option<RowMarks>, Fault> + Send + Sync>;

/// Tests a projected row in its canonical form. Blocking.
pub(crate) type RowTest = Box<dyn Fn(&Tuple) -> Result<bool, Fault> + Send + Sync>;

/// One of the two states of a table.
#[derive(Clone)]
pub(crate) struct TableState<'a> {
    pub(crate) chain: ChainReader<'a>,
    pub(crate) table: Arc<TableReader>,
}

/// The rows that differ. Dropping it removes its files.
#[derive(Debug)]
pub(crate) struct TableDifference {
    /// Each side is a relation. A row starts with the [`LEADING_COLUMNS`].
    rows: NetChanges,
    ranges: BTreeMap<Oid, RelationRange>,
    /// The changes that lead from the earlier state to the later one.
    pub(crate) counts: RowCounts,
    /// The indexes of the columns that differ in any updated row.
    pub(crate) updated_columns: BTreeSet<usize>,
    /// Whether any row is in a [group](RowMarks::group).
    pub(crate) has_groups: bool,
    /// The [rewritten](RowMarks::rewritten) columns of all rows.
    pub(crate) rewritten: ColumnSet,
    scratch: ScratchDir,
}

impl TableDifference {
    /// Compares two states. Without `after`, the table became empty.
    pub(crate) async fn find(
        before: &TableState<'_>,
        after: Option<&TableState<'_>>,
        projection: &Projection,
        marker: Option<RowMarker>,
        builder: DifferenceBuilder,
    ) -> Result<Availability<Self>, Fault> {
        let chain = before.chain;
        let earlier = &before.table;
        let has_same_base = |after: &&TableState<'_>| {
            std::ptr::addr_eq(chain.layer_reader, after.chain.layer_reader)
                && earlier.has_base_of(&after.table)
        };
        let on_same_base = after.filter(has_same_base).map(|state| &state.table);
        let is_alike = |later: &&Arc<TableReader>| {
            earlier.layout.is_tracked()
                && later.layout.is_tracked()
                && earlier.layout.same_form(&later.layout)
                && !projection.key.is_empty()
                && !earlier.is_limited()
        };
        let scratch = builder.scratch.clone();
        let candidates = Candidates {
            builder,
            projection: projection.clone(),
            marker,
            identities: [earlier, after.map_or(earlier, |state| &state.table)]
                .map(|table| table.identity.clone()),
            side: Side::Before,
        };
        let filled = match on_same_base.filter(is_alike) {
            Some(later) => {
                Box::pin(find_changed(chain, &scratch, [earlier, later], candidates)).await?
            }
            None => match (read_all(chain, earlier, candidates).await?, after) {
                (FilledSink::Exact(mut candidates), Some(after)) => {
                    candidates.side = Side::After;
                    read_all(after.chain, &after.table, candidates).await?
                }
                (filled, _) => filled,
            },
        };
        match filled {
            FilledSink::Exact(candidates) => scratch
                .blocking(move |_| candidates.builder.finish())
                .await
                .map(Available),
            FilledSink::Inexact(mismatch) => Ok(Unavailable(mismatch.message)),
        }
    }

    /// Returns a reader that starts at one side's rows, and their number.
    pub(crate) fn rows_of(&self, side: Side) -> (FoldedRows, u64) {
        let range = self
            .ranges
            .get(&Oid(side as u32))
            .copied()
            .unwrap_or_default();
        (self.rows.rows_from(range), range.rows)
    }

    /// Returns the size of all rows, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.rows.range().bytes
    }
}

fn make_entry(relation: Oid, key: Key, op: Op) -> FoldEntry {
    FoldEntry {
        version: Version {
            relation,
            key,
            position: ChangePosition::default(),
        },
        op,
    }
}

/// Sorts projected rows by their identity, and then by their side.
pub(crate) struct DifferenceBuilder {
    fold: Fold,
    /// See [`Projection::key`].
    key: Vec<usize>,
    values: SameValues,
    count: u64,
    /// Whether the rows that the later state has gained are ignored.
    pub(crate) only_deleted: bool,
    /// Whether the rows that both states have are ignored.
    pub(crate) ignores_updates: bool,
    /// Finds the rows that get the mark [`RowMarks::is_added_since`].
    pub(crate) is_added_since: Option<RowTest>,
    /// The indexes of the columns whose later values only the server knows. With any, no row counts as unchanged.
    pub(crate) lost_columns: BTreeSet<usize>,
    scratch: ScratchDir,
}

impl DifferenceBuilder {
    pub(crate) async fn new(
        chain: ChainReader<'_>,
        projection: &Projection,
        values: SameValues,
    ) -> Result<Self, Fault> {
        let key = projection.key.clone();
        let creating = move |scratch| {
            Ok(Self {
                fold: new_fold(&scratch, KeepVersions::Last, "candidates")?,
                key,
                values,
                count: 0,
                only_deleted: false,
                ignores_updates: false,
                is_added_since: None,
                lost_columns: BTreeSet::new(),
                scratch,
            })
        };
        chain.scratch_dirs.take().await?.blocking(creating).await
    }

    /// Adds a projected row of one state. Blocking.
    pub(crate) fn add(&mut self, side: Side, row: Tuple, marks: RowMarks) -> Result<(), Fault> {
        let canonical = self.values.make_canonical(&row)?;
        let identity = match self.key.as_slice() {
            [] => content_key(canonical.bytes())?,
            key => Key::of(&canonical, key)?,
        };
        self.count += 1;
        let order = [&[side as u8][..], &self.count.to_be_bytes()].concat();
        // Most rows have no marks, and sorting them is faster with a short key.
        let marks = (marks != RowMarks::default()).then(|| marks.encode());
        let marks = marks.unwrap_or_default();
        let key = Key::join(&[Some(identity.bytes()), Some(&order), Some(&marks)])?;
        self.fold
            .put(make_entry(Oid(0), key, Op::Put { row, origin: None }))
    }

    /// Pairs the rows of both states, and keeps the pairs that differ. Blocking.
    pub(crate) fn finish(self) -> Result<TableDifference, Fault> {
        let fold = new_fold(&self.scratch, KeepVersions::Last, "pairs")?;
        let mut pairs = Pairs {
            only_deleted: self.only_deleted,
            ignores_updates: self.ignores_updates,
            is_added_since: self.is_added_since,
            has_lost_columns: !self.lost_columns.is_empty(),
            updated_columns: self.lost_columns,
            ..Pairs::new(fold, !self.key.is_empty(), self.values)
        };
        pairs.add_all(self.fold.finish()?.rows())?;
        pairs.finish(self.scratch)
    }
}

/// Takes the rows of both states that may differ.
struct Candidates {
    builder: DifferenceBuilder,
    projection: Projection,
    marker: Option<RowMarker>,
    identities: [RowIdentity; 2],
    side: Side,
}

impl RowSink for Candidates {
    fn take(&mut self, row: Tuple) -> Result<(), Fault> {
        let projected = self.projection.apply(self.side, &row)?;
        let marks = match &self.marker {
            Some(mark) => {
                let key = self.identities[self.side as usize].key_of(row.bytes())?;
                mark(self.side, &key, &projected)?
            }
            None => Some(RowMarks::default()),
        };
        match marks {
            Some(marks) => self.builder.add(self.side, projected, marks),
            None => Ok(()),
        }
    }
}

/// Finds the rows that may differ between two states that continue the same stored rows.
async fn find_changed(
    chain: ChainReader<'_>,
    scratch: &ScratchDir,
    states: [&Arc<TableReader>; 2],
    mut candidates: Candidates,
) -> Result<FilledSink<Candidates>, Fault> {
    let own = scratch.clone();
    let entries = states.map(|state| state.entries());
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
            for row in rows {
                candidates.take(row)?;
            }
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
            let Some(FoldEntry { version, op }) = entry else {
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

/// The rows of both states with the same key, or with the same values if there is no key.
#[derive(Default)]
struct RowPair {
    /// For each side, the row and the number of its copies.
    sides: [Option<(Tuple, u64)>; 2],
    /// The marks of both sides.
    marks: RowMarks,
}

/// Keeps the pairs whose sides differ.
struct Pairs {
    fold: Fold,
    has_key: bool,
    values: SameValues,
    only_deleted: bool,
    ignores_updates: bool,
    has_lost_columns: bool,
    is_added_since: Option<RowTest>,
    count: u64,
    counts: RowCounts,
    updated_columns: BTreeSet<usize>,
    has_groups: bool,
    rewritten: ColumnSet,
}

impl Pairs {
    fn new(fold: Fold, has_key: bool, values: SameValues) -> Self {
        Self {
            fold,
            has_key,
            values,
            only_deleted: false,
            ignores_updates: false,
            has_lost_columns: false,
            is_added_since: None,
            count: 0,
            counts: RowCounts::default(),
            updated_columns: BTreeSet::new(),
            has_groups: false,
            rewritten: ColumnSet::default(),
        }
    }

    fn finish(self, scratch: ScratchDir) -> Result<TableDifference, Fault> {
        let rows = self.fold.finish()?;
        Ok(TableDifference {
            ranges: rows.relations()?,
            rows,
            counts: self.counts,
            updated_columns: self.updated_columns,
            has_groups: self.has_groups,
            rewritten: self.rewritten,
            scratch,
        })
    }

    fn add_all(&mut self, mut candidates: FoldedRows) -> Result<(), Fault> {
        let mut identity = Vec::new();
        let mut pair = RowPair::default();
        while let Some(FoldEntry {
            version,
            op: Op::Put { row, .. },
        }) = candidates.next_entry()?
        {
            let mut parts = version.key.parts();
            let own = parts.next().unwrap_or_default();
            let is_after = parts.next().and_then(<[u8]>::first) != Some(&0);
            if own != identity {
                self.add(std::mem::take(&mut pair))?;
                own.clone_into(&mut identity);
            }
            pair.sides[usize::from(is_after)].get_or_insert((row, 0)).1 += 1;
            if let Some(marks @ [_, ..]) = parts.next() {
                pair.marks.add(RowMarks::decode(marks)?);
            }
        }
        self.add(pair)
    }

    fn add(
        &mut self,
        RowPair {
            mut sides,
            mut marks,
        }: RowPair,
    ) -> Result<(), Fault> {
        if let [Some((old, _)), Some((new, _))] = &mut sides {
            *old = self.values.spell_like(old.clone(), new)?;
        }
        let [before, after] = sides
            .each_ref()
            .map(|side| side.as_ref().map_or(0, |(_, copies)| *copies));
        if self.has_key && before.max(after) > 1 {
            return Err(Fault::corrupted("two rows of the backup have the same key"));
        }
        // A pair in a group is kept even if its sides are equal, because another row with the same values may
        // have taken the key.
        let RowMarks {
            group, rewritten, ..
        } = marks;
        let is_equal = sides[0] == sides[1] && rewritten.0 == 0 && !self.has_lost_columns;
        let is_ignored =
            self.only_deleted && before < after || self.ignores_updates && before == after;
        if is_equal && group == 0 || is_ignored {
            return Ok(());
        }
        if let Some(is_added) = &self.is_added_since
            && let Some((row, _)) = sides.iter().flatten().next()
            && is_added(&self.values.make_canonical(row)?)?
        {
            marks.is_added_since = true;
        }
        self.has_groups |= group > 0;
        self.rewritten.0 |= rewritten.0;
        self.counts.deleted += before.saturating_sub(after);
        self.counts.inserted += after.saturating_sub(before);
        if let [Some((old, _)), Some((new, _))] = &sides
            && self.has_key
            && !is_equal
        {
            self.counts.updated += 1;
            let fields = old.fields().zip(new.fields()).enumerate();
            self.updated_columns.extend(
                fields
                    .filter(|(_, (old, new))| old != new)
                    .map(|(place, _)| place),
            );
        }
        self.count += 1;
        for (side, rows) in Side::BOTH.into_iter().zip(sides) {
            let Some((row, copies)) = rows else { continue };
            let numbers = [self.count, copies].into_iter().chain(marks.list_numbers());
            let numbers: Vec<[u8; 8]> = numbers.map(u64::to_be_bytes).collect();
            let fields: Vec<_> = numbers
                .iter()
                .map(|number| Field::Value(number))
                .chain(row.fields())
                .collect();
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
        let small = 7_i16.to_be_bytes();
        let negative = (-2_i32).to_be_bytes();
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
            labels: None,
        };
        let projection = Projection {
            columns: vec![column(1, 4), column(2, 8), column(3, 8)],
            key: Vec::new(),
        };
        let projected =
            projection.apply(Side::Before, &Tuple::build(row.into_iter()).expect("a row"));
        let small = 7_i32.to_be_bytes();
        let negative = (-2_i64).to_be_bytes();
        assert_eq!(
            projected,
            Tuple::build([Field::Value(&small), Field::Null, Field::Value(&negative)].into_iter())
        );
    }
}
