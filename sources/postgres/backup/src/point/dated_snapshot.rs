//! Takes the snapshot of a complete point together with its time.

use holdfast_postgres_log::standby::{SnapshotTaker, read_log_time};
use holdfast_postgres_log::visibility::SnapshotIds;
use holdfast_postgres_server::session::Session;
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::{Fault, Timestamp};

/// This is one message. If the worker could stall between the snapshot and the clock, the point would claim
/// the time of commits that it lacks.
const BEGIN_DATED: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY;
SELECT pg_catalog.pg_current_snapshot(), (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000000)::pg_catalog.int8";

/// Begins the point's transaction. Every commit that its snapshot sees precedes the returned time.
pub(super) async fn begin_dated_snapshot(
    snapshots: &mut SnapshotTaker,
    session: &Session,
) -> Result<(SnapshotIds, Timestamp), Fault> {
    if session.info().in_recovery {
        let snapshot = snapshots.begin(session).await?.parse()?;
        return Ok((snapshot, read_log_time(session).await?));
    }
    let rows = query_rows(session, "taking a snapshot", BEGIN_DATED).await?;
    let row = rows
        .first()
        .ok_or_else(|| Fault::internal("the server returned no snapshot"))?;
    Ok((row.text(0).parse()?, Timestamp::from_micros(row.number(1)?)))
}
