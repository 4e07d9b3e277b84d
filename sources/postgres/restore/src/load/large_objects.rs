//! Restores large objects, or only reads them for verification. Each list of descriptions has its
//! own transaction and mark.

use futures::{StreamExt, TryStreamExt, stream};
use holdfast_env::Env;
use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_layer::large_object_chunks::{COLUMNS, Chunks, chunk, merge};
use holdfast_postgres_layer::point::PG_LARGEOBJECT;
use holdfast_postgres_log::fold::{Fold, FoldedRows, KeepVersions, Op};
use holdfast_postgres_log::scratch_dirs::{ScratchDir, ScratchDirs};
use holdfast_postgres_schema::globals::of_roles;
use holdfast_postgres_schema::large_objects::{LargeObject, LargeObjectChunk, offset};
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::tuple::take;
use holdfast_postgres_state::point::RowOrder;
use holdfast_postgres_state::{DatabaseState, new_fold};
use holdfast_source::{LayerReader, LoggedRestore};
use holdfast_types::{Fault, RestoreOptions};
use std::collections::BTreeSet;
use std::sync::Arc;

use super::large_object_writer::load_large_objects;
use crate::Marks;
use crate::resources::Resources;
use crate::select::SelectedDatabase;

/// The number of pages that are read from disk at once.
const PAGES_AT_ONCE: usize = 512;

/// The columns of `pg_largeobject` that order its pages.
pub const PAGE_KEY: &[usize] = &[0, 1];

/// An ordered stream of chunks with one chunk of lookahead.
pub struct PeekedChunks<'a> {
    chunks: Chunks<'a>,
    next: Option<LargeObjectChunk>,
}

impl<'a> PeekedChunks<'a> {
    pub fn new(chunks: Chunks<'a>) -> Self {
        Self {
            chunks: chunks.fuse().boxed(),
            next: None,
        }
    }

    /// Returns the object of the next chunk.
    pub async fn peek_oid(&mut self) -> Result<Option<Oid>, Fault> {
        if self.next.is_none() {
            self.next = self.chunks.try_next().await?;
        }
        Ok(self.next.as_ref().map(|chunk| chunk.oid))
    }

    /// Returns the next chunk if it begins no later than an offset in an object.
    pub async fn read_until(
        &mut self,
        oid: Oid,
        offset: u64,
    ) -> Result<Option<LargeObjectChunk>, Fault> {
        self.peek_oid().await?;
        Ok(self
            .next
            .take_if(|chunk| (chunk.oid, chunk.offset) <= (oid, offset)))
    }

    /// Returns the next chunk if its OID is at most `last`.
    pub async fn upto(&mut self, last: Oid) -> Result<Option<LargeObjectChunk>, Fault> {
        self.read_until(last, u64::MAX).await
    }
}

/// Restores all large objects of a database, or only reads them if rows are only verified.
/// `roles` are the roles that exist on the target.
pub(crate) async fn restore_large_objects(
    resources: &Resources,
    restore: &LoggedRestore,
    database: &SelectedDatabase,
    roles: &BTreeSet<String>,
    marks: &Marks,
    session: &Session,
    layer_reader: &dyn LayerReader,
) -> Result<(), Fault> {
    let parts = &database.newest()?.catalog.large_objects;
    if parts.count == 0 || !database.has_large_objects() {
        return Ok(());
    }
    let chunks = read_chunks(
        resources.server.env(),
        &resources.scratch_dirs,
        &database.state,
        layer_reader,
    )
    .await?;
    let mut ahead = PeekedChunks::new(chunks);
    for (number, name) in parts.descriptions.iter().enumerate() {
        let mut objects = read_list(database, name, layer_reader).await?;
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
        let owners = restore.options.rights.owners;
        let grants = restore.options.rights.grants;
        let own = own.boxed();
        load_large_objects(session, marks, &part, &objects, own, owners, grants).await?;
        // Skip the chunks that an earlier call restored.
        while ahead.upto(last).await?.is_some() {}
    }
    Ok(())
}

/// Returns the contents of a database's large objects, sorted by OID and offset.
pub async fn read_chunks<'a>(
    env: &Env,
    scratch_dirs: &Arc<ScratchDirs>,
    state: &'a DatabaseState,
    layer_reader: &'a dyn LayerReader,
) -> Result<Chunks<'a>, Fault> {
    let Some(point) = state.point() else {
        return Ok(merge(&state.layers, layer_reader).await?.0);
    };
    let scratch = scratch_dirs.take().await?;
    let table = (PG_LARGEOBJECT, COLUMNS.into(), RowOrder::Columns(PAGE_KEY));
    let fold = start_pages(&scratch, "pages").await?;
    let fold = point.fold_rows(env, table, fold, layer_reader).await?;
    sort_pages(scratch, fold, point.contents.page_bytes).await
}

/// Starts a fold for the rows of `pg_largeobject`, which a complete point has in any order.
pub async fn start_pages(scratch: &ScratchDir, part: &'static str) -> Result<Fold, Fault> {
    scratch
        .blocking(move |scratch| new_fold(&scratch, KeepVersions::Last, part))
        .await
}

/// Streams the pages in such a fold. `page_bytes` is the server's block size.
pub async fn sort_pages(
    scratch: ScratchDir,
    fold: Fold,
    page_bytes: u64,
) -> Result<Chunks<'static>, Fault> {
    let env = scratch.env().clone();
    let sorted = env.blocking(move || fold.finish()).await?;
    let rows = sorted.rows();
    // The files must outlive their reader.
    let batches = stream::try_unfold((rows, (sorted, scratch)), move |(mut rows, files)| {
        let env = env.clone();
        async move {
            let work = move || read_pages(&mut rows, page_bytes).map(|pages| (pages, rows));
            let (pages, rows) = env.blocking(work).await?;
            let has_pages = !pages.is_empty();
            let pages = stream::iter(pages).map(Ok);
            Ok::<_, Fault>(has_pages.then_some((pages, (rows, files))))
        }
    });
    Ok(batches.try_flatten().boxed())
}

/// Reads the next rows of `pg_largeobject`. Blocking.
fn read_pages(rows: &mut FoldedRows, page_bytes: u64) -> Result<Vec<LargeObjectChunk>, Fault> {
    let read_offset = |mut bytes: &[u8]| {
        take::<4>(&mut bytes).map(|page| offset(i32::from_be_bytes(page), page_bytes))
    };
    let mut pages = Vec::new();
    while pages.len() < PAGES_AT_ONCE
        && let Some(entry) = rows.next_entry()?
    {
        if let Op::Put { row, .. } = entry.op {
            pages.push(chunk(&row, read_offset)?);
        }
    }
    Ok(pages)
}

/// Reads one of the lists that describe a database's large objects.
pub async fn read_list(
    database: &SelectedDatabase,
    name: &str,
    layer_reader: &dyn LayerReader,
) -> Result<Vec<LargeObject>, Fault> {
    from_json(&layer_reader.blob(database.newest()?.layer, name).await?)
}

/// The roles that a database's large objects name. The schema does not list them.
#[derive(Default)]
pub(crate) struct LargeObjectRoles {
    pub(crate) owners: BTreeSet<String>,
    /// The roles that have a privilege on another role's object.
    pub(crate) grantees: BTreeSet<String>,
}

impl LargeObjectRoles {
    pub(crate) async fn read(
        database: &SelectedDatabase,
        layer_reader: &dyn LayerReader,
    ) -> Result<Self, Fault> {
        let mut roles = Self::default();
        for name in &database.newest()?.catalog.large_objects.descriptions {
            for object in read_list(database, name, layer_reader).await? {
                let grants = object.grants.into_iter().flatten();
                let grantees = grants.filter_map(|grant| grant.grantee);
                roles
                    .grantees
                    .extend(grantees.filter(|grantee| *grantee != object.owner));
                roles.owners.insert(object.owner);
            }
        }
        Ok(roles)
    }
}

/// Adapts an object to the target's roles. If its owner is missing and the options allow that, the
/// restoring role takes over. Grants to other missing roles are dropped.
pub fn for_roles(
    object: &mut LargeObject,
    roles: &BTreeSet<String>,
    user: &str,
    options: &RestoreOptions,
) {
    let is_spared = options.rights.skip_missing_roles && !roles.contains(&object.owner);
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
        given
            .retain(|grant| options.rights.owners || grant.grantee.as_ref() != Some(&object.owner));
    }
}
