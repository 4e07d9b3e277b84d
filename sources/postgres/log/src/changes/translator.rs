//! Translates change log messages into events for the planned layouts.

use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::pgoutput::{Cell, Message, OldRow, Relation};
use holdfast_postgres_server::test_decoding::LineAction;
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::bound_tables::{BoundTable, BoundTables, RowLine};
use super::cell_map::{CarriedColumns, CellMap};
use super::event::{ChangePosition, Event, RowTally, Transaction, Truncation, UnplannedRelation};

use super::row_changes::{multiset_change, out_of_order_error, row_change};

/// PostgreSQL's epoch, 2000-01-01, in microseconds since 1970-01-01.
const POSTGRES_EPOCH: i64 = 946_684_800_000_000;

/// Whether a relation's changes match its planned layout.
#[derive(Debug)]
enum LayoutMatch {
    Planned(Arc<Layout>),
    /// The changes have other columns, among which the planned columns are found.
    Mapped(Arc<Layout>, CellMap),
    Reshaped,
    /// The changes lack values, or have only a table name and no key. Each such change is reported.
    Unusable,
    /// With the index of the relation among the unplanned ones.
    Unplanned(usize),
}

/// How the changes after a description are read.
#[derive(Debug)]
struct Shape {
    /// The planned relation that it describes.
    relation: Option<Oid>,
    is_named: bool,
    layout: LayoutMatch,
}

/// The stream's current transaction.
#[derive(Debug)]
struct OpenTransaction {
    transaction: Transaction,
    /// Ordinal of the next change.
    next: u64,
    is_wanted: bool,
}

/// How the log identifies a relation.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RelationKey {
    Oid(Oid),
    Name { schema: String, name: String },
}

/// Translates messages into events for the planned layouts. Only transactions that commit in a
/// half-open window are included.
#[derive(Debug)]
pub struct Translator {
    window: std::ops::Range<WalPosition>,
    layouts: BTreeMap<Oid, Arc<Layout>>,
    /// The same layouts, by their schemas and names.
    by_name: BTreeMap<(String, String), Arc<Layout>>,
    shapes: BTreeMap<Oid, Shape>,
    /// The relations without a layout. The `last` commit is zero until a relation has a change.
    unplanned: Vec<UnplannedRelation>,
    /// The tally of each relation in `unplanned`.
    unplanned_tallies: Vec<RowTally>,
    /// The index of each relation in `unplanned`.
    unplanned_places: BTreeMap<RelationKey, usize>,
    tallies: BTreeMap<Oid, RowTally>,
    /// If this set is given, reshaped relations that are not in the set yield the keys of their
    /// changes.
    keyless: Option<BTreeSet<Oid>>,
    /// Whether reshaped relations also yield the values of the columns that have kept their names.
    keeps_named: bool,
    /// The relations whose layouts are those after DDL in the window.
    carried: BTreeMap<Oid, CarriedColumns>,
    bound: BoundTables,
    open: Option<OpenTransaction>,
    last_commit: Option<WalPosition>,
}

impl Translator {
    /// Creates a translator for the transactions that commit in `window`. Published relations that
    /// are not in `layouts` have no events.
    #[must_use]
    pub fn new(
        window: std::ops::Range<WalPosition>,
        layouts: impl IntoIterator<Item = Arc<Layout>>,
    ) -> Self {
        let layouts: BTreeMap<_, _> = layouts
            .into_iter()
            .map(|layout| (layout.oid, layout))
            .collect();
        let name = |layout: &Layout| (layout.schema.clone(), layout.name.clone());
        Self {
            window,
            by_name: layouts
                .values()
                .map(|layout| (name(layout), Arc::clone(layout)))
                .collect(),
            layouts,
            shapes: BTreeMap::new(),
            unplanned: Vec::new(),
            unplanned_tallies: Vec::new(),
            unplanned_places: BTreeMap::new(),
            tallies: BTreeMap::new(),
            keyless: None,
            keeps_named: false,
            carried: BTreeMap::new(),
            bound: BoundTables::default(),
            open: None,
            last_commit: None,
        }
    }

    /// Creates a translator for changes that come without their transactions.
    pub(super) fn inside_transaction(layouts: impl IntoIterator<Item = Arc<Layout>>) -> Self {
        Self {
            open: Some(OpenTransaction {
                transaction: transaction(WalPosition::ZERO, 0, 0),
                next: 0,
                is_wanted: true,
            }),
            ..Self::new(super::ALWAYS, layouts)
        }
    }

    pub(super) fn layouts(&self) -> impl Iterator<Item = &Layout> {
        self.layouts.values().map(AsRef::as_ref)
    }

    /// Makes a reshaped relation yield its changes too, as far as their keys can be found. All other
    /// values are marked as unchanged.
    pub(super) fn keep_keys(&mut self) {
        self.keyless.get_or_insert_default();
    }

    /// Like [`Self::keep_keys`], but a column that has kept its name and type keeps its values too.
    /// In a table without a key, an update that lacks its old row counts as an insertion.
    pub(super) fn keep_named_columns(&mut self) {
        self.keep_keys();
        self.keeps_named = true;
    }

    /// Returns the reshaped relations whose keys could not be kept so far.
    pub(super) fn keyless(&self) -> impl Iterator<Item = Oid> {
        self.keyless.iter().flatten().copied()
    }

    /// Makes a relation's changes from before DDL fit its layout from after it.
    pub(super) fn carry(&mut self, relation: Oid, columns: CarriedColumns) {
        self.carried.insert(relation, columns);
    }

    /// Adds tables whose lines are bound to their layouts. None of them may be planned too.
    pub(super) fn bind(&mut self, tables: Vec<BoundTable>) {
        self.bound = BoundTables::new(tables);
    }

    /// Returns the next event of a bound table. Take all of them before the next message.
    pub(super) fn pop_bound_event(&mut self) -> Option<Event> {
        self.bound.events.pop_front()
    }

    /// Translates a message, and returns its event if it has one.
    ///
    /// # Errors
    /// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if the message is out of order.
    pub fn translate(&mut self, message: Message) -> Result<Option<Event>, Fault> {
        match message {
            Message::Begin { commit, time, xid } => self.begin(commit, time, xid),
            Message::Commit { commit, .. } => self.commit(commit),
            Message::Relation(relation) => Ok(self.relation(relation)),
            Message::Insert { relation, new } => {
                self.row(LineAction::Insert, relation, None, Some(&new))
            }
            Message::Update { relation, old, new } => {
                self.row(LineAction::Update, relation, old.as_ref(), Some(&new))
            }
            Message::Delete { relation, old } => {
                self.row(LineAction::Delete, relation, Some(&old), None)
            }
            Message::Truncate {
                relations,
                restart_identity,
                ..
            } => self.truncate(relations, restart_identity),
            Message::Origin { .. } => {
                // A replicated transaction carries the commit time of its origin, so the local time
                // is unknown.
                if let Some(open) = &mut self.open {
                    open.transaction.time = None;
                }
                Ok(None)
            }
            Message::Type { .. } | Message::Logical { .. } => Ok(None),
        }
    }

    /// Whether the stream may end here.
    #[must_use]
    pub(crate) fn is_between_transactions(&self) -> bool {
        self.open.is_none()
    }

    /// Returns the relations without a layout that had changes in the window so far.
    pub fn unplanned(&self) -> impl Iterator<Item = &UnplannedRelation> {
        self.unplanned
            .iter()
            .filter(|relation| relation.last != WalPosition::ZERO)
    }

    /// Returns the tallies of the planned relations that had changes in the window so far.
    pub fn tallies(&self) -> &BTreeMap<Oid, RowTally> {
        &self.tallies
    }

    /// Returns the tallies of the other relations, by `schema.table`.
    pub fn unplanned_tallies(&self) -> BTreeMap<String, RowTally> {
        let relations = self.unplanned.iter();
        let names = relations.map(|relation| format!("{}.{}", relation.schema, relation.name));
        names.zip(self.unplanned_tallies.iter().copied()).collect()
    }

    fn begin(&mut self, commit: WalPosition, time: i64, xid: u32) -> Result<Option<Event>, Fault> {
        if self.open.is_some() {
            return Err(out_of_order_error(
                "a transaction begins inside another one",
            ));
        }
        if self.last_commit.is_some_and(|last| last >= commit) {
            return Err(out_of_order_error("commit records are not in order"));
        }
        let transaction = transaction(commit, time, xid);
        let is_wanted = self.window.contains(&commit);
        self.open = Some(OpenTransaction {
            transaction,
            next: 0,
            is_wanted,
        });
        Ok(is_wanted.then_some(Event::Begin(transaction)))
    }

    fn commit(&mut self, commit: WalPosition) -> Result<Option<Event>, Fault> {
        match self.open.take() {
            Some(open) if open.transaction.commit == commit => {
                self.last_commit = Some(commit);
                Ok(open.is_wanted.then_some(Event::Commit(open.transaction)))
            }
            _ => Err(out_of_order_error(
                "a transaction ends without having begun",
            )),
        }
    }

    /// Returns how to read a relation's next changes, and whether values are lost that way.
    fn match_layout(&mut self, layout: Arc<Layout>, mut relation: Relation) -> (LayoutMatch, bool) {
        match relation.identity {
            Relation::NAMED_EMPTY => return (LayoutMatch::Unusable, false),
            Relation::NAMED | Relation::NAMED_KEY if layout.is_multiset() => {
                let is_whole = relation.identity == Relation::NAMED_KEY
                    || relation.columns.len() == layout.columns.len();
                return match CellMap::of_old_row(&layout, &relation) {
                    Some(map) if is_whole => (LayoutMatch::Mapped(layout, map), false),
                    _ => (LayoutMatch::Unusable, false),
                };
            }
            Relation::NAMED_KEY => {
                complete_named(&mut relation, &layout);
                return match CellMap::of_key(&layout, &relation) {
                    Some(map) => (LayoutMatch::Mapped(layout, map), false),
                    None => (LayoutMatch::Unusable, false),
                };
            }
            Relation::NAMED => complete_named(&mut relation, &layout),
            _ => {}
        }
        let relation = &relation;
        if let Some(carried) = self.carried.get(&relation.oid) {
            return match CellMap::of_all(&layout, carried, relation) {
                Some(map) => (LayoutMatch::Mapped(layout, map), false),
                None => (LayoutMatch::Reshaped, true),
            };
        }
        if fits(&layout, relation) {
            return (LayoutMatch::Planned(layout), false);
        }
        if let Some(keyless) = &mut self.keyless {
            let find_cells = if self.keeps_named {
                CellMap::of_names
            } else {
                CellMap::of_key
            };
            if let Some(map) = find_cells(&layout, relation) {
                return (LayoutMatch::Mapped(layout, map), true);
            }
            keyless.insert(relation.oid);
        }
        (LayoutMatch::Reshaped, true)
    }

    fn relation(&mut self, relation: Relation) -> Option<Event> {
        self.bound.describe(&relation);
        let number = relation.oid;
        let is_named = relation.is_named();
        let name = (lossy(&relation.schema), lossy(&relation.name));
        let planned = if is_named {
            self.by_name.get(&name)
        } else {
            self.layouts.get(&number)
        };
        let oid = planned.map(|layout| layout.oid);
        let (layout, is_reshaped) = match planned.cloned() {
            Some(layout) => self.match_layout(layout, relation),
            None => (
                LayoutMatch::Unplanned(self.add_unplanned(&relation, name)),
                false,
            ),
        };
        self.shapes.insert(
            number,
            Shape {
                relation: oid,
                is_named,
                layout,
            },
        );
        let open = self.open.as_ref()?;
        // Report this even for a transaction outside the window. The message is sent only once, and
        // an unnecessary full copy is harmless.
        is_reshaped.then_some(Event::Reshaped {
            relation: oid?,
            position: ChangePosition {
                commit: open.transaction.commit,
                ordinal: open.next,
            },
        })
    }

    /// Returns the index of a relation among the unplanned ones.
    fn add_unplanned(&mut self, relation: &Relation, name: (String, String)) -> usize {
        let is_named = relation.is_named();
        let key = if is_named {
            RelationKey::Name {
                schema: name.0.clone(),
                name: name.1.clone(),
            }
        } else {
            RelationKey::Oid(relation.oid)
        };
        *self.unplanned_places.entry(key).or_insert_with(|| {
            let columns = relation.columns.iter().map(|column| lossy(&column.name));
            self.unplanned.push(UnplannedRelation {
                oid: if is_named { Oid(0) } else { relation.oid },
                schema: name.0,
                name: name.1,
                first: WalPosition::ZERO,
                last: WalPosition::ZERO,
                columns: is_named.then(|| columns.collect()),
            });
            self.unplanned_tallies.push(RowTally::default());
            self.unplanned.len() - 1
        })
    }

    /// Returns the next change's position, its transaction, and whether it is in the window.
    fn advance(&mut self) -> Result<(ChangePosition, Transaction, bool), Fault> {
        let open = self
            .open
            .as_mut()
            .ok_or_else(|| out_of_order_error("a change is outside any transaction"))?;
        let position = ChangePosition {
            commit: open.transaction.commit,
            ordinal: open.next,
        };
        open.next += 1;
        Ok((position, open.transaction, open.is_wanted))
    }

    fn row(
        &mut self,
        kind: LineAction,
        relation: Oid,
        old: Option<&OldRow>,
        new: Option<&[Cell]>,
    ) -> Result<Option<Event>, Fault> {
        let (position, _, is_wanted) = self.advance()?;
        let line = RowLine {
            action: kind,
            position,
            old,
            new,
        };
        if is_wanted && self.bound.add_row(relation, line) {
            return Ok(None);
        }
        let shape = self.shapes.get(&relation).ok_or_else(|| {
            out_of_order_error("a change arrived before its relation's description")
        })?;
        let change = match &shape.layout {
            _ if !is_wanted => return Ok(None),
            LayoutMatch::Planned(layout) => row_change(layout, position, old, new),
            LayoutMatch::Mapped(layout, map) => {
                let old = old.map(|old| map.map_old(old)).transpose()?;
                let new = new.map(|cells| map.map_cells(cells)).transpose()?;
                if layout.is_multiset() {
                    let has_new_row_only = kind == LineAction::Update && !layout.logs_old_rows();
                    let kind = if self.keeps_named && has_new_row_only {
                        LineAction::Insert
                    } else {
                        kind
                    };
                    multiset_change(layout, kind, position, old.as_ref(), new.as_deref())
                } else {
                    row_change(layout, position, old.as_ref(), new.as_deref())
                }
            }
            LayoutMatch::Unusable => Err(out_of_order_error("a change has no values")),
            LayoutMatch::Reshaped => {
                // An empty tally records that the log has changes under this table's name. The
                // changes may belong to another table.
                self.tallies
                    .entry(shape.relation.unwrap_or_default())
                    .or_default();
                return Ok(None);
            }
            LayoutMatch::Unplanned(place) => {
                note_change(&mut self.unplanned[*place], position);
                count_line(&mut self.unplanned_tallies[*place], kind, old);
                return Ok(None);
            }
        };
        let relation = shape.relation.unwrap_or_default();
        count_line(self.tallies.entry(relation).or_default(), kind, old);
        match change {
            // Only the missing key shows that the table had another replica identity.
            Err(_) if shape.is_named => {
                if let Some(keyless) = &mut self.keyless {
                    keyless.insert(relation);
                }
                Ok(Some(Event::Reshaped { relation, position }))
            }
            change => change.map(Some),
        }
    }

    fn truncate(
        &mut self,
        mut relations: Vec<Oid>,
        restart_identity: bool,
    ) -> Result<Option<Event>, Fault> {
        let (position, transaction, is_wanted) = self.advance()?;
        if !is_wanted {
            return Ok(None);
        }
        let emptied = RowTally {
            is_truncated: true,
            ..RowTally::default()
        };
        let mut bound = Vec::new();
        for relation in &mut relations {
            if let Some(table) = self.bound.find_truncated(*relation, position) {
                bound.push(table);
                *relation = Oid(0);
                continue;
            }
            let Some(shape) = self.shapes.get(relation) else {
                continue;
            };
            if let LayoutMatch::Unplanned(place) = shape.layout {
                self.unplanned_tallies[place] = emptied;
                if shape.is_named {
                    note_change(&mut self.unplanned[place], position);
                }
            }
            if shape.is_named {
                *relation = shape.relation.unwrap_or_default();
            }
        }
        relations.retain(|relation| self.layouts.contains_key(relation));
        self.tallies
            .extend(relations.iter().map(|relation| (*relation, emptied)));
        relations.append(&mut bound);
        Ok(
            (!relations.is_empty()).then_some(Event::Truncate(Truncation {
                relations,
                position,
                xid: transaction.xid,
                restart_identity,
            })),
        )
    }
}

fn lossy(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

fn count_line(tally: &mut RowTally, kind: LineAction, old: Option<&OldRow>) {
    tally.lines += 1;
    match kind {
        LineAction::Insert => tally.net_rows += 1,
        LineAction::Delete => tally.net_rows -= 1,
        LineAction::Update => tally.has_plain_updates |= old.is_none(),
    }
}

fn note_change(relation: &mut UnplannedRelation, position: ChangePosition) {
    if relation.last == WalPosition::ZERO {
        relation.first = position.commit;
    }
    relation.last = position.commit;
}

/// Copies the OID, the key and the type modifiers from the layout, because `test_decoding` does not
/// print them. The table's stamp must show that the key columns had these names throughout, and
/// whether a modifier has changed.
fn complete_named(relation: &mut Relation, layout: &Layout) {
    relation.oid = layout.oid;
    relation.identity = b'i';
    for (column, planned) in relation.columns.iter_mut().zip(&layout.columns) {
        column.typmod = planned.typmod;
    }
    for column in &mut relation.columns {
        column.is_key = layout
            .key_columns()
            .any(|key| key.name.as_bytes() == column.name);
    }
}

/// Converts the fields of a `Begin` message. A time of zero means that there is none.
pub(super) fn transaction(commit: WalPosition, time: i64, xid: u32) -> Transaction {
    let micros = u64::try_from(time.saturating_add(POSTGRES_EPOCH)).unwrap_or_default();
    Transaction {
        commit,
        time: (time != 0).then_some(Timestamp::from_micros(micros)),
        xid,
    }
}

/// Whether the relation's changes have the planned columns and key.
fn fits(layout: &Layout, relation: &Relation) -> bool {
    let is_key = |index: usize| match relation.identity {
        b'f' => true,
        // The server lets a published table without a replica identity have only insertions.
        b'n' => false,
        _ => layout.key.contains(&index),
    };
    matches!(relation.identity, b'd' | b'i' | b'f' | b'n')
        && !layout.key.is_empty()
        && layout.columns.len() == relation.columns.len()
        && layout
            .columns
            .iter()
            .zip(&relation.columns)
            .enumerate()
            .all(|(index, (planned, column))| {
                planned.type_oid == column.type_oid
                    && planned.typmod == column.typmod
                    // Non-ASCII names arrive in the database's encoding.
                && (planned.name.as_bytes() == column.name || !planned.name.is_ascii())
                    && is_key(index) == column.is_key
            })
}

#[cfg(test)]
mod tests;
