//! The cadences of fulls and of the incrementals between them.

use holdfast_client::Cron;
use holdfast_types::{Fault, Millis, Timestamp};
use std::collections::BTreeSet;

const HOUR: Millis = Millis(3_600_000);
const DAY: Millis = Millis(24 * 3_600_000);

/// The requested cadence of fulls.
#[derive(Debug, Clone)]
pub(crate) enum FullsOption {
    /// Derive it from the recurring cadence.
    Fitting,
    /// Every run is a full.
    Always,
    /// Fulls have their own cadence.
    At(Box<Cron>),
}

impl FullsOption {
    /// Parses the option: empty, `ALWAYS`, or a cadence.
    ///
    /// # Errors
    /// `InvalidArgument` for any other text.
    pub(crate) fn read(text: &str) -> Result<Self, Fault> {
        match text.trim() {
            "" => Ok(Self::Fitting),
            word if word.eq_ignore_ascii_case("always") => Ok(Self::Always),
            cron => Cron::read(cron).map(|cron| Self::At(Box::new(cron))),
        }
    }
}

/// Returns the only time zone that a request names, by itself or in its cadences.
///
/// # Errors
/// `InvalidArgument` if it names several.
pub(crate) fn read_zone<const N: usize>(
    zone: Option<&str>,
    cadences: [Option<&str>; N],
) -> Result<Option<String>, Fault> {
    let cadences = cadences
        .into_iter()
        .flatten()
        .filter(|cadence| cadence.contains("TZ="));
    let named = cadences.map(|cadence| Ok(Cron::read(cadence)?.zone_name().to_owned()));
    let given = zone.map(|zone| Ok(Cron::read("@daily")?.in_zone(zone)?.zone_name().to_owned()));
    let mut zones = named.chain(given).collect::<Result<BTreeSet<_>, Fault>>()?;
    if zones.len() > 1 {
        return Err(Fault::invalid("the schedule is given several time zones")
            .hint("name one, which applies to all its cadences"));
    }
    Ok(zones.pop_first())
}

/// The cadences of a schedule.
#[derive(Debug, Clone)]
pub(crate) struct Pace {
    pub(crate) full: Cron,
    /// The cadence of incrementals. `None` if every run is a full.
    pub(crate) incremental: Option<Cron>,
    /// Whether the cadence of fulls was chosen automatically. If so, the first full is taken
    /// immediately, as in CockroachDB.
    pub(crate) is_chosen: bool,
}

impl Pace {
    /// Moves both cadences into a time zone.
    pub(crate) fn in_zone(self, zone: &str) -> Result<Self, Fault> {
        let incremental = self
            .incremental
            .map(|cron| cron.in_zone(zone))
            .transpose()?;
        Ok(Self {
            full: self.full.in_zone(zone)?,
            incremental,
            ..self
        })
    }

    /// Derives both cadences from the recurring cadence and the option for fulls.
    ///
    /// # Errors
    /// `InvalidArgument` if fulls would be taken at least as often as incrementals.
    pub(crate) fn of(recurring: Cron, fulls: FullsOption, now: Timestamp) -> Result<Self, Fault> {
        let single = |full| Self {
            full,
            incremental: None,
            is_chosen: false,
        };
        let chosen = match fulls {
            FullsOption::Always => return Ok(single(recurring)),
            FullsOption::At(full) => {
                if recurring.gap(now) >= full.gap(now) {
                    return Err(Fault::invalid(format!(
                            "the schedule leaves no time for incrementals: '{recurring}' is not more frequent than '{full}'"
                        ),
                    )
                    .hint("take fulls less often, or every time with ALWAYS"));
                }
                return Ok(Self {
                    full: *full,
                    incremental: Some(recurring),
                    is_chosen: false,
                });
            }
            FullsOption::Fitting => match recurring.gap(now) {
                Some(gap) if gap <= HOUR => "@daily",
                Some(gap) if gap <= DAY => "@weekly",
                _ => return Ok(single(recurring)),
            },
        };
        Ok(Self {
            full: Cron::read(chosen)?.in_zone(recurring.zone_name())?,
            incremental: Some(recurring),
            is_chosen: true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fulls_are_as_often_as_in_cockroachdb() {
        /// The recurring cadence, the option for fulls, and the resulting two cadences.
        type Case = (
            &'static str,
            &'static str,
            Option<(&'static str, Option<&'static str>)>,
        );
        let cases: [Case; 9] = [
            ("@hourly", "", Some(("@daily", Some("@hourly")))),
            ("*/10 * * * *", "", Some(("@daily", Some("*/10 * * * *")))),
            ("0 */2 * * *", "", Some(("@weekly", Some("0 */2 * * *")))),
            ("@daily", "", Some(("@weekly", Some("@daily")))),
            ("@weekly", "", Some(("@weekly", None))),
            ("@hourly", "ALWAYS", Some(("@hourly", None))),
            ("@hourly", "0 3 * * *", Some(("0 3 * * *", Some("@hourly")))),
            ("@daily", "@daily", None),
            ("@daily", "@hourly", None),
        ];
        let now = "2026-12-01T08:00:00Z".parse().expect("a time");
        for (recurring, full, expected) in cases {
            let recurring = Cron::read(recurring).expect("a cadence");
            let pace = FullsOption::read(full).and_then(|fulls| Pace::of(recurring, fulls, now));
            match (pace, expected) {
                (Ok(pace), Some((full, incremental))) => {
                    assert_eq!(pace.full.to_string(), full);
                    let found = pace.incremental.map(|cron| cron.to_string());
                    assert_eq!(found.as_deref(), incremental);
                }
                (Err(fault), None) => assert!(fault.message.contains("more frequent"), "{fault}"),
                (pace, expected) => panic!("{expected:?}: {pace:?}"),
            }
        }
    }
}
