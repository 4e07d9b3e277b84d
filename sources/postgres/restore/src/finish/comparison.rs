//! Compares the target's contents with the rows that a restore has loaded.

use futures::TryFutureExt;
use holdfast_postgres_layer::fingerprint::{RowForms, TableSum, fingerprint, sum_table};
use holdfast_postgres_layer::read_groups::{ReadGroup, groups};
use holdfast_postgres_server::layout::{
    Column, FIRST_USER_OID, Handling, Layout, Oid, WholeReason,
};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::LONG_DEADLINE;
use holdfast_types::{Fault, RowSum};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio_postgres::types::Type;

use crate::resources::Resources;
use crate::select::{SelectedDatabase, SelectedRelation};
use crate::{
    DatabaseDestination, LoadTarget, RestoreProgress, RestoreReporter, Sums, lock, run_on_sessions,
};

/// The maximum size of a table that is read back and checksummed, in bytes. For larger tables, the
/// server only counts the rows.
const SUMMED_BYTES: u64 = 16 << 20;

/// The maximum size of a table that is read back together with others, in bytes.
const TOGETHER_BYTES: u64 = 1 << 20;

/// Compares each table in its hidden location with the rows that were loaded. Returns how each
/// one differs that does.
///
/// # Errors
/// A server error.
pub(super) async fn compare_tables(
    resources: &Resources,
    database: &SelectedDatabase,
    relations: Vec<&SelectedRelation>,
    destination: &DatabaseDestination,
    loaded: &Sums,
    reporter: &RestoreReporter,
) -> Result<Vec<Fault>, Fault> {
    let sum_of = |relation: &SelectedRelation| {
        let sum = loaded.get(&relation.layout.oid);
        sum.copied().unwrap_or_default()
    };
    let session = destination.data_session().await?;
    let groups = small_groups(&session, database, &relations, destination, loaded).await?;
    destination.keep_session(session);
    let same = same_in_groups(resources, groups, destination, loaded).await?;
    let (same, mut queue): (Vec<_>, Vec<_>) = relations
        .into_iter()
        .partition(|relation| same.contains(&relation.layout.oid));
    for relation in same {
        reporter.ended(
            &relation.layout.display_name(),
            sum_of(relation).stored.bytes.0,
        );
    }
    queue.sort_by_key(|relation| sum_of(relation).stored.bytes);
    let largest_first = queue.into_iter().rev();
    let mismatches = &Mutex::new(Vec::new());
    run_on_sessions(
        resources.limits.sessions,
        largest_first,
        |relations| async move {
            let session = destination.data_session().await?;
            for relation in relations {
                let name = relation.layout.display_name();
                let sum = sum_of(relation);
                reporter.started(&name);
                let target = destination.load_target(database, &relation.layout)?;
                let mismatch = compare_one(&session, &relation.layout, &target, &sum).await?;
                lock(mismatches).extend(mismatch);
                reporter.ended(&name, sum.stored.bytes.0);
            }
            destination.keep_session(session);
            Ok(())
        },
    )
    .await?;
    Ok(std::mem::take(&mut lock(mismatches)))
}

/// Checksums groups of small tables, and returns the tables that match the loaded rows. The
/// others are then compared individually, which identifies the mismatch.
async fn same_in_groups(
    resources: &Resources,
    groups: Vec<ReadGroup>,
    destination: &DatabaseDestination,
    loaded: &Sums,
) -> Result<BTreeSet<Oid>, Fault> {
    let same = &Mutex::new(BTreeSet::new());
    run_on_sessions(resources.limits.sessions, groups, |groups| async move {
        let session = destination.data_session().await?;
        for group in groups {
            let group = Arc::new(group);
            let fetched = group.fetch(None, &session);
            let rows = fetched.and_then(|blocks| group.split(resources.server.env(), blocks));
            let rows = rows.await.unwrap_or_default();
            for (layout, held) in group.relations.iter().zip(rows) {
                if loaded
                    .get(&layout.oid)
                    .copied()
                    .unwrap_or_default()
                    .has(&held.sum)
                {
                    lock(same).insert(layout.oid);
                }
            }
        }
        destination.keep_session(session);
        Ok(())
    })
    .await?;
    Ok(std::mem::take(&mut lock(same)))
}

/// Groups the small tables that can be checksummed, under their hidden names.
async fn small_groups(
    session: &Session,
    database: &SelectedDatabase,
    relations: &[&SelectedRelation],
    destination: &DatabaseDestination,
    loaded: &Sums,
) -> Result<Vec<ReadGroup>, Fault> {
    let mut tables = Vec::new();
    for relation in relations {
        let layout = &relation.layout;
        let target = destination.load_target(database, layout)?;
        let sum = loaded.get(&layout.oid).copied().unwrap_or_default().stored;
        let is_read = !layout.columns.is_empty() && sum.bytes.0 <= TOGETHER_BYTES;
        if is_read && is_summed(session, layout, &target, &sum) {
            tables.push((layout, target));
        }
    }
    let named = tables
        .iter()
        .map(|(layout, target)| (*layout, &*target.schema, &*target.table));
    let named: Vec<_> = named.collect();
    let forms = RowForms::read_all(session, &named).await?;
    let held = tables.iter().map(|(layout, target)| {
        Arc::new(Layout {
            schema: target.schema.clone(),
            name: target.table.clone(),
            ..Layout::clone(layout)
        })
    });
    // The tables have no indexes, unless the comparison is repeated late. A table that cannot
    // be read for that reason is compared individually.
    let none = BTreeSet::new();
    let size = |layout: &Layout| loaded.get(&layout.oid).map_or(0, |sum| sum.stored.bytes.0);
    Ok(groups(held.zip(forms), &none, size))
}

async fn compare_one(
    session: &Session,
    layout: &Layout,
    target: &LoadTarget,
    loaded: &TableSum,
) -> Result<Option<Fault>, Fault> {
    let sent = loaded.stored.rows.0;
    let held = if is_summed(session, layout, target, &loaded.stored) {
        let held = sum_table(session, layout, &target.schema, &target.table).await?;
        if has_same_rows(&held, loaded) {
            return Ok(None);
        }
        Some(held.stored.rows.0)
    } else {
        count(session, layout, target)
            .await?
            .filter(|rows| *rows != sent)
    };
    let difference = match held {
        None => return Ok(None),
        Some(rows) if rows == sent => "other values".to_owned(),
        Some(rows) => format!("{rows} rows"),
    };
    let message = format!(
        "table {}: {sent} rows were loaded, but the target has {difference}",
        layout.display_name().escape_debug()
    );
    let hint = "if something else wrote to the target, stop it and restore the table again";
    Ok(Some(Fault::corrupted(message).hint(hint)))
}

fn has_same_rows(held: &TableSum, loaded: &TableSum) -> bool {
    // The sums of rows that an earlier release has loaded are not padded.
    held.padded() == loaded.padded() || held.canonical() == loaded.canonical()
}

/// Whether the table's checksum is cheap to compute and must equal that of the loaded rows.
fn is_summed(session: &Session, layout: &Layout, target: &LoadTarget, loaded: &RowSum) -> bool {
    let mut columns = layout.columns.iter();
    loaded.bytes.0 <= SUMMED_BYTES
        && layout.handling != Handling::Whole(WholeReason::ExtensionConfiguration)
        && session.info().server_encoding == target.encoding
        && columns.all(reads_back_unchanged)
}

/// Whether the server sends a column's values exactly as it received them. It drops a leading
/// newline from XML.
fn reads_back_unchanged(column: &Column) -> bool {
    !column.as_text && column.type_oid < FIRST_USER_OID && !is_xml(column)
}

pub fn is_xml(column: &Column) -> bool {
    [Type::XML.oid(), Type::XML_ARRAY.oid()].contains(&column.type_oid.0)
}

/// Counts the rows of a table that can have come from the load. Returns `None` if they cannot be
/// distinguished from an extension's own rows.
async fn count(
    session: &Session,
    layout: &Layout,
    target: &LoadTarget,
) -> Result<Option<u64>, Fault> {
    let is_configuration = layout.handling == Handling::Whole(WholeReason::ExtensionConfiguration);
    if is_configuration && layout.filter.is_none() {
        return Ok(None);
    }
    let name = session.spelling().qualified(&target.schema, &target.table);
    let filter = layout.filter.as_deref().unwrap_or_default();
    // The count may use parallel workers. Otherwise one large table would leave the server's other cores idle.
    session
        .execute("RESET max_parallel_workers_per_gather")
        .await?;
    let sql = format!("SELECT count(*) FROM ONLY {name} {filter}");
    let row = session
        .within(LONG_DEADLINE, session.client().query_one(&sql, &[]))
        .await?;
    session
        .execute("SET max_parallel_workers_per_gather = 0")
        .await?;
    Ok(u64::try_from(row.get::<_, i64>(0)).ok())
}

/// Sums up the rows that a condition has kept.
pub(super) async fn sum_kept(
    database: &SelectedDatabase,
    destination: &DatabaseDestination,
) -> Result<RowSum, Fault> {
    let session = destination.data_session().await?;
    let mut total = RowSum::default();
    for relation in &database.state.relations {
        let target = destination.load_target(database, &relation.layout)?;
        total.merge(&fingerprint(&session, &relation.layout, &target.schema, &target.table).await?);
    }
    Ok(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the recorded sum of one row, which may have a padded form.
    fn sum(row: &str, padded: Option<&str>) -> TableSum {
        let write = |row: &str| {
            let mut sum = RowSum::default();
            sum.add(&[], row.as_bytes());
            serde_json::to_value(sum).expect("JSON")
        };
        let mut json = write(row);
        if let Some(padded) = padded {
            json["padded"] = write(padded);
        }
        serde_json::from_str(&json.to_string()).expect("a sum")
    }

    #[test]
    fn the_unpadded_sum_of_an_earlier_release_matches_only_its_own_rows() {
        let held = sum("a", Some("a  "));
        assert_ne!(held.padded(), held.canonical());
        assert!(has_same_rows(&held, &sum("a", None)));
        assert!(!has_same_rows(&held, &sum("b", None)));
    }
}
