//! The publication of a hold, which lists the keyed relations individually. It also lists their
//! partitioned parents where that is safe, so that the log shows new partitions.

use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::event_triggers::execute_ddl;
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::layout::{DefinitionReason, Handling, Layout, Oid};
use holdfast_postgres_server::session::{Session, is_lock_timeout, name_holders};
use holdfast_types::{ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};

use super::PREFIX;

/// The number of relations that one statement adds. This keeps its text small and its locks short.
const RELATIONS_PER_STATEMENT: usize = 200;

/// The maximum number of relations for which an unreadable page is recorded.
const MAX_RECORDED_BAD_PAGES: usize = 1000;

/// The maximum number of attempts to remove a relation that keeps being renamed.
const MAX_UNPUBLISH_ATTEMPTS: usize = 5;

/// The condition that relation `c` has a usable replica identity. For a partitioned table, only a
/// primary key counts, because new partitions do not inherit the replica identity.
const IS_IDENTIFIED: &str = include_str!("publication/is_identified.sql");

/// The state of a relation in a publication.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublicationState {
    /// The relation.
    pub oid: Oid,
    /// The relation's schema.
    pub schema: String,
    /// The relation's name.
    pub name: String,
    /// Whether the relation and all its partitions have a usable replica identity. If not,
    /// publishing it makes the application's updates and deletes fail.
    pub identified: bool,
    /// Whether a row filter or column list was added, which makes its changes incomplete.
    pub narrowed: bool,
    /// Whether the role may use the relation's schema, which it needs to name the relation.
    pub reachable: bool,
}

/// Returns the relations in a Holdfast publication, or none if it does not exist.
///
/// # Errors
/// The query fails.
pub async fn published(
    session: &Session,
    publication: &str,
) -> Result<Vec<PublicationState>, Fault> {
    let unidentified = with_ancestors(&format!("c.relkind = 'r' AND NOT ({IS_IDENTIFIED})"));
    let narrowed = is_narrowed(session);
    let sql = format!(
        include_str!("publication/published.sql"),
        with_unidentified_tree = unidentified,
        is_identified = IS_IDENTIFIED,
        narrowed = narrowed
    );
    let rows = session.query(&sql, &[&publication]).await?;
    Ok(rows
        .iter()
        .map(|row| PublicationState {
            oid: Oid(row.get("oid")),
            schema: row.get("schema"),
            name: row.get("name"),
            identified: row.get("is_identified"),
            narrowed: row.get("is_narrowed"),
            reachable: row.get("may_use_schema"),
        })
        .collect())
}

/// Returns the condition that row `r` of `pg_publication_rel` has a row filter or a column list.
pub fn is_narrowed(session: &Session) -> &'static str {
    match session.info().major() {
        ..=14 => "false",
        _ => "(r.prqual IS NOT NULL OR r.prattrs IS NOT NULL)",
    }
}

/// Builds a `WITH` clause that defines `tree`: the partitions `c` that meet `condition`, and their
/// ancestors.
fn with_ancestors(condition: &str) -> String {
    format!(
        "WITH RECURSIVE tree(oid) AS (
             SELECT c.oid FROM pg_catalog.pg_class c WHERE c.relispartition AND {condition}
             UNION SELECT h.inhparent FROM tree JOIN pg_catalog.pg_inherits h ON h.inhrelid = tree.oid)"
    )
}

/// Returns the partitioned tables in `layouts` that can be published. That publishes all their
/// present and future partitions, so the present ones must be `keyed` and the future ones must
/// inherit a usable key.
async fn publishable_parents(
    session: &Session,
    layouts: &[Layout],
    keyed: &BTreeSet<Oid>,
) -> Result<Vec<Oid>, Fault> {
    let partitioned = Handling::Definition(DefinitionReason::Partitioned);
    let parents = layouts
        .iter()
        .filter(|layout| layout.handling == partitioned);
    let parents: Vec<u32> = parents.map(|layout| layout.oid.0).collect();
    if parents.is_empty() {
        return Ok(Vec::new());
    }
    let keyed: Vec<u32> = keyed.iter().map(|oid| oid.0).collect();
    let others = with_ancestors(
        "c.relkind IN ('r', 'f') AND c.oid NOT IN (SELECT pg_catalog.unnest($2::pg_catalog.oid[]))",
    );
    let sql = format!(
        include_str!("publication/publishable_parents.sql"),
        with_unkeyed_tree = others,
        is_identified = IS_IDENTIFIED
    );
    let rows = session.query(&sql, &[&parents, &keyed]).await?;
    Ok(rows.iter().map(|row| Oid(row.get("oid"))).collect())
}

/// Makes a publication contain exactly the publishable relations in `layouts`. Creates it if
/// necessary, and adds and drops relations. Idempotent.
///
/// # Errors
/// `Unavailable` if a relation stays locked. The call can be retried immediately.
/// `FailedPrecondition` if the role does not own a relation, or a different kind of publication has
/// the name.
pub async fn publish(
    session: &Session,
    publication: &str,
    layouts: &[Layout],
) -> Result<(), Fault> {
    let name = quote(publication);
    match kind(session, publication).await? {
        Some(true) => {}
        Some(false) => {
            return Err(Fault::precondition(format!(
                "publication {publication} already exists, and Holdfast did not create it"
            ))
            .hint("drop it, or rename it"));
        }
        // Partitions are backed up as separate relations, so changes must name them and not their
        // root.
        None => {
            let sql = format!(
                "CREATE PUBLICATION {name} WITH (publish = 'insert, update, delete, truncate', publish_via_partition_root = false)"
            );
            let created = execute_ddl(session, &sql).await;
            created.map_err(|fault| fault.context("creating the publication"))?;
        }
    }
    let present = published(session, publication).await?;
    let mut to_publish: BTreeSet<Oid> = layouts
        .iter()
        .filter(|layout| layout.is_tracked())
        .map(|layout| layout.oid)
        .collect();
    to_publish.extend(publishable_parents(session, layouts, &to_publish).await?);
    let (kept, superfluous): (Vec<_>, Vec<_>) = present
        .iter()
        .partition(|state| to_publish.contains(&state.oid) && !state.narrowed);
    let have: BTreeSet<Oid> = kept.iter().map(|state| state.oid).collect();
    drop_tables(session, &name, &superfluous, &kept).await?;
    let missing: Vec<PublishedTable> = layouts
        .iter()
        .filter(|layout| to_publish.contains(&layout.oid) && !have.contains(&layout.oid))
        .map(|layout| PublishedTable::new(layout.oid, &layout.schema, &layout.name))
        .collect();
    alter(session, &name, "ADD TABLE ", &missing).await
}

/// A relation as named in an `ALTER PUBLICATION` statement.
struct PublishedTable {
    oid: u32,
    name: String,
}

impl PublishedTable {
    fn new(oid: Oid, schema: &str, name: &str) -> Self {
        Self {
            oid: oid.0,
            // Child tables are backed up as separate relations.
            name: format!("ONLY {}", qualified(schema, name)),
        }
    }

    fn of(state: &PublicationState) -> Self {
        Self::new(state.oid, &state.schema, &state.name)
    }
}

/// Drops relations from a publication. `kept` lists all the others. A relation in a schema that the
/// role may no longer use cannot be named, so the statement then lists the kept ones instead.
async fn drop_tables(
    session: &Session,
    publication: &str,
    dropped: &[&PublicationState],
    kept: &[&PublicationState],
) -> Result<(), Fault> {
    if dropped.iter().all(|state| state.reachable) {
        let tables: Vec<PublishedTable> = dropped
            .iter()
            .map(|state| PublishedTable::of(state))
            .collect();
        return alter(session, publication, "DROP TABLE ", &tables).await;
    }
    let kept = kept.iter().filter(|state| state.reachable);
    let kept: Vec<String> = kept.map(|state| PublishedTable::of(state).name).collect();
    let what = if kept.is_empty() {
        // This rewrites the publication's row, so it counts as a different publication.
        "(publish = 'insert, update, delete, truncate')".to_owned()
    } else {
        format!("TABLE {}", kept.join(", "))
    };
    let sql = format!(
        "{}ALTER PUBLICATION {publication} SET {what}",
        session.wait_briefly()
    );
    let altered = execute_ddl(session, &sql).await;
    altered.map_err(|fault| fault.context("publishing relations"))
}

/// Removes a relation from the publication. The end of the backup then copies it in full and
/// ignores earlier reads.
///
/// # Errors
/// `Unavailable` if the relation stays locked or keeps being renamed. Any other server error.
pub(super) async fn unpublish(
    session: &Session,
    publication: &str,
    relation: Oid,
) -> Result<(), Fault> {
    for _ in 0..MAX_UNPUBLISH_ATTEMPTS {
        let present = published(session, publication).await?;
        let (dropped, kept): (Vec<_>, Vec<_>) =
            present.iter().partition(|state| state.oid == relation);
        if dropped.is_empty() {
            return Ok(());
        }
        match drop_tables(session, &quote(publication), &dropped, &kept).await {
            // Another worker removed it first, or it was renamed. The next iteration finds out.
            Err(fault) if fault.code == ErrorCode::NotFound => {}
            other => return other,
        }
    }
    let what = format!("relation {relation} cannot be removed from the publication");
    Err(Fault::unavailable(what))
}

/// Whether a relation is still published through the same row of `pg_publication_rel`.
///
/// # Errors
/// The query fails.
pub async fn is_member(session: &Session, membership: Oid) -> Result<bool, Fault> {
    let sql = "SELECT EXISTS (SELECT FROM pg_catalog.pg_publication_rel WHERE oid = $1)";
    let row = session.query_one(sql, &[&membership.0]).await?;
    Ok(row.get(0))
}

/// Records a relation's unreadable page in the publication's comment, for the next reader. See
/// [`take_bad_pages`]. A failure, or a race between two workers, only costs time.
pub(super) async fn note_bad_page(session: &Session, publication: &str, relation: Oid, page: u32) {
    let noting = async {
        let mut pages = bad_pages(session, publication).await?;
        pages.insert(relation, page);
        let pages = pages.iter().take(MAX_RECORDED_BAD_PAGES);
        let pages: Vec<String> = pages.map(|(oid, page)| format!("{oid}:{page}")).collect();
        comment(session, publication, &literal(&pages.join(" "))).await
    };
    if let Err(fault) = noting.await {
        tracing::debug!(%fault, "cannot record the unreadable page of a relation");
    }
}

/// Returns the recorded unreadable pages, on a best-effort basis. Removes the comment, so that it
/// does not end up in the schema.
pub async fn take_bad_pages(session: &Session, publication: &str) -> BTreeMap<Oid, u32> {
    let taking = async {
        let pages = bad_pages(session, publication).await?;
        if !pages.is_empty() {
            comment(session, publication, "NULL").await?;
        }
        Ok::<_, Fault>(pages)
    };
    taking.await.unwrap_or_else(|fault| {
        tracing::debug!(%fault, "cannot look up the unreadable pages of relations");
        BTreeMap::new()
    })
}

async fn comment(session: &Session, publication: &str, text: &str) -> Result<(), Fault> {
    let publication = quote(publication);
    let sql = format!("COMMENT ON PUBLICATION {publication} IS {text}");
    execute_ddl(session, &sql).await
}

async fn bad_pages(session: &Session, publication: &str) -> Result<BTreeMap<Oid, u32>, Fault> {
    let sql = "SELECT pg_catalog.obj_description(p.oid, 'pg_publication') FROM pg_catalog.pg_publication p WHERE p.pubname = $1";
    let rows = session.query(sql, &[&publication]).await?;
    let text = rows.first().and_then(|row| row.get::<_, Option<String>>(0));
    let pages = text.iter().flat_map(|text| text.split(' '));
    let pages = pages.filter_map(|pair| {
        let (relation, page) = pair.split_once(':')?;
        Some((Oid(relation.parse().ok()?), page.parse().ok()?))
    });
    Ok(pages.collect())
}

/// Adds or drops relations. The locks conflict with `VACUUM` and DDL, but not with the
/// application's reads and writes.
///
/// Adds or drops tables. A statement for several tables waits only briefly for locks, and is then
/// split. A statement for a single table holds no other table's lock, so it may wait until
/// autovacuum gives way.
async fn alter(
    session: &Session,
    publication: &str,
    verb: &str,
    tables: &[PublishedTable],
) -> Result<(), Fault> {
    let mut batches: Vec<_> = tables.chunks(RELATIONS_PER_STATEMENT).rev().collect();
    while let Some(tables) = batches.pop() {
        let names: Vec<&str> = tables.iter().map(|table| table.name.as_str()).collect();
        let mut sql = format!("ALTER PUBLICATION {publication} {verb}{}", names.join(", "));
        if tables.len() > 1 {
            sql.insert_str(0, &session.wait_briefly());
        }
        match execute_ddl(session, &sql).await {
            Ok(()) => {}
            Err(fault) if is_lock_timeout(&fault) && tables.len() > 1 => {
                let (first, second) = tables.split_at(tables.len() / 2);
                batches.extend([second, first]);
            }
            Err(fault) => {
                let oids: Vec<u32> = tables.iter().map(|table| table.oid).collect();
                let fault = name_holders(session, &oids, fault).await;
                return Err(fault.context("publishing relations"));
            }
        }
    }
    Ok(())
}

/// The first minor releases in which a WAL sender always notices a newly published table.
const NOTICES_NEW_TABLES_SINCE: [u32; 4] = [140_018, 150_013, 160_009, 170_005];

/// Returns whether a transaction that is open while its table gets published can make the server's
/// decoding skip that table from then on.
pub fn may_miss_new_tables(version: u32) -> bool {
    let is_before = |fixed: &u32| fixed / 10_000 == version / 10_000 && version < *fixed;
    NOTICES_NEW_TABLES_SINCE.iter().any(is_before)
}

/// Makes decoding look up again which tables are published, from this point of the log on. It
/// creates and drops a publication in one transaction.
///
/// # Errors
/// `Unavailable` if a relation stays locked, or any other server error.
pub async fn refresh_decoding(session: &Session, publication: &str) -> Result<(), Fault> {
    let present = published(session, publication).await?;
    let Some(table) = present.iter().rfind(|table| table.reachable) else {
        return Ok(());
    };
    let name = quote(&format!("{publication}_new"));
    let table = PublishedTable::of(table).name;
    let sql = format!("CREATE PUBLICATION {name} FOR TABLE {table}; DROP PUBLICATION {name}");
    let refreshed = execute_ddl(session, &sql).await;
    refreshed.map_err(|fault| fault.context("publishing relations"))
}

/// Drops a publication if it exists.
pub(super) async fn remove(session: &Session, publication: &str) -> Result<(), Fault> {
    let name = quote(publication);
    let sql = format!("DROP PUBLICATION IF EXISTS {name}");
    match execute_ddl(session, &format!("{}{sql}", session.wait_briefly())).await {
        // The statement locks each relation. Either the server cannot hold that many locks, or
        // another session holds one of the locks. So the relations are removed in smaller steps.
        Err(fault) if fault.code == ErrorCode::ResourceExhausted || is_lock_timeout(&fault) => {
            let present = published(session, publication).await?;
            let tables: Vec<PublishedTable> = present.iter().map(PublishedTable::of).collect();
            alter(session, &name, "DROP TABLE ", &tables).await?;
            execute_ddl(session, &sql).await
        }
        Err(fault) if !fault.is_retryable() => {
            if !event_triggers::exist(session).await? {
                return Err(fault);
            }
            // An event trigger may reject the statement, so retrying cannot help. The preflight check reports the
            // publication as orphaned.
            tracing::warn!(publication, %fault, "cannot drop a publication");
            Ok(())
        }
        other => other,
    }
}

/// Returns the error with which the database's event triggers reject a publication, if they do. It
/// tries the statements in a transaction that it rolls back.
///
/// # Errors
/// A transient server error.
pub async fn try_publishing(session: &Session) -> Result<Option<Fault>, Fault> {
    if !event_triggers::exist(session).await? {
        return Ok(None);
    }
    let name = format!("{PREFIX}trial");
    let sql = format!(
        "CREATE PUBLICATION {name}; ALTER PUBLICATION {name} SET (publish = 'insert'); DROP PUBLICATION {name}"
    );
    session.execute("BEGIN").await?;
    let tried = execute_ddl(session, &sql).await;
    session.execute("ROLLBACK").await?;
    match tried {
        Err(fault) if fault.is_retryable() => Err(fault),
        other => Ok(other.err()),
    }
}

/// Returns `None` if the publication does not exist. Otherwise returns whether it has Holdfast's
/// form: individually listed relations, with partitions under their own names.
pub(super) async fn kind(session: &Session, publication: &str) -> Result<Option<bool>, Fault> {
    let rows = session
        .query(
            "SELECT NOT p.puballtables AND NOT p.pubviaroot AND p.pubinsert AND p.pubupdate AND p.pubdelete AND p.pubtruncate
             FROM pg_catalog.pg_publication p WHERE p.pubname = $1",
            &[&publication],
        )
        .await?;
    Ok(rows.first().map(|row| row.get(0)))
}

/// Removes the relations that lost their replica identity from the publication, so that the
/// application can update them again. Returns them, because their later changes are not in the log
/// and they need a new base copy.
///
/// # Errors
/// The server returns an error.
pub async fn unpublish_unidentified(
    session: &Session,
    publication: &str,
) -> Result<Vec<PublicationState>, Fault> {
    let mut present = published(session, publication).await?;
    present.retain(|state| !state.identified);
    let tables: Vec<PublishedTable> = present.iter().map(PublishedTable::of).collect();
    alter(session, &quote(publication), "DROP TABLE ", &tables).await?;
    Ok(present)
}
