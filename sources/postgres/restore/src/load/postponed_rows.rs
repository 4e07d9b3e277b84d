//! Postpones rows until the other tables are loaded, because they may need those: PostGIS looks up
//! each geography's coordinate system, and a generated column may read a table.
//!
//! The end of the restore loads their parts leniently, and reports the rows that are left out.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_source::ShortfallKind;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::absent_tables::marked_tables;
use super::table_of;
use super::table_reads::TableReads;
use crate::select::SelectedDatabase;
use crate::{
    DatabaseDestination, DatabaseRestore, Marks, RestoreProgress, RestoreReporter, RowDifferences,
};

/// The prefix of the marks for tables with postponed parts. The table's OID at the source follows
/// it.
const POSTPONED: &str = "postponed/";

/// Marks tables as having postponed parts.
pub(crate) async fn postpone(
    marks: &Marks,
    session: &Session,
    tables: &BTreeSet<Oid>,
) -> Result<(), Fault> {
    let marks = tables
        .iter()
        .map(|table| marks.once(&format!("{POSTPONED}{table}")));
    let sql: String = marks.collect();
    run(session, "cannot postpone the rows of a table", &sql).await
}

/// Returns the tables that have postponed parts.
pub(crate) async fn postponed(marks: &Marks, session: &Session) -> Result<BTreeSet<Oid>, Fault> {
    marked_tables(marks, session, POSTPONED).await
}

/// Postpones the tables whose generated columns may read other tables, and returns them.
pub(crate) async fn postpone_generated(
    new: &DatabaseRestore,
    database: &SelectedDatabase,
    reporter: &RestoreReporter,
) -> Result<BTreeSet<Oid>, Fault> {
    let layouts = database
        .state
        .relations
        .iter()
        .map(|relation| &relation.layout);
    let mut layouts: Vec<_> = layouts
        .filter(|layout| !layout.generated.is_empty())
        .collect();
    if layouts.is_empty() {
        return Ok(BTreeSet::new());
    }
    let session = new.session().await?;
    let reads = TableReads::find(&session).await?;
    for note in reads.list_notes() {
        reporter.warning(&note);
    }
    layouts.retain(|layout| reads.rank(layout).has_reading_column);
    let tables = layouts.iter().map(|layout| layout.oid).collect();
    postpone(new.marks(), &session, &tables).await?;
    Ok(tables)
}

/// The tables whose rows are not exactly those that were sent for them.
#[derive(Debug, Default)]
pub struct DifferingTables {
    pub(crate) tables: BTreeSet<Oid>,
    /// The number of rows that were left out.
    pub(crate) missing_rows: u64,
}

/// Reports the rows that were left out, or that moved to other partitions.
pub async fn report(
    database: &SelectedDatabase,
    destination: &DatabaseDestination,
    session: &Session,
    reporter: &RestoreReporter,
) -> Result<DifferingTables, Fault> {
    let mut by_table: BTreeMap<Option<Oid>, RowDifferences> = BTreeMap::new();
    let mut partitions = BTreeSet::new();
    for (part, own) in destination.marks().row_differences(session).await? {
        partitions.extend(own.partitions);
        let all = by_table.entry(table_of(&part)).or_default();
        all.missing += own.missing;
        all.reason = all.reason.take().or(own.reason);
    }
    let mut differing = DifferingTables::default();
    if by_table.is_empty() {
        return Ok(differing);
    }
    let mut moved = Vec::new();
    for layout in database
        .state
        .relations
        .iter()
        .map(|relation| &relation.layout)
    {
        let name = layout.display_name();
        if let Some(RowDifferences {
            missing: missing @ 1..,
            reason: Some(reason),
            ..
        }) = by_table.get(&Some(layout.oid))
        {
            let kind = ShortfallKind::Table(name.clone());
            let name = name.escape_debug();
            let what = format!(
                "table {name} lacks {missing} of its rows, which the server rejects: {reason}"
            );
            let remedy =
                "remove the cause and restore the table again, or correct these rows at the source";
            reporter.shortfall(kind.describe(what, Some(remedy)))?;
            differing.tables.insert(layout.oid);
            differing.missing_rows += missing;
        }
        let target = destination.load_target(database, layout)?;
        if partitions.contains(&(target.schema, target.table)) {
            differing.tables.insert(layout.oid);
            moved.push(name);
        }
    }
    if !moved.is_empty() {
        reporter.warning(&format!(
            "rows moved between partitions, because this server hashes or sorts their keys differently: {}",
            list(&moved)
        ));
    }
    Ok(differing)
}
