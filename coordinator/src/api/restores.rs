//! Restores whose tables may get new names. Only the leader can ask members which names are free.

use holdfast_proto::v1;
use holdfast_types::Fault;

use super::coordinator::Coordinator;
use super::forwarding::CHECK_TIMEOUT;
use crate::access::call;
use crate::submit;

impl Coordinator {
    /// Accepts a restore on this node or through the leader.
    pub(super) async fn accept_restore(
        &self,
        mut request: v1::SubmitRestoreRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        if request.new_name_if_exists {
            if request.request_key.is_empty() {
                // Add a request key, because the leader may create the job and its response may be
                // lost.
                let entropy = &self.core().env.entropy;
                let (a, b) = (entropy.next_u64(), entropy.next_u64());
                request.request_key = format!("auto-{a:016x}{b:016x}");
            }
            let asked = self
                .forward_to_leader(
                    CHECK_TIMEOUT,
                    request.clone(),
                    |mut client, request| async move { client.submit_restore(request).await },
                )
                .await;
            if let Some(answer) = asked {
                // The leader's command carries the audit entry.
                return answer.inspect(|_| call::note_recorded());
            }
        }
        submit::submit_restore(self.core(), request).await
    }
}
