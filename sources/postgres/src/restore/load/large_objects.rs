//! Restores large objects, or only reads them for verification. Each list of descriptions has its
//! own transaction and mark.

use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, RestoreOptions};
use std::collections::BTreeSet;

use super::large_object_writer::load_large_objects;
use crate::layer::catalog::from_json;
use crate::restore::Marks;
use crate::restore::Restorer;
use crate::restore::select::SelectedDatabase;
use crate::restore::select::relation_changes::parse;
use crate::schema::globals::of_roles;
use crate::schema::large_objects::{LargeObject, LargeObjectChunk};
use crate::server::layout::Oid;
use crate::server::session::Session;
use crate::server::tuple::{Field, Tuple, take};

/// The number of columns in a chunk: OID, offset and bytes.
const COLUMNS: usize = 3;

type Chunks<'a> = BoxStream<'a, Result<LargeObjectChunk, Fault>>;

/// An ordered stream of chunks with one chunk of lookahead.
struct PeekedChunks<'a> {
    chunks: Chunks<'a>,
    next: Option<LargeObjectChunk>,
}

impl PeekedChunks<'_> {
    /// Returns the next chunk if its OID is at most `last`.
    async fn upto(&mut self, last: Oid) -> Result<Option<LargeObjectChunk>, Fault> {
        if self.next.is_none() {
            self.next = self.chunks.try_next().await?;
        }
        Ok(self.next.take_if(|chunk| chunk.oid <= last))
    }
}

impl Restorer {
    /// Restores all large objects of a database, or only reads them if rows are only verified.
    /// `roles` are the roles that exist on the target.
    pub(crate) async fn large_objects(
        &self,
        restore: &LoggedRestore,
        database: &SelectedDatabase,
        roles: &BTreeSet<String>,
        marks: &Marks,
        session: &Session,
        layer_reader: &dyn LayerReader,
    ) -> Result<(), Fault> {
        let newest = database.newest()?;
        let parts = &newest.catalog.large_objects;
        let layer = newest.layer;
        let chunks = stream::iter(&parts.chunks)
            .map(move |name| layer_reader.tuples(layer, name))
            .flatten()
            .map_ok(|block| {
                let rows: Vec<_> = block
                    .rows
                    .iter()
                    .map(|range| chunk(&parse(&block.bytes, range, COLUMNS)?))
                    .collect();
                stream::iter(rows)
            })
            .try_flatten();
        let mut ahead = PeekedChunks {
            chunks: chunks.boxed(),
            next: None,
        };
        for (number, name) in parts.descriptions.iter().enumerate() {
            let mut objects: Vec<LargeObject> = from_json(&layer_reader.blob(layer, name).await?)?;
            let Some(last) = objects.last().map(|object| object.oid) else {
                continue;
            };
            if restore.options.schema_only {
                while ahead.upto(last).await?.is_some() {}
                continue;
            }
            for object in &mut objects {
                for_roles(object, roles, &session.info().user, &restore.options);
            }
            let own = stream::try_unfold(&mut ahead, |ahead| async move {
                Ok::<_, Fault>(ahead.upto(last).await?.map(|chunk| (chunk, ahead)))
            });
            let part = number.to_string();
            let (owners, grants) = (restore.options.owners, restore.options.grants);
            let own = own.boxed();
            load_large_objects(session, marks, &part, &objects, own, owners, grants).await?;
            // Skip the chunks that an earlier call restored.
            while ahead.upto(last).await?.is_some() {}
        }
        Ok(())
    }
}

/// Returns the owners of a database's large objects, which the schema does not list.
pub(crate) async fn owners(
    database: &SelectedDatabase,
    layer_reader: &dyn LayerReader,
) -> Result<BTreeSet<String>, Fault> {
    let newest = database.newest()?;
    let mut owners = BTreeSet::new();
    for name in &newest.catalog.large_objects.descriptions {
        let objects: Vec<LargeObject> = from_json(&layer_reader.blob(newest.layer, name).await?)?;
        for object in objects {
            if !owners.contains(&object.owner) {
                owners.insert(object.owner);
            }
        }
    }
    Ok(owners)
}

/// Adapts an object to the target's roles. If its owner is missing and the options allow that, the
/// restoring role takes over. Grants to other missing roles are dropped.
fn for_roles(
    object: &mut LargeObject,
    roles: &BTreeSet<String>,
    user: &str,
    options: &RestoreOptions,
) {
    let is_spared = options.skip_missing_roles && !roles.contains(&object.owner);
    if is_spared {
        for grant in object.grants.iter_mut().flatten() {
            if grant.grantee.as_ref() == Some(&object.owner) {
                grant.grantee = Some(user.to_owned());
            }
        }
        user.clone_into(&mut object.owner);
    }
    if let Some(given) = &mut object.grants {
        *given = of_roles(given, roles);
        // If the original owner does not become the owner, it does not get its owner privileges.
        given.retain(|it| options.owners || it.grantee.as_ref() != Some(&object.owner));
    }
}

fn chunk(row: &Tuple) -> Result<LargeObjectChunk, Fault> {
    let malformed = || Fault::corrupted("a chunk of a large object is malformed");
    let mut fields = row.fields();
    let (Some(Field::Value(mut oid)), Some(Field::Value(mut offset)), Some(Field::Value(bytes))) =
        (fields.next(), fields.next(), fields.next())
    else {
        return Err(malformed());
    };
    let oid = take::<4>(&mut oid).ok_or_else(malformed)?;
    let offset = take::<8>(&mut offset).ok_or_else(malformed)?;
    Ok(LargeObjectChunk {
        oid: Oid(u32::from_be_bytes(oid)),
        offset: u64::from_be_bytes(offset),
        bytes: bytes::Bytes::copy_from_slice(bytes),
    })
}
