//! The rules by which a merge treats a column that was written again after the changes to undo.
//!
//! [`crate::merge_statements`] applies them to the live rows. This file applies them to the writes
//! between two chosen transactions.

use holdfast_postgres_server::tuple::{Field, Tuple};
use holdfast_types::changes::ChangeScope;
use holdfast_types::{Fault, Millis, Timestamp};
use std::ops::RangeInclusive;

use super::json_merge::merge_json;
use super::row_marks::ColumnSet;

/// How far the clocks of an application and its server may differ. Synchronised ones differ by far less.
pub(crate) const CLOCK_SKEW: Millis = Millis(60_000);

/// How long before its commit a transaction may have read the clock. `now()` is its start, and a batch may run that long.
pub(crate) const LONGEST_TRANSACTION: Millis = Millis(3_600_000);

/// The offsets of time zones from UTC, in steps of [`ZONE_STEP`].
pub(crate) const ZONES: RangeInclusive<i8> = -24..=28;
pub(crate) const ZONE_STEP: Millis = Millis(1_800_000);

/// The time from which the server counts, in microseconds since 1970.
const SERVER_EPOCH: i128 = 946_684_800_000_000;

/// The first byte of a `jsonb` in binary format. Its text follows.
const JSONB_VERSION: u8 = 1;

/// How the later values of a column are judged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MergeRule {
    /// Any later value may have been computed from the wrong value.
    Whole,
    /// Each key of a `jsonb` is judged by itself.
    ByKey,
    /// A later value is right if both it and the wrong value were read from the clock, as for `updated_at`.
    Clock {
        /// Whether the type has a time zone. If not, the application may write the local time of any zone.
        has_zone: bool,
    },
}

impl MergeRule {
    pub(crate) fn of_type(name: &str) -> Self {
        if name == "jsonb" {
            Self::ByKey
        } else if name.starts_with("timestamp") && name.ends_with(" time zone") {
            let has_zone = !name.contains("without");
            Self::Clock { has_zone }
        } else {
            Self::Whole
        }
    }
}

/// The times between which the changes to undo were committed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AccidentPeriod {
    pub(crate) since: Timestamp,
    pub(crate) until: Timestamp,
}

impl AccidentPeriod {
    pub(crate) fn of(scope: &ChangeScope) -> Self {
        Self {
            since: scope.since,
            until: scope.until,
        }
    }

    /// Whether the changes and then a later write have each set a timestamp to their own time.
    fn has_clock_readings(self, [before, wrong, later]: [Field<'_>; 3], has_zone: bool) -> bool {
        let (Some(wrong), Some(later)) = (read_time(wrong), read_time(later)) else {
            return false;
        };
        let to_micros = |length: Millis| i128::from(length.0) * 1000;
        let [since, until] = [self.since, self.until].map(|time| i128::from(time.as_micros()));
        let skew = to_micros(CLOCK_SKEW);
        let fits_zone = |zone: i8| {
            let offset = i128::from(zone) * to_micros(ZONE_STEP);
            let lead = if zone == 0 {
                to_micros(LONGEST_TRANSACTION)
            } else {
                skew
            };
            wrong - offset >= since - lead && wrong.max(later) - offset <= until + skew
        };
        let mut zones = if has_zone { 0..=0 } else { ZONES };
        read_time(before).is_none_or(|before| before < wrong.min(later))
            && later > wrong - skew
            && zones.any(fits_zone)
    }
}

/// Returns the microseconds since 1970 of a timestamp.
fn read_time(field: Field<'_>) -> Option<i128> {
    let bytes = read_bytes(field)?.try_into().ok()?;
    Some(i128::from(i64::from_be_bytes(bytes)) + SERVER_EPOCH)
}

fn read_bytes(field: Field<'_>) -> Option<&[u8]> {
    match field {
        Field::Value(bytes) => Some(bytes),
        _ => None,
    }
}

/// The rules of one table's stored rows.
#[derive(Debug, Clone, Default)]
pub(crate) struct RowMerger {
    /// By the places of the columns. Any further one has [`MergeRule::Whole`].
    rules: Vec<MergeRule>,
    period: AccidentPeriod,
}

impl RowMerger {
    pub(crate) fn new(rules: Vec<MergeRule>, period: AccidentPeriod) -> Self {
        Self { rules, period }
    }

    /// Applies to `before` the writes that have turned `after` into `theirs`. Also returns the indexes of the
    /// columns whose new values may have been computed from wrong values.
    pub(crate) fn merge_rows(
        &self,
        before: &Tuple,
        after: &Tuple,
        theirs: &Tuple,
    ) -> Result<(Tuple, ColumnSet), Fault> {
        let mut rewritten = ColumnSet::default();
        let mut values = Vec::new();
        let fields = before.fields().zip(after.fields()).zip(theirs.fields());
        for (place, ((before, after), theirs)) in fields.enumerate() {
            let (value, is_doubtful) = self.merge_fields(place, [before, after, theirs]);
            if is_doubtful {
                rewritten.0 |= ColumnSet::of_place(place).0;
            }
            values.push(value);
        }
        let fields = values
            .iter()
            .map(|value| value.as_deref().map_or(Field::Null, Field::Value));
        Ok((Tuple::build(fields)?, rewritten))
    }

    /// Returns the merged value, and whether it may have built on the wrong one.
    fn merge_fields(&self, place: usize, fields: [Field<'_>; 3]) -> (Option<Vec<u8>>, bool) {
        let [before, after, theirs] = fields.map(read_bytes);
        if theirs == after {
            return (before.map(Vec::from), false);
        }
        let is_doubtful = match self.rules.get(place) {
            _ if before == after => false,
            Some(MergeRule::ByKey) => {
                let texts =
                    [before, after, theirs].map(|value| value?.strip_prefix(&[JSONB_VERSION]));
                let (text, is_doubtful) = merge_json(texts);
                return (
                    text.map(|text| [&[JSONB_VERSION], &text[..]].concat()),
                    is_doubtful,
                );
            }
            Some(MergeRule::Clock { has_zone }) => {
                !self.period.has_clock_readings(fields, *has_zone)
            }
            Some(MergeRule::Whole) | None => true,
        };
        (theirs.map(Vec::from), is_doubtful)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_readings_of_the_clock_are_harmless_times() {
        let start = Timestamp::from_micros(SERVER_EPOCH.try_into().expect("a time"));
        let period = AccidentPeriod {
            since: start,
            until: start.plus(Millis(600_000)),
        };
        // The minutes since its start, and the answers with and without a zone.
        let cases = [
            ([-900, 0, 5], [true, true]),
            ([-900, 120, 125], [false, true]),
            ([-900, 0, 50], [false, false]),
            ([900, 0, 5], [false, false]),
            ([-9000, -5000, 5], [false, false]),
        ];
        for (minutes, expected) in cases {
            let bytes = minutes.map(|minute: i64| (minute * 60_000_000).to_be_bytes());
            let fields = bytes.each_ref().map(|bytes| Field::Value(bytes));
            let found = [true, false].map(|has_zone| period.has_clock_readings(fields, has_zone));
            assert_eq!(found, expected, "{minutes:?}");
        }
    }
}
