//! Marks a chain as followed, so that no cluster removes the chain. Also notices if the chain
//! disappears despite the mark.

use holdfast_collection::FollowerMark;
use holdfast_types::{ErrorCode, Fault, FollowCadence, Millis};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

use super::{BaseLayer, MemberFollower};
use crate::bounds::STORE_DEADLINE;
use crate::task::halt::Halt;

/// The number of checks so far, divided by this value, gives the number of checks until the mark is
/// renewed. So the mark of a follower that ran only briefly expires soon.
const AGE_PER_MARK: u32 = 8;

/// How long a stopped follower tries to remove its mark, which also lapses by itself.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps the mark of one member's follower current.
pub(super) struct ChainGuard<'a> {
    follower: &'a MemberFollower<'a>,
    member: u32,
    interval: Duration,
    /// The last mark that this lease has written.
    mark: Mutex<Option<FollowerMark>>,
}

impl<'a> ChainGuard<'a> {
    pub(super) fn new(follower: &'a MemberFollower<'a>, member: u32) -> Self {
        Self {
            follower,
            member,
            interval: follower.cadence.between_checks(),
            mark: Mutex::default(),
        }
    }

    /// Checks the chain at each interval, and renews the mark. Returns only when the task must end.
    pub(super) async fn run(&self, layers: watch::Receiver<Arc<BaseLayer>>) -> Halt {
        let follower = self.follower;
        let mut checks: u32 = 0;
        let mut renewal = 0;
        loop {
            checks = checks.saturating_add(1);
            let guarding = async {
                follower.pause(self.interval).await?;
                let base = Arc::clone(&layers.borrow());
                let checking = follower.store.check_followable(&base.path);
                follower
                    .context
                    .read("following the log", STORE_DEADLINE, checking)
                    .await?;
                let intervals = (checks / AGE_PER_MARK).clamp(1, FollowCadence::CHECKS_PER_MARK);
                if checks >= renewal {
                    let is_renewed = self.renew_mark(intervals).await?;
                    if is_renewed {
                        renewal = checks.saturating_add(intervals);
                    }
                }
                Ok(())
            };
            match guarding.await {
                Ok(()) => {}
                // The uploaders report an outage of the store.
                Err(Halt::Failed(fault)) if fault.code != ErrorCode::ChainRule => {
                    tracing::debug!(%fault, "cannot check the chain");
                }
                Err(halt) => return halt,
            }
        }
    }

    /// Writes a mark that lasts twice this many intervals, and removes the earlier ones. Returns whether
    /// it was written. An error of the store does not end the task.
    pub(super) async fn renew_mark(&self, intervals: u32) -> Result<bool, Halt> {
        let context = self.follower.context;
        let earlier = self.mark.lock().clone();
        let renewing = Box::pin(self.replace_marks(self.interval * intervals * 2));
        match context
            .write("following the log", STORE_DEADLINE, renewing)
            .await
        {
            Err(Halt::Failed(fault)) => {
                tracing::debug!(%fault, "cannot renew the mark of a follower");
            }
            other => other?,
        }
        Ok(*self.mark.lock() != earlier)
    }

    async fn replace_marks(&self, lifetime: Duration) -> Result<(), Fault> {
        let MemberFollower {
            context,
            store,
            spec,
            ..
        } = self.follower;
        let now = context.shared.env.clock.now();
        let lifetime = u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        let mark = FollowerMark {
            full: spec.path.full.clone(),
            until: now.plus(Millis(lifetime)),
            job: context.lease().task.job,
            member: self.member,
        };
        store.put_follower_mark(&mark).await?;
        let known = self.mark.lock().replace(mark.clone());
        let earlier = match known {
            Some(last) => vec![last],
            // Earlier leases may have left their marks behind.
            None => store.list_follower_marks().await?,
        };
        let is_own = |stored: &FollowerMark| stored.job == mark.job && stored.member == mark.member;
        for other in earlier {
            if other != mark && other.full == mark.full && (is_own(&other) || other.until < now) {
                store.remove_follower_mark(&other).await?;
            }
        }
        Ok(())
    }

    /// Removes the mark, so that the chain can be removed at once.
    pub(super) async fn remove_mark(&self) {
        let last = self.mark.lock().take();
        if let Some(mark) = last {
            let removing = self.follower.store.remove_follower_mark(&mark);
            let _ = tokio::time::timeout(REMOVAL_TIMEOUT, removing).await;
        }
    }
}
