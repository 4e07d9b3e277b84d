//! Lets the followers of a member share the answer to a question about the whole server.

use holdfast_env::Env;
use holdfast_types::Fault;
use parking_lot::Mutex;
use std::time::Duration;

/// The last answer, and when it was asked for.
#[derive(Debug)]
pub(crate) struct SharedLook<T> {
    last: Mutex<Option<(Duration, T)>>,
    turn: tokio::sync::Mutex<()>,
}

impl<T> Default for SharedLook<T> {
    fn default() -> Self {
        Self {
            last: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }
}

impl<T: Clone> SharedLook<T> {
    /// Returns the last answer, if it was asked for at `since` or later.
    pub(super) fn find_since(&self, since: Duration) -> Option<T> {
        let last = self.last.lock();
        let fresh = last.as_ref().filter(|(at, _)| *at >= since);
        fresh.map(|(_, answer)| answer.clone())
    }

    /// Runs `ask`, unless the last answer is younger than `max_age`.
    pub(super) async fn read(
        &self,
        env: &Env,
        max_age: Duration,
        ask: impl Future<Output = Result<T, Fault>>,
    ) -> Result<T, Fault> {
        // One follower's broken connection must not hold up the others.
        let _turn = tokio::time::timeout(max_age, self.turn.lock()).await;
        let now = env.clock.monotonic();
        if !max_age.is_zero()
            && let Some(answer) = self.find_since(now.saturating_sub(max_age))
        {
            return Ok(answer);
        }
        let answer = ask.await?;
        *self.last.lock() = Some((now, answer.clone()));
        Ok(answer)
    }
}
