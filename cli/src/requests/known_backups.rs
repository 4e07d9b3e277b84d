//! Finds a collection through the cluster, for commands that do not name one.

use holdfast_client::{ControlApi, has_recovery_point, v1};
use holdfast_types::{AsOf, ErrorCode, Fault, TableName, Target, Timestamp};

use crate::args::{CollectionArg, is_directory_of_backups};
use crate::collection_uri::typed_collection;
use crate::context::Context;
use crate::typed_line;

/// A collection that contains backups of the requested target.
#[derive(Debug, PartialEq, Eq)]
struct BackupLocation {
    /// Its stores, the default one first.
    stores: Vec<String>,
    /// A human-readable description of what writes to the collection.
    writer: String,
}

/// Finds the collection in which the cluster has backups of a target, and prints its name.
/// Collections of schedules take precedence. `option` is the flag with which the command accepts a
/// collection.
///
/// # Errors
/// `NotFound` if there is none. `InvalidArgument` if there are several, with a command for each.
pub(crate) async fn find_collection(
    context: &Context,
    api: &dyn ControlApi,
    target: &v1::Target,
    as_of: Option<AsOf>,
    option: Option<&str>,
) -> Result<Vec<String>, Fault> {
    let schedules = api.list_schedules().await?;
    let sources = api.list_sources().await?;
    let mut known = list_locations(schedules, sources, target);
    let at = as_of.and_then(|as_of| as_of.instant(context.env.clock.now()).ok());
    if let (Some(at), [_, _, ..]) = (at, known.as_slice()) {
        let mut covering = Vec::new();
        for one in &known {
            covering.push(covers_instant(api, one, at.wall).await);
        }
        if covering.contains(&true) {
            let mut covering = covering.into_iter();
            known.retain(|_| covering.next().unwrap_or_default());
        }
    }
    choose_only(context, known, option)
}

fn choose_only(
    context: &Context,
    mut known: Vec<BackupLocation>,
    option: Option<&str>,
) -> Result<Vec<String>, Fault> {
    if known.len() > 1 {
        let commands = known.iter().map(|location| {
            let place = describe_location(location);
            let words = option.into_iter().chain([place.as_str()]);
            typed_line::again(&words.collect::<Vec<_>>())
        });
        let commands: Vec<String> = commands.collect();
        let names: Vec<String> = known.iter().map(describe_location).collect();
        return Err(Fault::invalid(format!(
            "several collections have backups of that name: {}",
            names.join(", ")
        ))
        .hint(format!("choose one:\n  {}", commands.join("\n  "))));
    }
    let Some(only) = known.pop() else {
        return Err(
            Fault::not_found("the cluster knows no collection with backups of that name")
                .hint("give the name that the database has in the backups, or name the collection: FROM /backups/shop"),
        );
    };
    context.output.note(format!(
        "from {}, {}",
        describe_location(&only),
        only.writer
    ));
    Ok(only.stores)
}

/// Finds the collection of a source, or else of a database. Returns its stores, and whether the
/// name is a source's.
///
/// # Errors
/// As [`find_collection`].
pub(crate) async fn find_named(
    context: &Context,
    api: &dyn ControlApi,
    name: &str,
    option: Option<&str>,
) -> Result<(Vec<String>, bool), Fault> {
    let mut schedules = api.list_schedules().await?;
    let mut sources = api.list_sources().await?;
    let is_source = sources.sources.iter().any(|source| source.name == name);
    let mut target = v1::Target::default();
    if is_source {
        schedules
            .schedules
            .retain(|schedule| schedule.source == name);
        sources.sources.retain(|source| source.name == name);
    } else {
        target.databases.push(name.to_owned());
    }
    // Prefer the schedules whose backups record individual changes.
    let keeps_changes =
        |schedule: &v1::Schedule| has_recovery_point(schedule) || schedule.revision_history;
    if schedules.schedules.iter().any(keeps_changes) {
        schedules.schedules.retain(keeps_changes);
    }
    let known = list_locations(schedules, sources, &target);
    if known.is_empty() {
        let message = format!("the cluster has no backups of a source or database named {name}");
        return Err(
            Fault::not_found(message).hint("name the collection instead, such as /backups/shop")
        );
    }
    let stores = choose_only(context, known, option)?;
    Ok((stores, is_source))
}

/// Replaces a source's name by the stores of its collection. A directory of that name takes precedence
/// if it has backups, and any other collection stays as it is.
///
/// # Errors
/// `NotFound` if the source has no collection, and `InvalidArgument` if it has several.
pub(crate) async fn resolve_source_name(
    context: &Context,
    collection: Vec<CollectionArg>,
) -> Result<Vec<CollectionArg>, Fault> {
    let name = match collection.as_slice() {
        [only] => only.as_name().filter(|name| !is_directory_of_backups(name)),
        _ => None,
    };
    let Some(name) = name else {
        return Ok(collection);
    };
    let mut sources = list_sources_if_any(context).await?;
    sources.sources.retain(|source| source.name == name);
    if sources.sources.is_empty() {
        return Ok(collection);
    }
    let mut schedules = context.client()?.list_schedules().await?;
    schedules
        .schedules
        .retain(|schedule| schedule.source == name);
    let known = list_locations(schedules, sources, &v1::Target::default());
    let places: Vec<String> = known.iter().map(describe_location).collect();
    match places.as_slice() {
        [] => Err(Fault::not_found(format!("source {name} has no backups"))
            .hint("name a collection instead, such as /backups/shop")),
        [_] => {
            let stores = choose_only(context, known, None)?;
            Ok(stores.into_iter().map(CollectionArg::from).collect())
        }
        _ => Err(
            Fault::invalid(format!("source {name} has several collections"))
                .hint(format!("name one of them instead: {}", places.join(", "))),
        ),
    }
}

/// Lists the cluster's sources, for a command that also works without a cluster.
pub(crate) async fn list_sources_if_any(
    context: &Context,
) -> Result<v1::ListSourcesResponse, Fault> {
    if !context.may_have_cluster().await {
        return Ok(v1::ListSourcesResponse::default());
    }
    match context.client()?.list_sources().await {
        Err(fault) if fault.code == ErrorCode::Unavailable => {
            Ok(v1::ListSourcesResponse::default())
        }
        listed => listed,
    }
}

fn describe_location(known: &BackupLocation) -> String {
    let first = known.stores.first();
    first.map_or_else(String::new, |uri| typed_collection(uri))
}

fn add(known: &mut Vec<BackupLocation>, stores: Vec<String>, writer: String) {
    if known.iter().all(|location| location.stores != stores) {
        known.push(BackupLocation { stores, writer });
    }
}

/// Lists the collections of the schedules, or else those of the sources' newest backups. A schedule that has moved
/// counts from its first backup on, because the log goes to its former collection until then.
fn list_locations(
    mut schedules: v1::ListSchedulesResponse,
    sources: v1::ListSourcesResponse,
    target: &v1::Target,
) -> Vec<BackupLocation> {
    let is_followed_elsewhere = |schedule: &v1::Schedule| {
        let own = sources
            .sources
            .iter()
            .filter(|own| own.name == schedule.source);
        let mut parts = own.flat_map(|source| &source.protection);
        schedule.newest_backup.is_empty()
            && parts.any(|part| part.target == schedule.target && part.log.is_some())
    };
    schedules
        .schedules
        .retain(|schedule| !is_followed_elsewhere(schedule));
    let known = of_schedules(schedules, target);
    if known.is_empty() {
        return of_sources(sources, target);
    }
    known
}

fn of_schedules(listed: v1::ListSchedulesResponse, target: &v1::Target) -> Vec<BackupLocation> {
    let mut known = Vec::new();
    for schedule in listed.schedules {
        if covers(schedule.target.as_ref(), target) {
            let mut others: Vec<String> = schedule.locality_stores.into_values().collect();
            others.sort();
            others.insert(0, schedule.into);
            let writer = format!("the collection of schedule {}", schedule.label);
            add(&mut known, others, writer);
        }
    }
    known
}

fn of_sources(listed: v1::ListSourcesResponse, target: &v1::Target) -> Vec<BackupLocation> {
    let mut known = Vec::new();
    for source in listed.sources {
        for held in source.protection {
            if covers(held.target.as_ref(), target) {
                let writer = format!("where source {} was backed up", source.name);
                add(&mut known, vec![held.collection], writer);
            }
        }
    }
    known
}

/// Returns whether backups of `held` include everything that `requested` names. A name without a
/// database may be in any database.
fn covers(held: Option<&v1::Target>, requested: &v1::Target) -> bool {
    let parse = |name: &String| name.parse::<TableName>().ok();
    let held = match held {
        Some(held) if !held.databases.is_empty() => Target::Databases(held.databases.clone()),
        Some(held) if !held.tables.is_empty() => {
            Target::Tables(held.tables.iter().filter_map(parse).collect())
        }
        _ => Target::Source,
    };
    let databases = requested.databases.iter().map(TableName::of_database);
    let tables = requested.tables.iter();
    let tables = tables.filter(|name| name.matches('.').count() > 1);
    let mut requested = databases.chain(tables.filter_map(parse));
    requested.all(|name| held.covers(&name))
}

/// Returns whether a chain of the collection covers an instant. An unreadable collection covers
/// nothing.
async fn covers_instant(api: &dyn ControlApi, known: &BackupLocation, at: Timestamp) -> bool {
    let request = v1::ListBackupsRequest {
        collection: known.stores.first().cloned().unwrap_or_default(),
        ..v1::ListBackupsRequest::default()
    };
    let chains = api.list_backups(request).await.unwrap_or_default().chains;
    let time = |text: &str| {
        let read = text.parse::<AsOf>().ok();
        let read = read.and_then(|read| read.instant(at).ok());
        read.unwrap_or_default().wall
    };
    let mut chains = chains.iter();
    chains.any(|chain| time(&chain.start) <= at && at <= time(&chain.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(databases: &[&str], tables: &[&str]) -> v1::Target {
        v1::Target {
            databases: databases.iter().map(ToString::to_string).collect(),
            tables: tables.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn collections_are_known_by_what_is_backed_up_into_them() {
        let schedule = |label: &str, into: &str, held: v1::Target| v1::Schedule {
            label: label.into(),
            into: into.into(),
            target: Some(held),
            ..v1::Schedule::default()
        };
        let listed = || v1::ListSchedulesResponse {
            delayed: Vec::new(),
            schedules: vec![
                schedule("all", "file:///all", target(&[], &[])),
                schedule("all", "file:///all", target(&[], &[])),
                schedule("shop", "file:///shop", target(&["shop"], &[])),
                schedule("log", "file:///log", target(&[], &["shop.audit.*"])),
            ],
        };
        for (requested, places) in [
            (target(&[], &["bank.public.t"]), &["file:///all"][..]),
            (target(&["shop"], &[]), &["file:///all", "file:///shop"]),
            (
                target(&[], &["shop.public.t"]),
                &["file:///all", "file:///shop"],
            ),
            (
                target(&[], &["shop.audit.t"]),
                &["file:///all", "file:///shop", "file:///log"],
            ),
        ] {
            let known = of_schedules(listed(), &requested);
            let found: Vec<&str> = known
                .iter()
                .map(|location| location.stores[0].as_str())
                .collect();
            assert_eq!(found, places, "{requested:?}");
        }
    }
}
