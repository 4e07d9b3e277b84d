//! The list of schedules.

use holdfast_proto::v1;
use holdfast_types::Fault;

use super::coordinator::Coordinator;
use super::forwarding::HEALTH_TIMEOUT;
use crate::schedule;

impl Coordinator {
    pub(super) async fn answer_schedules(&self) -> Result<v1::ListSchedulesResponse, Fault> {
        // Only the leader knows the unconfirmed losses, and how current the copies are.
        let request = v1::ListSchedulesRequest::default();
        let forwarding =
            self.forward_to_leader(HEALTH_TIMEOUT, request, |mut client, request| async move {
                client.list_schedules(request).await
            });
        if let Some(answer) = forwarding.await {
            return answer;
        }
        schedule::list(self.core()).await
    }
}
