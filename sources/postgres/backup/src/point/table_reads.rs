//! The statements that find and read the changes of a scanned table.
//!
//! A row version never changes, so its address and the transaction that wrote it stand for its
//! values. The address alone does not, because vacuum frees it for another row.

use bytes::BytesMut;
use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_layer::scanned_rows::{Address, CopyEncoder, RANGE_PAGES};
use holdfast_postgres_log::pages::{
    PageRange, composite_row, copy_statement, lock_unchanged, moved, select_list,
};
use holdfast_postgres_log::visibility::is_recent_condition;
use holdfast_postgres_server::copy::CopyRows;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::search_path::{HAS_EXPRESSIONS, widen_path};
use holdfast_postgres_server::session::{STALL_DEADLINE, Session};
use holdfast_postgres_server::text_row::ask_within;
use holdfast_postgres_server::tuple::Field;
use holdfast_types::Fault;
use std::collections::BTreeMap;
use std::ops::Range;

use super::UNLOCK;

/// The first three bytes of an address, which number its range.
const RANGE: &str = "pg_catalog.substr(pg_catalog.tidsend(ctid), 1, 3)";

/// Hashes a row's address and `xmin`. The difference of two ages is the cheapest way to get that as
/// a number. It is null for a row that an old release of PostgreSQL froze, which is only counted.
const ROW_HASH: &str = "pg_catalog.hashtidextended(ctid, \
    (nullif(pg_catalog.age(xmin), 2147483647)::pg_catalog.int8 - pg_catalog.age('1000'::pg_catalog.xid)) & 4294967295)";

/// A table that the log does not cover.
#[derive(Debug)]
pub(super) struct TableToScan {
    pub(super) layout: Layout,
    pub(super) stamp: RelationStamp,
    pub(super) traits: ScanTraits,

    /// Why it is scanned, and what would end that.
    pub(super) advice: String,
}

/// What decides how a table is scanned. Its handling shows only one of these.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ScanTraits {
    /// Whether it is not stored in PostgreSQL's heap.
    is_foreign_storage: bool,
    pub(super) is_unlogged: bool,
    has_expressions: bool,
}

/// Reads the traits of some tables.
pub(super) async fn read_traits(
    session: &Session,
    tables: Vec<u32>,
) -> Result<BTreeMap<Oid, ScanTraits>, Fault> {
    let sql = format!(
        include_str!("table_reads/traits.sql"),
        has_expressions = HAS_EXPRESSIONS.replace("$1", "c.oid")
    );
    let rows = session.query(&sql, &[&tables]).await?;
    let traits = rows.iter().map(|row| {
        let traits = ScanTraits {
            is_foreign_storage: row.get("is_foreign_storage"),
            is_unlogged: row.get("is_unlogged"),
            has_expressions: row.get("has_expressions"),
        };
        (Oid(row.get("oid")), traits)
    });
    Ok(traits.collect())
}

/// The number of some rows, and their hash.
pub(super) type RowsDigest = (u64, String);

/// The digests of a table's ranges that have rows. A table without addresses is one range.
pub(super) type RangeDigests = BTreeMap<u32, RowsDigest>;

impl TableToScan {
    /// Whether a row's version decides what is stored of it. A filter or a value's text may also
    /// depend on other tables.
    pub(super) fn has_addresses(&self) -> bool {
        let layout = &self.layout;
        !self.traits.is_foreign_storage && layout.filter.is_none() && !layout.has_text_columns()
    }

    /// Reads the digests, and leaves the table unlocked.
    pub(super) async fn read_digests(&self, session: &Session) -> Result<RangeDigests, Fault> {
        let layout = &self.layout;
        let spelling = session.spelling();
        let table = spelling.qualified(&layout.schema, &layout.name);
        let digests = if self.has_addresses() {
            if self.traits.has_expressions {
                widen_path(session, layout.oid).await?;
            }
            format!(
                "SELECT pg_catalog.encode({RANGE}, 'hex'), pg_catalog.count(*), pg_catalog.bit_xor({ROW_HASH}) \
                 FROM ONLY {table} GROUP BY {RANGE}"
            )
        } else {
            lock_unchanged(session, layout).await?;
            let columns = select_list(layout, spelling);
            let filter = layout.filter.as_deref();
            format!(
                "SELECT '0', pg_catalog.count(*), pg_catalog.sum(pg_catalog.hashtextextended(ROW({columns})::pg_catalog.text, 0)) \
                 FROM ONLY {table} {}",
                filter.unwrap_or_default()
            )
        };
        // The name may be another table's by now, and a rewritten table looks empty.
        let sql = format!(
            "LOCK TABLE ONLY {table} IN ACCESS SHARE MODE;
             SELECT reltype = pg_catalog.pg_typeof(NULL::{table})::pg_catalog.oid AND relfilenode = pg_catalog.pg_relation_filenode(oid)
             FROM pg_catalog.pg_class WHERE oid = {}::pg_catalog.oid;
             {digests}; {UNLOCK}",
            layout.oid
        );
        let rows = ask_within(STALL_DEADLINE, session, &layout.display_name(), &sql).await?;
        let Some((_, ranges)) = rows.split_first().filter(|(is_same, _)| is_same.flag(0)) else {
            return Err(moved(layout));
        };
        let mut digests = RangeDigests::new();
        for row in ranges {
            let range = u32::from_str_radix(&row.text(0), 16).map_err(|_| malformed())?;
            digests.insert(range, (row.number(1)?, row.text(2)));
        }
        Ok(digests)
    }

    /// Starts to read all rows. The table must be locked.
    pub(super) async fn read_all(&self, session: &Session) -> Result<TableRead<'_>, Fault> {
        if self.has_addresses() {
            return self.read_addressed(session, "true", "true").await;
        }
        let sql = copy_statement(&self.layout, None, session.spelling());
        Ok(TableRead {
            rows: CopyRows::new(session.copy_out(&sql).await?, self.layout.columns.len()),
            layout: &self.layout,
            counted: Some(0),
            values: BytesMut::new(),
        })
    }

    /// Starts to read the addresses in some ranges, and the rows that a transaction from `xmin` on
    /// may have written.
    pub(super) async fn read_since(
        &self,
        session: &Session,
        ranges: &Range<u32>,
        xmin: u64,
    ) -> Result<TableRead<'_>, Fault> {
        let pages = PageRange {
            start: ranges.start * RANGE_PAGES,
            end: ranges.end.checked_mul(RANGE_PAGES),
        };
        let is_recent = is_recent_condition(xmin);
        self.read_addressed(session, &pages.condition(), &is_recent)
            .await
    }

    async fn read_addressed(
        &self,
        session: &Session,
        is_listed: &str,
        is_read: &str,
    ) -> Result<TableRead<'_>, Fault> {
        let layout = &self.layout;
        let spelling = session.spelling();
        let sql = format!(
            "COPY (SELECT ctid, CASE WHEN {is_read} THEN ROW({}) END FROM ONLY {} WHERE {is_listed}) TO STDOUT (FORMAT binary)",
            select_list(layout, spelling),
            spelling.qualified(&layout.schema, &layout.name)
        );
        Ok(TableRead {
            rows: CopyRows::new(session.copy_out_blocks(&sql).await?, 2),
            layout,
            counted: None,
            values: BytesMut::new(),
        })
    }
}

/// A running read of a scanned table.
pub(super) struct TableRead<'a> {
    rows: CopyRows,
    layout: &'a Layout,
    /// The number of rows so far, if they come without addresses.
    counted: Option<u64>,
    values: BytesMut,
}

impl TableRead<'_> {
    /// Encodes the next row. Returns `false` at the end.
    pub(super) async fn encode_next(&mut self, encoder: &mut CopyEncoder) -> Result<bool, Fault> {
        let Some(row) = self.rows.next().await? else {
            encoder.end_range();
            return Ok(false);
        };
        if let Some(counted) = &mut self.counted {
            encoder.put_row(Address::of_number(*counted), row.bytes());
            *counted += 1;
            return Ok(true);
        }
        let mut fields = row.fields();
        let (Some(Field::Value(address)), values) = (fields.next(), fields.next()) else {
            return Err(malformed());
        };
        let address = Address(address.try_into().map_err(|_| malformed())?);
        if let Some(Field::Value(values)) = values {
            self.values.clear();
            composite_row(values, self.layout, &mut self.values)
                .ok_or_else(|| moved(self.layout))?;
            encoder.put_row(address, &self.values);
        } else {
            encoder.keep_row(address);
        }
        Ok(true)
    }
}

fn malformed() -> Fault {
    Fault::internal("the server sent a malformed address")
}
