//! Names what the rows of an undo depend on outside their tables, and what depends on them.
//!
//! The server checks constraints, and [`super::sequences`] moves the sequences of columns. The rest is left to the
//! user: other sequences that were set back, and materialized views.

use holdfast_postgres_history::chains::JoinedHistory;
use holdfast_postgres_layer::catalog::from_json;
use holdfast_postgres_schema::sequences::SequenceValue;
use holdfast_postgres_server::event_triggers;
use holdfast_postgres_server::identifier::literal;
use holdfast_postgres_server::layout::Oid;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_state::segment::SegmentState;
use holdfast_types::undo::UndoPlan;
use holdfast_types::{Fault, Shortfall, Timestamp};
use std::collections::BTreeSet;

use super::shortfalls::ShortfallKind;
use super::undone_changes::list;
use super::{UndoTable, UndoWork};

/// The number of segments whose sequences are read. A follower reads the sequences after a segment's end, so the
/// last segment before an accident may already show its values.
const SEQUENCE_READINGS: usize = 3;

/// Adds to a plan what needs no comparison of rows. The columns' sequences get their earlier values.
pub(crate) async fn describe(
    session: &Session,
    history: &JoinedHistory<'_>,
    work: &mut UndoWork,
    plan: &mut UndoPlan,
) -> Result<(), Fault> {
    if work.tables.is_empty() {
        return Ok(());
    }
    let loses_rows =
        |table: &UndoTable| table.live.is_original && table.difference.counts.deleted > 0;
    if work.tables.iter().any(loses_rows) {
        let issued = read_stored_sequences(history, work.period.since, SEQUENCE_READINGS).await?;
        let newest = read_stored_sequences(history, Timestamp::MAX, 1).await?;
        for table in work.tables.iter_mut().filter(|table| loses_rows(table)) {
            for sequence in &mut table.live.sequences {
                sequence.take_issued(&issued, &newest);
            }
        }
        plan.shortfalls
            .extend(describe_reset_sequences(session, issued).await?);
    }
    plan.notes.extend(describe_views(session, work).await?);
    if work.event_triggers_off.is_none() && event_triggers::exist(session).await? {
        plan.notes.push(format!(
            "the database's event triggers fire for the undo's temporary tables, because role {} may not set session_replication_role",
            session.info().user
        ));
    }
    Ok(())
}

async fn describe_views(session: &Session, work: &UndoWork) -> Result<Option<String>, Fault> {
    let tables = work.tables.iter().flat_map(|table| &table.live.ancestors);
    let tables: Vec<u32> = tables.copied().collect();
    let sql = include_str!("dependents/materialized_views.sql");
    let rows = session.query(sql, &[&tables]).await?;
    let views = list(rows.iter().map(|row| row.get::<_, String>("name")));
    Ok((!rows.is_empty()).then(|| {
        format!("refresh these materialized views afterwards, because they read the rows: {views}")
    }))
}

/// Reads the values that sequences have issued, as the last segments before a time have them, or else the last layer.
pub(crate) async fn read_stored_sequences(
    history: &JoinedHistory<'_>,
    time: Timestamp,
    readings: usize,
) -> Result<BTreeSet<(Oid, i64)>, Fault> {
    let history = history.reaching(time);
    let windows = history.windows.iter();
    let segments = windows.flat_map(|window| window.segments.iter().flatten());
    let mut issued = BTreeSet::new();
    for segment in segments.rev().filter(|id| id.until < time).take(readings) {
        let state = SegmentState::read(history.chain.log, history.id, *segment).await?;
        for (sequence, (value, was_issued)) in state.description.sequences_with(&state.details) {
            issued.extend(was_issued.then_some((sequence, value)));
        }
    }
    let layer = history
        .layers
        .iter()
        .rfind(|layer| layer.catalog.ended_at < time);
    if let Some(layer) = layer.filter(|_| issued.is_empty()) {
        let reading = history
            .chain
            .layer_reader
            .blob(layer.layer, &layer.catalog.sequences);
        let sequences: Vec<SequenceValue> = from_json(&reading.await?)?;
        let called = sequences.iter().filter(|sequence| sequence.is_called);
        issued.extend(called.map(|sequence| (sequence.oid, sequence.last_value)));
    }
    Ok(issued)
}

/// Names the sequences that no column declares, and that are behind their values from before the changes. An ORM such
/// as Hibernate takes its keys from such sequences.
async fn describe_reset_sequences(
    session: &Session,
    stored: BTreeSet<(Oid, i64)>,
) -> Result<Vec<Shortfall>, Fault> {
    let stored = stored
        .into_iter()
        .map(|(sequence, value)| (sequence.0, value));
    let (sequences, values): (Vec<u32>, Vec<i64>) = stored.unzip();
    let sql = include_str!("dependents/reset_sequences.sql");
    let rows = session.query(sql, &[&sequences, &values]).await?;
    let shortfalls = rows.iter().map(|row| {
        let name: &str = row.get("name");
        let value: i64 = row.get("stored_value");
        ShortfallKind::Sequence.of(
            name,
            format!("sequence {name} was set back, and may issue the keys of rows that come back"),
            format!(
                "run `SELECT setval({}, {value});`, or use their highest key if that is higher",
                literal(name)
            ),
        )
    });
    Ok(shortfalls.collect())
}
