//! Large objects. They are not in the change log, so backups read them under the final snapshot.

use crate::globals::GrantedPrivilege;
use bytes::Bytes;
use futures::{Stream, StreamExt};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Session, fault as session_fault};
use holdfast_postgres_server::text_row::{LONG_DEADLINE, ask_within, query_rows};
use holdfast_types::Fault;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// The number of large object pages per server block.
const PAGES_PER_BLOCK: u64 = 4;

/// The number of large objects that one stored description lists.
pub const LISTED_AT_ONCE: u32 = 10_000;

/// The chunk size in bytes, if pages cannot be read directly.
const CHUNK: i32 = 256 * 1024;

/// The metadata of a large object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LargeObject {
    /// The OID by which rows refer to the object.
    pub oid: Oid,
    /// The object's owner.
    pub owner: String,
    /// The privileges, if they are not the default.
    pub grants: Option<Vec<GrantedPrivilege>>,
    /// The object's comment.
    pub comment: Option<String>,
}

/// A chunk of a large object's data. A range that no chunk covers is a hole, which reads as zeros.
#[derive(Clone, PartialEq, Eq)]
pub struct LargeObjectChunk {
    /// The large object.
    pub oid: Oid,
    /// The chunk's byte offset in the object.
    pub offset: u64,
    pub bytes: Bytes,
}

impl LargeObjectChunk {
    /// Returns the offset after its last byte.
    pub fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }
}

impl fmt::Debug for LargeObjectChunk {
    /// Omits the contents, which must never reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "LargeObjectChunk({} at {}, {} bytes)",
            self.oid,
            self.offset,
            self.bytes.len()
        )
    }
}

/// Lists up to `limit` large objects with an OID above `after`, sorted by OID.
///
/// # Errors
/// A query fails.
pub async fn list(session: &Session, after: Oid, limit: u32) -> Result<Vec<LargeObject>, Fault> {
    let sql = format!(
        include_str!("large_objects/objects.sql"),
        after = after,
        limit = limit
    );
    let mut objects = Vec::new();
    for row in query_rows(session, "cannot list large objects", &sql).await? {
        let oid = row.oid("oid")?;
        let grants = if row.flag("has_grants") {
            Some(rights(session, oid).await?)
        } else {
            None
        };
        objects.push(LargeObject {
            oid,
            owner: row.text("owner"),
            grants,
            comment: row.maybe("comment").map(str::to_owned),
        });
    }
    Ok(objects)
}

async fn rights(session: &Session, oid: Oid) -> Result<Vec<GrantedPrivilege>, Fault> {
    let sql = format!(include_str!("large_objects/grants.sql"), oid = oid);
    let rows = query_rows(session, "cannot read privileges on large objects", &sql).await?;
    Ok(rows
        .into_iter()
        .map(|row| GrantedPrivilege {
            grantee: row.maybe("grantee").map(str::to_owned),
            right: row.text("privilege"),
            grantable: row.flag("is_grantable"),
        })
        .collect())
}

/// Whether the role may read the pages of all large objects directly. Otherwise each object is read
/// through its own privileges.
///
/// # Errors
/// The query fails.
pub async fn can_read_pages(session: &Session) -> Result<bool, Fault> {
    let rows = query_rows(
        session,
        "cannot read privileges",
        "SELECT has_table_privilege('pg_catalog.pg_largeobject', 'SELECT')",
    )
    .await?;
    Ok(rows.first().is_some_and(|row| row.flag(0)))
}

/// Returns the large objects from `first` to `last` that a transaction from `since` on may have
/// created or written. Even a truncation writes a page. Requires [`can_read_pages`].
pub async fn list_written(
    session: &Session,
    first: Oid,
    last: Oid,
    since: u32,
) -> Result<BTreeSet<Oid>, Fault> {
    let is_written =
        format!("BETWEEN {first} AND {last} AND age(xmin) BETWEEN 0 AND age('{since}'::xid)");
    let sql = format!(
        "SELECT loid FROM pg_catalog.pg_largeobject WHERE loid {is_written} \
         UNION SELECT oid FROM pg_catalog.pg_largeobject_metadata WHERE oid {is_written}"
    );
    let rows = ask_within(LONG_DEADLINE, session, "cannot compare large objects", &sql).await?;
    rows.iter().map(|row| row.oid(0)).collect()
}

/// Streams the large objects from `first` to `last` inclusive, sorted by OID and offset, in the
/// session's current transaction. Holds one page in memory. Requires [`can_read_pages`].
///
/// # Errors
/// The query fails.
pub async fn read_pages(
    session: &Session,
    first: Oid,
    last: Oid,
) -> Result<impl Stream<Item = Result<LargeObjectChunk, Fault>> + use<>, Fault> {
    let sql = format!(
        "SELECT loid, pageno, data FROM pg_catalog.pg_largeobject \
         WHERE loid BETWEEN {first} AND {last} ORDER BY loid, pageno"
    );
    let fault =
        |error: tokio_postgres::Error| session_fault(&error).context("cannot read large objects");
    let block = session.info().page_bytes;
    let rows = session
        .client()
        .query_raw::<_, i32, [i32; 0]>(sql.as_str(), [])
        .await
        .map_err(fault)?;
    Ok(rows.map(move |row| {
        let row = row.map_err(fault)?;
        let oid: u32 = row.try_get(0).map_err(fault)?;
        let page: i32 = row.try_get(1).map_err(fault)?;
        let bytes: &[u8] = row.try_get(2).map_err(fault)?;
        Ok(LargeObjectChunk {
            oid: Oid(oid),
            offset: offset(page, block),
            bytes: Bytes::copy_from_slice(bytes),
        })
    }))
}

/// Returns a page's byte offset in its large object, given the server's block size.
pub fn offset(page: i32, block: u64) -> u64 {
    u64::try_from(page).unwrap_or_default() * (block / PAGES_PER_BLOCK)
}

/// Streams one large object, using its own privileges. Holds one chunk in memory.
///
/// # Errors
/// A query fails.
pub fn read_object(
    session: &Session,
    oid: Oid,
) -> impl Stream<Item = Result<LargeObjectChunk, Fault>> + '_ {
    futures::stream::try_unfold(0u64, move |offset| async move {
        let fault = |error: tokio_postgres::Error| {
            session_fault(&error).context(format!("cannot read large object {oid}"))
        };
        let at = i64::try_from(offset)
            .map_err(|_| Fault::internal(format!("large object {oid} is too long")))?;
        let row = session
            .client()
            .query_one(
                "SELECT pg_catalog.lo_get($1, $2, $3)",
                &[&oid.0, &at, &CHUNK],
            )
            .await
            .map_err(fault)?;
        let bytes: &[u8] = row.try_get(0).map_err(fault)?;
        if bytes.is_empty() {
            return Ok(None);
        }
        let chunk = LargeObjectChunk {
            oid,
            offset,
            bytes: Bytes::copy_from_slice(bytes),
        };
        Ok(Some((chunk, offset + bytes.len() as u64)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_are_as_long_as_the_servers_blocks_make_them() {
        assert_eq!(offset(0, 8192), 0);
        assert_eq!(offset(3, 8192), 6144);
        assert_eq!(offset(3, 32_768), 24_576);
        assert_eq!(offset(1_048_575, 8192), (2 << 30) - 2048);
    }
}
