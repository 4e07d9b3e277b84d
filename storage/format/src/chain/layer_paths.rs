//! The paths from a chain's full to its layers. After a compaction there are several, and all give
//! the same rows.

use holdfast_types::{Fault, Hlc};
use std::cmp::Reverse;

use super::{Chain, ChainLink, Layer, PathStep};
use crate::manifest::{Manifest, ManifestMember};

impl ChainLink {
    /// Creates the link for the full.
    pub(super) fn first(layer: Layer) -> Self {
        let step = PathStep {
            before: None,
            layers: 1,
        };
        Self {
            layer,
            finest: step,
            shortest: step,
        }
    }
}

impl Chain {
    /// Returns the last steps of the finest and the shortest path to a layer. A step comes from its
    /// parent, or from a layer with the same end. Fails only if neither exists.
    pub(super) fn ways_to(
        &self,
        child: &Manifest,
        parent: Result<usize, Fault>,
    ) -> Result<(PathStep, PathStep), Fault> {
        let after = |at: usize, way: fn(&ChainLink) -> PathStep| {
            let before = self.links.get(at).map_or(0, |link| way(link).layers);
            PathStep {
                before: Some(at),
                layers: before.saturating_add(1),
            }
        };
        let steps = || {
            let others = self.links.iter().enumerate();
            let others = others.filter(|(_, link)| can_stand_on(child, &link.layer.manifest));
            // Try the parent first, so that it wins ties.
            parent.iter().copied().chain(others.map(|(at, _)| at))
        };
        let finest = steps().map(|at| after(at, |link| link.finest));
        let shortest = steps().map(|at| after(at, |link| link.shortest));
        match (
            finest.min_by_key(|step| Reverse(step.layers)),
            shortest.min_by_key(|step| step.layers),
        ) {
            (Some(finest), Some(shortest)) => Ok((finest, shortest)),
            _ => Err(parent.err().unwrap_or_else(super::no_layer)),
        }
    }

    /// Returns the indices of the layers on a path from the full.
    pub(super) fn way(&self, last: usize, way: fn(&ChainLink) -> PathStep) -> Vec<usize> {
        let mut line = Vec::new();
        let mut next = Some(last);
        while let Some(at) = next {
            line.push(at);
            // This terminates, because a layer's predecessor has a lower index.
            next = self.links.get(at).and_then(|link| way(link).before);
        }
        line.reverse();
        line
    }

    /// Returns the layer with this end that has the longest path. Ties go to the first, which has
    /// the earliest start.
    pub(super) fn finest_at(&self, end: Hlc) -> Option<usize> {
        let there = self.links.iter().enumerate();
        let there = there.filter(|(_, link)| link.layer.manifest.end == end);
        there
            .min_by_key(|(_, link)| Reverse(link.finest.layers))
            .map(|(at, _)| at)
    }

    /// Returns the shortest path that ends with the original layer of this end, and the one before it.
    pub(super) fn list_through_original(&self, end: Hlc) -> Option<Vec<&Layer>> {
        let last = self.finest_at(end)?;
        let mut way = self.way(self.links.get(last)?.finest.before?, |link| link.shortest);
        way.push(last);
        let layers = way.into_iter().map(|at| Some(&self.links.get(at)?.layer));
        layers.collect()
    }

    /// Returns the layer with the shortest path among those with this end and the same content.
    pub(super) fn nearest_at(&self, end: Hlc) -> Option<usize> {
        let finest = self.links.get(self.finest_at(end)?)?;
        let there = self.links.iter().enumerate();
        there
            .filter(|(_, link)| ends_alike(&link.layer.manifest, &finest.layer.manifest))
            .min_by_key(|(_, link)| link.shortest.layers)
            .map(|(at, _)| at)
            .or_else(|| self.finest_at(end))
    }

    /// Returns how many original layers a layer represents: more than one if it is the result of a
    /// compaction.
    #[must_use]
    pub fn stands_for(&self, layer: &Layer) -> usize {
        let ways = |alike: &ChainLink| alike.finest.layers;
        let mut links = self.links.iter();
        let own = links.find(|link| link.layer.digest == layer.digest);
        let Some(own) = own else { return 1 };
        let alike = self.links.iter();
        let alike = alike.filter(|link| ends_alike(&link.layer.manifest, &layer.manifest));
        let finest = alike.map(ways).max().unwrap_or_else(|| ways(own));
        let between = finest.saturating_sub(own.finest.layers);
        between.saturating_add(1)
    }
}

/// Returns whether two layers end with the same content, and so are interchangeable. A source's
/// content at a position does not depend on the layers that recorded it.
///
/// Log positions are specific to a server. If two servers end at the same LSN in the same
/// microsecond, the catalog files distinguish them, because they identify their server.
fn ends_alike(one: &Manifest, other: &Manifest) -> bool {
    let uptos = |manifest: &Manifest| -> Vec<_> {
        let members = manifest.members.iter();
        members.map(|member| member.window.upto).collect()
    };
    one.path == other.path
        || one.end == other.end
            && is_of_one(one, other)
            && one.target == other.target
            && uptos(one) == uptos(other)
}

/// Returns whether `child` can follow a layer other than its parent. That layer must end where
/// `child` starts, and have every relation that `child` does not hold from its beginning.
fn can_stand_on(child: &Manifest, other: &Manifest) -> bool {
    let Some(parent) = &child.parent else {
        return false;
    };
    let starts_there = |(own, before): (&ManifestMember, &ManifestMember)| {
        own.window.after == Some(before.window.upto) && has_all(own, before)
    };
    parent.end == other.end
        && parent.path != other.path
        && is_of_one(child, other)
        && child.members.iter().zip(&other.members).all(starts_there)
}

/// Returns whether both layers have the same source and members.
fn is_of_one(one: &Manifest, other: &Manifest) -> bool {
    (one.cluster, &one.source, one.kind) == (other.cluster, &other.source, other.kind)
        && super::members(one).eq(super::members(other))
}

/// Returns whether `before` has the relations that a layer continues. Ignores databases, which hold
/// no rows and which earlier releases did not list.
fn has_all(own: &ManifestMember, before: &ManifestMember) -> bool {
    let continued = own.relations.iter();
    let mut continued =
        continued.filter(|held| !held.introduced && !held.relation.name.is_database());
    // Both lists are sorted. If they were not, the worst result would be to reject the layer here.
    continued.all(|held| {
        let id = held.relation.id;
        (before.relations)
            .binary_search_by_key(&id, |other| other.relation.id)
            .is_ok()
    })
}
