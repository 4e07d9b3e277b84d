//! Checks that all objects of a layer exist, before or after it is committed.

use futures::TryStreamExt;
use holdfast_format::{Layer, Manifest, ManifestEntry};
use holdfast_types::{ByteCount, Digest, Fault};

use crate::layout;
use crate::names::DataName;
use crate::store::{CollectionStore, damaged};
use crate::verify::{Damage, VerifyReport};

/// The data objects found below a layer's directory, with their lengths. Uses 32 bytes of memory
/// per object.
#[derive(Debug)]
pub struct Presence<'a> {
    manifest: &'a Manifest,
    /// One list per store, because an object in the wrong store counts as missing.
    stores: Vec<Vec<(DataName, u64)>>,
}

impl Presence<'_> {
    /// Checks that the object of each file list entry was found and has the right length.
    pub fn check(&self, entries: &[ManifestEntry], report: &mut VerifyReport) {
        let directory = layout::data(&self.manifest.path);
        for entry in entries {
            let object = &entry.object;
            let at = directory.clone().join(object.name.as_str());
            let member = self.manifest.members.get(usize::from(entry.member));
            let store = member.map_or(0, |member| self.manifest.store_of(&member.locality));
            let found = self
                .stores
                .get(usize::from(store))
                .map_or(&[][..], Vec::as_slice);
            let size = object.name.parse::<DataName>().ok().and_then(|name| {
                let place = found.binary_search_by(|(other, _)| other.cmp(&name));
                place.ok().and_then(|place| found.get(place))
            });
            let fault = match size {
                Some((_, size)) if *size == object.length.0 => None,
                Some((_, size)) => Some(damaged(
                    &at,
                    &format!("it has {size} bytes and should have {}", object.length.0),
                )),
                None => Some(Fault::not_found(format!("object {at} is missing"))),
            };
            report.objects += 1;
            match fault {
                None => report.rows += object.rows.0,
                Some(fault) => report.add(Damage {
                    object: at.to_string(),
                    fault,
                }),
            }
        }
    }
}

impl CollectionStore {
    /// Lists the data objects below a layer's directory in all its stores. This takes one request
    /// per thousand objects instead of one per object, and reads no data.
    ///
    /// # Errors
    /// The store's error.
    pub async fn presence<'a>(&self, manifest: &'a Manifest) -> Result<Presence<'a>, Fault> {
        let directory = layout::data(&manifest.path);
        self.placements().note(manifest);
        let mut stores: Vec<Vec<(DataName, u64)>> = Vec::new();
        for number in 0..=manifest.tiers.len() {
            let number = u16::try_from(number).unwrap_or(u16::MAX);
            let store = self.of_store(&manifest.path, number).await?;
            let mut found = store.list_objects::<DataName>(&directory).await?;
            found.sort_unstable();
            stores.push(found);
        }
        Ok(Presence { manifest, stores })
    }

    /// Checks that all data objects in a layer's parts exist. The parts must be written, but the
    /// manifest need not be.
    ///
    /// # Errors
    /// The store's error.
    pub async fn check_presence(&self, manifest: &Manifest) -> Result<VerifyReport, Fault> {
        let presence = self.presence(manifest).await?;
        let layer = Layer {
            manifest: manifest.clone(),
            digest: Digest::default(),
            length: ByteCount(0),
        };
        let mut report = VerifyReport::default();
        let mut entries = self.entries(&layer);
        while let Some(batch) = entries.try_next().await? {
            presence.check(&batch, &mut report);
        }
        Ok(report)
    }
}
