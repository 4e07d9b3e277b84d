//! The axis of values: round steps up to the largest value.

use holdfast_types::Millis;

use crate::ui;

/// The most steps of a scale.
const MAX_STEPS: u64 = 4;

const SECOND: u64 = 1000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The round durations between a second and a day, in milliseconds.
#[rustfmt::skip]
const CLOCK_STEPS: [u64; 17] = [
    SECOND, 2 * SECOND, 5 * SECOND, 10 * SECOND, 15 * SECOND, 30 * SECOND,
    MINUTE, 2 * MINUTE, 5 * MINUTE, 10 * MINUTE, 15 * MINUTE, 30 * MINUTE,
    HOUR, 2 * HOUR, 3 * HOUR, 6 * HOUR, 12 * HOUR,
];

/// What a chart's values measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Count,
    Bytes,
    Milliseconds,
}

impl Unit {
    /// Formats a value briefly: `1,500`, `1.5 M`, `256 KiB`, `1.5 s`.
    pub(crate) fn format(self, value: u64) -> String {
        let text = match self {
            _ if value == 0 => "0".to_owned(),
            Self::Count if value < 1_000_000 => ui::count(value),
            Self::Count => format!("{:.1} M", value as f64 / 1e6),
            Self::Bytes => ui::size(value),
            Self::Milliseconds if value < SECOND => format!("{value} ms"),
            Self::Milliseconds if value < 10 * SECOND => format!("{:.1} s", value as f64 / 1e3),
            Self::Milliseconds => ui::duration(Millis(value)),
        };
        text.replace(".0 ", " ")
    }

    /// Returns the smallest round value that is at least `least`.
    fn round_up(self, least: u64) -> u64 {
        match self {
            Self::Count => round_up_decimal(least),
            Self::Bytes => least.checked_next_power_of_two().unwrap_or(least),
            Self::Milliseconds if least <= SECOND => round_up_decimal(least),
            Self::Milliseconds => CLOCK_STEPS
                .into_iter()
                .find(|step| *step >= least)
                .unwrap_or_else(|| round_up_decimal(least.div_ceil(DAY)).saturating_mul(DAY)),
        }
    }
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_up_decimal(least: u64) -> u64 {
    let power = 10_u64.pow(least.max(1).ilog10());
    let candidates = [1, 2, 5, 10].map(|factor| power.saturating_mul(factor));
    candidates
        .into_iter()
        .find(|step| *step >= least)
        .unwrap_or(least)
}

/// The values from 0 to `steps` times `step`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scale {
    step: u64,
    steps: u64,
}

impl Scale {
    /// Returns the lowest scale with round steps that holds `most`.
    pub(super) fn fit(unit: Unit, most: u64) -> Self {
        let most = most.max(1);
        let step = unit.round_up(most.div_ceil(MAX_STEPS));
        Self {
            step,
            steps: most.div_ceil(step),
        }
    }

    /// The values that get a label, from 0 up.
    pub(super) fn ticks(self) -> impl Iterator<Item = u64> {
        (0..=self.steps).map(move |number| self.step.saturating_mul(number))
    }

    /// A value's share of the scale's height, from 0 to 1.
    pub(super) fn share(self, value: u64) -> f64 {
        value as f64 / (self.step as f64 * self.steps as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(unit: Unit, most: u64) -> String {
        let ticks = Scale::fit(unit, most).ticks();
        ticks
            .map(|value| unit.format(value))
            .collect::<Vec<_>>()
            .join(" | ")
    }

    #[test]
    fn labels_are_round_in_their_unit() {
        for (unit, most, expected) in [
            (Unit::Count, 0, "0 | 1"),
            (Unit::Count, 3, "0 | 1 | 2 | 3"),
            (Unit::Count, 1_200, "0 | 500 | 1,000 | 1,500"),
            (Unit::Count, 1_400_000, "0 | 500,000 | 1 M | 1.5 M"),
            (Unit::Bytes, 1_300_000, "0 | 512 KiB | 1 MiB | 1.5 MiB"),
            (Unit::Milliseconds, 1_100, "0 | 500 ms | 1 s | 1.5 s"),
            (Unit::Milliseconds, 80_000, "0 | 30 s | 1 min | 1 min 30 s"),
            (Unit::Milliseconds, 5 * DAY, "0 | 2 d | 4 d | 6 d"),
        ] {
            assert_eq!(labels(unit, most), expected);
        }
    }

    #[test]
    fn the_largest_value_fills_more_than_half_of_its_scale() {
        let values = (1..2000).chain((0..64).map(|shift| u64::MAX >> shift));
        for most in values {
            for unit in [Unit::Count, Unit::Bytes, Unit::Milliseconds] {
                let scale = Scale::fit(unit, most);
                let share = scale.share(most);
                assert!(0.5 < share && share <= 1.0, "{unit:?} {most}: {share}");
                assert!(scale.steps <= MAX_STEPS, "{unit:?} {most}");
            }
        }
    }
}
