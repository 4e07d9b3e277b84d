//! The list of schedules.

use holdfast_proto::v1;
use holdfast_types::Fault;

use super::coordinator::Coordinator;
use super::forwarding::ANSWER_TIMEOUT;
use crate::schedule;

impl Coordinator {
    pub(super) async fn answer_schedules(&self) -> Result<v1::ListSchedulesResponse, Fault> {
        // Only the leader knows how current the copies are.
        if self.core().replica.read(|ledger| {
            ledger
                .schedules()
                .any(|schedule| schedule.template.copy.is_some())
        }) {
            let request = v1::ListSchedulesRequest::default();
            let forwarding =
                self.forward_to_leader(ANSWER_TIMEOUT, request, |mut client, request| async move {
                    client.list_schedules(request).await
                });
            if let Some(answer) = forwarding.await {
                return answer;
            }
        }
        schedule::list(self.core()).await
    }
}
