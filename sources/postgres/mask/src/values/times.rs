//! Moves days and times. A time gets the same mask in a column and in a text.

use bytes::{Buf, BufMut};
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time, date};

use crate::permutation::Scrambler;

const DAYS_PER_YEAR: i64 = 365;
const SECONDS_PER_DAY: i64 = 86_400;
const MICROS_PER_SECOND: i64 = 1_000_000;
pub(crate) const MICROS_PER_DAY: i64 = SECONDS_PER_DAY * MICROS_PER_SECOND;
const EPOCH: DateTime = date(2000, 1, 1).at(0, 0, 0, 0);

/// Counts from PostgreSQL's epoch, in whole seconds, which every precision holds.
pub(crate) fn count_micros(time: DateTime) -> Option<i64> {
    time.duration_since(EPOCH)
        .as_secs()
        .checked_mul(MICROS_PER_SECOND)
}

fn to_time(micros: i64) -> Option<DateTime> {
    EPOCH.checked_add(SignedDuration::from_micros(micros)).ok()
}

/// Returns a day that is less than a year away.
fn move_day(scrambler: &mut Scrambler, day: i64) -> i64 {
    let year = day.div_euclid(DAYS_PER_YEAR);
    year * DAYS_PER_YEAR
        + scrambler.scramble_below(year, day.rem_euclid(DAYS_PER_YEAR), DAYS_PER_YEAR)
}

/// Keeps the fraction of the second, so that the result has the column's precision.
fn move_clock(scrambler: &mut Scrambler, day: i64, micros: i64) -> i64 {
    let second = scrambler.scramble_below(day, micros / MICROS_PER_SECOND, SECONDS_PER_DAY);
    second * MICROS_PER_SECOND + micros % MICROS_PER_SECOND
}

fn move_instant(scrambler: &mut Scrambler, instant: i64) -> Option<i64> {
    let day = move_day(scrambler, instant.div_euclid(MICROS_PER_DAY));
    let clock = move_clock(scrambler, day, instant.rem_euclid(MICROS_PER_DAY));
    day.checked_mul(MICROS_PER_DAY)?.checked_add(clock)
}

pub(super) fn scramble_date(
    scrambler: &mut Scrambler,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    out.put_i32(match i32::from_be_bytes(value.try_into().ok()?) {
        infinite @ (i32::MIN | i32::MAX) => infinite,
        day => move_day(scrambler, day.into()).try_into().ok()?,
    });
    Some(())
}

/// The offset of a time with a zone stays.
pub(super) fn scramble_clock(
    scrambler: &mut Scrambler,
    mut value: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    out.put_i64(match value.try_get_i64().ok()? {
        clock @ 0..MICROS_PER_DAY => move_clock(scrambler, 0, clock),
        end_of_day => end_of_day,
    });
    out.extend(value);
    Some(())
}

pub(super) fn scramble_timestamp(
    scrambler: &mut Scrambler,
    value: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    out.put_i64(match i64::from_be_bytes(value.try_into().ok()?) {
        infinite @ (i64::MIN | i64::MAX) => infinite,
        instant => move_instant(scrambler, instant)?,
    });
    Some(())
}

/// Moves all ranges of days or times by the same number of days, so that they overlap as they did.
pub(super) fn shift_period(
    scrambler: &mut Scrambler,
    mut value: &[u8],
    out: &mut Vec<u8>,
) -> Option<()> {
    let days = 30 + i64::from(scrambler.hash(b"periods")[0]);
    out.push(value.try_get_u8().ok()?);
    while let Ok(length) = value.try_get_i32() {
        out.put_i32(length);
        if length == 4 {
            out.put_i32(match value.try_get_i32().ok()? {
                infinite @ (i32::MIN | i32::MAX) => infinite,
                day => (i64::from(day) - days).try_into().ok()?,
            });
        } else {
            out.put_i64(match value.try_get_i64().ok()? {
                infinite @ (i64::MIN | i64::MAX) => infinite,
                instant => instant.checked_sub(days * MICROS_PER_DAY)?,
            });
        }
    }
    Some(())
}

/// Scrambles a text such as `09:30`, `2026-01-31` or `2026-01-31T09:30:00.5+01:00`, and keeps its format.
pub(super) fn scramble_text(scrambler: &mut Scrambler, text: &str) -> Option<String> {
    let (mut masked, length) = match text.split_at_checked(10) {
        None => {
            let clock = count_micros(EPOCH.date().to_datetime(text.parse::<Time>().ok()?))?;
            let moved = to_time(move_clock(scrambler, 0, clock))?;
            (moved.strftime("%T").to_string(), text.len())
        }
        Some((day, "")) => {
            let day = count_micros(day.parse::<Date>().ok()?.into())? / MICROS_PER_DAY;
            let moved = to_time(move_day(scrambler, day) * MICROS_PER_DAY)?;
            (moved.strftime("%F").to_string(), text.len())
        }
        Some((_, clock)) => {
            let length = 10 + clock.find(['.', 'Z', '+', '-']).unwrap_or(clock.len());
            let offset = read_offset(&text[length..])? * MICROS_PER_SECOND;
            let instant = count_micros(text[..length].parse().ok()?)? - offset;
            let moved = to_time(move_instant(scrambler, instant)? + offset)?;
            let format = if clock.starts_with('T') {
                "%FT%T"
            } else {
                "%F %T"
            };
            (moved.strftime(format).to_string(), length)
        }
    };
    masked.truncate(length);
    Some(masked + &text[length..])
}

/// Returns the seconds of the offset in an ending such as `.5+01:00`.
fn read_offset(ending: &str) -> Option<i64> {
    let Some((_, offset)) = ending.split_once(['+', '-']) else {
        return Some(0);
    };
    let digits: i64 = format!("{:0<4}", offset.replace(':', "")).parse().ok()?;
    let seconds = digits / 100 * 3600 + digits % 100 * 60;
    Some(if ending.contains('-') {
        -seconds
    } else {
        seconds
    })
}
