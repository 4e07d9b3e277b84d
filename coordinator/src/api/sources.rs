//! Registers, updates and lists sources.

use holdfast_ledger::Action;
use holdfast_proto::v1;
use holdfast_types::{Fault, SourceName, SourceRecord};

use super::forwarding::HEALTH_TIMEOUT;
use super::{Coordinator, database_protection, protection};
use crate::submit;

impl Coordinator {
    pub(super) async fn answer_sources(&self) -> Result<v1::ListSourcesResponse, Fault> {
        // Only the leader knows the servers' clocks.
        let request = v1::ListSourcesRequest::default();
        let forwarding =
            self.forward_to_leader(HEALTH_TIMEOUT, request, |mut client, request| async move {
                client.list_sources(request).await
            });
        if let Some(answer) = forwarding.await {
            return answer;
        }
        self.freshen().await?;
        Ok(self.with_seen(|core, context| {
            core.replica.read(|ledger| {
                let mut list = protection::sources(ledger, &core.config.cluster_key, context);
                database_protection::add_to(&mut list, ledger, context);
                list
            })
        }))
    }

    pub(super) async fn change_source(
        &self,
        request: v1::RegisterSourceRequest,
        before: Option<&SourceRecord>,
        action: impl FnOnce(SourceRecord) -> Action,
    ) -> Result<v1::Source, Fault> {
        let key = &self.core().config.cluster_key;
        let now = self.core().env.clock.now();
        let source = submit::read_source(request, before, key, now)?;
        let name = source.name.clone();
        let view = submit::source_view(&source);
        self.core().replica.make(action(source)).await?;
        // Prefer the stored record if this node has applied it, because an update keeps the
        // registration time.
        Ok(self
            .core()
            .replica
            .read(|ledger| ledger.source(&name).map(submit::source_view))
            .unwrap_or(view))
    }

    pub(super) async fn replace_source(
        &self,
        request: v1::RegisterSourceRequest,
    ) -> Result<v1::Source, Fault> {
        // Members keep their passwords, which exist only in the state.
        submit::catch_up(self.core()).await?;
        let name: SourceName = request.name.parse()?;
        let before = self
            .core()
            .replica
            .read(|ledger| ledger.source(&name).cloned());
        let change = |source: SourceRecord| Action::UpdateSource {
            source,
            track_moves: true,
        };
        self.change_source(request, before.as_ref(), change).await
    }
}
