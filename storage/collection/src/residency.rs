//! Reports which bytes of a layer are in which store.

use futures::TryStreamExt;
use holdfast_format::Layer;
use holdfast_types::{Fault, Locality, MemberName, Tier};
use std::collections::BTreeMap;

use crate::layout;
use crate::names::{DataName, PartName};
use crate::store::CollectionStore;

/// A number of objects and their size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Amount {
    /// The number of objects.
    pub objects: u64,
    /// Their stored size in bytes.
    pub bytes: u64,
}

impl Amount {
    pub(crate) fn add(&mut self, bytes: u64) {
        self.objects += 1;
        self.bytes += bytes;
    }
}

/// The objects of a layer or chain in one store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoreHoldings {
    /// Data objects and file lists.
    pub all: Amount,
    /// Data objects of each member, with the member's locality.
    pub members: BTreeMap<MemberName, (Locality, Amount)>,
    /// The tiers whose parts the store holds. Empty if it holds only the default part.
    pub tiers: Vec<Tier>,
}

/// The contents of each store, and any residency violations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResidencyReport {
    /// The contents of each store, in the order in which the stores were given.
    pub stores: Vec<StoreHoldings>,
    /// The objects that are misplaced or missing, up to [`ResidencyReport::LIMIT`].
    pub violations: Vec<String>,
    /// The total number of violations.
    pub violations_total: u64,
}

impl ResidencyReport {
    /// The maximum number of violations that are listed. All are counted.
    pub const LIMIT: usize = 10;

    pub(crate) fn violation(&mut self, what: impl FnOnce() -> String) {
        self.violations_total += 1;
        if self.violations.len() < Self::LIMIT {
            self.violations.push(what());
        }
    }
}

impl CollectionStore {
    /// Lists a layer's objects in each store, and adds them to a report. Every object that the
    /// layer names must be in the store of its member's locality and in no other, and no data of
    /// the layer may be anywhere else. If all parts were moved into one store, that store is
    /// correct for all of them.
    ///
    /// # Errors
    /// A store's error, or a part of the layer is in none of the stores.
    pub async fn check_residency(
        &self,
        layer: &Layer,
        report: &mut ResidencyReport,
    ) -> Result<(), Fault> {
        let manifest = &layer.manifest;
        self.placements().note(manifest);
        report
            .stores
            .resize_with(self.stores(), StoreHoldings::default);
        // The current index of each of the layer's stores, by its number in the manifest.
        let mut places = Vec::new();
        for number in 0..=manifest.tiers.len() {
            let number = u16::try_from(number).unwrap_or(u16::MAX);
            places.push(self.of_store(&manifest.path, number).await?.number());
        }
        for (tier, place) in manifest.tiers.iter().zip(places.iter().skip(1)) {
            if let Some(store) = report.stores.get_mut(*place)
                && *place != 0
                && !store.tiers.contains(tier)
            {
                store.tiers.push(tier.clone());
            }
        }
        let mut expected: BTreeMap<DataName, (usize, usize)> = BTreeMap::new();
        let mut entries = self.entries(layer);
        while let Some(batch) = entries.try_next().await? {
            for entry in batch {
                let at = usize::from(entry.member);
                let member = manifest.members.get(at);
                let number = member.map_or(0, |member| manifest.store_of(&member.locality));
                let place = places.get(usize::from(number)).copied().unwrap_or(0);
                if let Ok(name) = entry.object.name.parse() {
                    expected.insert(name, (place, at));
                }
            }
        }
        let parts: BTreeMap<PartName, usize> = manifest
            .parts
            .iter()
            .filter_map(|part| {
                let place = places.get(usize::from(part.store)).copied();
                Some((part.name.parse().ok()?, place?))
            })
            .collect();
        let mut found: BTreeMap<DataName, u64> = BTreeMap::new();
        for place in 0..self.stores() {
            let store = self.numbered(place)?;
            let directory = layout::data(&manifest.path);
            for (name, bytes) in store.list_objects::<DataName>(&directory).await? {
                self.found_data(layer, name, bytes, place, &expected, report);
                if expected.get(&name).is_some_and(|(at, _)| *at == place) {
                    found.insert(name, bytes);
                }
            }
            let directory = layout::parts(&manifest.path);
            for (name, bytes) in store.list_objects::<PartName>(&directory).await? {
                if let Some(store) = report.stores.get_mut(place) {
                    store.all.add(bytes);
                }
                if parts.get(&name).is_none_or(|at| *at != place) {
                    report.violation(|| {
                        format!(
                            "the file list {}/parts/{name} is in the wrong store, {}",
                            manifest.path,
                            store.store_uri()
                        )
                    });
                }
            }
        }
        for (name, _) in expected
            .iter()
            .filter(|(name, _)| !found.contains_key(name))
        {
            report.violation(|| {
                format!("{}/data/{name} is not in its expected store", manifest.path)
            });
        }
        Ok(())
    }

    fn found_data(
        &self,
        layer: &Layer,
        name: DataName,
        bytes: u64,
        place: usize,
        expected: &BTreeMap<DataName, (usize, usize)>,
        report: &mut ResidencyReport,
    ) {
        let manifest = &layer.manifest;
        let Some(store) = report.stores.get_mut(place) else {
            return;
        };
        store.all.add(bytes);
        let known = expected
            .get(&name)
            .or_else(|| expected.get(&name.indexed_file()));
        if let Some(member) = known.and_then(|(_, at)| manifest.members.get(*at)) {
            let (_, amount) = store
                .members
                .entry(member.name.clone())
                .or_insert_with(|| (member.locality.clone(), Amount::default()));
            amount.add(bytes);
        }
        match known {
            Some((at, _)) if *at == place => {}
            // With only one store, an object cannot be in the wrong one.
            None if manifest.tiers.is_empty() => {}
            _ => {
                let uri = self
                    .numbered(place)
                    .map(|store| store.store_uri().to_string());
                report.violation(|| {
                    let why = match known {
                        Some(_) => "belongs to a member that uses another store",
                        None => "is not listed in the layer, so its member is unknown",
                    };
                    format!(
                        "{}/data/{name} is in {}, but the object {why}",
                        manifest.path,
                        uri.unwrap_or_default()
                    )
                });
            }
        }
    }
}
