//! The trend clock records the daily figures of sources. Nothing is proposed while the figures are
//! unchanged.

use holdfast_ledger::{Action, TrendDay};
use holdfast_types::Millis;
use std::sync::Arc;
use std::time::Duration;

use super::term_loop::TermLoop;
use crate::api::sample_trends;
use crate::core::Core;
use crate::leader_term::LeaderTerm;

const INTERVAL: Duration = Duration::from_secs(60);

/// Starts the trend clock of a leader term.
pub(crate) fn start(core: &Arc<Core>, term: &Arc<LeaderTerm>) -> TermLoop {
    TermLoop::start("trend clock", core, term, |core, _| async move {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let action = core.replica.read(|ledger| {
                let sample = sample_trends(ledger, &core.config.cluster_key, core.env.clock.now());
                let days: Vec<_> = sample
                    .into_values()
                    .filter(|day| is_news(ledger.trend(&day.source).next_back(), day))
                    .collect();
                (!days.is_empty()).then_some(Action::RecordTrends { days })
            });
            if let Some(action) = action {
                let recorded = core.replica.make(action).await;
                if let Err(fault) = recorded {
                    tracing::debug!(%fault, "the daily figures are not recorded yet");
                }
            }
        }
    })
}

/// A lag that grows all day counts only for each further tenth.
fn is_news(last: Option<&TrendDay>, day: &TrendDay) -> bool {
    last.is_none_or(|last| {
        day.lag > Millis(last.lag.0 + last.lag.0 / 10)
            || TrendDay {
                lag: last.lag,
                ..last.merged(day)
            } != *last
    })
}
