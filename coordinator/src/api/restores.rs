//! Restores that must first ask a worker: for free names, a transaction or a server's last commits. Only the
//! leader can ask workers.

use holdfast_proto::v1;
use holdfast_types::changes::TransactionSide;
use holdfast_types::{AsOf, Fault};

use super::coordinator::Coordinator;
use super::forwarding::CHECK_TIMEOUT;
use crate::access::call;
use crate::jobs::restore::{collect_for_restore, submit_restore};
use crate::last_commits::removal::collect_before_removal;
use crate::submit::catch_up;

/// Returns whether resolving a request may take a question to a worker.
pub(super) fn needs_worker(request: &v1::SubmitRestoreRequest) -> bool {
    request.new_name_if_exists
        || request.as_of.is_empty()
        || request.as_of.parse() == Ok(AsOf::Latest)
        || TransactionSide::read(&request.as_of).is_some()
}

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
        if needs_worker(&request) {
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

    /// Collects the last commits for work that is none of this cluster's jobs.
    pub(super) async fn answer_collection(
        &self,
        request: v1::CollectCommitsRequest,
    ) -> Result<v1::CollectCommitsResponse, Fault> {
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.collect_commits(request).await },
        );
        if let Some(answer) = forwarding.await {
            return answer;
        }
        catch_up(self.core()).await?;
        match request.removal {
            Some(removal) => Ok(v1::CollectCommitsResponse {
                schedules: collect_before_removal(self.core(), &removal).await?,
                ..v1::CollectCommitsResponse::default()
            }),
            None => collect_for_restore(self.core(), request.restore.unwrap_or_default()).await,
        }
    }
}
