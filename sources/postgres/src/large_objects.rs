//! Large objects. They are not in the change log, so every backup copies them in full under the
//! final snapshot.

use crate::globals::Grant;
use crate::identifier::{literal, quote};
use crate::layout::Oid;
use crate::restore::Marks;
use crate::session::{Session, fault as session_fault};
use crate::text_row::{ask, run};
use bytes::{Bytes, BytesMut};
use futures::{Stream, StreamExt, TryStreamExt};
use holdfast_types::{ErrorCode, Fault};
use serde::{Deserialize, Serialize};
use std::fmt;

/// The number of large object pages per server block.
const PAGES_PER_BLOCK: u64 = 4;

/// The maximum number of bytes that one statement writes.
const MAX_WRITE_BYTES: usize = 256 * 1024;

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
    pub grants: Option<Vec<Grant>>,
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
    /// The bytes.
    pub bytes: Bytes,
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
        "SELECT oid, pg_get_userbyid(lomowner), lomacl IS NOT NULL, obj_description(oid, 'pg_largeobject') \
         FROM pg_catalog.pg_largeobject_metadata WHERE oid > {after} ORDER BY oid LIMIT {limit}"
    );
    let mut objects = Vec::new();
    for row in ask(session, "cannot list large objects", &sql).await? {
        let oid = row.oid(0)?;
        let grants = if row.flag(2) {
            Some(rights(session, oid).await?)
        } else {
            None
        };
        objects.push(LargeObject {
            oid,
            owner: row.text(1),
            grants,
            comment: row.maybe(3).map(str::to_owned),
        });
    }
    Ok(objects)
}

async fn rights(session: &Session, oid: Oid) -> Result<Vec<Grant>, Fault> {
    let sql = format!(
        "SELECT CASE x.grantee WHEN 0 THEN NULL ELSE pg_get_userbyid(x.grantee) END, x.privilege_type, x.is_grantable \
         FROM pg_catalog.pg_largeobject_metadata AS m, aclexplode(m.lomacl) AS x WHERE m.oid = {oid} ORDER BY 1, 2, 3"
    );
    let rows = ask(session, "cannot read privileges on large objects", &sql).await?;
    Ok(rows
        .into_iter()
        .map(|row| Grant {
            grantee: row.maybe(0).map(str::to_owned),
            right: row.text(1),
            grantable: row.flag(2),
        })
        .collect())
}

/// Whether the role may read the pages of all large objects directly. Otherwise each object is read
/// through its own privileges.
///
/// # Errors
/// The query fails.
pub async fn can_read_pages(session: &Session) -> Result<bool, Fault> {
    let rows = ask(
        session,
        "cannot read privileges",
        "SELECT has_table_privilege('pg_catalog.pg_largeobject', 'SELECT')",
    )
    .await?;
    Ok(rows.first().is_some_and(|row| row.flag(0)))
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
fn offset(page: i32, block: u64) -> u64 {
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
        let at = i64::try_from(offset).map_err(|_| {
            Fault::new(
                ErrorCode::Internal,
                format!("large object {oid} is too long"),
            )
        })?;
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

/// Creates large objects with their owners, privileges and comments, and writes `chunks`, which
/// must be sorted by OID and offset. One transaction does all this and records the mark `part`, so
/// the call is idempotent.
///
/// # Errors
/// `AlreadyExists` if one of the objects was created externally. Any error from the server or from
/// `chunks`.
pub async fn restore(
    session: &Session,
    marks: &Marks,
    part: &str,
    objects: &[LargeObject],
    chunks: impl Stream<Item = Result<LargeObjectChunk, Fault>> + Send,
    owners: bool,
    rights: bool,
) -> Result<(), Fault> {
    if !marks.begin(session, &format!("objects/{part}")).await? {
        return Ok(());
    }
    let context = "cannot restore large objects";
    let written = async {
        create(session, objects, owners, rights).await?;
        write(session, chunks).await?;
        run(session, context, "COMMIT").await
    }
    .await;
    if written.is_err() {
        let _ = run(session, context, "ROLLBACK").await;
    }
    written
}

/// Creates empty large objects with their owners, privileges and comments.
async fn create(
    session: &Session,
    objects: &[LargeObject],
    owners: bool,
    rights: bool,
) -> Result<(), Fault> {
    for object in objects {
        let oid = object.oid;
        let mut sql = format!("SELECT pg_catalog.lo_create({oid});");
        if let Some(comment) = &object.comment {
            sql += &format!("COMMENT ON LARGE OBJECT {oid} IS {};", literal(comment));
        }
        if owners {
            sql += &format!(
                "ALTER LARGE OBJECT {oid} OWNER TO {};",
                quote(&object.owner)
            );
        }
        if let (Some(given), true) = (&object.grants, rights) {
            let target = format!("LARGE OBJECT {oid}");
            for statement in crate::globals::grants(&target, owners.then_some(&object.owner), given)
            {
                sql += &format!("{statement};");
            }
        }
        run(session, &format!("cannot create large object {oid}"), &sql).await?;
    }
    Ok(())
}

/// Writes chunks to existing large objects, combining adjacent ones.
async fn write(
    session: &Session,
    chunks: impl Stream<Item = Result<LargeObjectChunk, Fault>> + Send,
) -> Result<(), Fault> {
    let fault =
        |error: tokio_postgres::Error| session_fault(&error).context("cannot write a large object");
    let put = session
        .client()
        .prepare("SELECT pg_catalog.lo_put($1, $2, $3)")
        .await
        .map_err(fault)?;
    let mut chunks = std::pin::pin!(chunks);
    let mut pending: Option<(Oid, u64, BytesMut)> = None;
    loop {
        let chunk = chunks.try_next().await?;
        if let (Some(chunk), Some((oid, offset, bytes))) = (&chunk, &mut pending)
            && chunk.oid == *oid
            && *offset + bytes.len() as u64 == chunk.offset
            && bytes.len() + chunk.bytes.len() <= MAX_WRITE_BYTES
        {
            bytes.extend_from_slice(&chunk.bytes);
            continue;
        }
        if let Some((oid, offset, bytes)) = pending.take() {
            let offset = i64::try_from(offset).unwrap_or(i64::MAX);
            session
                .client()
                .execute(&put, &[&oid.0, &offset, &bytes.as_ref()])
                .await
                .map_err(fault)?;
        }
        let Some(chunk) = chunk else {
            return Ok(());
        };
        pending = Some((chunk.oid, chunk.offset, BytesMut::from(&chunk.bytes[..])));
    }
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
