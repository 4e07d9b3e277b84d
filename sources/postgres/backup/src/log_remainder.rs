//! Finds out whether a server has commits that a collection lacks, without a follower.

use holdfast_postgres_layer::catalog::{from_json, split_relation_id};
use holdfast_postgres_log::hold;
use holdfast_postgres_log::visibility::{SnapshotIds, is_recent_condition, low_bits};
use holdfast_postgres_restore::for_standby::STANDBY_COMMENT;
use holdfast_postgres_schema::definition_marks::{self, DefinitionMark, ObjectKey};
use holdfast_postgres_server::layout::WalPosition;
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::session::Session;
use holdfast_types::{Fault, LogEnd, LogRemainder};
use std::collections::BTreeMap;

use crate::{PostgresMember, any_database};

/// Selects database `$1` of the server with system id `$3`, and its newest slot that has the log from `$2` on.
const FIND_SLOT: &str = include_str!("log_remainder/find_slot.sql");

/// Selects whether the name `$2` is that of another database than `$1` of the server with system id `$3`. A
/// standby, which has the comment `$4`, does not count.
const HAS_NAMESAKE: &str =
    "SELECT EXISTS (SELECT FROM pg_catalog.pg_database, pg_catalog.pg_control_system()
    WHERE datname = $2::text AND (oid <> $1 OR system_identifier <> $3) AND $3::int8 IS NOT NULL
      AND pg_catalog.shobj_description(oid, 'pg_database') IS DISTINCT FROM $4::text)";

const HAS_TABLES: &str = "SELECT EXISTS (SELECT FROM pg_catalog.pg_stat_user_tables)";

/// Copies slot `$1` for this session. A stuck follower may occupy the slot itself.
const COPY_SLOT: &str = "SELECT (pg_catalog.pg_copy_logical_replication_slot(
    $1::text::name, ('holdfast_exact_' || pg_catalog.pg_backend_pid())::name, true)).slot_name::text";

/// Selects whether slot `$1` has changes of the tables `$3`, or at least `$2` lines. Work tables do not count.
const HAS_PRINTED_CHANGES: &str = include_str!("log_remainder/has_printed_changes.sql");

/// Selects whether slot `$1` has an insertion, update, deletion or truncation for publication `$3`.
const HAS_PUBLISHED_CHANGES: &str = "SELECT count(*) >= $2 OR count(*) FILTER (WHERE chr(get_byte(data, 0)) IN ('I', 'U', 'D', 'T')) > 0
    FROM pg_catalog.pg_logical_slot_peek_binary_changes(
        $1::text::name, NULL, $2::int4, 'proto_version', '1', 'publication_names', $3::text)";

/// The number of lines after which the search ends. So many count as commits, whatever their tables.
const MAX_LINES: i32 = 100_000;

/// See [`holdfast_source::LoggedSource::find_remainders`].
pub(crate) async fn find_remainders(
    member: &PostgresMember,
    ends: &[LogEnd],
) -> Result<Vec<LogRemainder>, Fault> {
    let session = any_database(member).await?;
    let mut remainders = Vec::new();
    for end in ends {
        remainders.push(find_remainder(member, &session, end).await?);
    }
    Ok(remainders)
}

async fn find_remainder(
    member: &PostgresMember,
    session: &Session,
    end: &LogEnd,
) -> Result<LogRemainder, Fault> {
    let (database, _) = split_relation_id(end.database);
    let position = WalPosition(end.position).to_string();
    let system_id = end.system_id.map(u64::cast_signed);
    let namesake = session
        .query_one(
            HAS_NAMESAKE,
            &[&database.0, &end.name, &system_id, &STANDBY_COMMENT],
        )
        .await?;
    if namesake.get(0) && has_tables(member, &end.name).await {
        return Ok(LogRemainder::Replaced);
    }
    let rows = session
        .query(FIND_SLOT, &[&database.0, &position, &system_id])
        .await?;
    let Some(row) = rows.first() else {
        return Ok(LogRemainder::NoDatabase);
    };
    let plugin = row.get::<_, Option<&str>>("plugin").and_then(Plugin::named);
    let Some(plugin) = plugin else {
        return Ok(LogRemainder::NoHold);
    };
    let reading = async {
        let session = member.control(row.get("name")).await?;
        Ok(
            if has_changes(&session, row.get("slot"), plugin, end).await? {
                LogRemainder::Commits
            } else if has_new_definitions(&session, end).await? {
                LogRemainder::Definitions
            } else {
                LogRemainder::NoCommits
            },
        )
    };
    Ok(reading.await.unwrap_or_else(LogRemainder::Unreadable))
}

/// A database that cannot be entered serves no application of this role.
async fn has_tables(member: &PostgresMember, database: &str) -> bool {
    let asking = async {
        member
            .control(database)
            .await?
            .query_one(HAS_TABLES, &[])
            .await
    };
    asking.await.is_ok_and(|row| row.get(0))
}

async fn has_changes(
    session: &Session,
    slot: &str,
    plugin: Plugin,
    end: &LogEnd,
) -> Result<bool, Fault> {
    let copy: String = session.query_one(COPY_SLOT, &[&slot]).await?.get(0);
    hold::advance(session, &copy, WalPosition(end.position)).await?;
    let answer = if plugin.needs_publication() {
        // The slot has the publication's name, followed by the database's OID.
        let publication = slot.rsplit_once('_').map_or(slot, |(name, _)| name);
        session
            .query_one(HAS_PUBLISHED_CHANGES, &[&copy, &MAX_LINES, &publication])
            .await?
    } else {
        session
            .query_one(HAS_PRINTED_CHANGES, &[&copy, &MAX_LINES, &end.tables])
            .await?
    };
    hold::drop_slot(session, &copy).await?;
    Ok(answer.get(0))
}

/// The log has no line for a definition or a large object. Single tables need neither, because their rows are complete.
async fn has_new_definitions(session: &Session, end: &LogEnd) -> Result<bool, Fault> {
    if end.snapshot.is_empty() || end.marks.is_empty() || !end.tables.is_empty() {
        return Ok(false);
    }
    let then: BTreeMap<ObjectKey, DefinitionMark> = from_json(end.marks.as_bytes())?;
    let now = definition_marks::read(session).await?;
    let has_changed = |key: &ObjectKey| match (now.get(key), then.get(key)) {
        // Its settings are how people close a database that they are leaving.
        _ if key.is_database() => false,
        (Some(now), Some(then)) => !now.is_same(*then),
        _ => true,
    };
    if now.keys().chain(then.keys()).any(has_changed) {
        return Ok(true);
    }
    let snapshot: SnapshotIds = end.snapshot.parse()?;
    let of_large_objects = format!(
        "SELECT DISTINCT xmin::text::int8 FROM pg_catalog.pg_largeobject_metadata WHERE {}",
        is_recent_condition(snapshot.xmin)
    );
    let rows = session.query(&of_large_objects, &[]).await?;
    let mut writers = rows
        .iter()
        .map(|row| low_bits(row.get::<_, i64>(0).cast_unsigned()));
    Ok(writers.any(|writer| !snapshot.sees(writer)))
}
