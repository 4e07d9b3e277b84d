//! Remembers what was last read from each database's system catalogs, so that nobody reads it twice.
//!
//! A round, a complete point and a backup all need the same stamps and marks. They are valid for as long as the
//! [digest](definition_marks::digest) stays the same, and that is valid for as long as the snapshot does. The memory
//! belongs to the member, so it outlasts a follower's connections.

use bytes::Bytes;
use holdfast_postgres_layer::omissions::Omissions;
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_schema::definition_marks::{
    self, DefinitionMark, DefinitionState, ObjectKey,
};
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, Target};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::stamps::{self, DatabaseStamps};

/// The number of databases that are remembered. Beyond it, the memory starts afresh.
const MAX_DATABASES: usize = 2048;

/// A larger archive is dumped again after a reconnection.
const MAX_ARCHIVE_BYTES: usize = 4 << 20;

/// All that a dump of a schema depends on.
#[derive(Debug, Clone)]
pub(crate) struct SchemaInputs {
    pub(crate) target: Target,
    pub(crate) marks: DefinitionState,
    /// The digest of the roles and tablespaces.
    pub(crate) shared: String,
    pub(crate) left_out: Omissions,
}

/// What was read under one digest.
#[derive(Debug, Default)]
struct KnownDatabase {
    digest: String,
    /// The stamps, and the publication that they are for.
    stamps: Option<(Option<String>, DatabaseStamps)>,
    marks: Option<BTreeMap<ObjectKey, DefinitionMark>>,
    /// The last schema that a point has dumped, under any digest.
    schema: Option<(Arc<SchemaInputs>, Bytes)>,
}

/// The databases of one member, by name.
#[derive(Debug, Default)]
pub(crate) struct CatalogMemory(Mutex<BTreeMap<String, KnownDatabase>>);

impl CatalogMemory {
    /// Runs `work` on a session's database, after forgetting all that was read under another digest.
    fn with<T>(
        &self,
        session: &Session,
        digest: &str,
        work: impl FnOnce(&mut KnownDatabase) -> T,
    ) -> T {
        let mut databases = self.0.lock();
        if databases.len() > MAX_DATABASES {
            databases.clear();
        }
        let known = databases
            .entry(session.info().database.clone())
            .or_default();
        if known.digest != digest {
            *known = KnownDatabase {
                digest: digest.to_owned(),
                schema: known.schema.take(),
                ..KnownDatabase::default()
            };
        }
        work(known)
    }

    /// Whether a look at the digest may spare a read.
    pub(crate) fn has_stamps(&self, session: &Session) -> bool {
        let databases = self.0.lock();
        let known = databases.get(&session.info().database);
        known.is_some_and(|known| known.stamps.is_some())
    }

    /// Like [`stamps::read`], but [`stamps::StampedRelation::is_recent`] may be of another time or slot. `digest` is
    /// that of the session's snapshot.
    pub(crate) async fn read_stamps(
        &self,
        session: &Session,
        digest: &str,
        publication: Option<&str>,
        slot: &str,
    ) -> Result<DatabaseStamps, Fault> {
        let known = self.with(session, digest, |known| known.stamps.clone());
        if let Some((_, stamps)) = known.filter(|(own, _)| own.as_deref() == publication) {
            return Ok(stamps);
        }
        let stamps = stamps::read(session, publication, slot).await?;
        let read = (publication.map(str::to_owned), stamps.clone());
        self.with(session, digest, |known| known.stamps = Some(read));
        Ok(stamps)
    }

    /// Like [`definition_marks::read`]. `digest` is that of the session's snapshot.
    pub(crate) async fn read_marks(
        &self,
        session: &Session,
        digest: &str,
    ) -> Result<BTreeMap<ObjectKey, DefinitionMark>, Fault> {
        if let Some(marks) = self.with(session, digest, |known| known.marks.clone()) {
            return Ok(marks);
        }
        let marks = definition_marks::read(session).await?;
        self.with(session, digest, |known| known.marks = Some(marks.clone()));
        Ok(marks)
    }

    pub(crate) fn find_schema(
        &self,
        session: &Session,
        digest: &str,
    ) -> Option<(Arc<SchemaInputs>, Bytes)> {
        self.with(session, digest, |known| known.schema.clone())
    }

    pub(crate) fn keep_schema(
        &self,
        session: &Session,
        digest: &str,
        inputs: Arc<SchemaInputs>,
        archive: Bytes,
    ) {
        let schema = (archive.len() <= MAX_ARCHIVE_BYTES).then_some((inputs, archive));
        self.with(session, digest, |known| known.schema = schema);
    }
}

/// The last digest of one database on one running server, with its snapshot.
#[derive(Debug, Default)]
pub(crate) struct LastDigest(Mutex<Option<(SnapshotIds, String)>>);

impl LastDigest {
    /// Returns the digest under `snapshot`, which must be the session's.
    pub(crate) async fn read(
        &self,
        session: &Session,
        snapshot: &SnapshotIds,
    ) -> Result<String, Fault> {
        let last = self.0.lock().clone();
        if let Some((_, digest)) = last.filter(|(own, _)| own == snapshot) {
            return Ok(digest);
        }
        let digest = definition_marks::digest(session).await?;
        *self.0.lock() = Some((snapshot.clone(), digest.clone()));
        Ok(digest)
    }
}
