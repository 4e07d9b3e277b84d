//! Measures what a point costs the server, and stores its objects outside of that cost.

use bytes::Bytes;
use holdfast_env::Env;
use holdfast_source::{PointAttempt, PointSink};
use holdfast_types::{CompletePoint, Digest, Fault};
use std::time::Duration;

use super::work::estimate_schema;

/// One attempt's sink and stopwatch. A point costs its [estimated work](super::work), or its time if that
/// is less. A failed attempt costs its time.
pub(super) struct Meter<'a> {
    env: Env,
    sink: &'a mut dyn PointSink,
    began: Duration,
    refunded: Duration,
    work: Duration,
    /// The part of the work that new definitions have caused.
    schema_work: Duration,
    /// The longest step, and the advice about it.
    costliest: Option<(Duration, String)>,
    is_spoilt: bool,
}

impl<'a> Meter<'a> {
    pub(super) fn start(env: &Env, sink: &'a mut dyn PointSink) -> Self {
        Self {
            env: env.clone(),
            sink,
            began: env.clock.monotonic(),
            refunded: Duration::ZERO,
            work: Duration::ZERO,
            schema_work: Duration::ZERO,
            costliest: None,
            is_spoilt: false,
        }
    }

    pub(super) fn now(&self) -> Duration {
        self.env.clock.monotonic()
    }

    /// Returns the time so far that is not known to be spent elsewhere.
    pub(super) fn cost(&self) -> Duration {
        self.now().saturating_sub(self.began + self.refunded)
    }

    pub(super) fn add_work(&mut self, work: Duration) {
        self.work = self.work.saturating_add(work);
    }

    /// Counts a read of all definitions, or a dump of them.
    pub(super) fn add_schema_work(&mut self, objects: usize) {
        let work = estimate_schema(objects);
        self.schema_work += work;
        self.add_work(work);
    }

    /// Counts the whole time of a step that has no estimate, and that began when the cost was `began`.
    pub(super) fn add_time(&mut self, began: Duration) {
        self.add_work(self.cost().saturating_sub(began));
    }

    /// Takes back time in which the server did no work.
    pub(super) fn refund(&mut self, time: Duration) {
        self.refunded += time;
    }

    /// Records that DDL has made the attempt fail.
    pub(super) fn mark_spoilt(&mut self) {
        self.is_spoilt = true;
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

    pub(super) fn finish(
        self,
        point: Result<CompletePoint, Fault>,
        is_unchanged: bool,
    ) -> PointAttempt {
        let cost = match point {
            Ok(_) => self.cost().min(self.work),
            Err(_) => self.cost(),
        };
        PointAttempt {
            point,
            is_unchanged,
            is_spoilt: self.is_spoilt,
            cost,
            schema_cost: cost.min(self.schema_work),
            advice: self.costliest.map(|(_, advice)| advice),
            remedies: None,
        }
    }
}

/// An object that consecutive points share while its content stays the same.
#[derive(Debug, Default)]
pub(super) struct SharedObject(Option<(Digest, String)>);

impl SharedObject {
    /// Returns the name of the last object, if it has this content.
    pub(super) fn find(&self, bytes: &[u8]) -> Option<String> {
        let (digest, name) = self.0.as_ref()?;
        (*digest == Digest::of(bytes)).then(|| name.clone())
    }

    /// Returns the name of an object with this content.
    pub(super) async fn store(
        &mut self,
        bytes: Bytes,
        meter: &mut Meter<'_>,
    ) -> Result<String, Fault> {
        if let Some(name) = self.find(&bytes) {
            return Ok(name);
        }
        let digest = Digest::of(&bytes);
        let name = meter.put(bytes).await?;
        self.0 = Some((digest, name.clone()));
        Ok(name)
    }
}
