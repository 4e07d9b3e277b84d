//! The catalog file, which describes one database in a layer. It has everything that a restore or
//! the chain's next backup needs.
//!
//! A catalog file is one JSON object. Its version only increases, and every version ever written
//! stays readable.

mod comparisons;
mod json;
mod partitions;
mod stamp;

use bytes::Bytes;
use holdfast_postgres_log::carry::AddedValue;
use holdfast_postgres_log::changes::{
    CarriedColumns, ChangePosition, Transaction, UnplannedRelation,
};
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_log::row_identity::RowIdentity;
use holdfast_postgres_schema::definition_marks::DefinitionState;
use holdfast_postgres_schema::expressions::{Expression, join_paths};
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_schema::{MaterializedView, PG_CLASS, application_path};
use holdfast_postgres_server::layout::{
    DefinitionReason, Handling, Layout, Oid, WalPosition, WholeReason,
};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::value_shape::ValueShape;
use holdfast_types::{
    DatabaseSummary, Fault, HeldRows, Hlc, LayerEnd, MemberEnd, Mismatch, MissingObjects, Position,
    Relation, RelationId, RowSum, SettledDatabase, TableName, Timestamp,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use crate::omissions::Omissions;
use crate::transactions::TransactionPart;
pub(crate) use json::field;
pub use json::{from_json, to_json};
pub use partitions::Partitions;
pub use stamp::{NameLag, NameStamp, RelationStamp, RowHashes, SchemaContent, StampContent};

/// The version that is written. `docs/internals/FORMAT.md` says what each has added.
pub const VERSION: u32 = 5;

/// One database in one layer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DatabaseCatalog {
    /// The format version, set by [`DatabaseCatalog::encode`].
    pub version: u32,
    /// The PostgreSQL cluster's system identifier.
    pub system_id: u64,
    /// The cluster's timeline.
    pub timeline: u32,
    /// `server_version_num`.
    pub server_version: u32,
    /// The database's OID, which shows whether a name still refers to the same database.
    pub database: Oid,
    /// The database's properties.
    pub facts: DatabaseFacts,
    /// The hold that retains the database's WAL. `None` in snapshot mode, which no incremental can
    /// follow.
    pub hold: Option<HoldState>,
    /// The inclusive start of the change window: the hold's start LSN, or the parent's
    /// [`Self::end`].
    pub start: WalPosition,
    /// The exclusive end of the window: the final snapshot's LSN. In snapshot mode, this is only an
    /// upper bound.
    pub end: WalPosition,
    /// The end time, by the server's clock. The layer has everything committed until then and, for
    /// relations with changes, nothing later.
    ///
    /// It is the time just before the final snapshot was requested, or the window's latest commit
    /// time if that is later. A time read after the snapshot would cover commits that are not in
    /// the layer.
    pub ended_at: Timestamp,
    /// The last commit before [`Self::end`] that the chain has read from the log. A server that lacks it
    /// has another history. `None` in layers from releases that did not record this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_commit: Option<Transaction>,
    /// When the server that gave this layer was started. `None` as for the last commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_started_at: Option<Timestamp>,
    /// Where the worker reached that server: `host:port`, or the path of a socket. A restore asks there whether the
    /// original is alive. `None` in complete points, and as for the last commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub server_address: Option<String>,
    /// Whether this layer continues an older layer of the chain.
    pub continues: bool,
    /// Whether [`Self::versions`] has every change in the window, so that any commit in it can be
    /// restored.
    pub history: bool,
    /// The relations in the final snapshot, including those without rows.
    pub relations: Vec<RelationEntry>,
    /// The row objects with the final state of each row that changed in the window. See
    /// [`crate::rows`].
    pub rows: Vec<String>,
    /// Whether some of those rows take unchanged values from the previous layer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_linked_rows: bool,
    /// The row objects that small relations share. A row's key is its relation's OID and its index
    /// in that relation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shared: Vec<String>,
    /// With history, the row objects with every version in the window. They omit unchanged values.
    /// See [`crate::rows`].
    pub versions: Vec<String>,
    /// With history, every truncation in the window, by relation and position.
    pub truncations: Vec<(Oid, ChangePosition)>,
    /// With history, the commit times of the window's transactions.
    pub commit_times: Vec<CommitTimes>,
    /// With history, what each of the window's transactions changed. Empty in layers from releases
    /// that did not record this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transactions: Vec<TransactionPart>,
    /// With history, the relations that have changes in the window but were not tracked at its
    /// start, such as new partitions. Empty in layers from releases that did not record this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unplanned: Vec<UnplannedRelation>,
    /// The object with the schema archive from pg_dump (`-Fc`).
    pub schema: String,
    /// A digest of everything that determines [`Self::schema`] and the marks in
    /// [`Self::definitions`]. The next layer copies both if its own digest is equal. `None` if the
    /// next layer must dump the schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema_digest: Option<String>,
    /// The object with the server's [`holdfast_postgres_schema::globals::Globals`], as JSON.
    pub globals: String,
    /// The object with the sequences (a list of [`holdfast_postgres_schema::sequences::SequenceValue`]), as JSON.
    pub sequences: String,
    /// Materialised views.
    pub matviews: Vec<MaterializedView>,
    /// The large objects.
    pub large_objects: LargeObjectParts,
    /// Each partition and its parent table. Empty in layers from releases that did not record this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<(Oid, Oid)>,
    /// The operators and functions that expressions use, which their PostgreSQL text may not name.
    /// `None` in layers from releases that did not record this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expressions: Option<Vec<Expression>>,
    /// The objects that the target covers but the layer omits.
    #[serde(default, skip_serializing_if = "Omissions::is_nothing")]
    pub left_out: Omissions,
    /// See [`DatabaseSummary::lacks`].
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub lacks: BTreeSet<String>,
    /// The state that shows whether definitions changed since the previous layer. Absent in
    /// snapshot mode and in layers from older releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definitions: Option<DefinitionState>,
    /// The shapes of the columns' types that are neither built in nor plain. `None` in layers from
    /// releases that did not record this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shapes: Option<BTreeMap<Oid, ValueShape>>,
    /// The bytes of tables that comparisons may read, and have not yet.
    #[serde(default, skip_serializing_if = "holdfast_types::added::is_default")]
    pub allowance: u64,
    /// The differences from the server that this layer has found and mended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mismatches: Vec<Mismatch>,
}

/// The hold through which a chain retains a database's WAL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldState {
    /// The names of the slot and the publication.
    pub names: HoldNames,
    /// The publication's identity, if the slot is for `pgoutput`.
    pub publication: Option<PublicationMark>,
}

/// Identifies one version of a publication by its OID and the transaction that wrote its row. Equal
/// marks mean that it did not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicationMark {
    /// The publication's OID.
    pub oid: Oid,
    /// The low 32 bits of the transaction id.
    pub xid: u32,
}

/// One relation in one layer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RelationEntry {
    /// The relation's layout in the final snapshot.
    pub layout: Layout,
    /// The source of the relation's rows.
    pub content: Content,
    /// The last truncation in the window. It removes all older rows, from the base copy and from
    /// older layers.
    pub truncated: Option<ChangePosition>,
    /// The stamp that shows whether the next window's changes are complete.
    pub standing: RelationStamp,
    /// The number of rows, if they were counted.
    pub rows: Option<u64>,
    /// The approximate number of rows, which shows a sudden loss. `None` in layers from releases that did
    /// not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_estimate: Option<u64>,
    /// The sum of the rows ([`crate::fingerprint::RowForms`]), if it was computed.
    pub sum: Option<RowSum>,
    /// The size of the relation's rows in [`DatabaseCatalog::rows`]. Zero rows means that none
    /// changed in the window, except through a truncation. `None` in layers from releases that did
    /// not count them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes: Option<HeldRows>,
    /// The number of rows that the window inserted, minus the number that it deleted, since the
    /// table's last truncation. Only a log without a publication needs this count. See
    /// [`crate::row_balance`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub net_rows: Option<i64>,
    /// The last layer that copied all rows of the relation under the final snapshot, or found the
    /// stored rows equal to the server's rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub equal: Option<LayerEnd>,
    /// Whether the relation is only covered as a partition of a covered table. If so, it leaves the
    /// chain when it is detached. All other relations stay, even if they are renamed.
    #[serde(rename = "comes_along")]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_only_a_partition: bool,
}

impl RelationEntry {
    /// Whether the log can continue the relation, whatever happens to its rows.
    pub fn is_followed(&self) -> bool {
        self.layout.is_tracked() || self.layout.logs_old_rows() && self.standing.named.is_some()
    }

    /// Whether the log can continue the relation only until a row is updated or deleted.
    pub fn logs_only_insertions(&self) -> bool {
        self.layout.is_multiset() && !self.layout.logs_old_rows() && self.standing.named.is_some()
    }

    /// Returns the size of the relation's rows in the database's own objects, or `None` if that is
    /// zero or was not counted.
    fn held(&self) -> Option<HeldRows> {
        let (whole_rows, whole_bytes) = match self.sum {
            Some(sum) if self.content.is_whole() => (sum.rows.0, sum.bytes.0),
            _ => (0, 0),
        };
        let changed = self.changes.unwrap_or_default();
        let held = HeldRows {
            rows: whole_rows + changed.rows,
            bytes: whole_bytes + changed.bytes,
        };
        (held.rows > 0).then_some(held)
    }
}

/// The source of a relation's rows as of the final snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Content {
    /// No rows are stored.
    Definition,
    /// The tuple objects that the relation's spans wrote in this layer (by [`relation_id`]), with
    /// the changes in [`DatabaseCatalog::rows`] applied. If the relation was truncated, only the
    /// changes count.
    Base,
    /// The rows at the end of the previous layer, with the changes applied in the same way. The
    /// relation was not rewritten since.
    Continued,
    /// Like [`Self::Continued`], but the older rows have other columns. See [`holdfast_postgres_log::carry`].
    Carried {
        /// The values that the older rows get.
        added: Vec<AddedValue>,
    },
    /// A full copy in tuple objects, which replaces all older data. Even with history, states
    /// inside the window are not available.
    Whole {
        /// The object names. Empty if the relation has no rows.
        objects: Vec<String>,
    },
    /// A full copy in an object shared with other relations. Like [`Self::Whole`], it replaces all
    /// older data.
    Shared {
        /// The object's index in [`DatabaseCatalog::shared`].
        object: usize,
    },
}

impl Content {
    /// Whether the rows are those of the previous layer, with changes.
    #[must_use]
    pub fn continues(&self) -> bool {
        matches!(self, Self::Continued | Self::Carried { .. })
    }

    /// Returns how changes are fitted to the layout `now`, if the rows are carried from `then`.
    #[must_use]
    pub fn carry_columns(&self, then: &Layout, now: &Layout) -> Option<CarriedColumns> {
        match self {
            Self::Carried { added } => Some(CarriedColumns::new(then, now, added.clone())),
            _ => None,
        }
    }

    /// Whether the layer has a full copy that does not depend on older layers.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        matches!(self, Self::Whole { .. } | Self::Shared { .. })
    }
}

/// The commit times for part of the window. The object has entries of [`COMMIT_TIME_BYTES`], sorted
/// by position: the commit record's LSN (u64 BE) and microseconds since 1970 (u64 BE). The time of
/// a replicated transaction is zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommitTimes {
    /// The object's name.
    pub object: String,
    /// The LSN of the first commit in the object.
    pub first: WalPosition,
    /// The LSN of the last commit in the object.
    pub last: WalPosition,
    /// The latest commit time in the object. Times do not follow commit order.
    pub latest: Timestamp,
}

/// The size of one [`CommitTimes`] entry, in bytes.
pub const COMMIT_TIME_BYTES: usize = 16;

impl CommitTimes {
    /// Decodes the entries of an object.
    pub fn decode(bytes: &[u8]) -> impl Iterator<Item = (WalPosition, Option<Timestamp>)> {
        let (numbers, _) = bytes.as_chunks();
        numbers.as_chunks().0.iter().map(|[commit, time]| {
            let time = Some(u64::from_be_bytes(*time)).filter(|time| *time > 0);
            (
                WalPosition(u64::from_be_bytes(*commit)),
                time.map(Timestamp::from_micros),
            )
        })
    }
}

/// The objects that store a database's large objects.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LargeObjectParts {
    /// The number of large objects.
    pub count: u64,
    /// The objects with JSON lists of [`holdfast_postgres_schema::large_objects::LargeObject`], sorted by OID.
    pub descriptions: Vec<String>,
    /// The tuple objects with the data, in three columns: OID (u32 BE), offset (u64 BE) and bytes.
    pub chunks: Vec<String>,
    /// If the chunks are only those that changed since the previous layer, the object with a JSON list
    /// of the large objects that were written or removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changed: Option<String>,
}

impl DatabaseCatalog {
    /// Encodes the catalog.
    ///
    /// # Errors
    /// [`ErrorCode::Internal`](holdfast_types::ErrorCode::Internal) if it cannot be serialised as JSON.
    pub fn encode(&mut self) -> Result<Bytes, Fault> {
        self.version = VERSION;
        to_json(self)
    }

    /// Decodes a catalog of any version.
    ///
    /// # Errors
    /// [`ErrorCode::Corrupted`](holdfast_types::ErrorCode::Corrupted) if it is malformed. [`ErrorCode::Unsupported`](holdfast_types::ErrorCode::Unsupported) if a newer release
    /// wrote it.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        check_version(bytes)?;
        from_json(bytes)
    }

    /// Decodes one database's catalog from a layer's catalog files. Only the start of the others is
    /// read.
    pub fn find(files: &[Bytes], database: Oid) -> Result<Option<Self>, Fault> {
        for bytes in files {
            check_version(bytes)?;
            if field::<Oid>(bytes, "database")? == database {
                return from_json(bytes).map(Some);
            }
        }
        Ok(None)
    }

    /// Records the number of changed rows for each relation.
    pub fn count_changes(&mut self, changes: &BTreeMap<Oid, HeldRows>) {
        for entry in &mut self.relations {
            let own = changes.get(&entry.layout.oid);
            entry.changes = Some(own.copied().unwrap_or_default());
        }
    }

    /// Returns the approximate number of rows in the database, if the layer has an estimate for each table.
    /// Unlogged tables do not count, because any crash empties them.
    pub fn estimate_rows(&self) -> Option<u64> {
        let is_counted = |entry: &&RelationEntry| {
            let handling = entry.layout.handling;
            handling.has_rows() && handling != Handling::Whole(WholeReason::Unlogged)
        };
        self.relations
            .iter()
            .filter(is_counted)
            .map(|entry| entry.row_estimate)
            .sum()
    }

    /// Returns the relations that stay in the chain even if they are renamed.
    pub fn covered_by_number(&self) -> BTreeSet<Oid> {
        let named = self
            .relations
            .iter()
            .filter(|entry| !entry.is_only_a_partition);
        named.map(|entry| entry.layout.oid).collect()
    }

    /// Returns the plugin through which the chain's log is read.
    pub fn plugin(&self) -> Plugin {
        Plugin::of_publication(self.hold.as_ref().and_then(|hold| hold.publication))
    }

    /// Returns the tables of whose changes the chain's log shows nothing, not even their number.
    pub fn unlogged_tables(&self) -> impl Iterator<Item = &Layout> {
        let is_published = self.plugin().needs_publication();
        let layouts = self.relations.iter().map(|entry| &entry.layout);
        layouts.filter(move |layout| match layout.handling {
            Handling::Whole(reason) => is_published || reason == WholeReason::Unlogged,
            Handling::Keyed | Handling::Definition(_) => false,
        })
    }

    /// Returns how the chain's log identifies the rows of one of its tables.
    pub fn identity_of(&self, layout: &Layout) -> RowIdentity {
        RowIdentity::new(layout, self.plugin(), self.shapes.as_ref())
    }

    /// The entry of a relation.
    #[must_use]
    pub fn relation(&self, oid: Oid) -> Option<&RelationEntry> {
        self.relations.iter().find(|entry| entry.layout.oid == oid)
    }

    /// Returns the search path for the functions that a relation uses, or `None` if it uses only
    /// built-in ones.
    #[must_use]
    pub fn running_path(&self, relation: Oid) -> Option<String> {
        let mut expressions = self.expressions.iter().flatten();
        let own = expressions.find(|expression| {
            expression.home == relation && expression.home_catalog == PG_CLASS
        })?;
        let paths = [own.running_path(), application_path(&self.facts)];
        Some(join_paths(paths, []))
    }

    /// Returns the backup's id for one of the database's relations.
    #[must_use]
    pub fn relation_id(&self, oid: Oid) -> RelationId {
        relation_id(self.database, oid)
    }

    /// Returns the layer's end in the ledger's terms.
    #[must_use]
    pub fn settled(&self) -> MemberEnd {
        MemberEnd {
            position: last_before(self.end),
            at: Hlc::at(self.ended_at),
        }
    }

    /// Describes the layer's contents for the database `name`. `goes_on` selects the relations
    /// whose rows in older layers are still valid.
    pub fn settled_as(
        &self,
        name: &str,
        goes_on: impl Fn(&RelationEntry) -> bool,
    ) -> SettledDatabase {
        let start = Position::Lsn(holdfast_types::Lsn::at(self.start.0));
        let relation = |oid, name, created_at, held: Option<HeldRows>| Relation {
            id: self.relation_id(oid),
            name,
            created_at,
            dropped_at: None,
            definition: held.map(HeldRows::definition).unwrap_or_default(),
        };
        // A partitioned table has no rows of its own, but can still be restored by name.
        let partitioned = Handling::Definition(DefinitionReason::Partitioned);
        let tables = self.relations.iter().filter(|entry| {
            entry.content != Content::Definition || entry.layout.handling == partitioned
        });
        let tables = tables.map(|entry| {
            let created_at = if goes_on(entry) {
                start
            } else {
                last_before(self.end)
            };
            let layout = &entry.layout;
            let name = table_name(name, layout);
            relation(layout.oid, name, created_at, entry.held())
        });
        let mut definition = MissingObjects(self.left_out.unread.clone()).definition();
        let summary = DatabaseSummary {
            taken_at: self
                .definitions
                .as_ref()
                .map(|definitions| definitions.taken_at),
            server: Some((self.system_id, self.timeline)),
            lacks: self.lacks.clone(),
            rows: self.estimate_rows(),
            server_major: Some(self.facts.server_major),
            comparison: self.summarize_comparisons(),
        };
        summary.append_to(&mut definition);
        let database = Relation {
            definition,
            ..relation(Oid(0), TableName::of_database(name), start, None)
        };
        SettledDatabase {
            end: self.settled(),
            relations: std::iter::once(database).chain(tables).collect(),
            keeps_history: self.hold.is_some(),
        }
    }
}

/// Returns the placeholder catalog file for a database that the layer omits. Current releases never
/// read it. Older ones do, and report an unknown version.
pub fn no_catalog() -> Bytes {
    format!("{{\"version\":{}}}", VERSION + 1).into()
}

/// The name of a relation in a backup.
pub fn table_name(database: &str, layout: &Layout) -> TableName {
    TableName {
        database: database.to_owned(),
        table: layout.display_name(),
    }
}

/// Returns a relation's id in a backup. [`Oid`] zero stands for the database itself and its
/// settling span.
#[must_use]
pub fn relation_id(database: Oid, relation: Oid) -> RelationId {
    RelationId(u64::from(database.0) << 32 | u64::from(relation.0))
}

/// Splits a relation id into the OIDs of the database and the relation.
#[must_use]
pub fn split_relation_id(id: RelationId) -> (Oid, Oid) {
    let half = |number: u64| Oid(u32::try_from(number & u64::from(u32::MAX)).unwrap_or_default());
    (half(id.0 >> 32), half(id.0))
}

/// Returns the last position before an exclusive end. A commit record exactly at `end` belongs to
/// the next window.
#[must_use]
pub fn last_before(end: WalPosition) -> Position {
    Position::Lsn(holdfast_types::Lsn {
        lsn: end.0.saturating_sub(1),
        ordinal: u32::MAX,
    })
}

/// Converts a position to an exclusive end that includes none of its transaction's later changes.
///
/// # Errors
/// [`ErrorCode::InvalidArgument`](holdfast_types::ErrorCode::InvalidArgument) if the position belongs to another kind of source.
pub fn end_after(position: Position) -> Result<WalPosition, Fault> {
    match position {
        Position::Lsn(at) if at.ordinal == u32::MAX => Ok(WalPosition(at.lsn.saturating_add(1))),
        Position::Lsn(at) => Ok(WalPosition(at.lsn)),
        other => Err(Fault::invalid(format!(
            "{other} is not a PostgreSQL position"
        ))),
    }
}

/// Checks that this build can read a catalog file.
fn check_version(bytes: &[u8]) -> Result<(), Fault> {
    let version: u32 = field(bytes, "version")?;
    if version <= VERSION {
        return Ok(());
    }
    Err(Fault::unsupported(format!(
        "the layer's catalog has version {version}, and this build reads up to {VERSION}"
    ))
    .hint("use the version of Holdfast that made the backup, or a newer one"))
}

#[cfg(test)]
mod compat;
