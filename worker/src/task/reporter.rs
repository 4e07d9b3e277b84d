//! The last stage: reports to the leader and waits for the commit.

use actix::Addr;
use holdfast_proto::{Lease, LeaseReport, LeaseReportBody};
use holdfast_types::{ErrorCode, Fault};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::oneshot;

use super::context::TaskContext;
use super::stage::{Stage, gone};
use crate::agent::{Ack, Agent, SubmitReport};

/// Reports to the leader and waits for the commit. Like every stage it handles one request at a
/// time, which keeps a stream from running ahead of its committed progress.
pub(crate) struct Reporter {
    lease: Lease,
    sequence: Arc<AtomicU64>,
    agent: Addr<Agent>,
}

impl Reporter {
    pub(super) fn new(context: &TaskContext) -> Self {
        Self {
            lease: context.lease(),
            sequence: Arc::clone(&context.sequence),
            agent: context.agent.clone(),
        }
    }
}

impl Stage for Reporter {
    type Input = LeaseReportBody;
    type Output = Ack;
    const NAME: &'static str = "reporter";

    async fn run(&mut self, body: LeaseReportBody) -> Result<Ack, Fault> {
        let sequence = self.sequence.fetch_add(1, Ordering::SeqCst) + 1;
        let (ack, answer) = oneshot::channel();
        let report = LeaseReport {
            lease: self.lease,
            sequence,
            body,
        };
        let submitted = SubmitReport { report, ack };
        self.agent
            .send(submitted)
            .await
            .map_err(|_| gone("agent"))?;
        // If the sender was dropped, the lease is gone and the report is void.
        Ok(answer.await.unwrap_or_else(|_| {
            Ack::Refused(Fault::new(
                ErrorCode::StaleEpoch,
                "the lease ended before the report was acknowledged",
            ))
        }))
    }
}
