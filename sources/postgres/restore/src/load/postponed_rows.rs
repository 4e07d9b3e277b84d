//! Postpones rows until the other tables are loaded, because they may need those: PostGIS looks up
//! each geography's coordinate system, and a generated column may read a table.
//!
//! The end of the restore loads their parts leniently, and reports the rows that are left out.

use holdfast_postgres_layer::name_list::list;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::{query_rows, run};
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::absent_tables::marked_tables;
use super::table_of;
use crate::select::SelectedDatabase;
use crate::{
    DatabaseDestination, DatabaseRestore, Marks, RestoreProgress, RestoreReporter, RowDifferences,
};

/// The prefix of the marks for tables with postponed parts. The table's OID at the source follows
/// it.
const POSTPONED: &str = "postponed/";

/// Selects tables with the dependencies `d` of their generated columns. Version 14 records a function for
/// the column, and later ones for its expression.
const OF_GENERATED: &str = "
SELECT n.nspname, c.relname FROM pg_catalog.pg_attrdef AS e
JOIN pg_catalog.pg_attribute AS a ON (a.attrelid, a.attnum) = (e.adrelid, e.adnum) AND a.attgenerated = 's'
JOIN pg_catalog.pg_class AS c ON c.oid = e.adrelid JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
CROSS JOIN LATERAL (VALUES (e.tableoid, e.oid, 0), (c.tableoid, c.oid, e.adnum)) AS own(class, id, part)
JOIN pg_catalog.pg_depend AS d ON (d.classid, d.objid, d.objsubid) = (own.class, own.id, own.part)";

/// The same for their indexes.
const OF_INDEXES: &str = "
SELECT n.nspname, c.relname, i.indexrelid::pg_catalog.regclass FROM pg_catalog.pg_index AS i
JOIN pg_catalog.pg_class AS c ON c.oid = i.indrelid JOIN pg_catalog.pg_namespace AS n ON n.oid = c.relnamespace
JOIN pg_catalog.pg_depend AS d ON (d.classid, d.objid) = (c.tableoid, i.indexrelid)";

/// Keeps the dependencies on a function that may read a table.
const ON_READING_FUNCTION: &str = r"
JOIN pg_catalog.pg_proc AS p ON (p.tableoid, p.oid) = (d.refclassid, d.refobjid)
WHERE coalesce(pg_catalog.pg_get_function_sqlbody(p.oid), p.prosrc) ~* '\mselect\M.*\mfrom\M'";

/// Marks tables as having postponed parts.
pub(crate) async fn postpone(
    marks: &Marks,
    session: &Session,
    tables: &BTreeSet<Oid>,
) -> Result<(), Fault> {
    let marks = (tables.iter()).map(|table| marks.once(&format!("{POSTPONED}{table}")));
    let sql: String = marks.collect();
    run(session, "cannot postpone the rows of a table", &sql).await
}

/// Returns the tables that have postponed parts.
pub(crate) async fn postponed(marks: &Marks, session: &Session) -> Result<BTreeSet<Oid>, Fault> {
    marked_tables(marks, session, POSTPONED).await
}

/// Returns the schemas and names of the tables whose generated columns may read other tables.
pub async fn find_reading_tables(session: &Session) -> Result<BTreeSet<(String, String)>, Fault> {
    find_dependent(session, OF_GENERATED).await
}

/// Returns those of the tables whose indexes may read other tables.
pub(crate) async fn find_tables_with_reading_indexes(
    session: &Session,
) -> Result<BTreeSet<(String, String)>, Fault> {
    find_dependent(session, OF_INDEXES).await
}

/// Returns those of their indexes whose functions also have the name of a table or view in them.
pub(crate) async fn find_indexes_that_name_tables(
    session: &Session,
) -> Result<BTreeSet<String>, Fault> {
    let sql = format!(
        "{OF_INDEXES}{ON_READING_FUNCTION} AND c.relkind = 'r' AND EXISTS (SELECT FROM pg_catalog.pg_class AS t \
         WHERE t.oid >= 16384 AND t.relkind IN ('r', 'p', 'v') AND lower(t.relname) = ANY \
         (regexp_split_to_array(lower(coalesce(pg_catalog.pg_get_function_sqlbody(p.oid), p.prosrc)), '[^[:alnum:]_]+')))"
    );
    let rows = query_rows(session, "cannot list the functions of tables", &sql).await?;
    Ok(rows.iter().map(|row| row.text(2)).collect())
}

async fn find_dependent(
    session: &Session,
    dependencies: &str,
) -> Result<BTreeSet<(String, String)>, Fault> {
    let sql = format!("{dependencies}{ON_READING_FUNCTION}");
    let rows = query_rows(session, "cannot list the functions of tables", &sql).await?;
    Ok(rows.iter().map(|row| (row.text(0), row.text(1))).collect())
}

/// Postpones the tables whose generated columns may read other tables, and returns them.
pub(crate) async fn postpone_generated(
    new: &DatabaseRestore,
    database: &SelectedDatabase,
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
    let names = find_reading_tables(&session).await?;
    layouts.retain(|layout| names.contains(&(layout.schema.clone(), layout.name.clone())));
    let tables = layouts.iter().map(|layout| layout.oid).collect();
    postpone(new.marks(), &session, &tables).await?;
    Ok(tables)
}

/// The tables whose rows are not exactly those that were sent for them.
#[derive(Debug, Default)]
pub(crate) struct DifferingTables {
    pub(crate) tables: BTreeSet<Oid>,
    /// The number of rows that were left out.
    pub(crate) missing_rows: u64,
}

/// Reports the rows that were left out, or that moved to other partitions.
pub(crate) async fn report(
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
            let name = name.escape_debug();
            let what = format!(
                "table {name} lacks {missing} of its rows, which the server rejects: {reason}"
            );
            let remedy =
                "remove the cause and restore the table again, or correct these rows at the source";
            reporter.problem(&what, Some(remedy))?;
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
