//! Follows one key through a database's history.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::{CommitTimes, Content};
use holdfast_postgres_layer::description::Description;
use holdfast_postgres_layer::gaps::find_gaps;
use holdfast_postgres_layer::rows::{read_version_row, row_key};
use holdfast_postgres_log::carry::RowCarrier;
use holdfast_postgres_log::changes::{ALWAYS, ChangePosition, ChangeStream, Event, Transaction};
use holdfast_postgres_log::fold::Op;
use holdfast_postgres_log::key::Key;
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_schema::{PG_CLASS, application_path};
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::layout::{Column, Layout, Oid, WalPosition};
use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_postgres_state::StateTable;
use holdfast_postgres_state::table_rows::{FilledSink, RowSink, read_all};
use holdfast_source::successor;
use holdfast_types::changes::{
    ChangeKind, ColumnChange, ListedTransaction, RowCounts, RowDifference, RowHistory, RowQuery,
    TransactionSummary,
};
use holdfast_types::{ErrorCode, Fault, KeyRange, SegmentId, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use crate::availability::Availability::Available;
use crate::chains::JoinedHistory;
use crate::patterns::TablePatterns;
use crate::states::Cut;
use crate::stretches::TableStretches;
use crate::values::{ValueConverter, has_spellings};
use crate::windows::{CLOCK_SLACK, DatabaseHistory, HistoryWindow};

/// Stands for a value that the log lacks, in a row whose earlier version is unknown.
const UNCHANGED: &str = "(unchanged)";

/// The number of windows that are read side by side. Each may hold several packs of the log.
const WINDOWS_AT_ONCE: usize = 6;

/// What one transaction left under the key.
struct KeyVersion {
    transaction: TransactionSummary,
    layout: Arc<Layout>,
    /// The row, or `None` if it was removed. The log may omit unchanged values.
    row: Option<Tuple>,
    /// Whether the omitted values are those of the key's previous version.
    continues: bool,
    is_truncation: bool,
}

/// The newest versions so far.
struct KeyVersions<'a> {
    query: &'a RowQuery,
    key: Key,
    kept: VecDeque<KeyVersion>,
    is_cut: bool,
}

impl<'a> KeyVersions<'a> {
    fn new(query: &'a RowQuery, key: &Key) -> Self {
        Self {
            query,
            key: key.clone(),
            kept: VecDeque::new(),
            is_cut: false,
        }
    }

    /// Returns the segments of a window that may have versions in the query's period.
    fn select_segments<'w>(&self, window: &'w HistoryWindow) -> &'w [SegmentId] {
        let scope = &self.query.scope;
        let segments = window.segments.as_deref().unwrap_or_default();
        let first = segments.partition_point(|id| id.until.plus(CLOCK_SLACK) < scope.since);
        let count = segments.partition_point(|id| id.until <= scope.until.plus(CLOCK_SLACK)) + 1;
        segments
            .get(first..count.min(segments.len()))
            .unwrap_or_default()
    }

    /// Adds the versions in a stream. Returns whether all its lines could be read.
    async fn add_stream(
        &mut self,
        mut stream: ChangeStream<'_>,
        window: &HistoryWindow,
        layout: &Arc<Layout>,
    ) -> Result<bool, Fault> {
        let mut is_whole = true;
        let mut transaction = TransactionSummary::default();
        while let Some(event) = stream.next().await? {
            let (row, continues, is_truncation) = match event {
                Event::Row(change) if change.key == self.key => {
                    (change.new, change.old_key.is_none(), false)
                }
                Event::Row(change) if change.old_key.as_ref() == Some(&self.key) => {
                    (None, false, false)
                }
                Event::Truncate(_) => (None, false, true),
                Event::Begin(begun) => {
                    transaction = summarize(begun, window, true);
                    continue;
                }
                Event::Reshaped { .. } => {
                    is_whole = false;
                    continue;
                }
                Event::Row(_) | Event::Commit(_) => continue,
            };
            self.add(KeyVersion {
                transaction: transaction.clone(),
                layout: Arc::clone(layout),
                row,
                continues,
                is_truncation,
            })?;
        }
        Ok(is_whole)
    }

    fn add(&mut self, mut version: KeyVersion) -> Result<(), Fault> {
        let scope = &self.query.scope;
        let time = version.transaction.time;
        if time <= scope.since || scope.until < time {
            return Ok(());
        }
        let commit = version.transaction.commit;
        let is_earlier = |other: &KeyVersion| other.transaction.commit <= commit;
        // Another table of the same name may have added later versions.
        let mut later = self.kept.split_off(self.kept.partition_point(is_earlier));
        let is_same = |last: &mut KeyVersion| {
            last.transaction.commit == commit && last.layout.oid == version.layout.oid
        };
        if let Some(earlier) = self.kept.pop_back_if(is_same) {
            if version.continues
                && let Some(row) = &mut version.row
                && let Some(earlier) = &earlier.row
            {
                *row = row.filled_from(earlier)?;
            }
            version.continues &= earlier.continues;
        }
        self.kept.push_back(version);
        self.kept.append(&mut later);
        if self.kept.len() > self.query.limit as usize {
            self.kept.pop_front();
            self.is_cut = true;
        }
        Ok(())
    }
}

/// See [`holdfast_source::ChangeHistory::show_row`].
pub async fn find(
    env: &Env,
    server: Option<&Dsn>,
    databases: &[DatabaseHistory<'_>],
    query: &RowQuery,
) -> Result<RowHistory, Fault> {
    let (history, table) = find_table(databases, query)?;
    let server = server.map(|dsn| dsn.with_database(&history.name));
    let mut values = ValueConverter::new(env, server, &history.newest().facts);
    let search_path = application_path(&history.newest().facts);
    let (key, is_certain) = read_key(table, query, &values, &search_path).await?;
    let mut versions = KeyVersions::new(query, &key);
    let scope = &query.scope;
    let mut found = RowHistory {
        notes: history.describe_holes(scope.since, scope.until),
        ..RowHistory::default()
    };
    let namesakes = list_namesakes(history, table);
    let (namesakes, key) = (&namesakes, &key);
    let read = |window| async move {
        let mut own = KeyVersions::new(query, key);
        let mut is_whole = true;
        for namesake in namesakes {
            is_whole &= Box::pin(history.read_window(window, namesake, &mut own)).await?;
        }
        Ok::<_, Fault>((window, own, is_whole))
    };
    let reads: Vec<_> = history
        .windows
        .iter()
        .filter(|window| !window.commits.is_empty() && window.overlaps(scope.since, scope.until))
        .map(read)
        .collect();
    let mut reads = stream::iter(reads).buffered(WINDOWS_AT_ONCE);
    while let Some((window, own, is_whole)) = reads.try_next().await.map_err(as_loss)? {
        versions.is_cut |= own.is_cut;
        own.kept.into_iter().try_for_each(|one| versions.add(one))?;
        if !is_whole {
            found.notes.push(format!("{} was created or altered between {} and {}, so versions of that time may be missing", table.display_name(), window.since, window.until));
        }
    }
    if versions.is_cut {
        found.notes.push(
            "there are earlier versions: raise the limit, or choose an earlier end".to_owned(),
        );
    }
    // The row before the next version, if it is known, and its layout.
    let mut previous: Option<(Arc<Layout>, Option<Tuple>)> = None;
    for mut version in versions.kept {
        let layout = &Arc::clone(&version.layout);
        let is_valid = |(earlier, _): &(Arc<Layout>, _)| {
            Arc::ptr_eq(earlier, layout)
                || found.notes.is_empty() && earlier.oid == layout.oid && earlier.same_form(layout)
        };
        let before = match previous.take().filter(is_valid) {
            Some((_, row)) => EarlierRow::from(row),
            None => Box::pin(history.find_row(layout, &versions.key, &version.transaction))
                .await
                .map_err(as_loss)?,
        };
        if version.continues
            && let Some(row) = &mut version.row
            && let EarlierRow::Present(before) = &before
        {
            *row = row.filled_from(before)?;
        }
        if let Some(difference) = compare(layout, &before, &version, &mut values).await {
            let counts = count_one(difference.kind);
            let summary = TransactionSummary {
                tables: [(layout.display_name(), counts)].into(),
                ..version.transaction
            };
            let listed = ListedTransaction {
                database: history.name.clone(),
                summary,
                weight: 0,
            };
            let key: Vec<_> = query
                .key
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            found.versions.push((
                listed,
                RowDifference {
                    key: key.join(", "),
                    ..difference
                },
            ));
        }
        previous = Some((version.layout, version.row));
    }
    if found.versions.is_empty() && !is_certain {
        found.notes.push(format!(
            "the key of {} was looked for exactly as it is spelt; its type has equal values in other spellings, such as another case or scale",
            table.display_name()
        ));
    }
    found.notes.extend(values.describe_unshown());
    Ok(found)
}

/// Makes damage of a missing object. For a row, `NotFound` says only that a chain lacks the table.
pub fn as_loss(fault: Fault) -> Fault {
    if fault.code != ErrorCode::NotFound {
        return fault;
    }
    Fault::corrupted(fault.message).hint("`holdfast verify` finds all damaged objects of a chain")
}

fn count_one(kind: ChangeKind) -> RowCounts {
    let count = |own| u64::from(kind == own);
    RowCounts {
        inserted: count(ChangeKind::Insert),
        updated: count(ChangeKind::Update),
        deleted: count(ChangeKind::Delete),
        truncations: count(ChangeKind::Truncate),
    }
}

/// Finds the only table that a query matches, with its newest layout.
fn find_table<'a, 'b>(
    databases: &'a [DatabaseHistory<'b>],
    query: &RowQuery,
) -> Result<(&'a DatabaseHistory<'b>, &'a Layout), Fault> {
    let mut found = BTreeMap::new();
    for history in databases {
        let patterns = TablePatterns::new(&JoinedHistory::of(history), &query.scope.tables)?;
        for layout in history
            .list_layouts()
            .filter(|layout| layout.handling.has_rows())
        {
            if patterns.has(&layout.qualified_name()) {
                found.insert((&history.name, layout.qualified_name()), (history, layout));
            }
        }
    }
    let names = found
        .keys()
        .map(|(database, table)| format!("{database}.{table}"));
    let names = names.take(10).collect::<Vec<_>>().join(", ");
    let tables: Vec<_> = found.into_values().collect();
    match tables[..] {
        [] => Err(Fault::not_found(format!(
            "the backup has no table {}",
            query.scope.tables.join(", ")
        ))
        .hint("list its tables with `holdfast backups show`")),
        [_, _, ..] => Err(
            Fault::invalid(format!("several tables or partitions match: {names}"))
                .hint("name one of them"),
        ),
        [(_, layout)] if !layout.is_tracked() => Err(Fault::precondition(format!(
            "the log cannot follow one row of {names}, which is {}",
            layout.handling
        ))
        .hint("restore the table as of a time instead")),
        [only] => Ok(only),
    }
}

fn has_key_of(layout: &Layout, table: &Layout) -> bool {
    let [own, other] = [layout, table].map(|own| own.key_columns().map(|column| column.type_oid));
    layout.is_tracked() && own.eq(other)
}

/// Lists a table, and those that had its name and key before they were dropped or swapped out.
fn list_namesakes<'a>(history: &'a DatabaseHistory<'_>, table: &Layout) -> Vec<&'a Layout> {
    let namesakes: BTreeMap<Oid, &Layout> = history
        .list_layouts()
        .filter(|own| own.name == table.name && own.schema == table.schema)
        .filter(|own| has_key_of(own, table))
        .map(|own| (own.oid, own))
        .collect();
    namesakes.into_values().collect()
}

/// Returns the key, and whether the row is certainly stored under it.
async fn read_key(
    layout: &Layout,
    query: &RowQuery,
    values: &ValueConverter<'_>,
    search_path: &str,
) -> Result<(Key, bool), Fault> {
    let wrong_columns = || {
        let columns = layout
            .key_columns()
            .map(|column| column.name.as_str())
            .collect::<Vec<_>>()
            .join(", ");
        Fault::invalid(format!(
            "the key of {} is ({columns})",
            layout.display_name()
        ))
        .hint("give column=value for each of these columns")
    };
    let find_text = |column: &Column| {
        if query.key.len() != layout.key.len() {
            return Err(wrong_columns());
        }
        let given = query.key.iter().find(|(name, _)| *name == column.name);

        given
            .map(|(_, text)| text.as_str())
            .ok_or_else(wrong_columns)
    };
    let mut texts: Vec<&str> = layout
        .key_columns()
        .map(find_text)
        .collect::<Result<_, _>>()?;
    let is_loose = layout.key_columns().any(has_spellings);
    let mut stored = None;
    if is_loose {
        stored = values.respell(layout, &texts, search_path).await;
    }
    if let Some(stored) = &stored {
        texts = stored.iter().map(String::as_str).collect();
    }
    let mut parts = Vec::new();
    for (column, text) in layout.key_columns().zip(texts) {
        parts.push(values.read(column, text).await?);
    }
    let parts: Vec<_> = parts.iter().map(|part| Some(part.as_slice())).collect();
    let key = Key::join(&parts)?;
    Ok((key, !is_loose || stored.is_some()))
}

/// What a key had before one of its versions.
enum EarlierRow {
    Unknown,
    Absent,
    Present(Tuple),
}

impl From<Option<Tuple>> for EarlierRow {
    fn from(row: Option<Tuple>) -> Self {
        row.map_or(Self::Absent, Self::Present)
    }
}

/// Describes a version. Returns `None` if the key had no row, and has none.
async fn compare(
    layout: &Layout,
    before: &EarlierRow,
    version: &KeyVersion,
    values: &mut ValueConverter<'_>,
) -> Option<RowDifference> {
    let kind = match (before, &version.row) {
        (EarlierRow::Absent, None) => return None,
        (_, None) if version.is_truncation => ChangeKind::Truncate,
        (_, None) => ChangeKind::Delete,
        (EarlierRow::Absent, Some(_)) => ChangeKind::Insert,
        (_, Some(_)) => ChangeKind::Update,
    };
    let old_row = match before {
        EarlierRow::Present(row) => Some(row),
        EarlierRow::Unknown | EarlierRow::Absent => None,
    };
    let [old, new] = [old_row, version.row.as_ref()]
        .map(|row| row.into_iter().flat_map(Tuple::fields).collect::<Vec<_>>());
    let mut columns = Vec::new();
    for (place, column) in layout.columns.iter().enumerate() {
        let fields = [old.get(place), new.get(place)];
        if fields[0] == fields[1] {
            continue;
        }
        let mut texts = [None, None];
        for (text, field) in texts.iter_mut().zip(fields) {
            *text = match field {
                Some(Field::Value(value)) => Some(values.show(column, value).await),
                Some(Field::Unchanged) => Some(UNCHANGED.to_owned()),
                Some(Field::Null) | None => None,
            };
        }
        let [mut earlier, after] = texts;
        if matches!(before, EarlierRow::Unknown) {
            earlier = Some("(unknown)".to_owned());
        }
        columns.push(ColumnChange {
            name: column.name.clone(),
            before: earlier,
            after,
        });
    }
    Some(RowDifference {
        kind,
        key: String::new(),
        columns,
    })
}

/// Looks for the row with a key.
struct RowFinder {
    key: Key,
    identity: RowIdentity,
    row: Option<Tuple>,
}

impl RowSink for RowFinder {
    fn take(&mut self, row: Tuple) -> Result<(), Fault> {
        if self.identity.key_of(row.bytes())? == self.key {
            self.row = Some(row);
        }
        Ok(())
    }
}

fn summarize(
    transaction: Transaction,
    window: &HistoryWindow,
    has_number: bool,
) -> TransactionSummary {
    TransactionSummary {
        commit: Some(transaction.commit.0),
        number: has_number.then_some(transaction.xid),
        time: transaction.time.unwrap_or(window.until),
        since: transaction.time.is_none().then_some(window.since),
        ..TransactionSummary::default()
    }
}

impl DatabaseHistory<'_> {
    /// Returns what a key had before a transaction.
    async fn find_row(
        &self,
        layout: &Layout,
        key: &Key,
        transaction: &TransactionSummary,
    ) -> Result<EarlierRow, Fault> {
        let Some(commit) = transaction.commit else {
            return Ok(EarlierRow::Unknown);
        };
        let commit = WalPosition(commit);
        let is_wanted = |own: &Layout| own.oid == layout.oid;
        let states = self.select_at(Cut::Position(commit), &is_wanted).await?;
        let Some(states) = states else {
            return Ok(EarlierRow::Unknown);
        };
        let relation = states.state.relation(layout.oid);
        let Some(relation) = relation.filter(|own| own.layout.same_form(layout)) else {
            return Box::pin(self.find_changed_row(layout, key, commit)).await;
        };
        let table = StateTable {
            state: &states.state,
            relation,
        };
        let keys = [key.clone()].into_iter().collect();
        let table = self.row_lookup().open_keys(table, Some(keys)).await?;
        let finder = RowFinder {
            key: key.clone(),
            identity: table.identity.clone(),
            row: None,
        };
        Ok(match read_all(self.chain, &table, finder).await? {
            FilledSink::Exact(finder) => finder.row.into(),
            FilledSink::Inexact(_) => EarlierRow::Unknown,
        })
    }

    /// Like [`Self::find_row`], where no state has the table with this layout.
    async fn find_changed_row(
        &self,
        layout: &Layout,
        key: &Key,
        commit: WalPosition,
    ) -> Result<EarlierRow, Fault> {
        let commits = commit..commit.plus(1);
        let joined = JoinedHistory::of(self);
        let stretches = TableStretches::find(&joined, layout.oid, &commits).await?;
        let Some(stretch) = stretches.0.first() else {
            return Ok(EarlierRow::Unknown);
        };
        let Available(trails) = stretch.read(Arc::new(|_| true)).await? else {
            return Ok(EarlierRow::Unknown);
        };
        let mut windows = self.windows.iter();
        let window = windows.find(|window| window.commits.contains(&commit));
        let course = window.and_then(|own| self.follow_layer(own, layout.oid, ALWAYS.end));
        let added = course.map(|own| own.base.added).unwrap_or_default();
        let carrier = RowCarrier::new(stretch.layout(), layout, &added);
        let key = key.clone();
        let searching = move || {
            let mut first_step = None;
            trails.pass_steps(&mut |step| {
                let mut rows = step.old.iter().chain(&step.new);
                if first_step.is_none() && rows.any(|row| row.key == key) {
                    first_step = Some(step);
                }
                Ok(())
            })?;
            match first_step.and_then(|step| step.old) {
                Some(old) if old.key == key => carrier.carry_row(&old.row).map(EarlierRow::Present),
                _ => Ok(EarlierRow::Absent),
            }
        };
        self.chain.scratch_dirs.env().blocking(searching).await
    }

    /// Adds the key's versions in a window. Returns `false` if some may be missing.
    async fn read_window(
        &self,
        window: &HistoryWindow,
        table: &Layout,
        versions: &mut KeyVersions<'_>,
    ) -> Result<bool, Fault> {
        let has_key = |layout: &Layout| has_key_of(layout, table);
        if self.follow_layer(window, table.oid, ALWAYS.end).is_some() {
            let joined = JoinedHistory::of(self);
            let mut stretches = TableStretches::find(&joined, table.oid, &window.commits).await?;
            stretches.0.retain(|stretch| has_key(stretch.layout()));
            let mut is_whole = stretches.cover(&window.commits);
            for stretch in &stretches.0 {
                let layout = Arc::new(stretch.layout().clone());
                let bound = stretch.bind();
                let unbound = bound.is_none().then(|| Arc::clone(&layout));
                let segments = versions.select_segments(window).to_vec();
                let stored = self.chain.log.changes(self.id, segments);
                let commits = stretch.commits.clone();
                let mut stream =
                    ChangeStream::of_segments(stored, commits, Timestamp::MAX, unbound);
                stream.bind(bound.into_iter().collect());
                is_whole &= versions.add_stream(stream, window, &layout).await?;
            }
            return Ok(is_whole);
        }
        let entry = self.layers[window.place].relation(table.oid);
        let Some(entry) = entry.filter(|entry| has_key(&entry.layout)) else {
            // Without a revision, a table that the layer lacks did not exist yet.
            return Ok(entry.is_none() && window.courses.is_some());
        };
        let layout = Arc::new(entry.layout.clone());
        match &window.segments {
            Some(_) => self.read_logged(window, &layout, versions).await,
            None => self.read_layered(window, &layout, versions).await,
        }
    }

    /// Adds the key's versions in a window of the log. Returns `false` if some may be missing.
    async fn read_logged(
        &self,
        window: &HistoryWindow,
        layout: &Arc<Layout>,
        versions: &mut KeyVersions<'_>,
    ) -> Result<bool, Fault> {
        let segments = versions.select_segments(window);
        let Some(last) = segments.last() else {
            return Ok(true);
        };
        let (description, _) = self.chain.log.description(self.id, *last).await?;
        let gaps = find_gaps(
            self.catalog(window.place),
            &Description::decode(&description)?,
        )?;
        let is_whole = gaps
            .iter()
            .all(|gap| gap.key != ObjectKey::new(PG_CLASS, layout.oid));
        let stored = self.chain.log.changes(self.id, segments.to_vec());
        let stream = ChangeStream::of_segments(
            stored,
            window.commits.clone(),
            Timestamp::MAX,
            [Arc::clone(layout)],
        );
        let has_read_all = versions.add_stream(stream, window, layout).await?;
        Ok(has_read_all && is_whole)
    }

    /// Adds the key's versions from the history of the layer that ends a window. Returns `false` if the layer
    /// has no history of the table.
    async fn read_layered(
        &self,
        window: &HistoryWindow,
        layout: &Arc<Layout>,
        versions: &mut KeyVersions<'_>,
    ) -> Result<bool, Fault> {
        let layer = &self.layers[window.place + 1];
        let layer_reader = self.chain.layer_reader;
        if layer
            .relation(layout.oid)
            .is_none_or(|entry| entry.content != Content::Continued)
        {
            return Ok(false);
        }
        // In `changes`, `None` stands for a truncation.
        let truncations = layer
            .catalog
            .truncations
            .iter()
            .filter(|(oid, _)| *oid == layout.oid);
        let mut changes: BTreeMap<ChangePosition, Option<Op>> =
            truncations.map(|(_, at)| (*at, None)).collect();
        let start: Bytes = row_key(layout.oid, &versions.key);
        let range = KeyRange {
            end: successor(&start),
            start,
        };
        let mut batches = layer_reader.rows(layer.layer, &layer.catalog.versions, range);
        while let Some(batch) = batches.try_next().await? {
            for row in &batch {
                let entry = read_version_row(row, layout)?;
                changes.insert(entry.version.position, Some(entry.op));
            }
        }
        for part in &layer.catalog.commit_times {
            let mut own = changes
                .range(
                    ChangePosition::start_of(part.first)
                        ..ChangePosition::start_of(part.last.plus(1)),
                )
                .peekable();
            if own.peek().is_none() {
                continue;
            }
            let times: BTreeMap<_, _> =
                CommitTimes::decode(&layer_reader.blob(layer.layer, &part.object).await?).collect();
            for (position, op) in own {
                let begun = Transaction {
                    commit: position.commit,
                    time: times.get(&position.commit).copied().flatten(),
                    xid: 0,
                };
                let (row, continues) = match op {
                    Some(Op::Put { row, origin }) => (Some(row.clone()), origin.is_none()),
                    Some(Op::Delete) | None => (None, false),
                };
                versions.add(KeyVersion {
                    transaction: summarize(begun, window, false),
                    layout: Arc::clone(layout),
                    row,
                    continues,
                    is_truncation: op.is_none(),
                })?;
            }
        }
        Ok(true)
    }
}
