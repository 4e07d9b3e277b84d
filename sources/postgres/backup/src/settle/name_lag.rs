//! Finds the tables that the log may still print with an old name of a schema, a type or an enum label.

use holdfast_postgres_layer::catalog::{NameLag, RelationStamp, SchemaContent};
use holdfast_postgres_log::visibility::low_bits;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;
use std::collections::{BTreeMap, BTreeSet};

use super::source_database::SourceDatabase;
use super::window::WindowStart;
use crate::stamps::{self, DatabaseStamps};

/// For each major version, the first minor release whose decoding sees a rename after a transaction
/// that was open during it.
const FRESH_CACHES: [u32; 4] = [140_018, 150_013, 160_009, 170_005];

/// Returns why the next window's lines may show old names of a table, whose stamp is `now`.
pub(super) fn find_lag(
    window: &WindowStart,
    table: Oid,
    now: &RelationStamp,
    before: &NameVersions,
    version: u32,
) -> Option<NameLag> {
    if !before.has_all_of(now) {
        return Some(NameLag::OpenTransaction);
    }
    let then = window.planned.get(&table);
    let is_settled = window.name_versions.has_all_of(now)
        && then.is_none_or(|then| then.standing.lag != Some(NameLag::OpenTransaction));
    // Decoding starts after a full backup.
    let is_stale = has_stale_caches(version) && window.parent.is_some();
    (is_stale && !is_settled).then_some(NameLag::StaleCache)
}

/// Whether the decoding of a server with this `server_version_num` can miss a rename.
fn has_stale_caches(version: u32) -> bool {
    FRESH_CACHES
        .iter()
        .any(|fresh| (fresh / 10_000 * 10_000..*fresh).contains(&version))
}

/// The versions of the schemas, labels and types that a database's tables had at one moment.
#[derive(Debug, Default, Clone)]
pub(super) struct NameVersions {
    schemas: BTreeSet<u32>,
    /// The contents of those schemas, by the hashes of their names.
    schema_contents: BTreeMap<i64, SchemaContent>,
    /// Both labels and types, by their OIDs.
    parts: BTreeSet<(String, String)>,
}

impl NameVersions {
    /// Reads the present versions, or takes the parent layer's if no name was written since. A version that is missing
    /// only puts its tables in doubt.
    pub(super) async fn read(
        source: &SourceDatabase<'_>,
        window: &WindowStart,
    ) -> Result<Self, Fault> {
        let session = &source.session;
        let parent = window.parent.as_ref();
        if let Some(snapshot) = parent.and_then(|parent| parent.snapshot.as_ref())
            && stamps::changed_since(session, low_bits(snapshot.xmin))
                .await?
                .is_empty()
        {
            return Ok(window.name_versions.clone());
        }
        let (publication, slot) = source.hold_names();
        Ok(Self::of(&stamps::read(session, publication, slot).await?))
    }

    pub(super) fn of(stamps: &DatabaseStamps) -> Self {
        let mut all = Self::default();
        for relation in stamps.relations.values() {
            all.add(&relation.standing);
        }
        all
    }

    pub(super) fn add(&mut self, stamp: &RelationStamp) {
        self.schemas
            .extend(stamp.named.map(|named| named.schema_xid));
        if let Some(content) = stamp.content {
            self.schema_contents
                .insert(content.schema.row.meaning, content.schema);
        }
        self.parts.extend(list_parts(stamp));
    }

    fn has_all_of(&self, stamp: &RelationStamp) -> bool {
        let is_excused = stamp.content.is_some_and(|now| {
            let then = self.schema_contents.get(&now.schema.row.meaning);
            then.is_some_and(|then| now.schema.explains_write_since(*then))
        });
        stamp
            .named
            .is_none_or(|named| is_excused || self.schemas.contains(&named.schema_xid))
            && list_parts(stamp).all(|part| self.parts.contains(&part))
    }
}

fn list_parts(stamp: &RelationStamp) -> impl Iterator<Item = (String, String)> {
    let parts = stamp.labels.iter().chain(&stamp.types);
    parts.map(|(oid, version)| (oid.clone(), version.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_old_minor_releases_have_stale_caches() {
        for (version, is_stale) in [
            (140_017, true),
            (140_018, false),
            (150_000, true),
            (170_004, true),
            (170_005, false),
            (180_000, false),
        ] {
            assert_eq!(has_stale_caches(version), is_stale, "{version}");
        }
    }
}
