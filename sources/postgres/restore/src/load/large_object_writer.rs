//! Creates one list of large objects on the target.

use futures::{Stream, TryStreamExt};
use holdfast_postgres_schema::globals::grants;
use holdfast_postgres_schema::large_objects::{LargeObject, LargeObjectChunk};
use holdfast_postgres_server::identifier::{literal, quote};
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::run;
use holdfast_types::{ErrorCode, Fault};

use super::large_object_contents::{ContentWriter, create_missing};
use crate::Marks;

const CONTEXT: &str = "cannot restore large objects";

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
    let writing = async {
        let created = create_missing(session, objects.iter().map(|object| object.oid)).await?;
        if let Some(object) = objects.iter().find(|object| !created.contains(&object.oid)) {
            let message = format!("cannot create large object {}: it exists", object.oid);
            return Err(Fault::new(ErrorCode::AlreadyExists, message));
        }
        let mut writer = ContentWriter::new(session);
        let mut chunks = std::pin::pin!(chunks);
        while let Some(chunk) = chunks.try_next().await? {
            writer.put(&chunk).await?;
        }
        writer.flush().await?;
        describe(session, objects, owners, rights).await
    };
    write_once(session, marks, part, writing).await
}

/// Like [`load_large_objects`], for objects that have their contents already. Empty ones may be missing.
pub async fn complete_large_objects(
    session: &Session,
    marks: &Marks,
    part: &str,
    objects: &[LargeObject],
    owners: bool,
    rights: bool,
) -> Result<(), Fault> {
    let writing = async {
        create_missing(session, objects.iter().map(|object| object.oid)).await?;
        describe(session, objects, owners, rights).await
    };
    write_once(session, marks, part, writing).await
}

async fn write_once(
    session: &Session,
    marks: &Marks,
    part: &str,
    writing: impl Future<Output = Result<(), Fault>>,
) -> Result<(), Fault> {
    if !marks.begin(session, &format!("objects/{part}")).await? {
        return Ok(());
    }
    if let Err(fault) = writing.await {
        let _ = run(session, CONTEXT, session.unit().rollback).await;
        return Err(fault);
    }
    run(session, CONTEXT, session.unit().commit).await
}

/// Gives large objects their owners, privileges and comments.
async fn describe(
    session: &Session,
    objects: &[LargeObject],
    owners: bool,
    rights: bool,
) -> Result<(), Fault> {
    run(
        session,
        CONTEXT,
        &write_descriptions(objects, owners, rights),
    )
    .await
}

/// Returns the statements that give large objects their owners, privileges and comments.
#[must_use]
pub fn write_descriptions(objects: &[LargeObject], owners: bool, rights: bool) -> String {
    let mut sql = String::new();
    for object in objects {
        let target = format!("LARGE OBJECT {}", object.oid);
        if let Some(comment) = &object.comment {
            sql += &format!("COMMENT ON {target} IS {};", literal(comment));
        }
        if owners {
            sql += &format!("ALTER {target} OWNER TO {};", quote(&object.owner));
        }
        if rights && let Some(given) = &object.grants {
            for statement in grants(&target, owners.then_some(&object.owner), given) {
                sql += &format!("{statement};");
            }
        }
    }
    sql
}
