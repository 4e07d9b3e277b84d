//! Audits restores that give an earlier state, because the log has gaps at the requested time.

use holdfast_types::{Hlc, Timestamp};
use rand::RngExt;
use std::collections::{BTreeMap, BTreeSet};

use super::Audit;
use super::logged::RestoreScope;
use crate::model::EarlierState;
use crate::operator::RECOVERY_POINT;
use crate::outcome::Failure;
use crate::places::LOG_COLLECTION;
use crate::scenario::Scenario;

const LAST_POINT: &str =
    "an earlier state is not later than requested, nor before the last reported point until then";

/// The number of times at complete points that a run restores.
const RESTORES: usize = 2;
/// The same for the scenario that tests points.
const SCENARIO_RESTORES: usize = 10;

/// The times of the points that a chain's followers reported as durable, by member.
type ReportedPoints = BTreeMap<String, BTreeSet<Timestamp>>;

/// Returns a member's last point until a time.
fn find_last(points: &ReportedPoints, member: &str, until: Timestamp) -> Option<Timestamp> {
    points.get(member)?.range(..=until).next_back().copied()
}

/// Returns whether every member has a point within the recovery point before a time.
fn has_recent_points(points: &ReportedPoints, members: &[&str], time: Timestamp) -> bool {
    members.iter().all(|member| {
        find_last(points, member, time).is_some_and(|last| time.since(last) <= RECOVERY_POINT)
    })
}

impl Audit<'_> {
    /// Restores the times of some reported points, or the microsecond before them.
    pub(super) async fn restore_points(&mut self) -> Result<(), Failure> {
        let mut instants = Vec::new();
        for (full, until) in self.list_followed_chains(LOG_COLLECTION) {
            let points = self.list_points(&full);
            let times = points.values().flatten();
            let times =
                times.flat_map(|time| [Timestamp::from_micros(time.as_micros() - 1), *time]);
            let members = &self.script.config.members;
            let times =
                times.filter(|time| *time <= until && has_recent_points(&points, members, *time));
            instants.extend(times.map(|time| (full.clone(), Hlc::at(time))));
        }
        let count = match self.script.config.scenario {
            Some(Scenario::Points) => SCENARIO_RESTORES,
            _ => RESTORES,
        };
        for _ in 0..count.min(instants.len()) {
            let (full, instant) = instants.swap_remove(self.rng.random_range(0..instants.len()));
            let chain = (LOG_COLLECTION, full.as_str());
            let restoring = self.restore_scope_at(chain, instant, &RestoreScope::Database);
            if restoring.await?.is_err() {
                self.script.progress.mark("instants not covered");
            }
        }
        Ok(())
    }

    /// Returns the reported points that restores of a chain must find. The coordinators look for
    /// late ones only where the follower saw a gap, and only a table without a key always has one.
    fn list_points(&self, full: &str) -> ReportedPoints {
        if !self.script.config.more_tables {
            return ReportedPoints::new();
        }
        let steps = &self.script.steps;
        steps.promises(|all| all.list_points(LOG_COLLECTION, full))
    }

    /// Checks the time of the state that a member got instead of the requested one.
    pub(super) fn check_earlier_state(
        &self,
        (full, member): (&str, &str),
        requested: Timestamp,
        state: &EarlierState,
    ) -> Result<(), Failure> {
        let last = find_last(&self.list_points(full), member, requested);
        let time = state.time;
        let seen = match last {
            _ if time > requested => format!("the later state of {time}"),
            Some(last) if time < last => format!("the state of {time}, not the point of {last}"),
            _ => {
                self.script.progress.mark(if state.is_point {
                    "complete points compared"
                } else {
                    "ends of layers compared instead of points"
                });
                return Ok(());
            }
        };
        let seen = format!("restore of {full} as of {requested}: member {member} got {seen}");
        Err(Failure::safety("D6", LAST_POINT, seen))
    }

    /// Checks that a restore which was refused for gaps in the log had no points to use instead.
    pub(super) fn check_refusal(&self, full: &str, requested: Timestamp) -> Result<(), Failure> {
        let members = &self.script.config.members;
        if !has_recent_points(&self.list_points(full), members, requested) {
            return Ok(());
        }
        let seen =
            format!("restore of {full} as of {requested} is refused, but every member has a point");
        Err(Failure::safety("D6", LAST_POINT, seen))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_recent_point_of_every_member() {
        let at = Timestamp::from_millis;
        let points = ReportedPoints::from([
            ("east".to_owned(), BTreeSet::from([at(1_000), at(9_000)])),
            ("west".to_owned(), BTreeSet::from([at(2_000), at(8_000)])),
        ]);
        let is_restorable = |millis| has_recent_points(&points, &["east", "west"], at(millis));
        assert!([2_000, 4_000, 9_000].into_iter().all(is_restorable));
        assert!(![1_999, 4_001, 8_999].into_iter().any(is_restorable));
        assert!(!has_recent_points(&points, &["east", "north"], at(2_000)));
    }
}
