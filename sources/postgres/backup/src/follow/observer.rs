//! Reads the description of a database in every round. It takes no lock that DDL waits for, except
//! for a moment on each sequence, and never waits long for one.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::{DatabaseCatalog, to_json};
use holdfast_postgres_layer::description::{
    Description, Details, DroppedTable, PartitionState, RelationState, SchemaState, SequenceState,
    VERSION,
};
use holdfast_postgres_layer::revisions::LogMoment;
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_log::standby::SnapshotTaker;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::definition_marks::{DefinitionMark, ObjectKey};
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::system_catalog::{self, Closure};
use holdfast_postgres_schema::{MaterializedView, PG_CLASS, sequences};
use holdfast_postgres_server::identifier::qualified;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::ReadEnd;
use super::ddl_watch::DdlWatch;
use super::followed_server::FollowedServer;
use super::kept_tables::KeptScope;
use super::partition_watch::PartitionWatch;
use super::window_writer::RoundSummary;

/// The number of sequences that one statement reads.
const SEQUENCE_BATCH: usize = 200;

/// The number of failed statements after which a round reads no more sequences singly.
const MAX_SEQUENCE_FAILURES: u32 = 10;

/// The maximum number of objects, other than relations, whose names are looked up.
const MAX_NAMES: usize = 100;

const RELATIONS: &str = include_str!("observer/relations.sql");

const NAMES: &str = "SELECT o.catalog, o.id, pg_catalog.pg_describe_object(o.catalog, o.id, 0)
FROM ROWS FROM (pg_catalog.unnest($1::oid[]), pg_catalog.unnest($2::oid[])) AS o(catalog, id)";

const HAS_LARGE_OBJECTS: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata)";

/// The state of a database after a round.
pub(super) struct Observation {
    pub(crate) description: Bytes,
    pub(crate) details: Details,
    /// Whether the description differs from the previous round's.
    pub(super) has_new_description: bool,
    /// Whether the description and the sequences are as in the previous round.
    pub(super) is_unchanged: bool,
}

/// A snapshot, with the digest of the system catalogs under it.
#[derive(Clone)]
pub(super) struct DigestedSnapshot {
    text: String,
    pub(super) ids: SnapshotIds,
    pub(super) digest: String,
}

/// Describes one database again and again, and rereads only the parts that may have changed.
pub(super) struct Observer {
    snapshots: SnapshotTaker,
    names: HoldNames,
    plugin: Plugin,
    has_globals: bool,
    description: Description,
    /// The stored form of the description.
    encoded: Bytes,
    details: Details,
    /// The digest of the system catalogs from which the description's schema was read.
    digest: String,
    /// The qualified names of the sequences that the role may read.
    sequences: Vec<String>,
    /// For each of them, whether it counts downwards.
    is_descending: BTreeMap<Oid, bool>,
    /// The last value that was read of each.
    last_values: BTreeMap<Oid, SequenceState>,
    /// The sequences that were set back, perhaps after the time that the log has reached.
    restarted: BTreeSet<Oid>,
    /// Whether the description has changed in this round.
    is_new: bool,
    /// The tables that have left the description in this round, as it had them.
    lost: BTreeMap<Oid, (DefinitionMark, RelationState)>,
    pub(super) partitions: PartitionWatch,
    pub(super) ddl: DdlWatch,
    /// The server's databases that the role cannot enter, by name.
    closed_databases: BTreeMap<String, Closure>,
}

impl Observer {
    pub(crate) fn new(
        base: &DatabaseCatalog,
        names: HoldNames,
        has_globals: bool,
        ddl: DdlWatch,
    ) -> Self {
        Self {
            snapshots: SnapshotTaker::default(),
            names,
            plugin: base.plugin(),
            has_globals,
            description: Description {
                version: VERSION,
                system_id: base.system_id,
                timeline: base.timeline,
                ..Description::default()
            },
            encoded: Bytes::new(),
            details: Details::default(),
            digest: String::new(),
            sequences: Vec::new(),
            is_descending: BTreeMap::new(),
            last_values: BTreeMap::new(),
            restarted: BTreeSet::new(),
            is_new: true,
            lost: BTreeMap::new(),
            partitions: PartitionWatch::default(),
            ddl,
            closed_databases: BTreeMap::new(),
        }
    }

    pub(crate) fn description(&self) -> &Description {
        &self.description
    }

    /// Returns the snapshot of the last description.
    pub(super) fn snapshot(&self) -> &str {
        &self.details.snapshot
    }

    /// Returns whether the sequences are as in the last round.
    pub(super) async fn has_same_sequences(&self, session: &Session) -> Result<bool, Fault> {
        let values = read_sequences(session, &self.sequences).await?;
        Ok(values == self.description.sequences_with(&self.details))
    }

    pub(super) fn closed_databases(&self) -> &BTreeMap<String, Closure> {
        &self.closed_databases
    }

    /// Prepares for a round in another session.
    pub(super) fn forget_session(&mut self) {
        self.partitions = PartitionWatch::default();
    }

    /// Records the tables with unusable changes.
    pub(super) fn set_unusable(&mut self, tables: &BTreeMap<Oid, WalPosition>) {
        self.is_new |= replace(&mut self.description.unusable, tables.clone());
    }

    /// Returns the tables that the last round lost, each with its last restorable time.
    pub(crate) fn dropped(&self) -> Vec<(String, Timestamp)> {
        let name = |relation: &RelationState| format!("{}.{}", relation.schema, relation.name);
        let tables = self.details.dropped.values();
        tables
            .map(|table| (name(&table.relation), table.until))
            .collect()
    }

    /// Begins a transaction, which the caller ends.
    pub(super) async fn begin_snapshot(
        &mut self,
        server: &FollowedServer,
        session: &Session,
    ) -> Result<DigestedSnapshot, Fault> {
        let text = self.snapshots.begin(session).await?;
        let ids = text.parse()?;
        let digest = server.last_digest.read(session, &ids).await?;
        Ok(DigestedSnapshot { text, ids, digest })
    }

    /// Whether the description has the definitions of a snapshot.
    pub(super) fn describes(&self, snapshot: &DigestedSnapshot) -> bool {
        snapshot.digest == self.digest
    }

    /// Describes the database as of now. `session` must be outside a transaction. Returns whether the
    /// log should be read again, because a table was dropped or there was other DDL since the last call.
    pub(super) async fn describe(
        &mut self,
        server: &FollowedServer,
        session: &Session,
        scope: KeptScope<'_>,
        read_end: &ReadEnd,
    ) -> Result<bool, Fault> {
        let lost_before = self.lost.len();
        let mut has_ddl = false;
        let DigestedSnapshot {
            text: snapshot,
            ids,
            digest,
        } = if let Some(snapshot) = &read_end.unchanged_at {
            session
                .execute("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY")
                .await?;
            snapshot.clone()
        } else {
            self.begin_snapshot(server, session).await?
        };
        if snapshot != self.details.snapshot {
            if let Some(before) = self.update_schema(server, session, digest).await? {
                self.is_new = true;
                let comparing = self
                    .ddl
                    .compare(session, scope, &self.description.schema, &ids);
                has_ddl = Box::pin(comparing).await?;
                let now = &self.description.schema.relations;
                for (oid, relation) in before.relations {
                    let mark = before.marks.get(&ObjectKey::new(PG_CLASS, oid));
                    let is_lost = relation.is_table && !now.contains_key(&oid);
                    if let Some(mark) = mark
                        && is_lost
                    {
                        self.lost.insert(oid, (*mark, relation));
                    }
                }
            }
            self.is_new |= self.update_rest(session).await?;
        }
        session.execute("COMMIT").await?;
        self.details.snapshot = snapshot;
        let seen = LogMoment {
            end: read_end.end,
            time: read_end.now,
        };
        self.ddl.confirm(&ids, seen);
        Ok(has_ddl || self.lost.len() > lost_before)
    }

    /// Reads the sequences, and encodes the round's last description. `changed` has the times until
    /// which tables kept the previous round's definition. The round's summary gets its DDL.
    pub(super) async fn end_round(
        &mut self,
        session: &Session,
        base: &DatabaseCatalog,
        end: &ReadEnd,
        changed: &BTreeMap<Oid, Timestamp>,
        round: &mut RoundSummary,
    ) -> Result<Observation, Fault> {
        let mut is_new = std::mem::take(&mut self.is_new);
        let lost = std::mem::take(&mut self.lost).into_iter();
        let dropped = lost.filter_map(|(oid, (mark, relation))| {
            let table = DroppedTable {
                until: *changed.get(&oid)?,
                mark,
                relation,
            };
            Some((oid, table))
        });
        let mut values = read_sequences(session, &self.sequences).await?;
        let has_restart = self.remove_restarted(&mut values, end);
        if is_new {
            self.description.schema.names = names(session, &self.description.schema, base).await;
        }
        let schema = &self.description.schema;
        self.ddl
            .end_round(&mut round.commits, end.end, schema, &mut round.changes);
        if self.description.revisions != self.ddl.revisions {
            self.description.revisions.clone_from(&self.ddl.revisions);
            is_new = true;
        }
        if is_new {
            self.description.sequences.clone_from(&values);
            self.encoded = to_json(&self.description)?;
        }
        let known = &self.description.sequences;
        let moved = known
            .keys()
            .chain(values.keys())
            .filter(|oid| known.get(*oid) != values.get(*oid))
            .map(|oid| (*oid, values.get(oid).copied()));
        let sequences: BTreeMap<_, _> = moved.collect();
        let report = self
            .partitions
            .end_round(session, &self.description.schema)
            .await?;
        let partitions = report.state;
        let is_unchanged = !is_new
            && !has_restart
            && sequences == self.details.sequences
            && partitions == self.details.partitions
            && partitions != PartitionState::Unsteady;
        self.details = Details {
            snapshot: std::mem::take(&mut self.details.snapshot),
            visible_before: end.visible_before,
            is_behind: end.is_behind,
            sequences,
            dropped: dropped.collect(),
            partitions,
            steady_since: (report.has_steady_end && !end.is_behind).then_some(end.now),
            summary: None,
            rollup: None,
            quiet_since: None,
            removal_ends: BTreeMap::new(),
            misfit_lines: Vec::new(),
            last_commit: None,
            reached_at: None,
        };
        Ok(Observation {
            description: self.encoded.clone(),
            details: self.details.clone(),
            has_new_description: is_new,
            is_unchanged,
        })
    }

    /// Removes the sequences that were set back, because their values may be behind the rows at a
    /// point in this round. Returns whether there were any.
    ///
    /// Values are read after a round's end. So a restart also affects the following rounds, up to
    /// the first that reaches the end of the server's log.
    fn remove_restarted(
        &mut self,
        values: &mut BTreeMap<Oid, SequenceState>,
        end: &ReadEnd,
    ) -> bool {
        let earlier = if end.is_behind {
            BTreeSet::new()
        } else {
            std::mem::take(&mut self.restarted)
        };
        for (oid, now) in values.iter() {
            let is_descending = self.is_descending.get(oid) == Some(&true);
            let before = self.last_values.insert(*oid, *now);
            if before.is_some_and(|before| is_behind(*now, before, is_descending)) {
                self.restarted.insert(*oid);
            }
        }
        values.retain(|oid, _| !earlier.contains(oid) && !self.restarted.contains(oid));
        !earlier.is_empty() || !self.restarted.is_empty()
    }

    /// Rereads the definitions if a system catalog was written. Returns the previous ones if they
    /// differ.
    async fn update_schema(
        &mut self,
        server: &FollowedServer,
        session: &Session,
        digest: String,
    ) -> Result<Option<SchemaState>, Fault> {
        if digest == self.digest {
            return Ok(None);
        }
        let publication = self.names.publication_for(self.plugin);
        let slot = &self.names.slot;
        let catalogs = &server.member.catalogs;
        let mut stamps = catalogs
            .read_stamps(session, &digest, publication, slot)
            .await?;
        let mut relations = BTreeMap::new();
        for row in session.query(RELATIONS, &[]).await? {
            let oid = Oid(row.get("oid"));
            let state = RelationState {
                schema: row.get("schema"),
                // A sequence has the name of its column, which may not be valid UTF-8.
                name: String::from_utf8_lossy(row.get("name")).into_owned(),
                is_table: row.get("is_table"),
                stamp: stamps
                    .relations
                    .remove(&oid)
                    .map(|stamped| stamped.standing),
            };
            relations.insert(oid, state);
        }
        let schema = SchemaState {
            publication: stamps.publication,
            marks: catalogs.read_marks(session, &digest).await?,
            relations,
            names: self.description.schema.names.clone(),
            partitions: system_catalog::partitions(session).await?,
            matviews: MaterializedView::capture(session).await?,
        };
        let listed = sequences::list(session).await?.into_iter();
        let readable: Vec<_> = listed
            .filter(|facts| facts.schema && facts.select && !facts.is_elsewhere)
            .collect();
        let directions = readable
            .iter()
            .map(|sequence| (sequence.oid(), sequence.is_descending()));
        self.is_descending = directions.collect();
        self.last_values
            .retain(|oid, _| self.is_descending.contains_key(oid));
        self.sequences = readable
            .iter()
            .map(|facts| qualified(facts.name().0, facts.name().1))
            .collect();
        self.digest = digest;
        let before = std::mem::replace(&mut self.description.schema, schema);
        Ok((before != self.description.schema).then_some(before))
    }

    /// Rereads the parts that the digest does not cover. Returns whether they changed.
    async fn update_rest(&mut self, session: &Session) -> Result<bool, Fault> {
        let mut present = system_catalog::databases(session).await?;
        present.retain(|database| database.is_ordinary() && !database.is_providers);
        let role = &session.info().user;
        let closed = present
            .iter()
            .filter_map(|database| Some((database.name.clone(), database.find_closure(role)?)))
            .collect();
        let databases: BTreeMap<_, _> = present
            .into_iter()
            .map(|database| (database.oid, database.name))
            .collect();
        let globals = if self.has_globals {
            Globals::capture(session).await?
        } else {
            Globals::default()
        };
        let has_large_objects = session.query_one(HAS_LARGE_OBJECTS, &[]).await?.get(0);
        let known = &mut self.description;
        let mut has_changed = replace(&mut known.databases, databases);
        has_changed |= replace(&mut self.closed_databases, closed);
        has_changed |= replace(&mut known.globals, globals);
        has_changed |= replace(&mut known.has_large_objects, has_large_objects);
        Ok(has_changed)
    }
}

/// Returns whether a sequence would issue a number again that it had issued `before`.
fn is_behind(now: SequenceState, before: SequenceState, is_descending: bool) -> bool {
    if is_descending {
        (before.0, now.1) < (now.0, before.1)
    } else {
        now < before
    }
}

/// Replaces a value, and returns whether the new one differs.
fn replace<T: PartialEq>(known: &mut T, new: T) -> bool {
    let differs = *known != new;
    *known = new;
    differs
}

/// Looks up the names of the new and altered objects that are not relations. The lookup fails if
/// one of them is being dropped, and they then stay unnamed.
async fn names(
    session: &Session,
    schema: &SchemaState,
    base: &DatabaseCatalog,
) -> BTreeMap<ObjectKey, String> {
    let then = |key: &ObjectKey| base.definitions.as_ref()?.objects.get(key);
    let changed = schema
        .marks
        .iter()
        .filter(|(key, mark)| then(key) != Some(*mark));
    let objects = changed.filter_map(|(key, _)| key.parts());
    let objects = objects.filter(|(catalog, row)| *catalog != PG_CLASS && *row != Oid(0));
    let (catalogs, rows): (Vec<u32>, Vec<u32>) = objects
        .take(MAX_NAMES)
        .map(|(catalog, row)| (catalog.0, row.0))
        .unzip();
    if rows.is_empty() {
        return BTreeMap::new();
    }
    let found = session.query(NAMES, &[&catalogs, &rows]).await;
    let named = found.unwrap_or_default().into_iter().filter_map(|row| {
        let name: Option<String> = row.get(2);
        Some((ObjectKey::new(Oid(row.get(0)), Oid(row.get(1))), name?))
    });
    named.collect()
}

/// Reads the current values of sequences. It leaves out those that are locked or gone.
async fn read_sequences(
    session: &Session,
    names: &[String],
) -> Result<BTreeMap<Oid, SequenceState>, Fault> {
    let mut values = BTreeMap::new();
    let mut failures = 0;
    for batch in names.chunks(SEQUENCE_BATCH) {
        if read_batch(session, batch, &mut values).await.is_ok() {
            continue;
        }
        for one in batch.chunks(1) {
            if failures < MAX_SEQUENCE_FAILURES {
                failures += u32::from(read_batch(session, one, &mut values).await.is_err());
            }
        }
    }
    if failures > 0 {
        // The errors above were ignored. If the connection was lost, this statement reports the
        // loss.
        session.execute("SELECT").await?;
    }
    Ok(values)
}

async fn read_batch(
    session: &Session,
    names: &[String],
    values: &mut BTreeMap<Oid, SequenceState>,
) -> Result<(), Fault> {
    // A name may belong to another sequence by now, so each row identifies its own.
    let select = |name: &String| format!("SELECT tableoid, last_value, is_called FROM {name}");
    let selects: Vec<String> = names.iter().map(select).collect();
    let sql = format!(
        "SET LOCAL lock_timeout = '50ms'; {}",
        selects.join(" UNION ALL ")
    );
    for row in query_rows(session, "cannot read sequences", &sql).await? {
        values.insert(row.oid(0)?, (row.number(1)?, row.flag(2)));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sequence_is_behind_if_it_moved_against_its_direction() {
        for (sign, is_descending) in [(1, false), (-1, true)] {
            let behind = |value: i64, is_called| {
                is_behind((value * sign, is_called), (5 * sign, true), is_descending)
            };
            assert!(behind(4, true) && behind(5, false));
            assert!(!behind(5, true) && !behind(6, false));
        }
    }
}
