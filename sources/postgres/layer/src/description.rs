//! The description of a database that accompanies each segment of its log. It has the evidence that
//! a layer's catalog has too, so the two can be compared. Both parts are stored as JSON.

use holdfast_postgres_log::changes::{LineSample, Transaction};
use holdfast_postgres_log::summary::{Rollup, Summary};
use holdfast_postgres_schema::MaterializedView;
use holdfast_postgres_schema::definition_marks::{DefinitionMark, ObjectKey};
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_types::{Fault, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::catalog::{PublicationMark, RelationStamp, from_json};
use crate::revisions::Revisions;

/// The newest version of a description.
pub const VERSION: u32 = 1;

/// A sequence's last value, and whether it was issued.
pub type SequenceState = (i64, bool);

/// The state of a database and its server after a segment's end. It changes rarely.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Description {
    pub version: u32,
    pub system_id: u64,
    pub timeline: u32,
    pub schema: SchemaState,
    pub has_large_objects: bool,
    /// The server's databases that a backup of the whole source would cover.
    pub databases: BTreeMap<Oid, String>,
    pub globals: Globals,
    /// The values of the sequences when the description was made.
    pub sequences: BTreeMap<Oid, SequenceState>,
    /// The tables that may have had a change that cannot be used, each with the end of the last
    /// round that saw one. Only a layer that reaches it covers the table again.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unusable: BTreeMap<Oid, WalPosition>,
    /// What DDL did to the tables. `None` with a publication, and from releases that did not record it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revisions: Option<Revisions>,
}

/// The part of a description that only DDL changes.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SchemaState {
    /// The chain's publication, if it exists.
    pub publication: Option<PublicationMark>,
    pub marks: BTreeMap<ObjectKey, DefinitionMark>,
    /// The tables, views and sequences.
    pub relations: BTreeMap<Oid, RelationState>,
    /// The names of some other objects that were new or altered. For display only.
    pub names: BTreeMap<ObjectKey, String>,
    /// Each partition and its parent table.
    pub partitions: Vec<(Oid, Oid)>,
    pub matviews: Vec<MaterializedView>,
}

/// One relation in a description.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RelationState {
    pub schema: String,
    pub name: String,
    /// Whether the relation is an ordinary or a partitioned table.
    pub is_table: bool,
    /// Only ordinary tables have a stamp.
    pub stamp: Option<RelationStamp>,
}

/// The part of a segment's description that changes in every round.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Details {
    /// The snapshot under which the description was read. If it equals a layer's, the server has
    /// committed nothing since that layer.
    pub snapshot: String,
    /// The snapshot includes every commit before this position. It may precede the segment's end.
    pub visible_before: WalPosition,
    /// The sequences whose values differ from [`Description::sequences`]. `None` means that the
    /// value could not be read, or that the sequence may have been set back during the segment.
    pub sequences: BTreeMap<Oid, Option<SequenceState>>,
    /// Whether the follower was catching up. The segment's commits may then be later than its time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_behind: bool,
    /// The tables that were dropped during the segment, if the follower has seen them change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dropped: BTreeMap<Oid, DroppedTable>,
    #[serde(default, skip_serializing_if = "PartitionState::is_unwatched")]
    pub partitions: PartitionState,
    /// If they are unsteady, a time from which on no partition came or went.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub steady_since: Option<Timestamp>,
    /// The segment's changes. `None` in segments from releases that did not record this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollup: Option<Rollup>,
    /// From this time on, the log had no changes, and each round found the same description and sequences.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quiet_since: Option<Timestamp>,
    /// For tables without a replica identity, by `schema.table`: the position from which on the log has no
    /// update or deletion. Only the next follower reads this.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub removal_ends: BTreeMap<String, WalPosition>,
    /// Samples of the lines since the newest layer that do not fit its tables. Only the next follower reads this.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub misfit_lines: Vec<LineSample>,
    /// The last commit that the chain has read from the log. A server that lacks it has another history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_commit: Option<Transaction>,
    /// A time by the server's clock at which its WAL had reached the segment's end. `None` in segments
    /// from releases that did not record this and the last commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reached_at: Option<Timestamp>,
}

/// Whether any table gained or lost a partition since the previous round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartitionState {
    /// The follower has just connected, or is of an earlier release.
    #[default]
    Unwatched,
    /// No table gained or lost a partition.
    Steady,
    /// A table may have gained or lost a partition.
    Unsteady,
}

impl PartitionState {
    fn is_unwatched(&self) -> bool {
        *self == Self::Unwatched
    }
}

/// A table as the previous description had it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DroppedTable {
    /// The time of its last change that provably had this definition.
    pub until: Timestamp,
    pub mark: DefinitionMark,
    pub relation: RelationState,
}

impl Description {
    /// Decodes a description of any version.
    ///
    /// # Errors
    /// `Corrupted` if it is malformed. `Unsupported` if a newer release wrote it.
    pub fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        #[derive(Deserialize)]
        struct VersionHeader {
            version: u32,
        }
        match from_json::<VersionHeader>(bytes)?.version {
            ..=VERSION => from_json(bytes),
            newer => {
                let message = format!("the log has a description of version {newer}");
                Err(Fault::unsupported(message)
                    .hint("use the version of Holdfast that wrote it, or a newer one"))
            }
        }
    }

    /// Returns the values of the sequences that could be read for a segment.
    pub fn sequences_with(&self, details: &Details) -> BTreeMap<Oid, SequenceState> {
        let mut values = self.sequences.clone();
        for (oid, value) in &details.sequences {
            match value {
                Some(value) => values.insert(*oid, *value),
                None => values.remove(oid),
            };
        }
        values
    }

    /// Returns those of a layer's sequences whose values the layer has, and a segment lacks.
    pub fn find_unread_sequences<'a>(
        &self,
        details: &Details,
        of_layer: &'a [SequenceValue],
    ) -> Vec<&'a SequenceValue> {
        let values = self.sequences_with(details);
        let known = of_layer.iter().filter(|sequence| !sequence.is_unknown);
        known
            .filter(|sequence| !values.contains_key(&sequence.oid))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    const VERSION_1: &str = include_str!("../../../../tests/compat/postgres-log-v1.json");

    #[test]
    fn version_1_stays_readable() {
        let both: [serde_json::Value; 2] = serde_json::from_str(VERSION_1).expect("JSON");
        let [description, details] = both.map(|value| value.to_string());
        let description = Description::decode(description.as_bytes()).expect("a description");
        let details: Details = from_json(details.as_bytes()).expect("details");
        assert_eq!(description.schema.relations[&Oid(16400)].name, "orders");
        assert_eq!(description.databases[&Oid(16384)], "shop");
        assert_eq!(details.visible_before, WalPosition(32));
        let until = Timestamp::from_micros(1_700_000_000_000_000);
        assert_eq!(details.dropped[&Oid(16430)].until, until);
        let values = [(Oid(16398), (12, true)), (Oid(16420), (1, false))];
        assert_eq!(description.sequences_with(&details), values.into());
    }

    #[test]
    fn summaries_are_read_and_written_as_ever() {
        let kept = include_str!("../../../../tests/compat/postgres-summary-v1.json");
        let details: Details = from_json(kept.as_bytes()).expect("details");
        let summary = details.summary.as_ref().expect("a summary");
        assert_eq!(summary.largest[0].tables["public.orders"].deleted, 5000);
        assert_eq!(
            summary.others.as_ref().map(|others| others.numbers),
            Some((700, 731))
        );
        let written = serde_json::to_value(&details).expect("JSON");
        let kept: serde_json::Value = serde_json::from_str(kept).expect("JSON");
        for field in ["summary", "rollup"] {
            assert_eq!(written[field], kept[field]);
        }
    }

    #[test]
    fn the_last_commit_is_read_and_written_as_ever() {
        let kept = include_str!("../../../../tests/compat/postgres-last-commit-v1.json");
        let details: Details = from_json(kept.as_bytes()).expect("details");
        let commit = details.last_commit.map(|last| last.commit);
        assert_eq!(commit, Some(WalPosition(4096)));
        let written = serde_json::to_value(&details).expect("JSON");
        let kept: serde_json::Value = serde_json::from_str(kept).expect("JSON");
        for field in ["last_commit", "reached_at"] {
            assert_eq!(written[field], kept[field]);
        }
    }

    #[test]
    fn migrations_are_read_and_written_as_ever() {
        let kept = include_str!("../../../../tests/compat/postgres-migrations-v1.json");
        let summary: Summary = from_json(kept.as_bytes()).expect("a summary");
        let migration = &summary.migrations[0].transaction;
        assert_eq!(migration.alterations["public.orders"].len(), 6);
        let written = serde_json::to_value(&summary).expect("JSON");
        let kept: serde_json::Value = serde_json::from_str(kept).expect("JSON");
        assert_eq!(written, kept);
    }

    #[test]
    fn the_rewrite_of_a_dropped_table_is_read_and_written_as_ever() {
        let kept = include_str!("../../../../tests/compat/postgres-rewrite-v1.json");
        let summary: Summary = from_json(kept.as_bytes()).expect("a summary");
        assert!(
            summary.migrations[0]
                .transaction
                .has_converted("public.orders")
        );
        let written = serde_json::to_value(&summary).expect("JSON");
        let kept: serde_json::Value = serde_json::from_str(kept).expect("JSON");
        assert_eq!(written, kept);
    }

    #[test]
    fn misfit_lines_are_read_and_written_as_ever() {
        let kept = include_str!("../../../../tests/compat/postgres-misfit-lines-v1.json");
        let samples: Vec<LineSample> = from_json(kept.as_bytes()).expect("samples");
        let relation = samples[0].decode_description().expect("a description");
        assert_eq!(relation.columns[0].name, "id");
        let written = serde_json::to_value(&samples).expect("JSON");
        let kept: serde_json::Value = serde_json::from_str(kept).expect("JSON");
        assert_eq!(written, kept);
    }

    #[test]
    fn a_newer_version_is_rejected() {
        let fault = Description::decode(br#"{"version":2}"#).expect_err("newer");
        assert_eq!(fault.code, ErrorCode::Unsupported);
    }
}
