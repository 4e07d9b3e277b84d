//! Makes a restore a masked copy: it plans the masks of the rows.

use holdfast_postgres_mask::{MaskPlan, MaskRules, MaskedTables};
use holdfast_postgres_schema::Archive;
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, count_of};
use std::sync::Arc;

use super::SelectedDatabase;
use super::secrets::LEFT_OUT;
use crate::Finding;
use crate::plan::{join_names, list_in_notes};

const OBJECT: &str = "masked copy";

/// Checks the rules against the only database, and gives it its masks.
pub(super) async fn plan_masks(
    restore: &LoggedRestore,
    databases: &mut [SelectedDatabase],
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let Some(rules) = &restore.options.mask else {
        return Ok(());
    };
    let secret = restore
        .resolved
        .mask_secret
        .ok_or_else(|| Fault::internal("the mask has no secret"))?;
    let names = join_names(databases.iter().map(|database| &database.name));
    let [database] = databases else {
        let message = format!("a mask is for one database, and the restore has these: {names}");
        return Err(Fault::invalid(message).hint("name one with --database"));
    };
    let newest = database.newest()?;
    let catalog = &newest.catalog;
    if catalog
        .facts
        .extensions
        .iter()
        .any(|extension| extension.name == "timescaledb")
    {
        let message = "cannot mask a database with TimescaleDB, whose chunks and catalogs hold values in other forms";
        return Err(Fault::unsupported(message).hint("restore it without --mask"));
    }
    let archive = Archive::parse(&layer_reader.blob(newest.layer, &catalog.schema).await?)?;
    let tables = MaskedTables::read(
        database
            .state
            .relations
            .iter()
            .map(|relation| &relation.layout),
        &archive,
    );
    let known: Vec<_> = catalog
        .relations
        .iter()
        .map(|entry| entry.layout.qualified_name())
        .collect();
    let rules = MaskRules::parse(rules)?;
    let plan = MaskPlan::new(
        &rules,
        tables,
        &known,
        (secret, &catalog.facts.locale.encoding),
    )?;
    let (masked, all) = plan.count_columns();
    let summary = format!(
        "{masked} of {} are masked, and roles get no passwords; definitions, such as functions and comments, are not masked",
        count_of(all, "column")
    );
    let mut findings = vec![Finding::changed(OBJECT, summary)];
    findings.extend(list_in_notes(
        "no rule in the mask, so chosen by `otherwise`",
        plan.unlisted.iter().cloned(),
    ));
    let large_objects = catalog.large_objects.count;
    let omitted = (large_objects > 0).then(|| count_of(large_objects, "large object"));
    findings.extend(list_in_notes(LEFT_OUT, omitted.into_iter()));
    database.findings.extend(findings);
    database.mask = Some(Arc::new(plan));
    Ok(())
}
