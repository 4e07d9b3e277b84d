//! Narrows a restore to the rows of one customer.

use holdfast_postgres_customer::{
    CustomerRows, LinkMap, LinkProblem, StoredState, TableCounts, TableId,
};
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_schema::Archive;
use holdfast_postgres_state::RowLookup;
use holdfast_source::{LayerReader, LoggedRestore, ShortfallKind};
use holdfast_types::customer::CustomerChoice;
use holdfast_types::{Fault, count_of};
use std::sync::Arc;

use super::SelectedDatabase;
use crate::Finding;
use crate::plan::{join_names, list_in_notes};

/// Keeps the only database that has the customer's table, and selects its rows.
pub(super) async fn narrow_to_customer(
    restore: &LoggedRestore,
    databases: &mut Vec<SelectedDatabase>,
    layer_reader: &dyn LayerReader,
    scratch_dirs: &Arc<ScratchDirs>,
) -> Result<(), Fault> {
    if restore.options.customer.is_empty() {
        return Ok(());
    }
    let choice = restore.options.customer.read()?;
    let database = choose_database(databases, &choice)?;
    restore.steps.begin("finding the customer's rows", 0, 0);
    let newest = database.newest()?;
    let large_objects = newest.catalog.large_objects.count;
    let archive = Archive::parse(
        &layer_reader
            .blob(newest.layer, &newest.catalog.schema)
            .await?,
    )?;
    let layouts = database
        .state
        .relations
        .iter()
        .map(|relation| &relation.layout);
    let map = Arc::new(LinkMap::new(layouts, &archive, &choice)?);
    let source = StoredState {
        state: &database.state,
        lookup: RowLookup {
            scratch_dirs,
            layer_reader,
        },
    };
    let rows = Box::pin(CustomerRows::select(&map, source)).await?;
    restore.steps.clear();
    database.findings.extend(describe_rows(&rows));
    if large_objects > 0 && database.mask.is_none() {
        let why = "no link says which are the customer's";
        let omitted = Finding::missing(
            format!("the data of {}", count_of(large_objects, "large object")),
            why,
        )
        .with_shortfall(ShortfallKind::LargeObjects);
        database
            .findings
            .push(omitted.help("restore the whole database, and copy those that you need"));
    }
    let relations = &mut database.state.relations;
    relations.retain(|relation| !rows.find_counts(&relation.layout).is_empty());
    database.customer = Some(Arc::new(rows));
    Ok(())
}

fn choose_database<'a>(
    databases: &'a mut Vec<SelectedDatabase>,
    choice: &CustomerChoice,
) -> Result<&'a mut SelectedDatabase, Fault> {
    let has_root = |database: &SelectedDatabase| {
        let entries = database
            .newest()
            .into_iter()
            .flat_map(|layer| &layer.catalog.relations);
        entries
            .into_iter()
            .any(|entry| choice.may_have_root(&entry.layout.name))
    };
    if databases.iter().any(has_root) {
        databases.retain(has_root);
    }
    let names = join_names(databases.iter().map(|database| &database.name));
    match databases.as_mut_slice() {
        [only] => Ok(only),
        _ => {
            let message =
                format!("a customer is in one database, and the restore has these: {names}");
            Err(Fault::invalid(message).hint("name one with --database"))
        }
    }
}

fn describe_counts(counts: TableCounts) -> String {
    if counts.is_whole {
        return "all rows".to_owned();
    }
    match (counts.own, counts.shared + counts.foreign) {
        (own, 0) => count_of(own, "row"),
        (0, parents) => count_of(parents, "needed row"),
        (own, parents) => format!(
            "{} and {}",
            count_of(own, "row"),
            count_of(parents, "needed row")
        ),
    }
}

fn describe_rows(rows: &CustomerRows) -> Vec<Finding> {
    let map = rows.map();
    let tables = map.list_tables();
    let list = |object, describe: &dyn Fn(TableId) -> Option<String>| {
        list_in_notes(object, tables.iter().filter_map(|table| describe(*table)))
    };
    let mut findings = Vec::new();
    for table in &tables {
        let path = map.describe_path(*table);
        let way = if path.path.is_empty() {
            "no path"
        } else {
            &path.path
        };
        let what = format!("{}; {way}", describe_counts(rows.counts[*table]));
        findings.push(Finding::remark(format!("rows of {}", path.table), what));
    }
    findings.extend(list("the copy has", &|table| {
        let counts = rows.counts[table];
        (!counts.is_empty())
            .then(|| format!("{} of {}", describe_counts(counts), map.show_table(table)))
    }));
    let is_used = |table: &&TableId| map.has_path(**table) || !rows.counts[**table].is_empty();
    let guesses = tables
        .iter()
        .filter(is_used)
        .flat_map(|table| map.list_guesses(*table));
    findings.extend(list_in_notes("guessed links", guesses));
    let filled = tables
        .iter()
        .filter(|table| !rows.counts[**table].is_empty());
    findings.extend(list_in_notes(
        "required columns that are no links, so the copy may lack their parents (`--link TABLE.COLUMN=PARENT` adds them)",
        filled.flat_map(|table| map.list_loose_columns(*table)),
    ));
    findings.extend(list(
        "empty, because they have no path (`--for TABLE` copies all rows)",
        &|table| {
            (rows.counts[table].is_empty() && !map.has_path(table)).then(|| map.show_table(table))
        },
    ));
    findings.extend(
        map.list_notes()
            .into_iter()
            .map(|note| Finding::changed("links", note)),
    );
    let foreign = list(
        "rows of other customers are in the copy, because its own refer to them",
        &|table| {
            let foreign = rows.counts[table].foreign;
            (foreign > 0).then(|| format!("{foreign} of {}", map.show_table(table)))
        },
    );
    let help = format!(
        "look at the links that bring them: {}",
        rows.list_foreign_links().join(", ")
    );
    findings.extend(foreign.into_iter().map(|finding| {
        Finding::flawed(ShortfallKind::OtherCustomers, finding.object, finding.what).help(&help)
    }));
    findings.extend(rows.problems.iter().cloned().map(describe_problem));
    findings
}

fn describe_problem(problem: LinkProblem) -> Finding {
    // Each table needs a link of its own, and a refusal has only one hint.
    let what = format!("{} ({})", problem.what, problem.remedy);
    Finding::flawed(
        ShortfallKind::Links(problem.table.clone()),
        problem.table,
        what,
    )
}
