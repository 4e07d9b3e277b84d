//! The plans that [`begin`](crate::begin) stores in relation definitions, so that later steps can
//! run on any worker.

use holdfast_postgres_layer::catalog::{
    PublicationMark, RelationStamp, from_json, split_relation_id,
};
use holdfast_postgres_log::hold::HoldNames;
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_types::{Exclusions, Fault, Position, Relation, Timestamp};
use serde::{Deserialize, Serialize};

/// The plan for a database, stored as the definition of its settling relation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DatabasePlan {
    /// The database's OID.
    pub(crate) database: Oid,
    /// The database's name.
    pub(crate) name: String,
    /// The PostgreSQL cluster's system identifier.
    pub(crate) system_id: u64,
    /// The cluster's timeline.
    pub(crate) timeline: u32,
    /// The source of changes. `None` in snapshot mode, or if no changes are needed.
    pub(crate) log: Option<LogPlan>,
    /// The chain's exclusions.
    #[serde(default)]
    pub(crate) exclude: Exclusions,
    /// Whether the end is at an exact position, although no changes are read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_exact: bool,
    /// The named relations that have no plan of their own. They stay covered if they are renamed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) covered: Vec<Oid>,
    /// Why the database cannot be backed up. Settling then only records that in the layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unreadable: Option<String>,
}

/// The source of a database's changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogPlan {
    /// The names of the slot and the publication.
    pub(crate) names: HoldNames,
    /// The publication's identity at the start, if the slot is for `pgoutput`.
    pub(crate) publication: Option<PublicationMark>,
    /// The inclusive start of the window.
    pub(crate) start: WalPosition,
    /// Whether `start` is the end of the database's parent layer.
    pub(crate) continues: bool,
    /// Set if the server was promoted after the parent layer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) fork: Option<crate::failover::Fork>,
    /// Whether it continues a layer, and the backup has no other database of its server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) continues_alone: bool,
}

impl LogPlan {
    pub(crate) fn plugin(&self) -> Plugin {
        Plugin::of_publication(self.publication)
    }
}

/// The plan for a relation, stored as its definition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RelationPlan {
    /// The layout just before the read's start.
    pub(crate) layout: Layout,
    /// The stamp at the same moment.
    pub(crate) standing: RelationStamp,
    /// Workers of releases up to 0.4.0 read parts of this many pages.
    pub(crate) part_pages: u32,
    /// The first page of their last part.
    pub(crate) last_page: u32,
    #[serde(default)]
    pub(crate) purpose: ReadPurpose,
    /// Whether the table is one span that is read by sequential scans, to spare the server's cache.
    #[serde(default)]
    pub(crate) keeps_cache: bool,
}

/// What becomes of a relation's page ranges. All but the first are [early reads](crate::early_reads).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ReadPurpose {
    /// The ranges are the base copy of a full.
    #[default]
    Base,
    /// The ranges become a whole copy.
    Copy,
    /// The ranges give all keys, and the rows that this transaction or a later one has written.
    Scan { recent_from: u64 },
    /// The ranges give a digest of each row.
    Comparison {
        planned_at: Timestamp,
        plugin: Plugin,
    },
}

impl ReadPurpose {
    pub(crate) fn is_comparison(self) -> bool {
        matches!(self, Self::Comparison { .. })
    }
}

impl RelationPlan {
    /// Whether the catalogs show that the log has continued the table since this plan.
    pub(crate) fn still_fits(&self, layout: &Layout, stamp: &RelationStamp) -> bool {
        self.layout == *layout && stamp.is_beyond_doubt_since(&self.standing)
    }

    /// Returns the number of columns that the server sends for each row.
    pub(crate) fn count_columns(&self) -> u16 {
        let columns = match self.purpose {
            ReadPurpose::Scan { .. } => self.layout.key.len() + 1,
            _ => self.layout.columns.len(),
        };
        u16::try_from(columns).unwrap_or(u16::MAX)
    }
}

/// Returns the position from which the log corrects the page ranges of a planned relation.
pub(crate) fn read_start(relation: &Relation) -> WalPosition {
    match relation.created_at {
        Position::Lsn(start) => WalPosition(start.lsn),
        _ => WalPosition::ZERO,
    }
}

/// Reads the definition of a settling relation.
pub(crate) fn database_plan(relation: &Relation) -> Result<DatabasePlan, Fault> {
    let plan: DatabasePlan = from_json(&relation.definition)?;
    match split_relation_id(relation.id) {
        (database, Oid(0)) if database == plan.database => Ok(plan),
        _ => Err(another(relation)),
    }
}

/// Reads the definition of a relation.
pub(crate) fn relation_plan(relation: &Relation) -> Result<RelationPlan, Fault> {
    let plan: RelationPlan = from_json(&relation.definition)?;
    match split_relation_id(relation.id) {
        (_, oid) if oid == plan.layout.oid => Ok(plan),
        _ => Err(another(relation)),
    }
}

fn another(relation: &Relation) -> Fault {
    Fault::invalid(format!(
        "the definition of {} belongs to another relation",
        relation.name
    ))
}
