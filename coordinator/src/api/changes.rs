//! Calls about the changes in a collection. They go through the leader, because only it has the
//! workers' streams.

use holdfast_proto::v1;
use holdfast_types::Fault;

use super::coordinator::Coordinator;
use super::forwarding::CHECK_TIMEOUT;
use crate::access::call;
use crate::changes::{self, Continuation};
use crate::jobs::undo::{plan_undo, submit_undo};
use crate::last_commits::{wait_for_changes, with_last_changes};

impl Coordinator {
    pub(super) async fn answer_changes(
        &self,
        request: v1::ListChangesRequest,
    ) -> Result<v1::ListChangesResponse, Fault> {
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.list_changes(request).await },
        );
        if let Some(answer) = forwarding.await {
            return answer;
        }
        let pending = |continuation| {
            Ok(v1::ListChangesResponse {
                continuation,
                ..Default::default()
            })
        };
        // Each list has its own continuation, or the second would get the workers' answers to the first.
        let list = || async {
            let own = Continuation::of(self.core(), request.scope.as_ref())?;
            let listing = changes::list_changes(self.core(), request.clone(), own);
            own.limit(listing, pending).await
        };
        let first = list().await?;
        // An accident may be only seconds old.
        let is_open = request
            .scope
            .as_ref()
            .is_some_and(|scope| scope.until.is_empty());
        let is_empty = first.transactions.is_empty() && first.continuation.is_empty();
        if is_open && is_empty && wait_for_changes(self.core(), request.scope.as_ref()).await {
            return list().await;
        }
        Ok(first)
    }

    pub(super) async fn answer_row(
        &self,
        request: v1::ShowRowRequest,
    ) -> Result<v1::ShowRowResponse, Fault> {
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.show_row(request).await },
        );
        if let Some(answer) = forwarding.await {
            return answer;
        }
        let own = Continuation::of(self.core(), request.scope.as_ref())?;
        let pending = |continuation| {
            Ok(v1::ShowRowResponse {
                continuation,
                ..Default::default()
            })
        };
        let showing = async {
            wait_for_changes(self.core(), request.scope.as_ref()).await;
            changes::show_row(self.core(), request, own).await
        };
        own.limit(showing, pending).await
    }

    pub(super) async fn answer_plan(
        &self,
        request: v1::UndoRequest,
    ) -> Result<v1::UndoPlan, Fault> {
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.plan_undo(request).await },
        );
        if let Some(answer) = forwarding.await {
            return answer;
        }
        let pending = |continuation| {
            Ok(v1::UndoPlan {
                continuation,
                ..Default::default()
            })
        };
        let plan =
            |own: Continuation| own.limit(plan_undo(self.core(), request.clone(), own), pending);
        // A former server may have had a transaction with the same number.
        let is_blocked = |plan: &v1::UndoPlan| !plan.blockers.is_empty();
        with_last_changes(self.core(), request.scope.as_ref(), plan, is_blocked).await
    }

    pub(super) async fn accept_undo(
        &self,
        mut request: v1::UndoRequest,
    ) -> Result<v1::SubmitJobResponse, Fault> {
        self.ensure_key(&mut request.request_key);
        let forwarding = self.forward_to_leader(
            CHECK_TIMEOUT,
            request.clone(),
            |mut client, request| async move { client.submit_undo(request).await },
        );
        if let Some(answer) = forwarding.await {
            // The leader's command carries the audit entry.
            if answer.is_ok() {
                call::note_recorded();
            }
            return answer;
        }
        let submit = |own| Box::pin(submit_undo(self.core(), request.clone(), own));
        with_last_changes(self.core(), request.scope.as_ref(), submit, |_| false).await
    }
}
