//! Brings back the large objects that the rows of an undo name, if they were deleted or overwritten.
//!
//! The log lacks large objects, so their contents come from the whole states around the changes. The undo sends those
//! that differ between the two, or that are gone. The server then treats them like rows: an object that is as after the
//! changes is set back, one that is as before needs nothing, and any other is a conflict.

use futures::TryStreamExt;
use holdfast_postgres_history::states::WholeState;
use holdfast_postgres_history::windows::DatabaseHistory;
use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_restore::{read_chunks, write_descriptions};
use holdfast_postgres_schema::large_objects::{LargeObject, can_read_pages};
use holdfast_postgres_server::identifier::quote;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_postgres_state::DatabaseState;
use holdfast_types::undo::Undo;
use holdfast_types::{Fault, Timestamp, count_of};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use tokio_postgres::types::Type;

use super::checks::make_block;
use super::later_writes::WriteFilter;
use super::report::ask;
use super::shortfalls::{Remarks, ShortfallKind};
use super::staging::StagedRows;
use super::state_pairs::MAX_COMMIT_DELAY;
use super::undone_changes::UndoneChanges;
use super::{CONTEXT, UndoTable, UndoWork};
use crate::difference::Side;

/// The objects that may be written, each with the statements that give it its owner and privileges.
const CREATE_OBJECTS: &str =
    "CREATE TABLE pg_temp.holdfast_objects (object oid PRIMARY KEY, description text);\n";

/// Their contents in both states. An empty piece marks the end of an object that a state has.
const CREATE_PIECES: &str =
    "CREATE TABLE pg_temp.holdfast_pieces (object oid, start int8, is_after bool, bytes bytea);
CREATE INDEX ON pg_temp.holdfast_pieces (object);\n";

const ADD_OBJECTS: &str =
    "INSERT INTO pg_temp.holdfast_objects SELECT * FROM unnest($1::oid[], $2::text[])";

const ADD_PIECES: &str = "INSERT INTO pg_temp.holdfast_pieces
    SELECT object, start, $3::bool, bytes FROM unnest($1::oid[], $2::int8[], $4::bytea[]) p (object, start, bytes)";

/// The size of the pieces that one statement sends, in bytes.
const BATCH_BYTES: usize = 1 << 20;

/// What the statements need to know about the staged objects.
pub(crate) struct ObjectRepair {
    /// The condition that the undone changes, and nobody else, have overwritten the object `o`.
    is_own: String,
    /// The time of the earlier contents, if others may well have overwritten them before the changes.
    outdated_since: Option<Timestamp>,
}

/// The objects that the rows named before the changes, and the states that have their contents.
pub(crate) struct NamedObjects<'a> {
    /// Each with whether it exists now.
    objects: BTreeMap<Oid, bool>,
    since: Timestamp,
    before: StoredObjects<'a>,
    after: Option<StoredObjects<'a>>,
}

/// The large objects of a whole state.
struct StoredObjects<'a> {
    history: &'a DatabaseHistory<'a>,
    whole: WholeState,
    state: DatabaseState,
}

/// What is known of one object in one state.
struct StoredObject {
    description: LargeObject,
    size: u64,
    hash: DefaultHasher,
}

/// Pieces that wait to be sent.
#[derive(Default)]
struct PieceBatch {
    objects: Vec<u32>,
    starts: Vec<i64>,
    contents: Vec<Vec<u8>>,
    bytes: usize,
}

impl PieceBatch {
    fn add(&mut self, object: Oid, start: u64, bytes: &[u8]) {
        self.objects.push(object.0);
        self.starts.push(start.cast_signed());
        self.contents.push(bytes.to_vec());
        self.bytes += bytes.len();
    }

    async fn send(self, session: &Session, side: Side) -> Result<(), Fault> {
        let is_after = side == Side::After;
        session
            .query(
                ADD_PIECES,
                &[&self.objects, &self.starts, &is_after, &self.contents],
            )
            .await?;
        Ok(())
    }
}

impl<'a> StoredObjects<'a> {
    async fn open(history: &'a DatabaseHistory<'a>, whole: WholeState) -> Result<Self, Fault> {
        let state = history.select_whole(&whole, &|_| false).await?.state;
        Ok(Self {
            history,
            whole,
            state,
        })
    }

    /// Reads those of some objects that the state has.
    async fn read(
        &self,
        wanted: &BTreeMap<Oid, bool>,
    ) -> Result<BTreeMap<Oid, StoredObject>, Fault> {
        let chain = self.history.chain;
        let newest = self.state.newest()?;
        let mut found = BTreeMap::new();
        for name in &newest.catalog.large_objects.descriptions {
            let list: Vec<LargeObject> =
                from_json(&chain.layer_reader.blob(newest.layer, name).await?)?;
            for description in list.into_iter().filter(|own| wanted.contains_key(&own.oid)) {
                found.insert(
                    description.oid,
                    StoredObject {
                        description,
                        size: 0,
                        hash: DefaultHasher::new(),
                    },
                );
            }
        }
        if found.is_empty() {
            return Ok(found);
        }
        let env = chain.scratch_dirs.env();
        let mut chunks =
            read_chunks(env, chain.scratch_dirs, &self.state, chain.layer_reader).await?;
        while let Some(chunk) = chunks.try_next().await? {
            if let Some(object) = found.get_mut(&chunk.oid) {
                object.hash.write(&chunk.bytes);
                object.size = chunk.end();
            }
        }
        Ok(found)
    }

    /// Sends the contents of some objects.
    async fn send(
        &self,
        session: &Session,
        side: Side,
        objects: &BTreeMap<Oid, StoredObject>,
    ) -> Result<(), Fault> {
        let chain = self.history.chain;
        let mut batch = PieceBatch::default();
        for (oid, object) in objects {
            batch.add(*oid, object.size, &[]);
        }
        let env = chain.scratch_dirs.env();
        let mut chunks =
            read_chunks(env, chain.scratch_dirs, &self.state, chain.layer_reader).await?;
        while let Some(chunk) = chunks.try_next().await? {
            if objects.contains_key(&chunk.oid) && !chunk.bytes.is_empty() {
                batch.add(chunk.oid, chunk.offset, &chunk.bytes);
            }
            if batch.bytes >= BATCH_BYTES {
                std::mem::take(&mut batch).send(session, side).await?;
            }
        }
        batch.send(session, side).await
    }
}

impl<'a> NamedObjects<'a> {
    /// Returns `None` if the rows name no object, or if no whole state precedes the changes.
    pub(crate) async fn find(
        session: &Session,
        changes: &UndoneChanges<'a>,
        undo: &Undo,
        work: &UndoWork,
    ) -> Result<Option<Self>, Fault> {
        let mut objects = BTreeMap::new();
        for table in &work.tables {
            for column in table.list_object_columns() {
                let sql = format!(
                    "SELECT DISTINCT b.{0}::oid, EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata m WHERE m.oid = b.{0}) FROM {1} b WHERE b.{0} <> 0",
                    quote(column),
                    table.staged(Side::Before)
                );
                for row in ask(session, &sql).await? {
                    objects.insert(Oid(row.number(0)?), row.flag(1));
                }
            }
        }
        if objects.is_empty() {
            return Ok(None);
        }
        let (since, until) = (undo.scope.since, undo.scope.until);
        let ends = changes.ends.as_deref();
        let [older, newer] = [ends.map_or(since, |ends| ends[0].time), until]
            .map(|time| changes.history.reaching(time));
        let has_first =
            |state: &WholeState| ends.map_or(since < state.time, |ends| state.has(&ends[0]));
        let has_last =
            |state: &WholeState| ends.map_or(until <= state.time, |ends| state.has(&ends[1]));
        let [Some(before), _] = older.find_whole_states(&has_first).await? else {
            return Ok(None);
        };
        let after = match newer.find_whole_states(&has_last).await? {
            [_, Some(after)] => Some(StoredObjects::open(newer, after).await?),
            [_, None] => None,
        };
        let before = StoredObjects::open(older, before).await?;
        let since = ends.map_or(since, |ends| ends[0].time);
        Ok(Some(Self {
            objects,
            since,
            before,
            after,
        }))
    }

    pub(crate) fn has(&self, object: Oid) -> bool {
        self.objects.contains_key(&object)
    }

    /// Whether the next complete point would show what the changes have done to the objects.
    pub(crate) fn awaits_point(&self) -> bool {
        self.after.is_none()
    }

    /// Sends the objects that may have to be written, and tells `work` of them.
    pub(crate) async fn send(
        &self,
        session: &Session,
        changes: &UndoneChanges<'_>,
        work: &mut UndoWork,
    ) -> Result<(), Fault> {
        let mut earlier = self.before.read(&self.objects).await?;
        let mut later = match &self.after {
            Some(after) => after.read(&self.objects).await?,
            None => BTreeMap::new(),
        };
        earlier.retain(|oid, old| {
            let is_same =
                |new: &StoredObject| (new.size, new.hash.finish()) == (old.size, old.hash.finish());
            !(self.objects[oid] && later.get(oid).is_some_and(is_same))
        });
        later.retain(|oid, _| earlier.contains_key(oid));
        if earlier.is_empty() {
            return Ok(());
        }
        run(session, CONTEXT, &[CREATE_OBJECTS, CREATE_PIECES].concat()).await?;
        let oids: Vec<u32> = earlier.keys().map(|oid| oid.0).collect();
        let describe = |own: &StoredObject| {
            write_descriptions(std::slice::from_ref(&own.description), true, true)
        };
        let descriptions: Vec<String> = earlier.values().map(describe).collect();
        session.query(ADD_OBJECTS, &[&oids, &descriptions]).await?;
        self.before.send(session, Side::Before, &earlier).await?;
        if let Some(after) = self.after.as_ref().filter(|_| !later.is_empty()) {
            after.send(session, Side::After, &later).await?;
        }
        run(
            session,
            CONTEXT,
            "ANALYZE pg_temp.holdfast_objects, pg_temp.holdfast_pieces",
        )
        .await?;
        work.large_objects = Some(self.find_writers(session, changes, work).await?);
        work.staged.push(StagedRows {
            name: "pg_temp.holdfast_objects".to_owned(),
            creation: CREATE_OBJECTS.to_owned(),
            numbers: &["object"],
            columns: vec!["description".to_owned()],
            bytes: 0,
        });
        work.staged.push(StagedRows {
            name: "pg_temp.holdfast_pieces".to_owned(),
            creation: CREATE_PIECES.to_owned(),
            numbers: &["object", "start"],
            columns: vec!["is_after".to_owned(), "bytes".to_owned()],
            bytes: earlier
                .values()
                .chain(later.values())
                .map(|own| own.size)
                .sum(),
        });
        Ok(())
    }

    /// Finds out whether others may have written objects between the two states. An application that writes an
    /// object also writes its table.
    async fn find_writers(
        &self,
        session: &Session,
        changes: &UndoneChanges<'_>,
        work: &UndoWork,
    ) -> Result<ObjectRepair, Fault> {
        let before = &self.before.whole;
        let after = self.after.as_ref().map(|own| &own.whole);
        let mut others = BTreeSet::new();
        for table in work
            .tables
            .iter()
            .filter(|table| table.list_object_columns().next().is_some())
        {
            let filter = WriteFilter {
                table: table.stored.qualified_name().to_string(),
                count: |counts| counts.updated,
                min_rows: 1,
                since: before.time.minus(MAX_COMMIT_DELAY),
                until: after.map_or(changes.history.last().kept_until(), |own| own.time),
            };
            for write in filter.list_writes(&changes.history).await? {
                let commit = WalPosition(write.commit);
                let is_between = !before.has_commit(commit, write.number)
                    && after.is_none_or(|own| own.has_commit(commit, write.number));
                others.extend((is_between && !changes.commits.has(commit)).then_some(commit));
            }
        }
        let is_close = self.since.since(before.time) <= MAX_COMMIT_DELAY;
        let is_outdated = !is_close
            && others
                .first()
                .is_some_and(|first| *first < changes.commits.range.start);
        let numbers: Vec<u32> = changes
            .ends
            .iter()
            .flat_map(|ends| ends.iter())
            .filter_map(|end| end.number)
            .collect();
        let is_own = if others.is_empty() {
            "true".to_owned()
        } else if can_read_pages(session).await? {
            format!(
                "EXISTS (SELECT FROM pg_catalog.pg_largeobject g WHERE g.loid = o.object AND g.xmin::text::int8 = ANY (ARRAY{numbers:?}::int8[]))"
            )
        } else {
            "false".to_owned()
        };
        Ok(ObjectRepair {
            is_own,
            outdated_since: is_outdated.then_some(before.time),
        })
    }
}

impl ObjectRepair {
    /// Returns the query that says for each staged object that the query `named` selects what becomes of it.
    fn select_verdicts(&self, named: &str) -> String {
        let is_as = |is_after: bool| {
            format!(
                "(SELECT bool_and(pg_catalog.lo_get(p.object, p.start, greatest(length(p.bytes), 1)) = p.bytes) \
                 FROM pg_temp.holdfast_pieces p WHERE p.object = o.object AND p.is_after = {is_after})"
            )
        };
        format!(
            include_str!("large_objects/verdicts.sql"),
            is_as_before = is_as(false),
            is_as_after = is_as(true),
            is_own = self.is_own,
            named = named
        )
    }
}

impl UndoWork {
    /// Returns the statement that writes the objects of the target rows, or nothing.
    pub(crate) fn write_large_objects(&self) -> String {
        let named = self.tables.iter().flat_map(|table| {
            table
                .list_object_columns()
                .map(|column| table.select_named(column))
        });
        let named: Vec<String> = named.collect();
        let Some(repair) = self.large_objects.as_ref().filter(|_| !named.is_empty()) else {
            return String::new();
        };
        let verdicts = repair.select_verdicts(&named.join(" UNION ALL "));
        make_block(&format!(
            include_str!("large_objects/write.sql"),
            verdicts = verdicts
        ))
    }
}

impl UndoTable {
    /// Lists the columns of the undo that may name large objects.
    fn list_object_columns(&self) -> impl Iterator<Item = &String> {
        let columns = self.live.columns.iter().filter(|live| {
            live.column.type_oid.0 == Type::OID.oid()
                || live.base_type.as_deref() == Some(Type::OID.name())
        });
        let names = columns.map(|live| &live.column.name);
        names.filter(|name| self.columns.place_of(name).is_some())
    }

    /// Returns the query for the objects that a column names in the rows that are put or set back.
    fn select_named(&self, column: &str) -> String {
        format!(
            "SELECT t.{}::oid FROM {} t WHERE t.holdfast_applies AND t.holdfast_action <> 'delete'",
            quote(column),
            self.target()
        )
    }

    /// Describes the objects of the target rows that come back, and those that cannot.
    pub(crate) async fn check_large_objects(
        &self,
        session: &Session,
        work: &UndoWork,
        remarks: &mut Remarks,
    ) -> Result<(), Fault> {
        let table = &self.live.name;
        let mut lacks = Vec::new();
        for name in self.list_object_columns() {
            let is_staged = match work.large_objects {
                Some(_) => format!(
                    "EXISTS (SELECT FROM pg_temp.holdfast_objects s WHERE s.object = t.{})",
                    quote(name)
                ),
                None => "false".to_owned(),
            };
            let sql = format!(
                include_str!("large_objects/missing.sql"),
                target = self.target(),
                column = quote(name),
                is_staged = is_staged
            );
            for row in ask(session, &sql).await? {
                if let missing @ 1.. = row.number::<u64>("missing")? {
                    lacks.push(format!(
                        "column {name} of {table} names a large object that does not exist in {}, and the last complete point or backup before the changes lacks it",
                        count_of(missing, "row")
                    ));
                }
            }
            let Some(repair) = &work.large_objects else {
                continue;
            };
            let sql = format!(
                "SELECT count(*) FILTER (WHERE verdict = 'write'), count(*) FILTER (WHERE verdict = 'conflict') FROM ({}) v",
                repair.select_verdicts(&self.select_named(name))
            );
            for row in ask(session, &sql).await? {
                if let written @ 1.. = row.number::<u64>(0)? {
                    let objects = format!(
                        "{} of column {name} of {table}",
                        count_of(written, "large object")
                    );
                    match repair.outdated_since {
                        Some(time) => lacks.push(format!("the contents of {objects} are those of {time}, and others have updated the table since")),
                        None => remarks.notes.push(format!("the contents of {objects} come back too")),
                    }
                }
                if let conflicts @ 1.. = row.number::<u64>(1)? {
                    lacks.push(format!(
                        "others may have written {} of column {name} of {table}, whose present contents stay",
                        count_of(conflicts, "large object")
                    ));
                }
            }
        }
        let remedy = "restore the database beside the live one, and compare those objects";
        remarks.shortfalls.extend(
            lacks
                .into_iter()
                .map(|what| ShortfallKind::LargeObjects.of(table, what, remedy)),
        );
        Ok(())
    }
}
