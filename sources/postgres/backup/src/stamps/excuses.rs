//! Decides by a table's size which DDL is excused. Layers and complete points must agree on that.

use holdfast_postgres_layer::catalog::RelationStamp;
use holdfast_postgres_schema::system_catalog;
use holdfast_postgres_server::layout::{Layout, Oid};
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use std::collections::BTreeMap;

/// The size of the largest [`TableSize::Small`], in bytes.
const SMALL_BYTES: u64 = 1 << 20;

/// The size of the largest [`TableSize::Large`], in bytes.
pub(crate) const LARGE_BYTES: u64 = 256 << 20;

/// How much a read of a table costs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TableSize {
    /// The table is read after any DDL.
    #[default]
    Small,
    /// Harmless DDL is excused.
    Large,
    /// No complete point can scan the table. So points also excuse a schema that was written without a
    /// change, and the next layer confirms that.
    Huge,
}

impl TableSize {
    pub(crate) async fn measure(
        session: &Session,
        tables: &[Oid],
    ) -> Result<BTreeMap<Oid, Self>, Fault> {
        if tables.is_empty() {
            return Ok(BTreeMap::new());
        }
        let sizes = system_catalog::measure_or_estimate(session, tables).await?;
        let sizes = sizes.into_iter().map(|(oid, bytes)| (oid, Self::of(bytes)));
        Ok(sizes.collect())
    }

    fn of(bytes: u64) -> Self {
        if bytes <= SMALL_BYTES {
            Self::Small
        } else if bytes <= LARGE_BYTES {
            Self::Large
        } else {
            Self::Huge
        }
    }

    /// Returns the stamp `then` as if the excused DDL until `now` had preceded it.
    pub(crate) fn excuse_ddl(
        self,
        layout: &Layout,
        then: &RelationStamp,
        now: &RelationStamp,
    ) -> RelationStamp {
        if self == Self::Small {
            return then.clone();
        }
        let mut excused = then.excuse_harmless_ddl(now);
        if layout.is_multiset() && !layout.logs_old_rows() {
            // Only its insertions are used, and those need no replica identity.
            excused.excuse_class_write(now);
        }
        if self == Self::Huge {
            excused.excuse_schema_write(now);
        }
        excused
    }
}
