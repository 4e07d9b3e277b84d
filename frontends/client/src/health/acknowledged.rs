//! Warnings that somebody has seen, and that do not count for a while.

use holdfast_types::{Digest, Timestamp};

use super::{Health, Level, Problem, time};

/// The digits from which a number is an id, and no measurement.
const ID_DIGITS: usize = 15;

impl Problem {
    /// Identifies the problem while its sizes and ages change. Another cause gives another id.
    #[must_use]
    pub fn id(&self) -> String {
        let is_measurement = |word: &&str| word.parse::<f64>().is_ok() && word.len() < ID_DIGITS;
        let words = self.what.split(' ').filter(|word| !is_measurement(word));
        let text = words
            .chain([self.remedy.as_str()])
            .collect::<Vec<_>>()
            .join(" ");
        format!("{:.12}", Digest::of(text.as_bytes()).to_string())
    }
}

impl Health {
    /// Returns the acknowledged warnings that still apply, each with the time from which it counts again.
    #[must_use]
    pub fn acknowledged(&self, now: Timestamp) -> Vec<(Problem, Timestamp)> {
        let all = self.evaluate(now, None).all.into_iter();
        all.filter_map(|problem| {
            self.acknowledged_until(&problem, now)
                .map(|until| (problem, until))
        })
        .collect()
    }

    pub(super) fn acknowledged_until(
        &self,
        problem: &Problem,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let all = &self.status.acknowledgements;
        let id = (problem.level == Level::Warning && !all.is_empty()).then(|| problem.id())?;
        time(&all.iter().find(|entry| entry.warning == id)?.until).filter(|until| *until > now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::v1;

    #[test]
    fn an_acknowledgement_ends_at_its_time_and_when_things_get_worse() {
        let problem = |level, what: &str| Problem {
            level,
            what: what.to_owned(),
            since: None,
            remedy: String::new(),
        };
        let now = Timestamp::from_millis(1000);
        let until = Timestamp::from_millis(2000);
        let mut health = Health::default();
        let warning = problem(Level::Warning, "db1 retains 1.5 GiB").id();
        health.status.acknowledgements.push(v1::Acknowledgement {
            warning,
            until: until.to_string(),
        });
        let holds = |level, what, now| {
            health
                .acknowledged_until(&problem(level, what), now)
                .is_some()
        };
        assert!(holds(Level::Warning, "db1 retains 2.0 GiB", now));
        assert!(!holds(Level::Warning, "db1 retains 2.0 GiB", until));
        assert!(!holds(Level::Warning, "db2 retains 1.5 GiB", now));
        assert!(!holds(Level::Critical, "db1 retains 1.5 GiB", now));
    }
}
