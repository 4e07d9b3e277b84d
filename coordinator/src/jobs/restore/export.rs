//! Selects the state to export, in the same way as for a restore without a destination.

use holdfast_format::Manifest;
use holdfast_proto::v1;
use holdfast_types::{Fault, RestoreSpec, SourceRecord, Target, Timestamp};
use std::collections::BTreeSet;

use super::read_chain::find_chain;
use super::request::{RestoreRequest, read};
use super::resolve;
use crate::core::Core;
use crate::jobs::undo::resolve_side;
use crate::location::Collection;
use crate::submit::catch_up;
use crate::worker_requests::unconnected_member;

/// The databases that every server has. They are only exported by name.
const OWN_DATABASES: [&str; 2] = ["postgres", "template1"];

/// Resolves a request to one database of one member. Also returns the notes for the requester.
pub(crate) async fn export_spec(
    core: &Core,
    request: v1::OpenExportRequest,
) -> Result<(RestoreSpec, Vec<String>), Fault> {
    catch_up(core).await?;
    let mut request = v1::SubmitRestoreRequest {
        from: request.from,
        more_from: request.more_from,
        subdir: request.subdir,
        target: request.target,
        as_of: request.as_of,
        encryption: request.encryption,
        options: request.options,
        members: if request.member.is_empty() {
            Vec::new()
        } else {
            vec![request.member]
        },
        ..v1::SubmitRestoreRequest::default()
    };
    let side = Box::pin(resolve_side(core, &mut request)).await?;
    let from = Collection::to_restore(core, &request.from, &request.more_from)?;
    let mut parsed = read(request, from)?;
    let now = core.env.clock.now();
    parsed.is_export = true;
    if parsed.target == Target::Source {
        parsed.target = Target::Databases(vec![
            Box::pin(find_only_database(core, &parsed, now)).await?,
        ]);
    }
    let (mut spec, mut notes) = Box::pin(resolve(core, &parsed, now)).await?;
    spec.into_existing = false;
    notes.splice(..0, side);
    if !spec.kind.descriptor().has_definitions {
        let message = format!(
            "a backup of a source of kind {} cannot be exported or queried",
            spec.kind
        );
        return Err(Fault::unsupported(message).hint("restore it instead"));
    }
    choose_only(
        "database",
        match &spec.target {
            Target::Databases(names) => names.iter().cloned().collect(),
            Target::Tables(names) => names.iter().map(|table| table.database.clone()).collect(),
            Target::Source => BTreeSet::new(),
        },
    )?;
    choose_only(
        "member",
        spec.members
            .iter()
            .map(|member| member.from.to_string())
            .collect(),
    )?;
    Ok((spec, notes))
}

async fn find_only_database(
    core: &Core,
    parsed: &RestoreRequest,
    now: Timestamp,
) -> Result<String, Fault> {
    let found = find_chain(core, parsed, now).await?;
    let members = found
        .chain
        .last()
        .into_iter()
        .flat_map(|layer| &layer.manifest.members);
    let mut names: BTreeSet<_> = members
        .flat_map(|member| member.databases())
        .map(|relation| relation.name.database.clone())
        .collect();
    if names
        .iter()
        .any(|name| !OWN_DATABASES.contains(&name.as_str()))
    {
        names.retain(|name| !OWN_DATABASES.contains(&name.as_str()));
    }
    choose_only("database", names)
}

fn choose_only(what: &str, mut names: BTreeSet<String>) -> Result<String, Fault> {
    if names.len() > 1 {
        let message = format!(
            "an export is of one {what}, and the choice has several: {}",
            names.into_iter().collect::<Vec<_>>().join(", ")
        );
        return Err(Fault::invalid(message).hint(format!("name one {what}")));
    }
    names
        .pop_first()
        .ok_or_else(|| Fault::not_found(format!("the backup has no {what}")))
}

/// Returns a source that has the members of a layer, without addresses.
pub(super) fn unconnected_source(core: &Core, layer: &Manifest) -> SourceRecord {
    SourceRecord {
        name: layer.source.clone(),
        kind: layer.kind,
        registered_at: core.env.clock.now(),
        members: layer
            .members
            .iter()
            .map(|member| unconnected_member(core, &layer.source, &member.name))
            .collect(),
    }
}
