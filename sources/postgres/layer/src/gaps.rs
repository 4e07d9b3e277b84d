//! Finds the objects that the log after a layer cannot restore.
//!
//! An object is covered only if a later description proves that its definition did not change, and
//! that the log has all changes to its rows. Followers use the result to report gaps and to ask
//! for a layer. Restores compute it again from the collection, and refuse these objects by name.

use holdfast_env::Env;
use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::{DefinitionState, ObjectKey};
use holdfast_postgres_schema::globals::Globals;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_schema::system_catalog::Closure;
use holdfast_postgres_server::layout::{Oid, WalPosition};
use holdfast_source::{LayerReader, LoggedFollow};
use holdfast_types::{Fault, LogGap, RelationId, TableName, Target, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::{DatabaseCatalog, RelationEntry, from_json, split_relation_id};
use crate::description::{Description, Details};
use crate::lineage::broken;

pub const NEW: &str = LogGap::NEW;
pub const ALTERED: &str = "altered since the last backup";
const DROPPED: &str = LogGap::DROPPED;
const RENAMED: &str = "renamed since the last backup";
const UNPUBLISHED: &str = "not in the publication all the time";
const REWRITTEN: &str = "rewritten, or in a schema that was altered, since the last backup";
const LAGGING: &str = "its schema or a type was altered just before the last backup";
const UNUSABLE: &str = "the log has a change that cannot be read";
const MOVED: &str = "attached or detached since the last backup";
pub const UNREAD_SEQUENCE: &str = "locked or set back at about that time";
pub const NOT_LOGGED: &str = "not in the change log";

/// An object that the log does not cover.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The object whose restore is affected. For a partition that moved, this is its parent.
    pub key: ObjectKey,
    /// The schema and name, if the object is a relation and they are known.
    pub relation: Option<(String, String)>,
    pub reason: String,
    /// Whether the gap remains after a new layer, as for a table without a key.
    pub is_lasting: bool,
    /// Whether the relation is a partition that moved.
    pub is_of_partition: bool,
}

impl Gap {
    /// Returns the object's name, if the catalog or the description has it.
    pub fn name(&self, now: &Description) -> Option<String> {
        match &self.relation {
            Some((schema, name)) => Some(format!("{schema}.{name}")),
            None => now.schema.names.get(&self.key).cloned(),
        }
    }
}

/// Returns the gaps of a database between a layer and a later description. It ignores the
/// relations that the chain excludes.
///
/// # Errors
/// `Corrupted` if the layer has no evidence of its definitions, or is from another server.
pub fn find_gaps(base: &DatabaseCatalog, now: &Description) -> Result<Vec<Gap>, Fault> {
    let (Some(then), Some(hold)) = (&base.definitions, &base.hold) else {
        return Err(broken("the log follows a layer that cannot be followed"));
    };
    if (base.system_id, base.timeline) != (now.system_id, now.timeline) {
        return Err(broken("the log is from another server"));
    }
    let exclude = base.left_out.exclude.read()?;
    let database = base.facts.name.as_str();
    let excluded = now
        .schema
        .relations
        .iter()
        .filter(|(_, relation)| exclude.has_table(database, &relation.schema, &relation.name))
        .map(|(oid, _)| ObjectKey::new(PG_CLASS, *oid));
    let marks = DefinitionState {
        excluded: excluded.collect(),
        taken_at: Timestamp::default(),
        snapshot: String::new(),
        objects: now.schema.marks.clone(),
    };
    let mut changed = marks.changed_since(then);
    let is_published = now.schema.publication == hold.publication;
    let mut gaps = Vec::new();
    for entry in &base.relations {
        let layout = &entry.layout;
        let key = ObjectKey::new(PG_CLASS, layout.oid);
        let is_altered = changed.remove(&key);
        let (reason, is_lasting) = match table_gap(entry, now, base.end, is_altered, is_published) {
            Some(reason) => (reason.to_owned(), false),
            None if layout.handling.has_rows() && !entry.is_followed() => {
                (layout.handling.to_string(), true)
            }
            None => continue,
        };
        gaps.push(Gap {
            key,
            relation: Some((layout.schema.clone(), layout.name.clone())),
            reason,
            is_lasting,
            is_of_partition: false,
        });
    }

    let named = |oid: Oid| match now.schema.relations.get(&oid) {
        Some(relation) => Some((relation.schema.clone(), relation.name.clone())),
        None => base
            .relation(oid)
            .map(|entry| (entry.layout.schema.clone(), entry.layout.name.clone())),
    };
    for key in changed {
        let reason = match (
            then.objects.contains_key(&key),
            marks.objects.contains_key(&key),
        ) {
            (true, true) => ALTERED,
            (true, false) => DROPPED,
            (false, _) => NEW,
        };
        let relation = key.parts().filter(|(catalog, _)| *catalog == PG_CLASS);
        gaps.push(Gap {
            relation: relation.and_then(|(_, oid)| named(oid)),
            key,
            reason: reason.to_owned(),
            is_lasting: false,
            is_of_partition: false,
        });
    }

    // A new partition changes its parent's rows, but not always its parent's definition.
    let before: BTreeSet<&(Oid, Oid)> = base.partitions.iter().collect();
    let after: BTreeSet<&(Oid, Oid)> = now.schema.partitions.iter().collect();
    for (partition, parent) in before.symmetric_difference(&after).copied() {
        gaps.push(Gap {
            key: ObjectKey::new(PG_CLASS, *parent),
            relation: named(*partition),
            reason: MOVED.to_owned(),
            is_lasting: false,
            is_of_partition: true,
        });
    }

    // `REFRESH` changes only the file, even if it empties a view or fills an empty one.
    for view in base
        .matviews
        .iter()
        .filter(|matview| !now.schema.matviews.contains(matview))
    {
        let mut relations = now.schema.relations.iter();
        let same = relations
            .find(|(_, relation)| relation.schema == view.schema && relation.name == view.name);
        let Some(key) = same.map(|(oid, _)| ObjectKey::new(PG_CLASS, *oid)) else {
            continue;
        };
        if gaps.iter().all(|gap| gap.key != key) {
            gaps.push(Gap {
                key,
                relation: Some((view.schema.clone(), view.name.clone())),
                reason: ALTERED.to_owned(),
                is_lasting: false,
                is_of_partition: false,
            });
        }
    }

    gaps.retain(|gap| match &gap.relation {
        Some((schema, name)) if gap.is_of_partition => !exclude.omits_rows(database, schema, name),
        _ => true,
    });
    Ok(gaps)
}

/// Whether the lines of a table continue its `entry` in a layer or point that ends at `end`. Unlike a
/// restore, their reader does not need the table's indexes, rights or other parts.
pub fn has_own_lines(
    entry: &RelationEntry,
    end: WalPosition,
    layer: &DatabaseCatalog,
    now: &Description,
) -> bool {
    let relation = now.schema.relations.get(&entry.layout.oid);
    let stamp = relation.and_then(|relation| relation.stamp.as_ref());
    let is_altered = stamp.is_none_or(|stamp| {
        !stamp.has_definition_of(&entry.standing) || !stamp.is_in_log_since(&entry.standing)
    });
    let is_published = layer
        .hold
        .as_ref()
        .is_some_and(|hold| hold.publication == now.schema.publication);
    table_gap(entry, now, end, is_altered, is_published).is_none()
}

/// Returns why the log has stopped covering one of a layer's relations, if it has.
fn table_gap(
    entry: &RelationEntry,
    now: &Description,
    base_end: WalPosition,
    is_altered: bool,
    is_published: bool,
) -> Option<&'static str> {
    let layout = &entry.layout;
    let Some(relation) = now.schema.relations.get(&layout.oid) else {
        return Some(DROPPED);
    };
    if (&relation.schema, &relation.name) != (&layout.schema, &layout.name) {
        return Some(RENAMED);
    }
    if is_altered {
        return Some(ALTERED);
    }
    if !entry.is_followed() {
        return None;
    }
    let then = &entry.standing;
    match &relation.stamp {
        Some(stamp) if !stamp.has_definition_of(then) => Some(ALTERED),
        _ if then.lag.is_some() => Some(LAGGING),
        _ if now
            .unusable
            .get(&layout.oid)
            .is_some_and(|position| *position > base_end) =>
        {
            Some(UNUSABLE)
        }
        Some(stamp)
            if is_published && stamp.continues(&then.excuse_harmless_ddl(stamp), layout) =>
        {
            None
        }
        _ if then.named.is_some() => Some(REWRITTEN),
        _ => Some(UNPUBLISHED),
    }
}

/// Returns the databases that a backup of the whole source would now cover, and the layer neither
/// has nor lists as missing.
///
/// # Errors
/// The chain's exclusions are invalid.
pub fn new_databases<'a>(
    base: &DatabaseCatalog,
    known: &BTreeSet<Oid>,
    missing: &BTreeSet<String>,
    now: &'a Description,
) -> Result<Vec<&'a String>, Fault> {
    let exclude = base.left_out.exclude.read()?;
    let new = now.databases.iter().filter(|(oid, name)| {
        !known.contains(*oid) && !missing.contains(*name) && !exclude.has_database(name)
    });
    Ok(new.map(|(_, name)| name).collect())
}

/// The chain's newest layer, as a follower of one database needs it.
pub struct BaseState {
    pub env: Env,
    pub catalog: DatabaseCatalog,
    globals: Globals,
    sequences: Vec<SequenceValue>,
    databases: BTreeSet<Oid>,
    /// The databases that it lacks, each with the reason.
    missing: BTreeMap<String, String>,
}

impl BaseState {
    pub async fn read(
        env: &Env,
        database: RelationId,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let layer = layer_reader.layers().saturating_sub(1);
        let databases = layer_reader.databases();
        let place = databases.iter().position(|id| *id == database);
        let catalogs = layer_reader.catalogs(layer).await?;
        let bytes = place.and_then(|place| catalogs.get(place).cloned());
        let bytes = bytes.ok_or_else(|| broken("the newest of them does not have it"))?;
        let catalog = env
            .blocking(move || DatabaseCatalog::decode(&bytes))
            .await?;
        if catalog.relation_id(Oid(0)) != database {
            return Err(broken("its catalogs are out of order"));
        }
        let missing = layer_reader.missing_databases().into_iter();
        Ok(Self {
            env: env.clone(),
            globals: from_json(&layer_reader.blob(layer, &catalog.globals).await?)?,
            sequences: from_json(&layer_reader.blob(layer, &catalog.sequences).await?)?,
            catalog,
            databases: databases
                .iter()
                .map(|id| split_relation_id(*id).0)
                .collect(),
            missing: missing.collect(),
        })
    }
}

/// A follower's summary of its gaps.
pub struct GapReport {
    /// The names of the objects, each with the reason.
    pub objects: Vec<(String, String)>,
    pub needs_layer: bool,
    pub lacks_database: bool,
}

impl GapReport {
    pub fn of(base: &BaseState, now: &Description, request: &LoggedFollow) -> Result<Self, Fault> {
        let catalog = &base.catalog;
        let target = &request.target;
        let is_of_tables = matches!(target, Target::Tables(_));
        let tables = catalog.relations.iter().map(|entry| entry.layout.oid);
        let tables: BTreeSet<ObjectKey> = tables.map(|oid| ObjectKey::new(PG_CLASS, oid)).collect();
        // A chain of tables does not care about other relations.
        let matters = |gap: &Gap| match (&gap.relation, is_of_tables) {
            (Some((schema, name)), true) => {
                let name = TableName {
                    database: catalog.facts.name.clone(),
                    table: format!("{schema}.{name}"),
                };
                tables.contains(&gap.key) || target.covers(&name)
            }
            _ => true,
        };
        let mut all: Vec<(bool, String, String)> = Vec::new();
        for gap in find_gaps(catalog, now)?.into_iter().filter(matters) {
            let name = gap
                .name(now)
                .unwrap_or_else(|| gap.key.describe().to_owned());
            all.push((gap.is_lasting, name, gap.reason));
        }
        let mut add = |is_lasting, name: &str, reason: &str| {
            all.push((is_lasting, name.to_owned(), reason.to_owned()));
        };
        let mut new_names = BTreeSet::new();
        if *target == Target::Source {
            let missing = base.missing.keys().cloned().collect();
            for name in new_databases(catalog, &base.databases, &missing, now)? {
                let name = LogGap::name_database(name);
                add(false, &name, NEW);
                new_names.insert(name);
            }
            if base.globals != now.globals {
                add(false, "roles or tablespaces", ALTERED);
            }
        }
        if !is_of_tables && (now.has_large_objects || catalog.large_objects.count > 0) {
            add(true, "large objects", NOT_LOGGED);
        }
        // A report has room for few gaps, and nothing else shows a new database.
        all.sort_by_key(|(is_lasting, name, _)| (*is_lasting, !new_names.contains(name)));
        Ok(Self {
            needs_layer: all.first().is_some_and(|(is_lasting, ..)| !is_lasting),
            lacks_database: !new_names.is_empty(),
            objects: all
                .into_iter()
                .map(|(_, name, reason)| (name, reason))
                .collect(),
        })
    }

    /// Lists the gaps of one segment: those of this report, and the sequences that the segment lacks.
    pub fn list_with_sequences(
        &self,
        base: &BaseState,
        now: &Description,
        details: &Details,
    ) -> Vec<(String, String)> {
        let mut objects = self.objects.clone();
        for sequence in now.find_unread_sequences(details, &base.sequences) {
            // A dropped sequence has a gap already.
            let Some(relation) = now.schema.relations.get(&sequence.oid) else {
                continue;
            };
            let name = format!("{}.{}", relation.schema, relation.name);
            if self.objects.iter().all(|(known, _)| *known != name) {
                objects.push((name, UNREAD_SEQUENCE.to_owned()));
            }
        }
        objects
    }

    /// Adds the databases of a whole server that are `closed` to the role, and asks for a layer for
    /// those that are open again. Only the follower of the layer's first open database tells of them.
    pub fn add_closed_databases(
        &mut self,
        base: &BaseState,
        now: &Description,
        closed: &BTreeMap<String, Closure>,
    ) -> Result<(), Fault> {
        let is_open = |name: &String| !closed.contains_key(name);
        let mut followed = base.databases.iter().filter(|oid| {
            now.databases
                .get(oid)
                .is_some_and(|name| is_open(name) && !base.missing.contains_key(name))
        });
        if followed.next() != Some(&base.catalog.database) {
            return Ok(());
        }
        let exclude = base.catalog.left_out.exclude.read()?;
        for name in now
            .databases
            .values()
            .filter(|name| !exclude.has_database(name))
        {
            let reason = match (closed.get(name), base.missing.get(name)) {
                (Some(closure), _) => {
                    LogGap::explain_unreadable(&closure.reason, Some(&closure.remedy))
                }
                (None, Some(why)) if Closure::is_reason(why) => {
                    self.needs_layer = true;
                    "not in the last backup".to_owned()
                }
                (None, _) => continue,
            };
            let object = LogGap::name_database(name);
            self.objects.retain(|(known, _)| *known != object);
            self.objects.insert(0, (object, reason));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{BackupOptions, HoldId, LogReport};
    use std::time::Duration;

    #[test]
    fn other_gaps_cannot_push_a_new_database_out_of_a_report() {
        let kept = include_bytes!("../../../../tests/compat/postgres-catalog-v4.json");
        let mut catalog = DatabaseCatalog::decode(kept).expect("a catalog");
        catalog.definitions = Some(DefinitionState {
            taken_at: Timestamp::default(),
            snapshot: String::new(),
            objects: BTreeMap::new(),
            excluded: BTreeSet::new(),
        });
        catalog.relations = vec![catalog.relations[0].clone(); LogReport::MAX_GAPS];
        // All tables have been dropped.
        let now = Description {
            system_id: catalog.system_id,
            timeline: catalog.timeline,
            databases: BTreeMap::from([(Oid(30_000), "extra".to_owned())]),
            ..Description::default()
        };
        let request = LoggedFollow {
            hold: HoldId(2),
            target: Target::Source,
            options: BackupOptions::default(),
            database: catalog.relation_id(Oid(0)),
            start: 0,
            idle_after: Duration::ZERO,
        };
        let base = BaseState {
            env: Env::system(),
            databases: BTreeSet::from([catalog.database]),
            catalog,
            globals: Globals::default(),
            sequences: Vec::new(),
            missing: BTreeMap::new(),
        };
        let report = GapReport::of(&base, &now, &request).expect("a report");
        assert_eq!(report.objects.len(), LogReport::MAX_GAPS + 1);
        let new_database = (LogGap::name_database("extra"), NEW.to_owned());
        assert_eq!(report.objects[0], new_database);
    }
}
