//! Lists the objects in a member's part of a layer.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_types::{Fault, LayerPath, MemberName, ObjectKind, ObjectRef, RelationId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::sync::OnceCell;

use super::read_ahead::Series;
use crate::bounds::CACHED_ENTRIES;
use crate::task::layers::JobLayers;

/// The number of catalogs of one layer that are read at once.
const DATABASES_AT_ONCE: usize = 8;

/// A member's objects in a layer, grouped by relation and sorted by range.
#[derive(Debug, Default)]
struct MemberObjects {
    by_relation: BTreeMap<RelationId, Vec<ObjectRef>>,
    /// Each object's relation and index, keyed by name.
    by_name: BTreeMap<String, (RelationId, usize)>,
}

#[derive(Debug, Clone)]
enum Listing {
    Whole(Arc<MemberObjects>),
    /// The listing is too long to cache, so each lookup rereads the file list.
    Long,
}

/// The state behind [`Listings`].
#[derive(Debug, Default)]
struct CachedListings {
    listings: BTreeMap<(usize, u16), Arc<OnceCell<Listing>>>,
    catalogs: BTreeMap<(usize, u16), Vec<Bytes>>,
    /// The first and last keys of row-version objects, keyed by layer and name.
    keys: BTreeMap<(usize, String), Option<(Bytes, Bytes)>>,
}

/// A cache of the file lists and catalogs of a job's layers.
#[derive(Debug, Default)]
pub(in crate::task) struct Listings(Mutex<CachedListings>);

/// A member in one of the job's layers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LayerMember {
    pub(crate) layer: usize,
    pub(crate) member: u16,
}

impl MemberObjects {
    fn find(&self, name: &str) -> Result<ObjectRef, Fault> {
        let at = self.by_name.get(name);
        let found = at.and_then(|(relation, at)| self.by_relation.get(relation)?.get(*at));
        found.cloned().ok_or_else(|| not_listed(name))
    }
}

fn not_listed(name: &str) -> Fault {
    Fault::corrupted(format!(
        "a catalog refers to object {name}, which its layer does not list"
    ))
}

impl JobLayers {
    /// Finds a member in a layer.
    pub(crate) fn layer_member(
        &self,
        layer: usize,
        name: &MemberName,
    ) -> Result<LayerMember, Fault> {
        let found = self.layers.get(layer);
        let members = found.map(|layer| layer.manifest.members.as_slice());
        let mut numbered = (0u16..).zip(members.unwrap_or_default());
        let member = numbered.find(|(_, member)| member.name == *name);
        match member {
            Some((member, _)) => Ok(LayerMember { layer, member }),
            None => Err(Fault::not_found(format!(
                "layer {layer} of the backup has no member \"{name}\""
            ))),
        }
    }

    /// Returns the objects that match a predicate, sorted by range. Returns `None` if there are
    /// more than `most`.
    async fn pick(
        &self,
        layer_member: LayerMember,
        wanted: impl Fn(RelationId, &ObjectRef) -> bool,
        most: usize,
    ) -> Result<Option<MemberObjects>, Fault> {
        let Some(layer) = self.layers.get(layer_member.layer) else {
            return Ok(Some(MemberObjects::default()));
        };
        let mut found: BTreeMap<RelationId, Vec<(Bytes, ObjectRef)>> = BTreeMap::new();
        let mut count = 0usize;
        let mut stream = self.store.entries(layer);
        while let Some(batch) = stream.next().await {
            for entry in batch? {
                if entry.member == layer_member.member && wanted(entry.relation, &entry.object) {
                    let objects = found.entry(entry.relation).or_default();
                    objects.push((entry.range.start, entry.object));
                    count += 1;
                }
            }
            if count > most {
                return Ok(None);
            }
        }
        let mut objects = MemberObjects::default();
        for (relation, mut entries) in found {
            // The sort is stable, so objects of one range keep their write order.
            entries.sort_by(|left, right| left.0.cmp(&right.0));
            for (at, (_, object)) in entries.iter().enumerate() {
                objects.by_name.insert(object.name.clone(), (relation, at));
            }
            let entries = entries.into_iter().map(|(_, object)| object).collect();
            objects.by_relation.insert(relation, entries);
        }
        Ok(Some(objects))
    }

    async fn listing(&self, layer_member: LayerMember) -> Result<Listing, Fault> {
        let key = (layer_member.layer, layer_member.member);
        let cell = Arc::clone(self.listings.0.lock().listings.entry(key).or_default());
        let listing = cell.get_or_try_init(|| async {
            let picked = self.pick(layer_member, |_, _| true, CACHED_ENTRIES).await?;
            Ok(picked.map_or(Listing::Long, |all| Listing::Whole(Arc::new(all))))
        });
        listing.await.cloned()
    }

    /// Returns the objects that a relation's spans wrote.
    pub(crate) async fn objects_of(
        &self,
        layer_member: LayerMember,
        relation: RelationId,
    ) -> Result<Vec<ObjectRef>, Fault> {
        let objects = match self.listing(layer_member).await? {
            Listing::Whole(all) => all.by_relation.get(&relation).cloned(),
            Listing::Long => {
                let wanted = |id, _: &ObjectRef| id == relation;
                let picked = self.pick(layer_member, wanted, usize::MAX).await?;
                picked.and_then(|mut picked| picked.by_relation.remove(&relation))
            }
        };
        Ok(objects.unwrap_or_default())
    }

    /// Returns the named objects, in the order of `names`.
    pub(crate) async fn find_objects(
        &self,
        layer_member: LayerMember,
        names: &[String],
    ) -> Result<Vec<ObjectRef>, Fault> {
        let all = match self.listing(layer_member).await? {
            Listing::Whole(all) => all,
            Listing::Long => {
                let wanted: BTreeSet<&String> = names.iter().collect();
                let wanted = |_, object: &ObjectRef| wanted.contains(&object.name);
                let picked = self.pick(layer_member, wanted, usize::MAX).await?;
                Arc::new(picked.unwrap_or_default())
            }
        };
        let objects: Vec<_> = names
            .iter()
            .map(|name| all.find(name))
            .collect::<Result<_, _>>()?;
        if let Some(first) = objects.first() {
            let (relation, _) = all.by_name[&first.name];
            Box::pin(self.read_ahead(layer_member, Series::Objects(relation, first.kind()))).await;
        }
        Ok(objects)
    }

    /// Returns the object with this name.
    pub(crate) async fn one_named(
        &self,
        layer_member: LayerMember,
        name: &str,
    ) -> Result<ObjectRef, Fault> {
        let found = self.find_objects(layer_member, &[name.to_owned()]).await?;
        found.into_iter().next().ok_or_else(|| not_listed(name))
    }

    /// Returns the first and last key of a row-version object, or `None` if it is empty.
    pub(crate) async fn keys_of(
        &self,
        layer_member: LayerMember,
        path: &LayerPath,
        object: &ObjectRef,
    ) -> Result<Option<(Bytes, Bytes)>, Fault> {
        let key = (layer_member.layer, object.name.clone());
        if let Some(known) = self.listings.0.lock().keys.get(&key) {
            return Ok(known.clone());
        }
        let store = self.store.of_member(path, layer_member.member).await?;
        let opened = store.open_span(path, object).await?;
        let keys = opened.index().keys().cloned();
        let mut cached = self.listings.0.lock();
        if cached.keys.len() < CACHED_ENTRIES {
            cached.keys.insert(key, keys.clone());
        }
        Ok(keys)
    }

    /// Returns the catalogs of a member's databases. Each is the last object that the database's
    /// settling span wrote.
    pub(crate) async fn catalogs(&self, layer_member: LayerMember) -> Result<Vec<Bytes>, Fault> {
        Box::pin(self.read_ahead(layer_member, Series::Catalogs)).await;
        self.read_catalogs(layer_member).await
    }

    pub(super) async fn read_catalogs(
        &self,
        layer_member: LayerMember,
    ) -> Result<Vec<Bytes>, Fault> {
        let key = (layer_member.layer, layer_member.member);
        if let Some(found) = self.listings.0.lock().catalogs.get(&key) {
            return Ok(found.clone());
        }
        let Some(layer) = self.layers.get(layer_member.layer) else {
            return Ok(Vec::new());
        };
        let member = layer.manifest.members.get(usize::from(layer_member.member));
        let relations = member.iter().flat_map(|member| &member.relations);
        let databases = relations.filter(|held| held.relation.name.is_database());
        let mut reads = Vec::new();
        // A database that is missing from the layer is recorded as dropped.
        for held in databases.filter(|held| held.relation.dropped_at.is_none()) {
            let name = &held.relation.name;
            let objects = self.objects_of(layer_member, held.relation.id).await?;
            let last = objects.last();
            let Some(object) = last.filter(|object| object.kind() == ObjectKind::Catalog) else {
                return Err(Fault::corrupted(format!(
                    "layer {} has no catalog for {name}",
                    layer.manifest.path
                )));
            };
            let path = &layer.manifest.path;
            let store = self.store.of_member(path, layer_member.member).await?;
            let object = object.clone();
            reads.push(async move { store.read_catalog(path, &object).await });
        }
        let catalogs: Vec<_> = stream::iter(reads)
            .buffered(DATABASES_AT_ONCE)
            .try_collect()
            .await?;
        let mut cached = self.listings.0.lock();
        cached.catalogs.insert(key, catalogs.clone());
        Ok(catalogs)
    }
}
