//! Estimates the server's processor time for the steps of a point.
//!
//! SQL cannot measure that time, and the wait for an answer also grows with the load and the distance. The
//! rates are those of a slow core, from `docs/internals/MEASUREMENTS.md`.

use std::time::Duration;

/// The statements that every point has, with its sample.
const PER_POINT: Duration = Duration::from_millis(30);

/// For each object, to hash the catalogs; and to read its definition, or to dump it.
const PER_HASHED_OBJECT: Duration = Duration::from_micros(20);
const PER_DEFINITION: Duration = Duration::from_micros(500);
/// The statements of such a read or dump, whatever the number of objects.
const PER_SCHEMA: Duration = Duration::from_millis(100);

const PER_SEQUENCE: Duration = Duration::from_micros(100);

/// To lock and plan a scanned table; for each of its ranges of pages; and for each row.
const PER_TABLE: Duration = Duration::from_millis(1);
const PER_RANGE: Duration = Duration::from_millis(1);
const PER_ROW: Duration = Duration::from_nanos(400);

const PER_SENT_BYTE: Duration = Duration::from_nanos(10);

fn multiply(rate: Duration, count: impl TryInto<u32>) -> Duration {
    rate.saturating_mul(count.try_into().unwrap_or(u32::MAX))
}

/// Estimates a point that finds nothing new, and scans nothing.
pub(super) fn estimate_point(objects: usize, sequences: usize) -> Duration {
    PER_POINT + multiply(PER_HASHED_OBJECT, objects) + multiply(PER_SEQUENCE, sequences)
}

/// Estimates a read of all definitions, or a dump of them.
pub(super) fn estimate_schema(objects: usize) -> Duration {
    PER_SCHEMA + multiply(PER_DEFINITION, objects)
}

/// Estimates one pass over a table.
pub(super) fn estimate_scan(ranges: u32, rows: u64) -> Duration {
    PER_TABLE + multiply(PER_RANGE, ranges) + multiply(PER_ROW, rows)
}

/// Estimates the sending of rows, or only of their addresses.
pub(super) fn estimate_sending(rows: u64, bytes: usize) -> Duration {
    multiply(2 * PER_ROW, rows) + multiply(PER_SENT_BYTE, bytes)
}
