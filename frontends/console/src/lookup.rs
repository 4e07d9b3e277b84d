//! Finds the source, job or schedule that a page's address names, or explains that there is none.

use holdfast_client::v1;
use holdfast_types::Fault;

use crate::context::Context;

/// Parses the id of a job or schedule in an address.
pub(crate) fn parse_id(kind: &str, text: &str) -> Result<u64, Fault> {
    text.parse().map_err(|_| {
        let message = format!("there is no such {kind}");
        Fault::not_found(message).hint(format!("the id of a {kind} is a number"))
    })
}

pub(crate) fn no_such_action() -> Fault {
    Fault::not_found("the console has no such action")
}

/// Finds a source that the caller sees.
pub(crate) fn find<'a>(sources: &'a [v1::Source], name: &str) -> Result<&'a v1::Source, Fault> {
    sources
        .iter()
        .find(|source| source.name == name)
        .ok_or_else(|| {
            let message = format!("there is no source {}", name.escape_debug());
            Fault::not_found(message).hint("the overview lists the sources that you see")
        })
}

/// Returns a schedule with its partner. The full schedule, which has their settings, comes last.
pub(crate) async fn fetch_pair(
    cx: &Context,
    id: &str,
) -> Result<(Vec<v1::Schedule>, v1::Schedule), Fault> {
    let id = parse_id("schedule", id)?;
    let mut pair = cx.api.list_schedules().await?.schedules;
    pair.retain(|schedule| schedule.id == id || (schedule.partner == id && id != 0));
    let full = pair.last().cloned().ok_or_else(|| {
        Fault::not_found(format!("there is no schedule {id}"))
            .hint("it was dropped, or your roles do not cover its source")
    })?;
    Ok((pair, full))
}
