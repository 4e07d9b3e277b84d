//! Commits that a collection has, and that a failover or a return to an earlier state has taken from a server.

use holdfast_proto::v1;
use holdfast_types::{Millis, Timestamp, name_server};

use super::{Health, Level, Problems, time};

/// How long lost commits count as a problem.
const SHOWN_FOR: Millis = Millis(24 * 3_600_000);

/// The most transactions that `holdfast changes` lists at once.
const MAX_LISTED: u32 = 1000;

impl Health {
    /// Reports the commits that were recently lost, each with the command that lists them.
    pub(super) fn check_lost_commits(&self, found: &mut Problems, now: Timestamp) {
        for source in &self.sources {
            for lost in &source.lost_commits {
                report(source, lost, now, found);
            }
        }
    }
}

fn report(source: &v1::Source, lost: &v1::LostCommits, now: Timestamp, found: &mut Problems) {
    let Some((first, found_at)) = time(&lost.first).zip(time(&lost.found)) else {
        return;
    };
    let shown_until = found_at.plus(SHOWN_FOR);
    if now >= shown_until {
        return;
    }
    let earlier = if lost.precedes_chain {
        ", and older backups may have earlier ones"
    } else {
        ""
    };
    let what = format!(
        "{} of source {} has lost commits by a failover or a return to an earlier state; the collection has \
         those from {first} to {}{earlier} (this warning ends at {shown_until})",
        name_server(&lost.member),
        source.name,
        lost.last
    );
    let command = spell_listing(source, lost, first);
    found.add(Level::Warning, what, &lost.found, command);
    found.alert_lost_commits(&source.name, &lost.member, first);
}

/// Returns the command that lists the commits.
fn spell_listing(source: &v1::Source, lost: &v1::LostCommits, first: Timestamp) -> String {
    // A source's name stands for its collection only if it has no other.
    let place = match source.collections.as_slice() {
        [_, _, ..] => shlex::try_quote(&lost.collection).unwrap_or_default(),
        _ => source.name.as_str().into(),
    };
    let member = match source.members.as_slice() {
        [_, _, ..] => format!(" --member {}", lost.member),
        _ => String::new(),
    };
    // The start of a period is exclusive.
    let since = Timestamp::from_micros(first.as_micros().saturating_sub(1));
    format!(
        "holdfast changes {place}{member} --since {since} --until {} --limit {MAX_LISTED}",
        lost.last
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lost_commits_are_an_alert_for_a_day() {
        let lost = v1::LostCommits {
            member: "main".to_owned(),
            first: "2026-11-23T19:08:00.5Z".to_owned(),
            last: "2026-11-23T19:08:07Z".to_owned(),
            found: "2026-11-23T19:09:00Z".to_owned(),
            ..v1::LostCommits::default()
        };
        let health = Health {
            sources: vec![v1::Source {
                name: "shop".to_owned(),
                lost_commits: vec![lost],
                ..v1::Source::default()
            }],
            ..Health::default()
        };
        let list_remedies = |now: &str| {
            let mut found = Problems::default();
            health.check_lost_commits(&mut found, now.parse().expect("a time"));
            let alerts = found.alerts.into_iter();
            alerts.map(|alert| alert.problem.remedy).collect::<Vec<_>>()
        };
        let command = "holdfast changes shop --since 2026-11-23T19:08:00.499999Z --until 2026-11-23T19:08:07Z --limit 1000";
        assert_eq!(list_remedies("2026-11-24T19:08:59Z"), [command]);
        assert!(list_remedies("2026-11-24T19:09:00Z").is_empty());
    }
}
