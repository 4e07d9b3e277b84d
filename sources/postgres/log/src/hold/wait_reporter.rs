//! Reports the transactions that a job waits for.

use holdfast_env::Clock;
use holdfast_source::{Notes, Steps};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::{Blocker, HoldWait};

/// The wait after which a transaction is noted. Short waits are normal on a busy server.
const LONG_WAIT_THRESHOLD: Duration = Duration::from_secs(10);

/// The maximum number of transactions listed at once.
const MAX_NAMED_BLOCKERS: usize = 4;

/// Shows the current blockers, and adds a note for each long wait. It notes each only once, because
/// waits are polled several times a second and can last an hour.
#[derive(Debug)]
pub struct WaitReporter {
    clock: Arc<dyn Clock>,
    notes: Notes,
    steps: Steps,
    /// For each blocking transaction, the start of the wait and whether it was noted.
    waited: Mutex<BTreeMap<u32, (Duration, bool)>>,
}

impl WaitReporter {
    pub fn new(clock: Arc<dyn Clock>, notes: &Notes, steps: &Steps) -> Self {
        Self {
            clock,
            notes: notes.clone(),
            steps: steps.clone(),
            waited: Mutex::default(),
        }
    }

    /// Reports the current blockers.
    pub fn report(&self, waiting: &HoldWait) {
        let (what, blockers) = match waiting {
            HoldWait::ForPrimary => {
                self.steps
                    .begin("waiting for the primary's write transactions", 0, 0);
                return;
            }
            HoldWait::ForWriters(blockers) => ("write transactions", blockers),
            HoldWait::ForVisibility(blockers) => {
                ("committed transactions that are not yet visible", blockers)
            }
        };
        if blockers.is_empty() {
            return;
        }
        self.steps.begin(format!("waiting for {what}"), 0, 0);
        for blocker in blockers.iter().take(MAX_NAMED_BLOCKERS) {
            self.steps.started(&blocker.to_string());
        }
        for blocker in self.long(blockers).take(MAX_NAMED_BLOCKERS) {
            self.notes.add(format!("had to wait for {what}: {blocker}"));
        }
    }

    /// Returns the blockers whose wait has become long, each only once.
    fn long<'a>(&self, blockers: &'a [Blocker]) -> impl Iterator<Item = &'a Blocker> {
        let now = self.clock.monotonic();
        let mut waited = self.waited.lock();
        let mut still = BTreeMap::new();
        let mut long = Vec::new();
        for blocker in blockers {
            let (since, mut is_noted) = waited.remove(&blocker.xid).unwrap_or((now, false));
            if !is_noted && now.saturating_sub(since) >= LONG_WAIT_THRESHOLD {
                is_noted = true;
                long.push(blocker);
            }
            still.insert(blocker.xid, (since, is_noted));
        }
        *waited = still;
        long.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_env::Env;

    #[derive(Debug)]
    struct At(Arc<dyn Clock>, Mutex<Duration>);

    impl Clock for At {
        fn now(&self) -> holdfast_types::Timestamp {
            self.0.now()
        }

        fn monotonic(&self) -> Duration {
            *self.1.lock()
        }
    }

    #[test]
    fn who_is_waited_for_long_is_noted_once() {
        let clock = Arc::new(At(Env::system().clock, Mutex::default()));
        let notes = Notes::default();
        let steps = Steps::default();
        let reporter = WaitReporter::new(Arc::clone(&clock) as Arc<dyn Clock>, &notes, &steps);
        let blocker = |xid| Blocker {
            xid,
            pid: Some(1),
            who: format!("role r{xid}"),
        };
        let tell = |second, xids: &[u32]| {
            *clock.1.lock() = Duration::from_secs(second);
            reporter.report(&HoldWait::ForWriters(
                xids.iter().copied().map(blocker).collect(),
            ));
            notes.take()
        };
        assert!(tell(0, &[7]).is_empty());
        let shown = steps.read_progress().0.expect("what is waited for");
        assert_eq!(
            (shown.phase.as_str(), shown.now),
            (
                "waiting for write transactions",
                vec!["process 1 (role r7)".to_owned()]
            )
        );
        assert!(tell(9, &[7, 8]).is_empty());
        assert_eq!(
            tell(10, &[7, 8]),
            ["had to wait for write transactions: process 1 (role r7)"]
        );
        assert!(tell(18, &[7, 8]).is_empty());
        // The wait restarts for a transaction that disappeared and came back.
        assert!(tell(18, &[7]).is_empty() && tell(19, &[7, 8]).is_empty());
        assert!(tell(28, &[7, 8]).is_empty());
        assert_eq!(tell(29, &[7, 8]).len(), 1);
    }
}
