//! Tells the user about holds that retain WAL although no schedule takes incrementals.

use holdfast_client::{ControlApi, v1};

use crate::context::Context;

/// Names the holds that a source keeps although it has no schedule. They would otherwise retain its
/// WAL unnoticed.
pub(crate) async fn note_unscheduled(context: &Context, api: &dyn ControlApi, source: &str) {
    // The command has succeeded, so an error here must not fail it.
    let status = api.cluster_status().await;
    let listed = api.list_schedules().await;
    let (Ok(status), Ok(listed)) = (status, listed) else {
        return;
    };
    if listed
        .schedules
        .iter()
        .any(|schedule| schedule.source == source)
    {
        return;
    }
    let is_kept =
        |hold: &&v1::Hold| hold.source == source && !hold.chain.is_empty() && !hold.is_releasing();
    let kept: Vec<_> = status.holds.iter().filter(is_kept).collect();
    // An older chain keeps its hold only for its last incremental.
    let is_ending = |hold: &v1::Hold| {
        kept.iter()
            .any(|other| other.collection == hold.collection && other.chain > hold.chain)
    };
    for hold in kept.iter().filter(|hold| !is_ending(hold)) {
        context.output.note(format!(
            "no schedule takes incrementals of the chain {}, but source {source} keeps its log \
             (WAL) for them, which fills the server's disk; to end the chain: holdfast hold \
             remove {}",
            hold.chain, hold.id
        ));
    }
}
