//! Restores that must first ask a worker to find free names or a transaction. Only the leader can
//! ask workers.

use holdfast_proto::v1;
use holdfast_types::Fault;
use holdfast_types::changes::TransactionSide;

use super::coordinator::Coordinator;
use super::forwarding::CHECK_TIMEOUT;
use crate::access::call;
use crate::jobs::restore::submit_restore;

impl Coordinator {
    /// Adds a request key, because the leader may create the job and its response may be lost.
    pub(super) fn ensure_key(&self, key: &mut String) {
        if key.is_empty() {
            let entropy = &self.core().env.entropy;
            let a = entropy.next_u64();
            let b = entropy.next_u64();
            *key = format!("auto-{a:016x}{b:016x}");
        }
    }

    /// Accepts a restore on this node or through the leader.
    pub(super) async fn accept_restore(
        &self,
        mut request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        if request.new_name_if_exists || TransactionSide::read(&request.as_of).is_some() {
            self.ensure_key(&mut request.request_key);
            let asked = self
                .forward_to_leader(
                    CHECK_TIMEOUT,
                    request.clone(),
                    |mut client, request| async move { client.submit_restore(request).await },
                )
                .await;
            if let Some(answer) = asked {
                // The leader's command carries the audit entry.
                if answer.is_ok() {
                    call::note_recorded();
                }
                return answer;
            }
        }
        submit_restore(self.core(), request).await
    }
}
