//! The manifest: the immutable list of a layer's contents, and its commit point.

pub(crate) mod codec;

use holdfast_types::standby::DatabaseIdentity;
use holdfast_types::{
    ByteCount, ClusterId, DatabaseName, DatabaseSummary, Digest, Hlc, JobId, LayerPath, Locality,
    MemberName, MissingObjects, ParentLayer, Relation, RelationId, RowCount, SourceKind,
    SourceName, TableName, Target, Tier, Timestamp, Window,
};
use std::collections::{BTreeMap, BTreeSet};

/// A relation in a layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LayerRelation {
    /// The relation as of the layer's end, or, in a layer with history, as of its drop.
    pub relation: Relation,
    /// Whether the layer holds the relation from its beginning, so that older layers are irrelevant
    /// to it. Always true in a full.
    pub introduced: bool,
}

/// A member in a layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManifestMember {
    /// The member's name. File lists refer to members by their index in [`Manifest::members`].
    pub name: MemberName,
    /// The member's locality at the time of the backup.
    pub locality: Locality,
    /// The range of its history that was read.
    pub window: Window,
    /// For a member whose positions carry no time, the clock time up to which the layer is
    /// complete. Its databases end one after another, the last no later than [`Manifest::end`].
    /// `None` means complete up to that end.
    pub complete_until: Option<Hlc>,
    /// Its relations, sorted by id. With history, includes those dropped in the window.
    pub relations: Vec<LayerRelation>,
}

impl ManifestMember {
    /// Returns the databases that the layer holds, as relations.
    pub fn databases(&self) -> impl Iterator<Item = &Relation> {
        let relations = self.relations.iter().map(|held| &held.relation);
        relations.filter(|relation| relation.name.is_database() && relation.dropped_at.is_none())
    }

    /// Identifies one of its databases, if the layer names the server.
    #[must_use]
    pub fn identify_database(&self, name: &str) -> Option<DatabaseIdentity> {
        let database = self.databases().find(|own| own.name.database == name)?;
        let (system_id, _) = DatabaseSummary::of_definition(&database.definition)?.server?;
        Some(DatabaseIdentity {
            system_id,
            relation: database.id,
        })
    }

    /// Looks up a relation by id.
    #[must_use]
    pub fn relation(&self, id: RelationId) -> Option<&LayerRelation> {
        let place = (self.relations).binary_search_by_key(&id, |held| held.relation.id);
        self.relations.get(place.ok()?)
    }
}

/// The totals of a layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LayerTotals {
    /// Row versions.
    pub rows: RowCount,
    /// Bytes of keys and values.
    pub logical: ByteCount,
    /// Bytes of data objects as stored.
    pub stored: ByteCount,
    /// Data objects.
    pub objects: u64,
}

/// A part of the layer's file list. Each part is a separate object, so that lists of any length can
/// be streamed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartRef {
    /// Its name under the layer's `parts/`.
    pub name: String,
    /// Stored length.
    pub length: ByteCount,
    /// Digest of the stored bytes.
    pub digest: Digest,
    /// The number of objects that it lists.
    pub entries: u64,
    /// The store of the part and of its objects: 0 for the default store, otherwise a 1-based index
    /// into [`Manifest::tiers`].
    pub store: u16,
}

/// The description of a layer. Its encoding is a pure function of its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    /// The cluster that wrote it.
    pub cluster: ClusterId,
    /// The job that wrote it.
    pub job: JobId,
    /// The source that was read.
    pub source: SourceName,
    /// The source's kind.
    pub kind: SourceKind,
    /// The layer's path in the collection.
    pub path: LayerPath,
    /// The layer that this one continues; `None` for a full.
    pub parent: Option<ParentLayer>,
    /// The requested target.
    pub target: Target,
    /// The databases that are held whole as of the end, sorted. Their tables may be created or
    /// dropped in later layers.
    pub complete: Vec<DatabaseName>,
    /// The inclusive end of the layer, which also names it. For a log-based source this is only an
    /// upper bound, because it may come from a coordinator's clock: see [`Self::history_until`].
    pub end: Hlc,
    /// Whether every version since the start is kept.
    pub history: bool,
    /// With history, instants after this one are restorable. `None` means since the layer's start;
    /// in a full, only the end.
    pub revision_start: Option<Hlc>,
    /// The members, in task order.
    pub members: Vec<ManifestMember>,
    /// The layer's totals.
    pub totals: LayerTotals,
    /// The file list, in order.
    pub parts: Vec<PartRef>,
    /// The tiers that have their own stores, numbered from 1. Empty if all data is in the default
    /// store.
    pub tiers: Vec<Tier>,
    /// Recorded options of the backup, by name. They only inform: a restore does not need them.
    pub options: BTreeMap<String, String>,
}

impl Manifest {
    /// Returns the number of the store for a member in this locality: that of the most specific
    /// matching tier, or 0.
    #[must_use]
    pub fn store_of(&self, place: &Locality) -> u16 {
        let found = place.most_specific(self.tiers.iter());
        let number = found.and_then(|at| u16::try_from(at.saturating_add(1)).ok());
        number.unwrap_or(0)
    }

    /// Returns the exclusive start of the layer, or `None` for a full.
    #[must_use]
    pub fn start(&self) -> Option<Hlc> {
        self.parent.as_ref().map(|parent| parent.end)
    }

    /// Returns whether the layer starts a chain.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.parent.is_none()
    }

    /// Returns whether a database is held whole, so that it can be restored and continued as a
    /// unit.
    #[must_use]
    pub fn holds_complete(&self, database: &str) -> bool {
        self.complete.iter().any(|held| held == database)
    }

    /// Returns the requested databases and tables that the layer skipped on a member, each with the
    /// reason.
    #[must_use]
    pub fn missing_on(&self, member: &ManifestMember) -> Vec<(TableName, String)> {
        let relations = member.relations.iter().map(|held| &held.relation);
        let databases =
            relations.filter(|relation| self.kind.is_logged() && relation.name.is_database());
        let missing = databases.flat_map(|database| {
            let objects = MissingObjects::of_definition(&database.definition).0;
            objects.into_iter().map(move |(table, why)| {
                let database = database.name.database.clone();
                (TableName { database, table }, why)
            })
        });
        missing.collect()
    }

    /// Returns the reason why the layer skipped a requested database or table.
    #[must_use]
    pub(crate) fn why_missing(&self, name: &TableName) -> Option<String> {
        let members = self.members.iter();
        let mut missing = members.flat_map(|member| self.missing_on(member));
        // The tables of a missing database are missing too.
        let is_match = |missing: &TableName| {
            missing == name || missing.is_database() && missing.database == name.database
        };
        missing.find_map(|(missing, why)| is_match(&missing).then_some(why))
    }

    /// Returns the part of the target that some member has. The rest cannot be requested by name.
    #[must_use]
    pub fn held_target(&self) -> Target {
        let relations = self.members.iter().flat_map(|member| &member.relations);
        let there = relations.filter(|held| held.relation.dropped_at.is_none());
        let there: BTreeSet<&TableName> = there.map(|held| &held.relation.name).collect();
        let is_held = |name: &TableName| {
            let is_there = match (name.is_database(), name.is_pattern()) {
                (true, _) => there.iter().any(|held| held.database == name.database),
                (false, true) => there.iter().any(|held| name.covers(held)),
                // Use a set lookup: there may be tens of thousands of names.
                (false, false) => there.contains(name),
            };
            is_there || self.why_missing(name).is_none()
        };
        match &self.target {
            Target::Source => Target::Source,
            Target::Databases(names) => {
                let names = names.iter();
                let held = names.filter(|name| is_held(&TableName::of_database(name.as_str())));
                Target::Databases(held.cloned().collect())
            }
            Target::Tables(names) => {
                let held = names.iter().filter(|name| is_held(name));
                Target::Tables(held.cloned().collect())
            }
        }
    }

    /// Returns the time after which every instant up to the end is restorable, if the layer has
    /// history.
    #[must_use]
    pub fn history_after(&self) -> Option<Hlc> {
        self.history.then(|| {
            let start = self.start().unwrap_or(self.end);
            self.revision_start.unwrap_or(start)
        })
    }

    /// Returns the time up to which every member is complete. In a layer with history, it is the
    /// last restorable instant before the end. It equals the end if all members ended there.
    #[must_use]
    pub fn history_until(&self) -> Hlc {
        let members = self.members.iter();
        members
            .filter_map(|member| member.complete_until)
            .fold(self.end, Ord::min)
    }

    /// Returns a time by which every database had ended. It is exact if there is only one.
    #[must_use]
    pub fn ended_by(&self) -> Hlc {
        let mut databases = self.members.iter().flat_map(ManifestMember::databases);
        match (databases.next(), databases.next()) {
            (Some(_), None) => self.history_until(),
            _ => self.end,
        }
    }

    /// Returns whether a database's final snapshot was not yet ready at a time. The layer may then have
    /// later commits, although the time follows its end.
    #[must_use]
    pub fn was_unfinished(&self, member: &MemberName, database: RelationId, at: Timestamp) -> bool {
        self.find_snapshot_time(member, database)
            .is_some_and(|snapshot| at < snapshot)
    }

    /// Returns whether another layer is of the same source. A server that is backed up without a cluster
    /// may be a cluster's source too, under another name.
    #[must_use]
    pub fn has_source_of(&self, other: &Self) -> bool {
        if self.source.is_of_server() == other.source.is_of_server() {
            return (&self.source, self.kind) == (&other.source, other.kind);
        }
        self.find_server()
            .is_some_and(|own| other.find_server() == Some(own))
    }

    /// Returns the identity of the only member.
    fn find_server(&self) -> Option<(u64, u32)> {
        let [member] = self.members.as_slice() else {
            return None;
        };
        let mut databases = member.databases();
        databases.find_map(|relation| DatabaseSummary::of_definition(&relation.definition)?.server)
    }

    /// Returns when a database's final snapshot was ready. Older releases did not record that.
    pub(crate) fn find_snapshot_time(
        &self,
        member: &MemberName,
        database: RelationId,
    ) -> Option<Timestamp> {
        let own = self.members.iter().find(|held| held.name == *member);
        let held = own.and_then(|own| own.relation(database));
        let summary =
            held.and_then(|held| DatabaseSummary::of_definition(&held.relation.definition));
        summary?.taken_at
    }

    /// Narrows a target without patterns to the databases or tables that a member holds.
    #[must_use]
    pub fn narrow(&self, member: &MemberName, target: &Target) -> Target {
        let found = self.members.iter().find(|held| held.name == *member);
        let held = || found.iter().flat_map(|member| &member.relations);
        match target {
            Target::Source => Target::Source,
            Target::Databases(names) => {
                let there: BTreeSet<_> = held().map(|held| &held.relation.name.database).collect();
                let names = names.iter().filter(|name| there.contains(name));
                Target::Databases(names.cloned().collect())
            }
            Target::Tables(names) => {
                let there: BTreeSet<_> = held().map(|held| &held.relation.name).collect();
                let names = names.iter().filter(|name| there.contains(name));
                Target::Tables(names.cloned().collect())
            }
        }
    }
}
