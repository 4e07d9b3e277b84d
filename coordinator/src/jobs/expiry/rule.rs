//! The rule by which chains expire.

use holdfast_types::{Age, Calendar, Fault, Keep, Timestamp};
use std::fmt;

/// The conditions for removing a chain. A chain is removed only if all given conditions allow it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ExpiryRule {
    /// Allows removing chains that end before this instant. Every later restore point is kept.
    pub(crate) before: Option<Timestamp>,
    /// Allows removing chains that have at least this many newer fulls of the same lineage.
    pub(crate) keep_fulls: Option<u32>,
    /// Allows removing the chains that it does not keep.
    pub(crate) calendar: Calendar,
}

impl ExpiryRule {
    /// Parses a request's age or time, and the number of fulls to keep. An empty text and 0 mean
    /// unspecified.
    ///
    /// # Errors
    /// `InvalidArgument` if no rule is specified, or one is invalid.
    pub(crate) fn read(
        older_than: &str,
        keep_fulls: u32,
        calendar: Calendar,
        now: Timestamp,
    ) -> Result<Self, Fault> {
        let before = match older_than.trim() {
            "" => None,
            text => Some(read_instant(text, now)?),
        };
        let keep_fulls = (keep_fulls > 0).then_some(keep_fulls);
        if before.is_none() && keep_fulls.is_none() && calendar.is_empty() {
            return Err(Fault::invalid("no retention rule is given",
            )
            .hint("give an age (OLDER THAN '30d'), a number of full backups to keep (KEEP LAST 8 FULLS), or both"));
        }
        Ok(Self {
            before,
            keep_fulls,
            calendar,
        })
    }

    /// Returns the rule for a schedule's retention.
    pub(super) fn of(keep: Keep, now: Timestamp) -> Self {
        Self {
            before: keep.age.map(|age| now.minus(age)),
            keep_fulls: keep.fulls,
            calendar: keep.calendar,
        }
    }
}

impl fmt::Display for ExpiryRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = self.before.map(|before| format!("OLDER THAN '{before}'"));
        let keep = self
            .keep_fulls
            .map(|keep| format!("KEEP LAST {keep} FULLS"));
        let calendar = self
            .calendar
            .rules()
            .map(|(rule, periods)| format!("keep_{rule} = '{periods}'"));
        let options: Vec<_> = calendar
            .chain(self.calendar.sheds.then(|| "shed".to_owned()))
            .collect();
        let options = (!options.is_empty()).then(|| format!("WITH {}", options.join(", ")));
        let clauses: Vec<String> = before.into_iter().chain(keep).chain(options).collect();
        f.write_str(&clauses.join(" "))
    }
}

fn read_instant(text: &str, now: Timestamp) -> Result<Timestamp, Fault> {
    // `-30d` means 30 days ago, as everywhere else that SQL accepts a time.
    if let Some(Age(age)) = Age::read(text.strip_prefix('-').unwrap_or(text))? {
        return Ok(now.minus(age));
    }
    let time: Timestamp = text.parse().map_err(|_| {
        Fault::invalid(format!(
            "\"{}\" is neither an age nor a time",
            text.escape_debug()
        ))
        .hint("write an age such as 30d (w, d, h or min), or a time such as 2026-11-23T19:08:00Z")
    })?;
    if time <= now {
        Ok(time)
    } else {
        Err(
            Fault::invalid(format!("{time} is in the future: it is {now} now"))
                .hint("write a time in the past, or an age such as 30d"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    #[test]
    fn ages_and_times_are_read() {
        let now: Timestamp = "2026-12-01T00:00:00Z".parse().expect("a time");
        let cases = [
            ("30d", "2026-11-01T00:00:00Z"),
            ("2w", "2026-11-17T00:00:00Z"),
            ("36h", "2026-11-29T12:00:00Z"),
            ("90min", "2026-11-30T22:30:00Z"),
            ("-30d", "2026-11-01T00:00:00Z"),
            ("30 days", "2026-11-01T00:00:00Z"),
            ("2026-11-23T19:08:00Z", "2026-11-23T19:08:00Z"),
        ];
        for (text, expected) in cases {
            let rule = ExpiryRule::read(text, 0, Calendar::default(), now).expect(text);
            let expected: Timestamp = expected.parse().expect("a time");
            assert_eq!(rule.before, Some(expected), "{text}");
            assert_eq!(rule.to_string(), format!("OLDER THAN '{expected}'"));
        }
        let both = ExpiryRule::read("1d", 8, Calendar::default(), now).expect("legal");
        assert_eq!(
            both.to_string(),
            "OLDER THAN '2026-11-30T00:00:00Z' KEEP LAST 8 FULLS"
        );
        for wrong in [
            "0d",
            "--1d",
            "d",
            "1",
            "1y",
            "+1d",
            "1.5d",
            "99999999999999999999d",
            "4000000d",
            "12m",
            "yesterday",
            "2027-01-01T00:00:00Z",
            "é",
        ] {
            let fault = ExpiryRule::read(wrong, 0, Calendar::default(), now).expect_err(wrong);
            assert_eq!(fault.code, ErrorCode::InvalidArgument, "{wrong}");
            assert!(fault.hint.is_some(), "{wrong}");
        }
        assert!(
            ExpiryRule::read("", 0, Calendar::default(), now).is_err(),
            "nothing is said"
        );
    }
}
