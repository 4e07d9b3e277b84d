//! Finds the collection and the keys with which a source's changes are read.

use holdfast_client::{has_recovery_point, v1};
use holdfast_types::{Fault, Role};

use crate::backup_access::{first_and_others, keys, known_collections, without_secrets};
use crate::context::Context;
use crate::lookup::find;

/// A source's changes.
pub(super) struct SourceChanges {
    /// The part of each request that names the collection and its keys.
    pub(super) scope: v1::ChangeScope,
    /// The addresses of all the source's collections, for the field `from`.
    pub(super) collections: Vec<String>,
    /// The sources that an undo can write to. The first is this one.
    pub(super) targets: Vec<String>,
}

impl SourceChanges {
    /// Chooses the collection that the address names, or else one that is followed.
    pub(super) async fn find(cx: &Context, name: &str) -> Result<Self, Fault> {
        let (sources, schedules) =
            tokio::try_join!(cx.api.list_sources(), cx.api.list_schedules())?;
        let source = find(&sources.sources, name)?;
        let mut schedules = schedules.schedules;
        schedules.retain(|schedule| schedule.source == name);
        let known = known_collections(source, &schedules);
        let address = |stores: &Vec<String>| {
            stores
                .first()
                .map_or("", |store| without_secrets(store))
                .to_owned()
        };
        let writers = |stores: &Vec<String>| {
            schedules
                .iter()
                .filter(|schedule| stores.first() == Some(&schedule.into))
                .collect::<Vec<_>>()
        };
        let chosen = known.iter().max_by_key(|stores| {
            let is_followed = source
                .protection
                .iter()
                .flat_map(|part| &part.log)
                .any(|log| log.collection == address(stores));
            (
                address(stores) == cx.param("from"),
                is_followed,
                writers(stores)
                    .into_iter()
                    .any(|schedule| has_recovery_point(schedule) || schedule.revision_history),
            )
        });
        let stores =
            chosen.ok_or_else(|| Fault::not_found(format!("source {name} has no backup yet")))?;
        let with_keys = writers(stores)
            .into_iter()
            .find(|schedule| schedule.keys.is_some() && cx.may(Role::Admin, name));
        let (collection, more_collections) = first_and_others(stores);
        let others = sources.sources.iter().filter(|other| {
            other.name != name && other.kind == source.kind && cx.may(Role::Restorer, &other.name)
        });
        Ok(Self {
            scope: v1::ChangeScope {
                collection,
                more_collections,
                encryption: keys(cx, with_keys.map_or(0, |schedule| schedule.id)),
                continuation: cx.param("continuation").to_owned(),
                ..v1::ChangeScope::default()
            },
            collections: known.iter().map(address).collect(),
            targets: std::iter::once(source)
                .chain(others)
                .map(|target| target.name.clone())
                .collect(),
        })
    }
}
