//! Measures what a point costs the server, and stores its objects outside of that cost.

use bytes::Bytes;
use holdfast_env::Env;
use holdfast_source::{PointAttempt, PointSink};
use holdfast_types::{CompletePoint, Digest, Fault};
use std::time::Duration;

/// One attempt's sink and stopwatch. All time counts that is not known to be spent elsewhere.
pub(super) struct Meter<'a> {
    env: Env,
    sink: &'a mut dyn PointSink,
    began: Duration,
    refunded: Duration,
    /// The longest step, and the advice about it.
    costliest: Option<(Duration, String)>,
}

impl<'a> Meter<'a> {
    pub(super) fn start(env: &Env, sink: &'a mut dyn PointSink) -> Self {
        Self {
            env: env.clone(),
            sink,
            began: env.clock.monotonic(),
            refunded: Duration::ZERO,
            costliest: None,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// Returns the cost so far.
    pub(super) fn cost(&self) -> Duration {
        self.now().saturating_sub(self.began + self.refunded)
    }

    /// Takes back time in which the server did no work.
    pub(super) fn refund(&mut self, time: Duration) {
        self.refunded += time;
    }

    /// Records a step that began when the cost was `began`.
    pub(super) fn note(&mut self, began: Duration, object: &str, why: &str) {
        let cost = self.cost().saturating_sub(began);
        if self.costliest.as_ref().is_none_or(|(most, _)| cost > *most) {
            let seconds = cost.as_secs_f64();
            let advice = format!("{object} takes {seconds:.2} s to check: {why}");
            self.costliest = Some((cost, advice));
        }
    }

    pub(super) async fn put(&mut self, bytes: Bytes) -> Result<String, Fault> {
        let began = self.now();
        let name = self.sink.put(bytes).await;
        self.refund(self.now().saturating_sub(began));
        name
    }

    pub(super) fn finish(self, point: Result<CompletePoint, Fault>) -> PointAttempt {
        PointAttempt {
            point,
            cost: self.cost(),
            advice: self.costliest.map(|(_, advice)| advice),
        }
    }
}

/// An object that consecutive points share while its content stays the same.
#[derive(Debug, Default)]
pub(super) struct SharedObject(Option<(Digest, String)>);

impl SharedObject {
    /// Returns the name of an object with this content.
    pub(super) async fn store(
        &mut self,
        bytes: Bytes,
        meter: &mut Meter<'_>,
    ) -> Result<String, Fault> {
        let digest = Digest::of(&bytes);
        if let Some((_, name)) = self.0.as_ref().filter(|(known, _)| *known == digest) {
            return Ok(name.clone());
        }
        let name = meter.put(bytes).await?;
        self.0 = Some((digest, name.clone()));
        Ok(name)
    }
}
