//! Stops an undo that would leave a large object as its transaction has overwritten it.
//!
//! An object only [comes back](super::large_objects) with a changed row that names it. Any other is found by its live
//! pages, which have the number of their writer.

use holdfast_postgres_schema::large_objects::can_read_pages;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_types::undo::{Undo, UndoPlan};
use holdfast_types::{Fault, count_of};

use super::large_objects::NamedObjects;
use super::report::ask;
use super::shortfalls::ShortfallKind;
use super::undone_changes::{UndoneChanges, list};
use super::unnamed_deploys::names_transactions;

/// The search reads all pages, so it is left out if they have more bytes than this.
const MAX_BYTES: u64 = 1 << 30;

pub(crate) async fn check(
    session: &Session,
    changes: &UndoneChanges<'_>,
    undo: &Undo,
    named: Option<&NamedObjects<'_>>,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    let is_whole = changes.included.selects_all() && changes.links.is_none();
    if !names_transactions(undo) || !is_whole || !can_read_pages(session).await? {
        return Ok(());
    }
    let numbers = match (&changes.chosen, &changes.ends) {
        (Some(chosen), _) => chosen.numbers.clone(),
        (None, Some(ends)) => ends[0].number.into_iter().collect(),
        (None, None) => return Ok(()),
    };
    let sql = format!(
        "SELECT DISTINCT page.loid FROM pg_catalog.pg_largeobject page
         JOIN pg_catalog.pg_largeobject_metadata object ON object.oid = page.loid
         WHERE page.xmin::text::int8 = ANY (ARRAY{numbers:?}::int8[])
           AND object.xmin::text::int8 <> ALL (ARRAY{numbers:?}::int8[])
           AND pg_catalog.pg_relation_size('pg_catalog.pg_largeobject') <= {MAX_BYTES}"
    );
    let mut objects = Vec::new();
    for row in ask(session, &sql).await? {
        objects.push(Oid(row.number(0)?));
    }
    objects.retain(|object| named.is_none_or(|named| !named.has(*object)));
    if !objects.is_empty() {
        let what = format!(
            "the changes have overwritten {} that none of their rows names: {}",
            count_of(objects.len(), "large object"),
            list(objects.iter())
        );
        let remedy = "restore the database beside the live one, and copy the contents from there";
        let shortfall = ShortfallKind::LargeObjects.of(&plan.database, what, remedy);
        plan.shortfalls.push(shortfall);
    }
    Ok(())
}
