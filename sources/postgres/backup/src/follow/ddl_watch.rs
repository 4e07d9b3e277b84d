//! Notices DDL between two descriptions, and finds its transactions in the log.
//!
//! The log has no DDL, but it has the commit of each transaction. The rows of the system catalogs have
//! the numbers of the transactions that wrote them. Together they give the
//! [revisions](holdfast_postgres_layer::revisions) of tables, and the migrations in a summary.

mod attribution;
mod rewrites;
mod table_revisions;

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_layer::description::{Description, RelationState, SchemaState};
use holdfast_postgres_layer::revisions::{LogMoment, RevisedTable, Revision, Revisions};
use holdfast_postgres_layer::schema_changes::NamedMarks;
use holdfast_postgres_log::changes::LineSample;
use holdfast_postgres_log::snapshot::{clock, log_end};
use holdfast_postgres_log::summary::Summary;
use holdfast_postgres_log::visibility::{SnapshotIds, low_bits};
use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::{self, ObjectKey};
use holdfast_postgres_server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::kept_tables::KeptScope;
use super::removals::RemovalEnds;
pub(super) use attribution::RoundCommits;
use attribution::SeenDdl;
use table_revisions::TableDifference;

/// The number of revisions that a description has at most.
const MAX_REVISIONS: usize = 1000;

/// The definitions of a database when it was last described.
struct Baseline {
    marks: NamedMarks,
    /// The tables with a stamp.
    tables: BTreeMap<Oid, RelationState>,
    /// The layouts of the tables whose values the log keeps.
    layouts: BTreeMap<Oid, Layout>,
    /// The oldest transaction that may have been open.
    oldest_open: u64,
    /// The writers of definitions that are no older than that, and that had committed.
    writers: BTreeSet<u32>,
    /// All commits before this moment were visible.
    seen: LogMoment,
}

/// What a follower knows of the DDL in one database.
pub(super) struct DdlWatch {
    /// `None` after a layer without marks.
    baseline: Option<Baseline>,
    /// The DDL that the log has not passed yet, oldest first.
    open: Vec<SeenDdl>,
    /// `None` if the log identifies tables by OID, and so needs no revisions.
    pub(super) revisions: Option<Revisions>,
    /// The end of the last commit that changed each table, by the table's printed name.
    last_changes: BTreeMap<String, LogMoment>,
}

/// The last segment that an earlier follower has stored.
pub(super) struct InheritedSegment {
    pub(super) removal_ends: RemovalEnds,
    pub(super) misfit_lines: Vec<LineSample>,
    pub(super) description: Description,
    pub(super) snapshot: String,
    pub(super) end: LogMoment,
}

impl Baseline {
    fn of_layer(layer: &DatabaseCatalog) -> Option<Self> {
        let snapshot: SnapshotIds = layer.definitions.as_ref()?.snapshot.parse().ok()?;
        let mut tables = BTreeMap::new();
        let mut layouts = BTreeMap::new();
        for entry in &layer.relations {
            let layout = &entry.layout;
            if !layout.handling.has_rows() {
                continue;
            }
            let mut stamp = entry.standing.clone();
            stamp.lag = None;
            let state = RelationState {
                schema: layout.schema.clone(),
                name: layout.name.clone(),
                is_table: true,
                stamp: Some(stamp),
            };
            tables.insert(layout.oid, state);
            if layout.is_tracked() || layout.is_multiset() {
                layouts.insert(layout.oid, layout.clone());
            }
        }
        Some(Self {
            marks: NamedMarks::of_layer(layer)?,
            tables,
            layouts,
            oldest_open: snapshot.xmin,
            writers: BTreeSet::new(),
            seen: LogMoment {
                end: layer.end,
                time: layer.ended_at,
            },
        })
    }

    fn adopt_schema(&mut self, schema: &SchemaState) {
        self.marks = self.marks.with_schema(schema);
        self.tables = schema.relations.clone();
        self.tables.retain(|_, table| table.stamp.is_some());
    }

    fn adopt_revision(&mut self, table: Oid, revision: &Revision) {
        match revision.definition() {
            Some(definition) => self.layouts.insert(table, definition.layout.clone()),
            None => self.layouts.remove(&table),
        };
        self.writers.extend(revision.writers.keys());
    }
}

impl DdlWatch {
    /// Continues the revisions of an earlier follower if those are settled. Otherwise, DDL is found by
    /// comparing with the layer.
    pub(super) fn new(layer: &DatabaseCatalog, inherited: Option<InheritedSegment>) -> Self {
        let has_names = layer.plugin().prints_text();
        let mut watch = Self {
            baseline: Baseline::of_layer(layer),
            open: Vec::new(),
            revisions: has_names.then(|| Revisions::new(layer.end)),
            last_changes: BTreeMap::new(),
        };
        if let Some(baseline) = &mut watch.baseline
            && let Some(segment) = inherited
            && let Some(revisions) = segment.description.revisions
            && let Ok(snapshot) = segment.snapshot.parse::<SnapshotIds>()
            && revisions.are_whole_since(layer.end)
            && revisions.open_until.is_none()
        {
            baseline.adopt_schema(&segment.description.schema);
            for (table, own) in &revisions.tables {
                for revision in own {
                    baseline.adopt_revision(*table, revision);
                }
            }
            baseline.oldest_open = snapshot.xmin;
            baseline.seen = segment.end;
            watch.revisions = Some(revisions);
        }
        watch
    }

    /// Whether the log has yet to pass DDL that was seen.
    pub(super) fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Compares the definitions under the session's snapshot with those of the last description. Returns
    /// whether there was DDL.
    pub(super) async fn compare(
        &mut self,
        session: &Session,
        scope: KeptScope<'_>,
        schema: &SchemaState,
        snapshot: &SnapshotIds,
    ) -> Result<bool, Fault> {
        let Some(baseline) = &mut self.baseline else {
            return Ok(false);
        };
        let marks = baseline.marks.with_schema(schema);
        let objects = marks.list_changes(&baseline.marks);
        let mut revised = BTreeSet::new();
        if self.revisions.is_some() {
            revised = baseline.list_revised(schema, &marks);
        }
        if objects.is_empty() && revised.is_empty() {
            baseline.adopt_schema(schema);
            return Ok(false);
        }

        let commits = baseline.seen.end..log_end(session).await?;
        let mut writers =
            definition_marks::read_writers(session, low_bits(baseline.oldest_open)).await?;
        let recent: BTreeSet<u32> = writers.values().flatten().copied().collect();
        for own in writers.values_mut() {
            own.retain(|xid| !baseline.writers.contains(xid));
        }
        let times = baseline.seen.time..clock(session).await?;
        let mut ddl = SeenDdl::new(commits.clone(), times, objects, &writers);
        if let Some(revisions) = &mut self.revisions {
            let reading = baseline.read_differences(session, scope, schema, &revised);
            for TableDifference {
                table,
                before,
                after,
            } in Box::pin(reading).await?
            {
                let own = writers.get(&ObjectKey::new(PG_CLASS, table));
                let revision = Revision {
                    commits: commits.clone(),
                    snapshot: snapshot.clone(),
                    writers: own.into_iter().flatten().map(|xid| (*xid, None)).collect(),
                    since: None,
                    before,
                    after,
                };
                if let Some(then) = baseline.layouts.get(&table) {
                    ddl.add_alterations(&then.display_name(), revision.list_alterations(then));
                }
                baseline.adopt_revision(table, &revision);
                revisions.tables.entry(table).or_default().push(revision);
            }
            if revisions.tables.values().map(Vec::len).sum::<usize>() > MAX_REVISIONS {
                *revisions = Revisions::new(commits.end);
            }
        }
        baseline.adopt_schema(schema);
        baseline.writers = recent;
        self.open.push(ddl);
        Ok(true)
    }

    /// Notes that the definitions of the last comparison held under a snapshot, which saw all commits
    /// until a moment.
    pub(super) fn confirm(&mut self, snapshot: &SnapshotIds, seen: LogMoment) {
        if let Some(baseline) = &mut self.baseline {
            baseline.oldest_open = snapshot.xmin;
            baseline.seen = seen;
        }
    }

    /// Notes that the definitions were still the same at a time.
    pub(super) fn skip_to(&mut self, time: Timestamp) {
        if let Some(baseline) = &mut self.baseline {
            baseline.seen.time = time;
        }
    }

    /// Looks for the DDL among a round's commits, which end at `end`, and adds it to the round's summary.
    /// `schema` has the names of objects.
    pub(super) fn end_round(
        &mut self,
        round: &mut RoundCommits,
        end: WalPosition,
        schema: &SchemaState,
        summary: &mut Summary,
    ) {
        self.last_changes.append(&mut round.last_changes);
        round.sort();
        for ddl in &mut self.open {
            ddl.add_names(&schema.names);
            ddl.attribute(round, end, self.revisions.is_some(), summary);
            if let Some(revisions) = &mut self.revisions {
                date_revisions(revisions, ddl, round, end, &self.last_changes);
                if ddl.commits.end <= end {
                    revisions.steady_since =
                        revisions.steady_since.max(Some(ddl.first_moment_after()));
                }
            }
        }
        self.open.retain(|ddl| end < ddl.commits.end);
        if let Some(revisions) = &mut self.revisions {
            revisions.open_until = self.open.last().map(|ddl| ddl.commits.end);
        }
        if let Some(baseline) = &self.baseline
            && self.open.is_empty()
            && self.last_changes.len() > 2 * baseline.tables.len()
        {
            let tables = baseline.layouts.values();
            let names: BTreeSet<String> = tables.map(Layout::display_name).collect();
            self.last_changes.retain(|name, _| names.contains(name));
        }
    }
}

/// Gives the revisions of some DDL the commits that are known by now, and the last moment of each former
/// table.
fn date_revisions(
    revisions: &mut Revisions,
    ddl: &SeenDdl,
    round: &RoundCommits,
    end: WalPosition,
    last_changes: &BTreeMap<String, LogMoment>,
) {
    let all = revisions.tables.values_mut().flatten();
    let mut own: Vec<&mut Revision> = all.filter(|own| own.commits == ddl.commits).collect();
    let definitions = own.iter().filter_map(|revision| revision.definition());
    let names: BTreeSet<String> = definitions.map(|now| now.layout.display_name()).collect();
    let is_passed = ddl.commits.end <= end;
    for revision in &mut own {
        for (xid, commit) in &mut revision.writers {
            *commit = ddl.find_commit(*xid);
        }
        if let RevisedTable::Kept(now) = &mut revision.after
            && let Some(xid) = now.file_writer
        {
            now.is_truncated |= round.has_truncated(xid, &now.layout.display_name());
        }
        if is_passed {
            revision.since = Some(ddl.first_moment_after_writers(revision.writers.keys().copied()));
        }
        let has_commits = revision.writers.values().all(Option::is_some);
        let is_traced = is_passed && has_commits && !revision.writers.is_empty();
        let is_dropped = revision.after == RevisedTable::Dropped;
        let Some(former) = &mut revision.before else {
            continue;
        };
        let name = format!("{}.{}", former.relation.schema, former.relation.name);
        former.until = if is_traced || is_dropped && ddl.has_found_drops() {
            ddl.last_moment_before()
        } else {
            None
        };
        // The lines under the name of a dropped table are its own, unless another has taken the name.
        if is_dropped && !names.contains(&name) {
            let last = if is_passed {
                last_changes
                    .get(&name)
                    .map(|change| ddl.leave_out_dropper(*change))
            } else {
                round.last_moment()
            };
            former.until = former.until.max(last);
        }
        if let Some(moment) = ddl.rewrites.get(&name) {
            former.until = former.until.min(Some(*moment));
        }
    }
}
