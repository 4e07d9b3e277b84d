//! The placement of a layer's data in a collection with several stores.
//!
//! A member's data goes only to the store of its most specific tier that has one. Each such store
//! gets a description of the layer, written before any data, that identifies the part it holds.
//! Readers use it to find a part wherever it has been moved, even if all parts are now in one
//! store.

use bytes::Bytes;
use holdfast_format::Manifest;
use holdfast_types::{ClusterId, ErrorCode, Fault, JobId, LayerPath, Locality, Tier, fail_point};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::OnceCell;

use crate::claim::Claim;
use crate::layout;
use crate::signed_text::{sign, strip_digest};
use crate::store::{CollectionStore, damaged};

/// The first line of a description.
const HEAD: &str = "holdfast-part 1";

/// Identifies the part of a layer that a store holds.
#[derive(Debug, Clone, PartialEq, Eq)]
struct PlacementMark {
    cluster: ClusterId,
    job: JobId,
    path: String,
    tier: Tier,
}

impl PlacementMark {
    fn encode(&self) -> String {
        let text = format!(
            "{HEAD}\ncluster {}\njob {}\npath {}\ntier {}\n",
            self.cluster, self.job, self.path, self.tier
        );
        sign(&text)
    }

    /// Builds the error for a store that already has another layer's description.
    fn taken_error(&self, store: &CollectionStore) -> Fault {
        Fault::precondition(format!(
            "{} already holds the {} part of another layer in {}",
            store.store_uri(),
            self.tier,
            self.path
        ))
        .hint(
            "two collections cannot share a locality's store: give each collection its own path \
             in it",
        )
    }
}

/// The placements of the multi-store layers that have been read. All handles of a collection share
/// them.
#[derive(Debug, Default)]
pub(crate) struct Placements(Mutex<BTreeMap<LayerPath, Arc<Placement>>>);

/// One layer's parts.
#[derive(Debug)]
struct Placement {
    /// The expected descriptions, by store number from 1.
    expected: Vec<PlacementMark>,
    /// The number of each member's store.
    members: Vec<u16>,
    /// For each store number from 1, the index of the given store in which that part was found.
    found: OnceCell<Vec<usize>>,
}

impl Placements {
    /// Records the placement in a layer's manifest.
    pub(crate) fn note(&self, manifest: &Manifest) {
        if manifest.tiers.is_empty() {
            return;
        }
        let describe = |tier: &Tier| PlacementMark {
            cluster: manifest.cluster,
            job: manifest.job,
            path: manifest.path.to_string(),
            tier: tier.clone(),
        };
        let members = manifest.members.iter();
        let placement = Placement {
            expected: manifest.tiers.iter().map(describe).collect(),
            members: members
                .map(|member| manifest.store_of(&member.locality))
                .collect(),
            found: OnceCell::new(),
        };
        let mut noted = self.0.lock();
        noted
            .entry(manifest.path.clone())
            .or_insert_with(|| Arc::new(placement));
    }

    fn of(&self, path: &LayerPath) -> Option<Arc<Placement>> {
        let noted = self.0.lock();
        noted.get(path).map(Arc::clone)
    }
}

impl CollectionStore {
    /// Returns a handle that writes a locality's data to the store of its most specific tier that
    /// has one, or else to the default store.
    ///
    /// # Errors
    /// `Internal` if the collection was opened without the tiers of its stores.
    pub fn for_locality(&self, place: &Locality) -> Result<Self, Fault> {
        let tiers = self.location().tiers();
        if tiers.len() + 1 != self.stores() {
            return Err(Fault::internal(format!(
                "{} was opened read-only",
                self.uri()
            )));
        }
        let found = place
            .most_specific(tiers.iter())
            .filter(|_| !fail_point::is_active("misplaces-data"));
        self.numbered(found.map_or(0, |at| at + 1))
    }

    /// Returns a handle for the store that contains a member's data in a layer. The layer's
    /// manifest must have been read through this collection.
    ///
    /// # Errors
    /// `NotFound` if the member's part is in none of the stores that the collection was opened
    /// with.
    pub async fn of_member(&self, path: &LayerPath, member: u16) -> Result<Self, Fault> {
        let Some(placement) = self.placements().of(path) else {
            return Ok(self.default_store());
        };
        let number = placement.members.get(usize::from(member)).copied();
        self.of_store(path, number.unwrap_or(0)).await
    }

    /// Returns a handle for a store, by its number in the layer's manifest.
    pub(crate) async fn of_store(&self, path: &LayerPath, number: u16) -> Result<Self, Fault> {
        let Some(at) = usize::from(number).checked_sub(1) else {
            return Ok(self.default_store());
        };
        let Some(placement) = self.placements().of(path) else {
            return self.numbered(at + 1);
        };
        let find = || self.find_parts(path, &placement.expected);
        let found = placement.found.get_or_try_init(find).await?;
        let place = found.get(at).copied().ok_or_else(|| {
            Fault::corrupted(format!("layer {path} has no store number {number}"))
        })?;
        self.numbered(place)
    }

    /// Finds the store of each part of a layer. Tries the store number that it was written to
    /// first, and then all others.
    async fn find_parts(
        &self,
        path: &LayerPath,
        expected: &[PlacementMark],
    ) -> Result<Vec<usize>, Fault> {
        let mut found = Vec::new();
        for (number, description) in (1..).zip(expected) {
            let others = (0..self.stores()).filter(|place| *place != number);
            let here = (number < self.stores()).then_some(number);
            let mut place = None;
            for at in here.into_iter().chain(others) {
                if self.describes(path, number, description, at).await? {
                    place = Some(at);
                    break;
                }
            }
            found.push(place.ok_or_else(|| {
                Fault::not_found(format!(
                    "the {} part of layer {path} is not in any of the {} given stores",
                    description.tier,
                    self.stores()
                ))
                .hint(
                    "give the URIs of all the collection's stores, starting with the default store",
                )
            })?);
        }
        Ok(found)
    }

    /// Returns whether a store holds this part of a layer.
    async fn describes(
        &self,
        path: &LayerPath,
        number: usize,
        description: &PlacementMark,
        at: usize,
    ) -> Result<bool, Fault> {
        let key = layout::descriptor(path, number, &description.tier);
        let whole = |bytes: Bytes| {
            if strip_digest(&bytes).is_some() {
                Ok(bytes)
            } else {
                Err(damaged(&key, "its digest does not match"))
            }
        };
        match self.numbered(at)?.get_small(&key, whole).await {
            Ok(bytes) => Ok(bytes == description.encode().as_bytes()),
            // A description that is still damaged after retries does not match.
            Err(fault) if matches!(fault.code, ErrorCode::NotFound | ErrorCode::Corrupted) => {
                Ok(false)
            }
            Err(fault) => Err(fault),
        }
    }

    /// Writes the description of a layer's part to each store except the default one, which has the
    /// claim.
    pub(crate) async fn describe_places(
        &self,
        path: &LayerPath,
        claim: Claim,
    ) -> Result<(), Fault> {
        for (number, tier) in (1..).zip(self.location().tiers()) {
            let description = PlacementMark {
                cluster: claim.cluster,
                job: claim.job,
                path: path.to_string(),
                tier,
            };
            let store = self.numbered(number)?;
            let key = layout::descriptor(path, number, &description.tier);
            let body = vec![Bytes::from(description.encode())];
            match store.needing_conditions().put_once(&key, body).await {
                Ok(_) => {}
                Err(fault) if fault.code == ErrorCode::AlreadyExists => {
                    return Err(description.taken_error(&store));
                }
                Err(fault) => return Err(fault),
            }
        }
        Ok(())
    }

    /// Removes the descriptions of an uncommitted layer, if they belong to this claim. Returns
    /// their number and their size in bytes.
    pub(crate) async fn remove_descriptions(
        &self,
        path: &LayerPath,
        claim: Claim,
    ) -> Result<(u64, u64), Fault> {
        let mut objects = 0;
        let mut bytes = 0;
        for (number, tier) in (1..).zip(self.location().tiers()) {
            let description = PlacementMark {
                cluster: claim.cluster,
                job: claim.job,
                path: path.to_string(),
                tier,
            };
            if self.describes(path, number, &description, number).await? {
                let key = layout::descriptor(path, number, &description.tier);
                self.numbered(number)?.remove(&key).await?;
                objects += 1;
                bytes += description.encode().len() as u64;
            }
        }
        Ok((objects, bytes))
    }
}
