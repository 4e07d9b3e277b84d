//! Finds out whether a table was rewritten just before its drop.
//!
//! `ALTER COLUMN … TYPE … USING` changes every value, and has no lines in the log. If the table is gone by the next
//! description, the catalogs show nothing either. But `test_decoding` can print the rows of a rewrite. So after several
//! migrations with such a drop, the follower lets the server decode the round once more.

use holdfast_postgres_layer::catalog::DatabaseCatalog;
use holdfast_postgres_log::hold;
use holdfast_postgres_schema::PG_CLASS;
use holdfast_postgres_schema::definition_marks::ObjectKey;
use holdfast_postgres_server::layout::{Layout, WalPosition};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;

use super::{DdlWatch, RoundCommits};
use crate::settle::slot_copy::copy_slot;

/// Selects whether slot `$1` retains at most 128 MiB until `$2`. That bounds the server's temporary file.
const IS_SHORT: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_replication_slots
    WHERE slot_name::text = $1 AND $2::text::pg_lsn - restart_lsn <= 128 << 20)";

const BEGIN: &str = "BEGIN READ ONLY; SET LOCAL statement_timeout = '10s'";

const FIND: &str = include_str!("rewrites/find.sql");

impl DdlWatch {
    /// Adds the rewrites of the dropped tables of `base` to the DDL of a round, which ends at `end`. The slot must
    /// still have that round.
    pub(in crate::follow) async fn find_rewrites(
        &mut self,
        session: &Session,
        base: &DatabaseCatalog,
        round: &RoundCommits,
        end: WalPosition,
    ) -> Result<(), Fault> {
        let Some(hold) = base.hold.as_ref().filter(|_| self.revisions.is_some()) else {
            return Ok(());
        };
        for ddl in &mut self.open {
            let dropped = ddl.list_late_drops(round);
            let layouts = base.relations.iter().map(|entry| &entry.layout);
            let tables: Vec<&Layout> = layouts
                .filter(|layout| dropped.contains(&ObjectKey::new(PG_CLASS, layout.oid)))
                .collect();
            if tables.is_empty() {
                continue;
            }
            for (xid, table) in read_rewrites(session, &hold.names.slot, end, &tables).await? {
                ddl.add_rewrite(round, xid, &ObjectKey::new(PG_CLASS, table.oid));
            }
        }
        Ok(())
    }
}

/// Returns each rewritten table with its transaction, or nothing if the server cannot afford the search.
async fn read_rewrites<'a>(
    session: &Session,
    slot: &str,
    end: WalPosition,
    tables: &[&'a Layout],
) -> Result<Vec<(u32, &'a Layout)>, Fault> {
    let end = end.to_string();
    let is_short: bool = session.query_one(IS_SHORT, &[&slot, &end]).await?.get(0);
    if !is_short {
        return Ok(Vec::new());
    }
    let Some(copy) = copy_slot(session, slot).await? else {
        return Ok(Vec::new());
    };
    let (schemas, names): (Vec<&String>, Vec<&String>) = tables
        .iter()
        .map(|table| (&table.schema, &table.name))
        .unzip();
    session.execute(BEGIN).await?;
    let found = session.query(FIND, &[&copy, &end, &schemas, &names]).await;
    session.execute("ROLLBACK").await?;
    hold::drop_slot(session, &copy).await?;
    // The round would fail in the same way each time.
    let rows = found.unwrap_or_else(|fault| {
        tracing::warn!(%fault, "cannot look for rewrites of a dropped table");
        Vec::new()
    });
    let rewrites = rows.iter().filter_map(|row| {
        let xid = u32::try_from(row.get::<_, i64>("xid")).ok()?;
        let place = usize::try_from(row.get::<_, i64>("place")).ok()?;
        Some((xid, *tables.get(place)?))
    });
    Ok(rewrites.collect())
}
