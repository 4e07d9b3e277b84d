//! Creates large objects on the target, and writes their contents.

use bytes::BytesMut;
use futures::{Stream, TryStreamExt};
use holdfast_postgres_schema::large_objects::{LargeObject, LargeObjectChunk};
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::{Session, fault as session_fault};
use holdfast_postgres_server::text_row::run;
use holdfast_types::Fault;

use crate::Marks;

/// The maximum number of bytes that one statement writes.
const MAX_WRITE_BYTES: usize = 256 * 1024;

/// Creates large objects with their owners, privileges and comments, and writes `chunks`, which
/// must be sorted by OID and offset. One transaction does all this and records the mark `part`, so
/// the call is idempotent.
///
/// # Errors
/// `AlreadyExists` if one of the objects was created externally. Any error from the server or from
/// `chunks`.
pub async fn load_large_objects(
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
            for statement in holdfast_postgres_schema::globals::grants(
                &target,
                owners.then_some(&object.owner),
                given,
            ) {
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
