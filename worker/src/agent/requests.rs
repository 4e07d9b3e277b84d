//! Answers the leader's requests for work on a collection outside any job.

use bytes::Bytes;
use holdfast_proto::{CheckReport, WorkerRequest, to_json};
use holdfast_types::{Digest, Fault};
use std::sync::Arc;

use crate::bounds::ANSWER_BYTES;
use crate::core::Core;
use crate::task::{answer_change_order, catch_up_logs};

pub(super) async fn answer_request(
    shared: &Arc<Core>,
    request: WorkerRequest,
) -> Result<CheckReport, Fault> {
    let core = Arc::clone(shared);
    let report = match request {
        WorkerRequest::Changes(order) => {
            let id = order.id;
            let work = async move { answer_change_order(&core, &order).await };
            continue_work(shared, id, work).await?
        }
        WorkerRequest::CopyLog(order) => {
            let id = order.id;
            let work = async move {
                catch_up_logs(&core, &order.spec)
                    .await
                    .map(|()| to_json(&true))
            };
            continue_work(shared, id, work).await?
        }
        WorkerRequest::Export(order) => Box::pin(shared.exports.read(shared, &order)).await?,
    };
    Ok(CheckReport {
        report,
        holds: Vec::new(),
    })
}

/// Starts or continues work that may outlast the request. Returns `null` while it goes on.
async fn continue_work(
    shared: &Core,
    id: Digest,
    work: impl Future<Output = Result<Bytes, Fault>> + 'static,
) -> Result<Bytes, Fault> {
    let over = shared.lifecycle.over.clone();
    let answer = shared.long_checks.ask(id, over, Box::pin(work)).await?;
    let report = answer.unwrap_or_else(|| Bytes::from_static(b"null"));
    if report.len() > ANSWER_BYTES {
        let message = "the answer is too long for one message";
        return Err(Fault::precondition(message).hint("lower the limit, or name tables"));
    }
    Ok(report)
}
