//! The relations of a database.

use holdfast_postgres_server::layout::{FileNode, Handling, Layout, Oid, WholeReason};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::Session;
use holdfast_types::Fault;
use tokio_postgres::Row;

use super::columns::{Columns, columns};
use super::row_handling::{Traits, classify};
use super::sizes::measure;

/// The role's privileges on a relation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RelationPrivileges {
    /// The role may read the relation.
    pub select: bool,
    /// The role is the owner, a member of the owner or a superuser, so it may publish the relation.
    pub owner: bool,
    /// The role may use the schema.
    pub schema: bool,
    /// Row-level security applies to the role, so it would not see all rows.
    pub row_security: bool,
}

/// A replica identity under which the log has every change of a table without a usable key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BetterIdentity {
    /// The unique index with this name, which then serves as the key.
    Index(String),
    /// The whole row.
    Full,
}

/// The facts about a relation that planning needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelationFacts {
    /// The layout and handling.
    pub layout: Layout,
    /// The owner's name.
    pub owner: String,
    /// The role's privileges.
    pub access: RelationPrivileges,
    /// The parent table, if this is a partition.
    pub partition_of: Option<Oid>,
    /// Whether tables inherit from this one. They are separate relations.
    pub has_children: bool,
    /// The names of the columns that can only be backed up by a copy. See
    /// [`holdfast_postgres_server::layout::WholeReason::ColumnForm`].
    pub copy_only: Vec<String>,
    /// The names of the columns of type `oid`, whose values may refer to catalog rows.
    pub oid_columns: Vec<String>,
    /// The replica identity that the table should have, if a change would help.
    pub better_identity: Option<BetterIdentity>,
    /// The size of the heap, in bytes.
    pub heap_bytes: u64,
    /// The size of the heap and the TOAST table, in bytes.
    pub total_bytes: u64,
}

/// Lists the relations. The functions in this query bypass the snapshot and return null for dropped
/// objects. A null privilege therefore counts as granted.
///
/// The size is the one from the last `VACUUM`. For an extension's configuration table, the query
/// also returns its filter condition. For a table without a usable key, it returns an index that can be its
/// replica identity.
const RELATIONS: &str = include_str!("relations/relations.sql");

/// Returns all relations that can hold rows, sorted by OID: tables, partitioned tables, foreign
/// tables and materialised views. System and temporary relations are excluded. Their handling
/// is that under `plugin`.
///
/// Call this in a repeatable-read transaction, because it runs several queries.
///
/// # Errors
/// A query fails.
pub async fn read(session: &Session, plugin: Plugin) -> Result<Vec<RelationFacts>, Fault> {
    select(session, plugin, None, |_| true).await
}

/// Like [`read`], but measures only the relations that pass the filter, which is much faster. The
/// others get their size from the last `VACUUM`.
pub async fn read_measuring(
    session: &Session,
    plugin: Plugin,
    is_measured: impl Fn(&Layout) -> bool,
) -> Result<Vec<RelationFacts>, Fault> {
    select(session, plugin, None, is_measured).await
}

/// Reads one relation. Returns `None` if it no longer exists.
///
/// # Errors
/// As [`read`].
pub async fn read_one(session: &Session, oid: Oid) -> Result<Option<RelationFacts>, Fault> {
    Ok(select(session, Plugin::TestDecoding, Some(oid), |_| true)
        .await?
        .pop())
}

async fn select(
    session: &Session,
    plugin: Plugin,
    only: Option<Oid>,
    is_measured: impl Fn(&Layout) -> bool,
) -> Result<Vec<RelationFacts>, Fault> {
    let mut columns = columns(session, only).await?;
    let rows = session.query(RELATIONS, &[&only.map(|oid| oid.0)]).await?;
    let mut relations = Vec::with_capacity(rows.len());
    for row in rows {
        let columns = columns.remove(&row.get("oid")).unwrap_or_default();
        relations.push(facts(&row, columns, plugin, session.info().in_recovery)?);
    }
    let measured = relations
        .iter_mut()
        .filter(|relation| is_measured(&relation.layout))
        .collect();
    measure(session, measured).await?;
    Ok(relations)
}

fn choose_identity(
    layout: &Layout,
    index: Option<String>,
    plugin: Plugin,
    access: RelationPrivileges,
) -> Option<BetterIdentity> {
    let lacks_key = matches!(
        layout.handling,
        Handling::Whole(WholeReason::NoKey | WholeReason::DeferrableKey)
    );
    if !lacks_key || !layout.is_multiset() {
        return None;
    }
    match index {
        Some(name) => {
            (access.owner || !plugin.needs_publication()).then_some(BetterIdentity::Index(name))
        }
        // From 18, FULL would stop the updates of a published table with a generated column.
        None => (!plugin.needs_publication() && layout.generated.is_empty())
            .then_some(BetterIdentity::Full),
    }
}

/// The OID of the type `oid`.
const OID_TYPE: Oid = Oid(26);

fn facts(
    row: &Row,
    columns: Columns,
    plugin: Plugin,
    in_recovery: bool,
) -> Result<RelationFacts, Fault> {
    let letter = |column: &str| u8::try_from(row.get::<_, i8>(column)).unwrap_or(0);
    let estimate = u64::try_from(row.get::<_, i64>("estimated_bytes")).unwrap_or(0);
    let in_extension: bool = row.get("is_in_extension");
    let key: Option<Vec<i16>> = row.get("key_columns");
    let immediate: Option<bool> = row.get("is_key_immediate");
    let access = RelationPrivileges {
        owner: row.get("is_owner"),
        select: row.get("may_select"),
        schema: row.get("may_use_schema"),
        row_security: row.get("has_row_security"),
    };
    let (handling, key) = classify(&Traits {
        kind: letter("kind"),
        persistence: letter("persistence"),
        identity: letter("replica_identity"),
        is_heap: row.get("is_heap"),
        extension: in_extension.then(|| row.get("is_extension_config")),
        key: immediate.zip(key.as_deref()),
        columns: &columns.stored,
        copy_only: !columns.copy_only.is_empty(),
        has_generated: !columns.generated.is_empty(),
        may_follow: access.owner || !plugin.needs_publication(),
        in_recovery,
    });
    let layout = Layout {
        oid: Oid(row.get("oid")),
        schema: row.get("schema"),
        name: row.get("name"),
        file_node: FileNode(row.get("file_node")),
        key,
        generated: columns.generated,
        filter: row
            .get::<_, Option<String>>("extension_filter")
            .filter(|filter| !filter.is_empty()),
        handling,
        columns: columns.stored,
    };
    if layout.handling == Handling::Keyed && layout.key.is_empty() {
        return Err(Fault::internal(format!(
            "the primary key of {} has no columns",
            layout.display_name()
        )));
    }
    Ok(RelationFacts {
        owner: row.get("owner"),
        better_identity: choose_identity(&layout, row.get("identity_candidate"), plugin, access),
        access,
        partition_of: row.get::<_, Option<u32>>("partition_of").map(Oid),
        has_children: row.get("has_children"),
        copy_only: columns.copy_only,
        oid_columns: layout
            .columns
            .iter()
            .filter(|column| column.type_oid == OID_TYPE)
            .map(|column| column.name.clone())
            .collect(),
        layout,
        heap_bytes: estimate,
        total_bytes: estimate,
    })
}
