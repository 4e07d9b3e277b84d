//! Narrows a restore to the rows of one customer.

use holdfast_postgres_customer::{
    CopyOptions, CustomerRows, LinkProblem, LinkSurvey, StoredState, TableCounts, TableId,
};
use holdfast_postgres_layer::catalog::to_json;
use holdfast_postgres_log::scratch_dirs::ScratchDirs;
use holdfast_postgres_mask::{Blanks, MaskedTables};
use holdfast_postgres_schema::Archive;
use holdfast_postgres_state::RowLookup;
use holdfast_source::{LayerReader, LoggedRestore, ShortfallKind};
use holdfast_types::customer::CustomerChoice;
use holdfast_types::mask::MaskSecret;
use holdfast_types::{Digest, Fault, count_of};
use std::sync::Arc;

use super::SelectedDatabase;
use crate::Finding;
use crate::plan::{join_names, list_in_notes};

/// Keeps the only database that has the customer's table, and selects its rows.
pub(super) async fn narrow_to_customer(
    restore: &LoggedRestore,
    keeps_logins: bool,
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
    let survey = LinkSurvey::new(layouts.clone(), &archive, &choice)?;
    let options = CopyOptions {
        blanks: Blanks {
            tables: MaskedTables::read(layouts, &archive),
            // The catalog has the digests of all customers' rows. So every worker knows it, and no customer.
            secret: MaskSecret(Digest::of(&to_json(&newest.catalog)?).0),
            is_utf8: newest.catalog.facts.locale.encoding == "UTF8",
        },
        keeps_logins,
    };
    let source = StoredState {
        state: &database.state,
        lookup: RowLookup {
            scratch_dirs,
            layer_reader,
        },
    };
    let map = Box::pin(survey.run(&[source])).await?;
    let rows = Box::pin(CustomerRows::select(&map, source, options)).await?;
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
    let parts = [
        (counts.own, "row"),
        (counts.shared, "shared row"),
        (counts.needed, "needed row"),
        (counts.placeholders, "placeholder"),
    ];
    let parts = parts.into_iter().filter(|(rows, _)| *rows > 0);
    let parts: Vec<_> = parts.map(|(rows, noun)| count_of(rows, noun)).collect();
    if parts.is_empty() {
        return "no rows".to_owned();
    }
    parts.join(" and ")
}

/// Lists what needs attention first, and what is fine last.
fn describe_rows(rows: &CustomerRows) -> Vec<Finding> {
    let map = rows.map();
    let tables = map.list_tables();
    let list = |object, describe: &dyn Fn(TableId) -> Option<String>| {
        list_in_notes(object, tables.iter().filter_map(|table| describe(*table)))
    };
    let mut findings: Vec<_> = rows
        .problems
        .iter()
        .cloned()
        .map(describe_problem)
        .collect();
    let exposed = list_in_notes(
        "the copy cannot hide these secrets, or these values of others that it refers to",
        rows.exposed.iter().cloned(),
    );
    findings.extend(exposed.into_iter().map(|finding| {
        Finding::flawed(ShortfallKind::OtherCustomers, finding.object, finding.what)
            .help("leave out the table that has them or refers to them, with --exclude-table-data")
    }));
    let left_out = &rows.left_out;
    for (heading, items) in [
        (
            "rows that are left out, because they belong to no customer (`--for TABLE` copies all rows)",
            &left_out.ownerless,
        ),
        (
            "rows that refer to this customer, and are left out because they are not its own",
            &left_out.neighbours,
        ),
        (
            "rows that are left out, because they may be about other customers of their people (`--link TABLE.COLUMN=PARENT` adds them)",
            &left_out.common,
        ),
        (
            "internal notes that are left out, because your staff may have written them",
            &left_out.internal,
        ),
        (
            "references to rows of others that are null in the copy",
            &rows.cuts,
        ),
    ] {
        findings.extend(list_in_notes(heading, items.iter().cloned()));
    }
    findings.extend(list_in_notes(
        "passwords and tokens that are replaced",
        rows.blanked.iter().cloned(),
    ));
    findings.extend(list("people", &|table| {
        if rows.counts[table].placeholders == 0 {
            return None;
        }
        let how = map.describe_memberships(table)?;
        Some(format!(
            "{} has placeholders for those who are not the customer's ({how})",
            map.show_table(table)
        ))
    }));
    findings.extend(
        map.list_notes()
            .into_iter()
            .map(|note| Finding::changed("links", note)),
    );
    findings.extend(list(
        "empty, because they have no path (`--for TABLE` copies all rows)",
        &|table| {
            (rows.counts[table].is_empty() && !map.has_path(table)).then(|| map.show_table(table))
        },
    ));
    findings.extend(list(
        "empty, because your staff keeps them (`--for TABLE` copies all rows)",
        &|table| (map.is_internal(table) && map.has_path(table)).then(|| map.show_table(table)),
    ));
    let filled = tables
        .iter()
        .filter(|table| !rows.counts[**table].is_empty());
    findings.extend(list_in_notes(
        "numbers that look like keys of unknown tables, whose rows the copy may lack (`--link TABLE.COLUMN=PARENT` adds them)",
        filled.flat_map(|table| map.list_loose_columns(*table)),
    ));
    findings.extend(list("the copy has", &|table| {
        let counts = rows.counts[table];
        (!counts.is_empty())
            .then(|| format!("{} of {}", describe_counts(counts), map.show_table(table)))
    }));
    for table in &tables {
        let path = map.describe_path(*table);
        let way = Some(path.path).filter(|way| !way.is_empty());
        let way = way.or_else(|| map.describe_memberships(*table));
        let what = format!(
            "{}; {}",
            describe_counts(rows.counts[*table]),
            way.as_deref().unwrap_or("no path")
        );
        findings.push(Finding::remark(format!("rows of {}", path.table), what));
    }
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
