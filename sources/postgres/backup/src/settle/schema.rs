//! Copies the parent layer's schema if no row of the system catalogs has changed since.
//!
//! # Why this is exact
//! A database's definitions are the rows of its system catalogs, including the shared ones. A row
//! is never modified: every change deletes it or writes a new version, with the id of a transaction
//! that the earlier snapshot did not see. So two snapshots that see rows with the same addresses
//! and the same transaction ids see the same rows, and a dump of one is a dump of the other. The
//! server overwrites only estimates, freeze horizons and hints in place, and no schema has those.
//!
//! The digest covers every table in `pg_catalog` except [`WITHOUT_DEFINITIONS`], so it includes the
//! catalogs of future versions. If the role cannot read one of them, there is no digest, and every
//! layer dumps the schema.

use bytes::Bytes;
use holdfast_postgres_layer::catalog::{DatabaseCatalog, to_json};
use holdfast_postgres_log::snapshot::HeldSnapshot;
use holdfast_postgres_schema::definition_marks::{self, DefinitionMark, ObjectKey};
use holdfast_postgres_server::identifier::{literal, qualified};
use holdfast_postgres_server::session::{Purpose, Session};
use holdfast_types::{Digest, Fault};
use std::collections::BTreeMap;

use super::final_snapshot;
use super::source_database::SourceDatabase;
use crate::omissions::OmittedObjects;

/// The catalogs that a schema does not depend on. They hold large objects, which every layer
/// copies, and planner statistics. `pg_shdepend` only repeats the owners and grantees in other
/// catalogs, for all databases of the server.
const WITHOUT_DEFINITIONS: [&str; 5] = [
    "pg_largeobject",
    "pg_largeobject_metadata",
    "pg_statistic",
    "pg_statistic_ext_data",
    "pg_shdepend",
];

/// Lists the system catalogs except those in `$1`, each with whether the role may read it.
const CATALOGS: &str = "
SELECT c.relname::text, pg_catalog.has_table_privilege(c.oid, 'SELECT') FROM pg_catalog.pg_class c
WHERE c.relnamespace = 'pg_catalog'::pg_catalog.regnamespace AND c.relkind = 'r' AND c.relname::text <> ALL ($1::text[])";

/// Hashes the address and the writing transaction of each row of a table.
const ROW_VERSIONS: &str = "pg_catalog.encode(pg_catalog.sha256(pg_catalog.string_agg(
    pg_catalog.tidsend(ctid) || pg_catalog.xidsend(xmin), ''::pg_catalog.bytea)), 'hex')";

/// The schema of the parent layer.
pub(super) struct ParentSchema {
    digest: String,
    /// The name of the object with the archive.
    object: String,
    marks: BTreeMap<ObjectKey, DefinitionMark>,
}

impl ParentSchema {
    /// Takes the schema out of a layer's catalog. Returns `None` if it has no digest.
    pub(super) fn take(catalog: &mut DatabaseCatalog) -> Option<Self> {
        Some(Self {
            digest: catalog.schema_digest.take()?,
            object: std::mem::take(&mut catalog.schema),
            marks: catalog.definitions.take()?.objects,
        })
    }
}

/// The schema in the final snapshot.
#[derive(Clone)]
pub(super) struct SnapshotSchema<'a> {
    /// See [`DatabaseCatalog::schema_digest`].
    pub(super) digest: Option<String>,
    /// The parent layer's schema, if it is the same.
    same: Option<&'a ParentSchema>,
}

impl<'a> SnapshotSchema<'a> {
    /// Compares the snapshot's schema with the parent layer's.
    pub(super) async fn compare(
        source: &SourceDatabase<'_>,
        parent: Option<&'a ParentSchema>,
        held: &HeldSnapshot,
        omitted: &OmittedObjects,
    ) -> Result<Self, Fault> {
        let digest = if source.plan.log.is_some() && source.backup.keeps_hold {
            Box::pin(digest(source, held, omitted)).await?
        } else {
            None
        };
        let same = parent.filter(|parent| Some(&parent.digest) == digest.as_ref());
        Ok(Self { digest, same })
    }

    /// Returns the schema's archive. It is dumped unless the parent layer has it.
    pub(super) async fn archive(
        &self,
        source: &SourceDatabase<'_>,
        held: &HeldSnapshot,
        omitted: &OmittedObjects,
    ) -> Result<Bytes, Fault> {
        if let (Some(same), Some(layer)) = (self.same, &source.backup.parent_layer) {
            match layer
                .blob(layer.layers().saturating_sub(1), &same.object)
                .await
            {
                Ok(archive) => return Ok(archive),
                Err(fault) => tracing::warn!(%fault, "cannot read the parent layer's schema"),
            }
        }
        final_snapshot::schema(source, held, source.session.info().major(), omitted).await
    }

    /// Returns the marks of all objects. The session must be in the final snapshot.
    pub(super) async fn marks(
        &self,
        session: &Session,
    ) -> Result<BTreeMap<ObjectKey, DefinitionMark>, Fault> {
        match self.same {
            Some(same) => Ok(same.marks.clone()),
            None => definition_marks::read(session).await,
        }
    }
}

/// Computes the digest of the system catalogs under `held`, and of all that decides how they are
/// dumped. Returns `None` if a catalog cannot be read.
async fn digest(
    source: &SourceDatabase<'_>,
    held: &HeldSnapshot,
    omitted: &OmittedObjects,
) -> Result<Option<String>, Fault> {
    let session = source.enter(&held.access()?, Purpose::Control).await?;
    let catalogs = match row_versions(&session).await {
        Ok(catalogs) => catalogs,
        Err(fault) => {
            // pg_dump may not need the catalog that failed.
            tracing::debug!(%fault, "cannot compare the system catalogs");
            return Ok(None);
        }
    };
    source.leave(session).await?;
    let Some(catalogs) = catalogs else {
        return Ok(None);
    };
    let server = source.session.info();
    let without = omitted.dump_exclusions();
    let tool = source
        .member
        .dump_tool_for(server.major(), &without)
        .await?;
    let versions = (env!("CARGO_PKG_VERSION"), server.version, tool.major);
    let scope = (&server.user, &without.schemas, &without.tables);
    let inputs = to_json(&(catalogs, versions, scope))?;
    Ok(Some(Digest::of(&inputs).to_string()))
}

/// Returns each catalog's hash of its row versions, which is `None` for an empty one. Returns
/// `None` if the role may not read all catalogs.
async fn row_versions(
    session: &Session,
) -> Result<Option<BTreeMap<String, Option<String>>>, Fault> {
    let mut queries = Vec::new();
    let without = WITHOUT_DEFINITIONS.to_vec();
    for catalog in session.query(CATALOGS, &[&without]).await? {
        let name: &str = catalog.get(0);
        let is_readable: bool = catalog.get(1);
        if !is_readable {
            return Ok(None);
        }
        let table = qualified("pg_catalog", name);
        let name = literal(name);
        queries.push(format!("SELECT {name}::text, {ROW_VERSIONS} FROM {table}"));
    }
    let rows = session.query(&queries.join("\nUNION ALL "), &[]).await?;
    let hashes = rows.iter().map(|row| (row.get(0), row.get(1)));
    Ok(Some(hashes.collect()))
}
