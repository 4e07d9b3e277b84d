//! The state of some tables at a commit after DDL, when no layer has the tables' new definitions.
//!
//! The definitions come from a complete point that has the same definitions, even if the point is
//! later. The rows come from the newest layer and the log, through each table's
//! [course](holdfast_postgres_layer::course).

use holdfast_postgres_layer::catalog::{Content, DatabaseCatalog, end_after, from_json};
use holdfast_postgres_layer::course::{CourseStart, Courses};
use holdfast_postgres_layer::gaps::has_own_lines;
use holdfast_postgres_layer::lineage::{LayerCatalog, broken};
use holdfast_postgres_layer::point::{PointContents, PointDetails};
use holdfast_postgres_layer::revisions::{LogMoment, Revision};
use holdfast_postgres_log::changes::{ALWAYS, BoundTable, ChangePosition, NeededValues};
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::definition_marks::{DefinitionMark, ObjectKey};
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_source::POINT_LAYER;
use holdfast_types::{Fault, Position, SegmentId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::DatabaseState;
use crate::logged_state::{LogEnd, LogSelection};
use crate::moment::ChainReader;
use crate::point::RestoredPoint;
use crate::segment::SegmentState;

/// The definitions of a database at a complete point near a moment.
pub struct RevisedDefinitions {
    /// The catalog of the point that has them.
    pub layer: LayerCatalog,
    details: PointDetails,
    /// The state after the segment that names that point.
    described: SegmentState,
    /// Whether no definition of the database has changed between the moment and the point.
    pub is_steady: bool,
}

/// How the lines of the tables are read.
#[derive(Default)]
struct TableLines {
    /// The tables that DDL has not touched.
    plain: BTreeSet<Oid>,
    bound: Vec<BoundTable>,
    contents: BTreeMap<Oid, Content>,
}

impl RevisedDefinitions {
    /// Reads the point that `segment` names, if DDL has followed `base`. The segment must not precede the one
    /// that contains `as_of`.
    pub async fn find(
        chain: ChainReader<'_>,
        base: &DatabaseCatalog,
        as_of: Position,
        segment: SegmentId,
    ) -> Result<Option<Self>, Fault> {
        let database = base.relation_id(Oid(0));
        let described = SegmentState::read(chain.log, database, segment).await?;
        let revisions = described.description.revisions.as_ref();
        let settled = revisions.filter(|own| own.open_until.is_none());
        let Some(since) = settled.and_then(|own| own.steady_since) else {
            return Ok(None);
        };
        if since.end <= base.end {
            return Ok(None);
        }
        let Some(point) = chain.log.point(database, segment).await? else {
            return Ok(None);
        };
        let is_steady =
            precedes(since, as_of) && since.time < point.time && since.end.0 <= point.end;
        let details = PointDetails::decode(&point.details)?;
        let catalog = chain
            .layer_reader
            .blob(POINT_LAYER, &details.catalog)
            .await?;
        let catalog = DatabaseCatalog {
            hold: base.hold.clone(),
            ..DatabaseCatalog::decode(&catalog)?
        };
        Ok(Some(Self {
            layer: LayerCatalog::new(POINT_LAYER, catalog),
            details,
            described,
            is_steady,
        }))
    }

    /// Whether some of the tables have DDL, and all of that precedes both a moment and the point.
    pub fn have_settled(&self, tables: &BTreeSet<Oid>, as_of: Position) -> bool {
        let all = self.described.description.revisions.iter();
        let own = all.flat_map(|all| tables.iter().filter_map(|table| all.tables.get(table)));
        let revisions: Vec<&Revision> = own.flatten().collect();
        let is_settled = |revision: &&Revision| {
            revision.since.is_some_and(|since| precedes(since, as_of))
                && revision.is_seen_by(&self.details.snapshot)
        };
        !revisions.is_empty() && revisions.iter().all(is_settled)
    }

    /// Returns an object's mark at or after the point.
    pub fn find_mark(&self, object: &ObjectKey) -> Option<&DefinitionMark> {
        self.described.description.schema.marks.get(object)
    }

    /// Returns `None` if the log does not lead from `base` to the definition of each table.
    fn bind_tables(&self, base: &LayerCatalog, tables: &BTreeSet<Oid>) -> Option<TableLines> {
        let catalog = &base.catalog;
        let description = &self.described.description;
        let courses = Courses::of(catalog, description.clone())?;
        let snapshot: SnapshotIds = catalog.definitions.as_ref()?.snapshot.parse().ok()?;
        let mut lines = TableLines::default();
        for table in tables {
            let now = &self.layer.relation(*table)?.layout;
            let then = base.relation(*table);
            if !now.is_tracked() || then.is_some_and(|entry| entry.standing.lag.is_some()) {
                return None;
            }
            let start = CourseStart {
                table: *table,
                layout: then.map(|entry| &entry.layout),
                snapshot: &snapshot,
            };
            let Some(course) = courses.follow(start, ALWAYS.end) else {
                then.filter(|entry| has_own_lines(entry, catalog.end, catalog, description))?;
                lines.plain.insert(*table);
                lines.contents.insert(*table, Content::Continued);
                continue;
            };
            let followed = course.select_columns(|span| !span.is_dropped());
            if course.find_break(|_| true).is_some() || !is_same_table(&followed, now) {
                return None;
            }
            lines.bound.push(BoundTable {
                layout: Arc::new(now.clone()),
                binding: Arc::new(course.binding()),
                needs: NeededValues::OfLayout,
            });
            let added = course.list_added_values();
            lines.contents.insert(*table, Content::Carried { added });
        }
        Some(lines)
    }
}

fn precedes(moment: LogMoment, as_of: Position) -> bool {
    match as_of.time() {
        Some(time) => moment.time <= time,
        None => end_after(as_of).is_ok_and(|upto| moment.end <= upto),
    }
}

fn is_same_table(one: &Layout, other: &Layout) -> bool {
    one.qualified_name() == other.qualified_name()
        && one.columns == other.columns
        && one.key == other.key
}

impl DatabaseState {
    /// Moves some tables to the moment of `selection`, which has these definitions. Returns whether the log has
    /// their rows. If not, nothing has changed.
    pub async fn add_revised_log(
        &mut self,
        chain: ChainReader<'_>,
        selection: &LogSelection,
        definitions: RevisedDefinitions,
        tables: &BTreeSet<Oid>,
        reads_rows: bool,
    ) -> Result<bool, Fault> {
        let base = self.newest()?;
        let Some(mut lines) = definitions.bind_tables(base, tables) else {
            return Ok(false);
        };
        let folding = self.fold_bound_log(chain, selection, &lines.plain, lines.bound, reads_rows);
        let log = folding.await?;
        if log.reached.is_some() || log.reshaped().next().is_some() {
            return Ok(false);
        }
        let mut catalog = definitions.layer.catalog;
        catalog.start = base.catalog.end;
        catalog.end = log.upto;
        for entry in &mut catalog.relations {
            if let Some(content) = lines.contents.remove(&entry.layout.oid) {
                entry.content = content;
            }
        }
        log.changes.record_in(&mut catalog, false);
        // A new table has no older rows, like one that was truncated.
        for table in tables
            .iter()
            .filter(|table| base.relation(**table).is_none())
        {
            catalog
                .truncations
                .push((*table, ChangePosition::start_of(catalog.start)));
        }
        catalog.truncations.sort();

        let contents = chain
            .layer_reader
            .blob(POINT_LAYER, &definitions.details.contents);
        let mut contents: PointContents = from_json(&contents.await?)?;
        definitions
            .details
            .update_sequences(&mut contents.sequences);
        selection.state.update(&mut contents.sequences);
        let last = selection
            .segments
            .last()
            .ok_or_else(|| broken("its log is empty"))?;
        let point =
            RestoredPoint::without_rows(selection.as_of.time().unwrap_or(last.until), contents);
        let layer = LayerCatalog::new(POINT_LAYER, catalog);
        self.add_changes(layer, log.changes, LogEnd::Point(Box::new(point)));
        Ok(true)
    }
}
