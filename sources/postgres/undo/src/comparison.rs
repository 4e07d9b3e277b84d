//! Finds the rows of each table that differ before and after the changes, in the columns of the live
//! table.

mod destroyed_values;
mod steps;

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_history::labels::{LabelChanges, StampedLabels, UNFOLLOWED};
use holdfast_postgres_history::same_values::SameValues;
use holdfast_postgres_history::stretches::TableStretch;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::lineage::LayerCatalog;
use holdfast_postgres_log::carry::{AddedValue, read_added_values};
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::layout::{FIRST_USER_OID, Layout, Oid, WalPosition};
use holdfast_postgres_server::session::{Session, is_undefined_function};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_postgres_state::StateTable;
use holdfast_source::POINT_LAYER;
use holdfast_types::changes::{RowCounts, TransactionSummary};
use holdfast_types::undo::OnConflict;
use holdfast_types::{Fault, Shortfall, Timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::UndoTable;
use super::column_repair::ColumnRepair;
use super::columns::ColumnMatch;
use super::departures::Departures;
use super::earlier_undos::EarlierUndos;
use super::later_rows::LaterRows;
use super::live_tables::LiveTable;
use super::moves::{Commits, RowMoves};
use super::own_keys::OwnKeys;
use super::repairs::Repairs;
use super::returned_columns::ReturnedColumn;
use super::reversal::ReverseStep;
use super::shortfalls::ShortfallKind;
use super::state_pairs::TablePair;
use super::undone_changes::TableChanges;
use crate::difference::{
    DifferenceBuilder, Projection, RowMarker, Side, TableDifference, TableState,
};
use crate::planner::merge_rules::AccidentPeriod;
use crate::planner::row_marks::RowMarks;
use crate::planner::verdict::LaterRisks;

/// Why a table is not undone.
pub(crate) enum Obstacle {
    /// The table cannot be undone, for this reason.
    Refusal(String),
    /// The live database lacks the table.
    Missing,
    /// The table still has the column that the user has named as dropped.
    NotDropped(String),
    /// The user must add columns first, with these statements.
    MissingColumns(Vec<String>),
    /// The user must do or decide something first. The text says what.
    Advice(String),
    /// No complete point or backup follows the changes yet.
    NoPoint,
    Failure(Fault),
}

/// The rows of a table that differ.
struct ComparedRows {
    columns: ColumnMatch,
    difference: TableDifference,
    /// See [`UndoTable::doubt`].
    doubt: Option<Shortfall>,
    repair: ColumnRepair,
}

impl ComparedRows {
    fn new(columns: ColumnMatch, difference: TableDifference) -> Self {
        Self {
            columns,
            difference,
            doubt: None,
            repair: ColumnRepair::default(),
        }
    }
}

impl From<Fault> for Obstacle {
    fn from(fault: Fault) -> Self {
        Self::Failure(fault)
    }
}

impl From<String> for Obstacle {
    fn from(why: String) -> Self {
        Self::Refusal(why)
    }
}

/// A table before the changes.
struct StoredTable<'a> {
    history: &'a DatabaseHistory<'a>,
    layout: &'a Layout,
    /// The labels of its enum types then, or in the layer before.
    labels: Option<&'a StampedLabels>,
    /// The time of the state, if it lies after its layer. The segment before this time has newer labels than
    /// the layer.
    point_time: Option<Timestamp>,
    /// Whether all its stored rows are known to have those labels.
    has_one_stamp: bool,
}

impl TableChanges<'_> {
    fn describe(&self) -> Result<StoredTable<'_>, Fault> {
        // A complete point stores no stamps, so the labels come from the last real layer.
        fn find_labels(layers: &[LayerCatalog], table: Oid) -> Option<&StampedLabels> {
            let mut entries = layers
                .iter()
                .filter(|layer| layer.layer != POINT_LAYER)
                .filter_map(|layer| layer.relation(table));
            entries.next_back().map(|entry| &entry.standing.labels)
        }
        Ok(match self {
            Self::States(pair) => {
                let layout = &pair.relations()?[0].layout;
                let [before, after] = pair
                    .states
                    .each_ref()
                    .map(|side| find_labels(&side.state.layers, layout.oid));
                StoredTable {
                    history: pair.states[0].history,
                    layout,
                    labels: before,
                    point_time: pair.states[0].state.point().map(|point| point.time),
                    has_one_stamp: before == after
                        && pair.states.iter().all(|side| side.state.point().is_none()),
                }
            }
            Self::Steps(steps) => {
                let stretches = &steps.stretches.0;
                let labels = &stretches[0].labels;
                StoredTable {
                    history: stretches[0].history,
                    layout: stretches[0].layout(),
                    labels: Some(labels),
                    point_time: None,
                    has_one_stamp: stretches.iter().all(|stretch| stretch.labels == *labels),
                }
            }
            Self::Columns(dropped) => {
                let history = dropped.history;
                let layout = dropped.layout();
                StoredTable {
                    history,
                    layout,
                    labels: find_labels(&history.layers[..=dropped.base.state.place], layout.oid),
                    point_time: Some(dropped.base.state.time)
                        .filter(|time| *time != history.catalog(dropped.base.state.place).ended_at),
                    has_one_stamp: true,
                }
            }
            Self::Restored(table) => StoredTable {
                history: table.history,
                layout: &table.layout,
                labels: None,
                point_time: None,
                has_one_stamp: true,
            },
            Self::Lost(lost) => StoredTable {
                history: lost.history,
                layout: &lost.layout,
                labels: Some(&lost.labels),
                point_time: None,
                has_one_stamp: true,
            },
        })
    }

    /// Returns the table after the changes, if those are changes of rows.
    pub(crate) fn find_last_layout(&self) -> Result<Option<&Layout>, Fault> {
        Ok(match self {
            Self::States(pair) => Some(&pair.relations()?[1].layout),
            Self::Steps(steps) => steps.stretches.0.last().map(TableStretch::layout),
            Self::Columns(_) | Self::Lost(_) | Self::Restored(_) => None,
        })
    }

    /// Returns what the log has counted, if that is known.
    pub(crate) fn expected(&self) -> Option<RowCounts> {
        match self {
            Self::States(pair) => pair.expected,
            Self::Steps(steps) => steps.expected,
            Self::Columns(_) | Self::Lost(_) | Self::Restored(_) => None,
        }
    }

    /// Whether some of the rows are left out, because other transactions changed them too.
    pub(crate) fn has_shared_rows(&self) -> bool {
        let Self::States(pair) = self else {
            return false;
        };
        pair.own_keys.as_ref().is_some_and(|keys| keys.shared > 0)
    }

    pub(crate) fn may_have_updates(&self) -> bool {
        self.expected().is_none_or(|counts| counts.updated > 0)
    }
}

/// Returns the tables in which the changes may have moved rows.
pub(crate) fn list_moving(tables: &[TableChanges<'_>]) -> Result<BTreeSet<Oid>, Fault> {
    let has = |count: fn(RowCounts) -> u64| {
        tables
            .iter()
            .any(|table| table.expected().is_none_or(|counts| count(counts) > 0))
    };
    let may_change_partitions = has(|counts| counts.deleted) && has(|counts| counts.inserted);
    let moving = tables
        .iter()
        .filter(|table| may_change_partitions || table.may_have_updates());
    moving
        .map(|table| Ok(table.describe()?.layout.oid))
        .collect()
}

/// Returns the tables whose counts may pass a test.
pub(crate) fn list_having(
    tables: &[TableChanges<'_>],
    test: fn(RowCounts) -> bool,
) -> Result<BTreeSet<Oid>, Fault> {
    let having = tables
        .iter()
        .filter(|table| table.expected().is_none_or(test));
    having
        .map(|table| Ok(table.describe()?.layout.oid))
        .collect()
}

/// Returns the tables without a key, each with the end of its changes.
pub(crate) fn list_keyless(
    tables: &[TableChanges<'_>],
    commits: &Commits,
) -> Result<BTreeMap<Oid, WalPosition>, Fault> {
    let mut ends = BTreeMap::new();
    for changes in tables {
        let layout = changes.describe()?.layout;
        let end = match changes {
            TableChanges::States(pair) => pair.end()?,
            TableChanges::Steps(_)
            | TableChanges::Columns(_)
            | TableChanges::Lost(_)
            | TableChanges::Restored(_) => commits.range.end,
        };
        if !layout.is_tracked() {
            ends.insert(layout.oid, end);
        }
    }
    Ok(ends)
}

/// Says so if rows come back without the values that a default such as `gen_random_uuid()` may have given them.
fn describe_computed_values(
    live: &LiveTable,
    columns: &ColumnMatch,
    difference: &TableDifference,
) -> Option<Shortfall> {
    let computed = live.columns.iter().find(|own| {
        own.has_default
            && own.added_value.is_none()
            && !own.is_generated
            && columns.unknown.contains(&own.column.name)
    })?;
    (live.is_original && difference.counts.deleted > 0).then(|| {
        let what = format!(
            "column {} of {} was added at about that time, and the log lacks its values: the rows that come back get its default, which may differ from what they had",
            computed.column.name, live.name
        );
        ShortfallKind::Values.of(&live.name, what, "")
    })
}

/// What the comparisons of all tables share.
pub(crate) struct UndoComparison<'a> {
    pub(crate) session: &'a Session,
    /// The database's history, including the chains that begin after the undone changes.
    pub(crate) history: &'a JoinedHistory<'a>,
    /// Whether the session is in the database that was backed up.
    pub(crate) is_same: bool,
    pub(crate) on_conflict: OnConflict,
    pub(crate) period: AccidentPeriod,
    pub(crate) commits: &'a Commits,
    /// See [`UndoneChanges::added_columns`](super::undone_changes::UndoneChanges::added_columns).
    pub(crate) added_columns: &'a BTreeSet<(Oid, i16)>,
    pub(crate) moves: Arc<RowMoves>,
    pub(crate) departures: Arc<Departures>,
    pub(crate) repairs: Arc<Repairs>,
    pub(crate) later_rows: LaterRows,
    pub(crate) later_migrations: Vec<TransactionSummary>,
    pub(crate) earlier_undos: EarlierUndos,
}

/// Opens a table before and after the changes, or only before if they emptied it. If its rows are matched
/// by a key, the readers may leave out the rows that are equal.
async fn open_states<'a>(
    pair: &'a TablePair<'_>,
    has_key: bool,
) -> Result<Vec<TableState<'a>>, Obstacle> {
    let relations = pair.relations()?;
    let [before, after] = &*pair.states;
    if has_key && !pair.is_emptied && std::ptr::eq(before.history, after.history) {
        let tables = [0, 1].map(|side| StateTable {
            state: &pair.states[side].state,
            relation: relations[side],
        });
        if let Some(readers) = before.history.row_lookup().open_differing(tables).await? {
            let chain = before.history.chain;
            return Ok(readers.map(|table| TableState { chain, table }).into());
        }
    }
    let mut states = Vec::new();
    let count = if pair.is_emptied { 1 } else { 2 };
    for (side, relation) in pair.states.iter().zip(relations).take(count) {
        states.push(TableState {
            chain: side.history.chain,
            table: side.history.open_table(&side.state, relation).await?,
        });
    }
    Ok(states)
}

/// Whether the changes may have added, removed or changed values of the columns that were dropped since.
pub(crate) async fn may_concern_dropped(
    changes: &TableChanges<'_>,
    table: &UndoTable,
) -> Result<bool, Obstacle> {
    let counts = table.difference.counts;
    let TableChanges::States(pair) = changes else {
        return Ok(true);
    };
    let [before, after] = pair.relations()?.map(|relation| &relation.layout);
    if counts.inserted + counts.deleted > 0 || !before.is_tracked() || !before.same_form(after) {
        return Ok(true);
    }
    let history = pair.states[1].history;
    let projection = Projection::of_all(before);
    let values = SameValues::of(&before.columns, history.newest());
    let builder = DifferenceBuilder::new(history.chain, &projection, values).await?;
    let states = Box::pin(open_states(pair, true)).await?;
    let finding = TableDifference::find(&states[0], states.get(1), &projection, None, builder);
    let difference = Box::pin(finding).await?.require()?;
    let mut updated = difference.updated_columns.iter();
    Ok(updated.any(|place| table.columns.dropped.contains(&before.columns[*place].name)))
}

impl UndoComparison<'_> {
    /// `earlier` are the tables that were compared before. What the undo will run itself is taken out of
    /// `reversal`.
    pub(crate) async fn compare(
        &self,
        changes: &TableChanges<'_>,
        earlier: &[UndoTable],
        reversal: &mut Vec<ReverseStep>,
    ) -> Result<UndoTable, Obstacle> {
        let stored = changes.describe()?;
        let layout = stored.layout;
        let live = LiveTable::read(self.session, layout, self.is_same).await?;
        let mut live = live.ok_or(Obstacle::Missing)?;
        let is_added = |attnum: i16| self.added_columns.contains(&(layout.oid, attnum));
        for column in &mut live.columns {
            if is_added(column.column.attnum) {
                column.stored_attnum = 0;
            }
        }
        if let Some(last) = changes.find_last_layout()? {
            live.claim_returned_columns(self.history, last);
        }
        let labels = self.find_label_changes(&stored, &live).await?;
        let ComparedRows {
            mut columns,
            difference,
            doubt,
            repair,
        } = match changes {
            TableChanges::States(pair) => {
                Box::pin(self.compare_states(pair, &live, &labels)).await?
            }
            TableChanges::Steps(steps) => {
                Box::pin(self.compare_steps(steps, &live, &labels, earlier)).await?
            }
            TableChanges::Columns(dropped) => {
                Box::pin(self.read_dropped(dropped, &live, &labels)).await?
            }
            TableChanges::Restored(table) => {
                let (columns, difference) = Box::pin(table.compare_rows(&live)).await?;
                ComparedRows::new(columns, difference)
            }
            TableChanges::Lost(lost) => {
                Box::pin(self.compare_lost(lost, &mut live, &labels, reversal)).await?
            }
        };
        for added in layout
            .columns
            .iter()
            .filter(|column| is_added(column.attnum))
        {
            columns.dropped.retain(|name| *name != added.name);
        }
        let doubt = doubt.or_else(|| describe_computed_values(&live, &columns, &difference));
        self.check_key_order(&live, &columns).await?;
        let env = stored.history.chain.scratch_dirs.env();
        if columns.has_taken_label(env, labels, &difference).await? {
            return Err(UNFOLLOWED.to_owned().into());
        }
        let stale = match changes {
            TableChanges::Columns(dropped) if live.is_original => dropped.find_stale_state(),
            _ => None,
        };
        let since = self.commits.range.start..WalPosition(u64::MAX);
        let has_key_change = changes.find_last_layout()?.is_some_and(|last| {
            live.is_original && last.is_tracked() && self.history.has_key_change(last, &since)
        });
        let table = UndoTable {
            has_key_change,
            number: earlier.len(),
            stored: layout.clone(),
            verdict: LaterRisks::default(),
            has_logged_undo: self.repairs.has_undo(layout.oid),
            returned_columns: ReturnedColumn::list(self.history, layout, &live, &columns),
            stale,
            doubt,
            repair,
            live,
            columns,
            difference,
            has_whole_rows: match changes {
                TableChanges::States(_) | TableChanges::Steps(_) | TableChanges::Restored(_) => {
                    true
                }
                TableChanges::Columns(_) => false,
                TableChanges::Lost(lost) => lost.has_rows,
            },
        };
        Box::pin(self.judge_later_changes(changes, stored.history, table)).await
    }

    /// Finds the enum labels that were renamed since the rows were stored. Labels are followed by their OIDs, so
    /// this only works in the table that was backed up.
    async fn find_label_changes(
        &self,
        stored: &StoredTable<'_>,
        live: &LiveTable,
    ) -> Result<LabelChanges, Fault> {
        let table = stored.layout.oid;
        let stamp = match stored.point_time {
            Some(time) => stored.history.find_stamp_before(time, table).await?,
            None => None,
        };
        match stamp.as_ref().map(|stamp| &stamp.labels).or(stored.labels) {
            Some(stamped) if live.is_original => {
                LabelChanges::find(
                    self.session,
                    stored.history,
                    table,
                    stamped,
                    stored.has_one_stamp,
                )
                .await
            }
            _ => Ok(LabelChanges::default()),
        }
    }

    /// Refuses a key or a unique column that the server [cannot compare](is_undefined_function), and any range whose
    /// bounds it cannot compare, because `ANALYZE` sorts those.
    async fn check_key_order(
        &self,
        live: &LiveTable,
        columns: &ColumnMatch,
    ) -> Result<(), Obstacle> {
        const UNIQUE_COLUMNS: &str = "SELECT a.attname::text FROM pg_catalog.pg_index AS i
            JOIN pg_catalog.pg_attribute AS a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey[0:i.indnkeyatts - 1])
            WHERE i.indisunique AND i.indrelid = $1";
        let unique = self.session.query(UNIQUE_COLUMNS, &[&live.oid.0]).await?;
        let unique: Vec<String> = unique.iter().map(|row| row.get(0)).collect();
        for (place, column) in columns.columns.iter().enumerate() {
            let is_compared =
                columns.projection.key.contains(&place) || unique.contains(&column.name);
            let is_user_type = column.type_oid >= FIRST_USER_OID;
            if !(is_user_type || is_compared && column.type_name.ends_with("[]")) {
                continue;
            }
            let mut types = self.list_range_subtypes(&column.type_name).await?;
            types.extend(is_compared.then(|| column.type_name.clone()));
            if types.is_empty() {
                continue;
            }
            let sort =
                |name| format!("SELECT k FROM (SELECT NULL::{name} LIMIT 0) t (k) ORDER BY k;");
            let mut sql: String = types.iter().map(sort).collect();
            // The server sorts a domain over an enum type, but has no operator that takes one.
            let mut key = columns.projection.key.iter().zip(&columns.operators);
            if let Some((_, operator)) = key.find(|(own, _)| **own == place) {
                let comparison = operator.compare("k", "k");
                sql += &format!(
                    "SELECT {comparison} FROM (SELECT NULL::{} LIMIT 0) t (k);",
                    column.type_name
                );
            }
            match self.session.execute(&sql).await {
                Err(fault) if is_undefined_function(&fault) => {
                    let name = &column.name;
                    let kind = if is_compared { "key column" } else { "column" };
                    return Err(format!(
                        "the server cannot compare the values of its {kind} {name}"
                    )
                    .into());
                }
                other => other?,
            }
        }
        Ok(())
    }

    /// Lists the array and composite types that are subtypes of ranges within a type. They need a check of
    /// their own: the server accepts `ORDER BY` on any range, and only fails when it compares two bounds.
    async fn list_range_subtypes(&self, type_name: &str) -> Result<Vec<String>, Fault> {
        let sql = format!(
            include_str!("comparison/range_subtypes.sql"),
            type_name = literal(type_name)
        );
        let rows = query_rows(self.session, "cannot read the type of a key", &sql).await?;
        Ok(rows.iter().map(|row| row.text("subtype")).collect())
    }

    /// Returns `None` if no row has a mark, or is left out.
    fn make_marker(
        &self,
        table: Oid,
        columns: &ColumnMatch,
        own_keys: Option<Arc<OwnKeys>>,
    ) -> Option<RowMarker> {
        let moves = Arc::clone(&self.moves);
        let departures = Arc::clone(&self.departures);
        let repairs = Arc::clone(&self.repairs);
        let columns = columns.columns.clone();
        let has_marks = moves.has_any(table) || departures.has_any(table) || !repairs.is_empty();
        if own_keys.is_none() && !has_marks {
            return None;
        }
        Some(Arc::new(move |side, key, row| {
            if let Some(own_keys) = &own_keys
                && !own_keys.has(key)?
            {
                return Ok(None);
            }
            let mut marks = RowMarks {
                group: moves.find_group(table, key),
                ..RowMarks::default()
            };
            match side {
                // A row in a group gets no further marks. An earlier undo of the group has moved rows itself,
                // and the group's own check notices a missing row.
                _ if marks.group > 0 => {}
                Side::Before => repairs.mark((table, key), &columns, row, &mut marks)?,
                Side::After => {
                    let departure = departures.find_last(table, key)?;
                    marks.other_change = departure.judge(WalPosition::ZERO, WalPosition::ZERO);
                }
            }
            Ok(Some(marks))
        }))
    }

    async fn begin_difference(
        &self,
        history: &DatabaseHistory<'_>,
        live: &LiveTable,
        columns: &ColumnMatch,
    ) -> Result<DifferenceBuilder, Fault> {
        let mut builder = columns.begin_difference(history).await?;
        if !columns.has_key() {
            let making = self.later_rows.make_test(live.oid, &columns.columns);
            builder.is_added_since = making.await?;
        }
        Ok(builder)
    }

    async fn match_columns(
        &self,
        layouts: [&Layout; 2],
        live: &LiveTable,
        expected: Option<RowCounts>,
    ) -> Result<ColumnMatch, Obstacle> {
        let added = self.find_added_values(layouts, live).await?;
        let columns = ColumnMatch::find(layouts, live, added.as_deref())?;
        match columns.unknown.first() {
            Some(name) if expected.is_none_or(|counts| counts.updated > 0) => Err(format!(
                "its column {name} was added at about that time, and its first values are unknown"
            )
            .into()),
            _ => Ok(columns),
        }
    }

    /// Reads the values that the rows got in the columns which were added between two states. Returns
    /// `None` if the server does not know them, because the table was rewritten.
    async fn find_added_values(
        &self,
        [before, after]: [&Layout; 2],
        live: &LiveTable,
    ) -> Result<Option<Vec<AddedValue>>, Fault> {
        if !live.is_original
            || live.file_node != before.file_node
            || before.columns == after.columns
        {
            return Ok(None);
        }
        self.read_added_values(before, after).await
    }

    /// Returns `None` if the session would convert them to another encoding.
    async fn read_added_values(
        &self,
        before: &Layout,
        after: &Layout,
    ) -> Result<Option<Vec<AddedValue>>, Fault> {
        let added = read_added_values(self.session, before, after).await?;
        let info = self.session.info();
        let is_unconverted = info.client_encoding == info.server_encoding
            || added.iter().all(|column| column.value.is_ascii());
        Ok(is_unconverted.then_some(added))
    }

    async fn compare_states(
        &self,
        pair: &TablePair<'_>,
        live: &LiveTable,
        labels: &LabelChanges,
    ) -> Result<ComparedRows, Obstacle> {
        let relations = pair.relations()?;
        let mut columns = self
            .match_columns(
                relations.map(|relation| &relation.layout),
                live,
                pair.expected,
            )
            .await?;
        columns.follow_labels(self.session, labels).await?;
        let difference = Box::pin(self.find_difference(pair, live, &columns, false)).await?;
        if let Some(why) = pair.check_counts(difference.counts) {
            return Err(why.into());
        }
        // The rows that nobody has changed show whether a rewrite has kept the values.
        let layout = &relations[0].layout;
        for attnum in pair.list_rewritten()? {
            let now = layout
                .column(attnum)
                .and_then(|(_, old)| live.find_column(old));
            let Some(place) = now.and_then(|now| columns.place_of(&now.column.name)) else {
                continue;
            };
            if pair.own_keys.is_some() || difference.updated_columns.contains(&place) {
                return Err(format!(
                    "a migration rewrote its column {} at about that time, and the log lacks the new values",
                    columns.columns[place].name
                )
                .into());
            }
        }
        // The later state has all values of an inserted row, which tell it from a row that was written since.
        let (_, earlier_rows) = difference.rows_of(Side::Before);
        if earlier_rows == 0 && !columns.unknown.is_empty() {
            let mut all = columns.clone();
            all.add_unknown_columns(&relations[1].layout, live);
            all.follow_labels(self.session, labels).await?;
            let inserted = Box::pin(self.find_difference(pair, live, &all, true)).await?;
            if inserted.counts == difference.counts {
                return Ok(ComparedRows::new(all, inserted));
            }
        }
        Ok(ComparedRows::new(columns, difference))
    }

    async fn find_difference(
        &self,
        pair: &TablePair<'_>,
        live: &LiveTable,
        columns: &ColumnMatch,
        ignores_updates: bool,
    ) -> Result<TableDifference, Obstacle> {
        let states = Box::pin(open_states(pair, columns.has_key())).await?;
        let mut builder = self
            .begin_difference(pair.states[1].history, live, columns)
            .await?;
        builder.only_deleted = pair.only_deleted;
        builder.ignores_updates = ignores_updates;
        let marker = self.make_marker(pair.oid, columns, pair.own_keys.clone());
        let finding = TableDifference::find(
            &states[0],
            states.get(1),
            &columns.projection,
            marker,
            builder,
        );
        Ok(Box::pin(finding).await?.require()?)
    }
}
