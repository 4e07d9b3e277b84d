//! Limits the time that a member spends on the complete points of all its databases.

use holdfast_source::PointAttempt;
use std::time::Duration;

/// The maximum unused time that a member can save up. This credit covers the first copies of
/// tables.
const MAX_CREDIT: Duration = Duration::from_secs(30);

/// The time that is saved up beyond [`MAX_CREDIT`], only for reading new definitions. A recovery
/// point matters most during a deploy, and `pg_dump` reads all catalogs however little has changed.
const MAX_RESERVE: Duration = Duration::from_secs(300);

/// How long the attempts of one database may work in vain during a deploy, without a point in between.
const MAX_SPOILT: Duration = Duration::from_secs(600);

/// The attempts of one database that DDL has spoilt since its last point. These attempts do not
/// count against the budget, so that a point follows as soon as a deploy ends. After
/// [`MAX_SPOILT`], they count like any other failure.
#[derive(Debug, Default)]
pub(super) struct SpoiltAttempts {
    cost: Duration,
}

impl SpoiltAttempts {
    /// Records an attempt.
    pub(super) fn add(&mut self, attempt: &PointAttempt) {
        if attempt.point.is_ok() {
            self.cost = Duration::ZERO;
        } else if attempt.is_spoilt {
            self.cost = self.cost.saturating_add(attempt.cost);
        }
    }

    /// Whether the last attempt costs nothing.
    pub(super) fn excuses(&self, attempt: &PointAttempt) -> bool {
        attempt.is_spoilt && self.cost <= MAX_SPOILT
    }
}

/// A share of one of the member's cores.
#[derive(Debug)]
pub(super) struct PointBudget {
    percent: u32,
    /// The time at which all that was spent is earned again.
    full_at: Duration,
    reserve: Duration,
}

impl PointBudget {
    pub(super) fn new(percent: u8) -> Self {
        Self {
            percent: u32::from(percent.max(1)),
            full_at: Duration::ZERO,
            reserve: MAX_RESERVE,
        }
    }

    fn time_to_earn(&self, cost: Duration) -> Duration {
        cost.saturating_mul(100) / self.percent
    }

    /// Pays for new definitions from the reserve, which grows while the credit is full. Returns how much it
    /// has paid.
    pub(super) fn draw_reserve(&mut self, now: Duration, schema_cost: Duration) -> Duration {
        let unused = now.saturating_sub(self.full_at) * self.percent / 100;
        self.full_at = self.full_at.max(now);
        let saved = (self.reserve + unused).min(MAX_RESERVE);
        self.reserve = saved.saturating_sub(schema_cost);
        saved.min(schema_cost)
    }

    /// Records the cost of a point, and returns how long the database must wait for its next point.
    /// There is no wait if the database's share of the budget covers the cost within `interval`.
    /// The wait is never longer than that share needs to cover the cost.
    ///
    /// One slow point can use up the credit, but leaves no debt if at least half of [`MAX_CREDIT`]
    /// was available.
    pub(super) fn spend(
        &mut self,
        now: Duration,
        cost: Duration,
        interval: Duration,
        databases: usize,
    ) -> Duration {
        let earning = self.time_to_earn(cost);
        let credit_end = now + self.time_to_earn(MAX_CREDIT);
        let had_credit = self.full_at + self.time_to_earn(MAX_CREDIT / 2) <= credit_end;
        self.full_at = self.full_at.max(now).saturating_add(earning);
        if had_credit {
            self.full_at = self.full_at.min(credit_end);
        }
        let own_wait = earning.saturating_mul(u32::try_from(databases).unwrap_or(u32::MAX));
        if own_wait <= interval {
            return Duration::ZERO;
        }
        self.full_at.saturating_sub(credit_end).min(own_wait)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const INTERVAL: Duration = Duration::from_secs(5);

    #[test]
    fn costly_points_use_up_the_credit_and_then_keep_to_the_share() {
        let mut budget = PointBudget::new(5);
        let mut now = Duration::ZERO;
        let mut waits = Vec::new();
        for _ in 0..100 {
            now += 3 * SECOND;
            let wait = budget.spend(now, 3 * SECOND, INTERVAL, 1);
            waits.push(wait.as_secs());
            now += wait;
        }
        assert_eq!(waits[..10], [0; 10]);
        assert_eq!(waits[11..], [57; 89]);
    }

    #[test]
    fn one_slow_point_delays_no_other_but_the_next_slow_one_does() {
        let mut budget = PointBudget::new(5);
        let mut spend = |second, cost| budget.spend(second * SECOND, cost, INTERVAL, 6);
        assert_eq!(spend(75_u32, 75 * SECOND), Duration::ZERO);
        assert_eq!(spend(80, SECOND / 5), Duration::ZERO);
        assert_eq!(spend(160, 75 * SECOND), 1419 * SECOND);
    }

    #[test]
    fn the_reserve_grows_only_by_what_points_leave_unused() {
        let mut budget = PointBudget::new(5);
        let all = 2 * MAX_RESERVE;
        assert_eq!(budget.draw_reserve(Duration::ZERO, all), MAX_RESERVE);
        budget.spend(Duration::ZERO, 10 * SECOND, INTERVAL, 1);
        assert_eq!(budget.draw_reserve(200 * SECOND, all), Duration::ZERO);
        assert_eq!(budget.draw_reserve(300 * SECOND, SECOND), SECOND);
        assert_eq!(budget.draw_reserve(300 * SECOND, all), 4 * SECOND);
    }

    #[test]
    fn only_a_deploy_that_ends_excuses_failures() {
        let fail = |is_spoilt| PointAttempt {
            point: Err(holdfast_types::Fault::unavailable("failed")),
            is_unchanged: false,
            is_spoilt,
            cost: 60 * SECOND,
            schema_cost: Duration::ZERO,
            advice: None,
            remedies: None,
        };
        let mut spoilt = SpoiltAttempts::default();
        assert!(!spoilt.excuses(&fail(false)));
        for minute in 1..=12 {
            spoilt.add(&fail(true));
            assert_eq!(spoilt.excuses(&fail(true)), minute <= 10);
        }
    }

    #[test]
    fn a_cheap_database_does_not_wait_for_a_costly_one() {
        let mut budget = PointBudget::new(5);
        budget.spend(SECOND, 20 * SECOND, INTERVAL, 2);
        let wait = budget.spend(SECOND, 20 * SECOND, INTERVAL, 2);
        assert_eq!(wait, 200 * SECOND);
        let wait = budget.spend(SECOND, SECOND / 10, INTERVAL, 2);
        assert_eq!(wait, Duration::ZERO);
    }
}
