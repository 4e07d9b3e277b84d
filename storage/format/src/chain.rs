//! A chain: a full and its incrementals, and the rules that relate them.

mod append;
mod as_of;
mod compaction;
mod database_run;
#[cfg(test)]
pub(crate) mod fixtures;
mod layer_paths;
mod log;
mod point;
mod presence;
mod restore;

use holdfast_types::{ByteCount, Digest, Fault, Hlc, LayerPath, MemberName, Position};

use crate::manifest::Manifest;

pub use append::AppendRequest;
pub use as_of::RestorePoint;
pub use compaction::Compaction;
pub use database_run::DatabaseRun;
pub use point::{ChosenPoint, PointRequest, describe_log_end, describe_unreachable_log};
pub use restore::{MemberPlan, RestorePlan, RestoreRelation};

/// A layer's manifest, with the digest and length of the manifest object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Layer {
    pub manifest: Manifest,
    /// Digest of the manifest object as stored.
    pub digest: Digest,
    /// Length of the manifest object as stored.
    pub length: ByteCount,
}

/// A layer and the paths that lead to it from the full.
#[derive(Debug, Clone)]
struct ChainLink {
    layer: Layer,
    /// The path with the most layers: the original backups.
    finest: PathStep,
    /// The path with the fewest layers, which a restore uses.
    shortest: PathStep,
}

/// The last step of a path from the full to a layer.
#[derive(Debug, Clone, Copy)]
struct PathStep {
    /// The index of the previous layer in `links`; `None` for the full.
    before: Option<usize>,
    /// The number of layers on the path, including the last.
    layers: usize,
}

/// All layers found under one full. Every layer starts where its parent ended. Layers that do not
/// are set aside as broken, so that the rest stays restorable.
///
/// If two jobs ran concurrently, two incrementals may share a parent. The chain then has several
/// lines, and the main line is the one with the latest end. A compacted layer stands for several
/// others, so several paths may lead to the same end. The main line consists of the original
/// layers.
#[derive(Debug, Clone)]
pub struct Chain {
    /// Sorted by end, then by start; the full is the first.
    links: Vec<ChainLink>,
    /// The main line, oldest first. Never empty.
    line: Vec<usize>,
    broken: Vec<(LayerPath, Fault)>,
}

impl Chain {
    /// Orders the layers of one full into a chain.
    ///
    /// # Errors
    /// `NotFound` if there is no full among them, `Corrupted` if there is more than one.
    pub fn assemble(layers: Vec<Layer>) -> Result<Self, Fault> {
        Self::assemble_with(layers, Vec::new())
    }

    /// Like [`Chain::assemble`], but also takes layers with unusable manifests. Only they and the
    /// layers that depend on them are broken.
    ///
    /// # Errors
    /// As [`Chain::assemble`].
    pub fn assemble_with(
        layers: Vec<Layer>,
        damaged: Vec<(LayerPath, Fault)>,
    ) -> Result<Self, Fault> {
        let (fulls, mut rest): (Vec<Layer>, Vec<Layer>) = layers
            .into_iter()
            .partition(|layer| layer.manifest.path.incremental.is_none());
        let mut fulls = fulls.into_iter();
        let full = match (fulls.next(), fulls.next()) {
            (Some(full), None) => full,
            (None, _) => {
                return Err(Fault::not_found("the chain has no full backup"));
            }
            (Some(one), Some(other)) => {
                return Err(Fault::corrupted(format!(
                    "layers {} and {} both claim to be the chain's full backup",
                    one.manifest.path, other.manifest.path
                )));
            }
        };
        if !full.manifest.is_full() {
            return Err(Fault::corrupted(format!(
                "layer {} is stored as a full backup, but has a parent",
                full.manifest.path
            )));
        }
        rest.sort_by_key(|layer| (layer.manifest.end, layer.manifest.start()));
        let mut chain = Self {
            links: vec![ChainLink::first(full)],
            line: Vec::new(),
            broken: damaged,
        };
        // A parent ends before its child, so one pass in order of end places every parent first.
        for layer in rest {
            let parent = chain.find_parent(&layer.manifest);
            match chain.ways_to(&layer.manifest, parent) {
                Ok((finest, shortest)) => chain.links.push(ChainLink {
                    layer,
                    finest,
                    shortest,
                }),
                Err(fault) => chain.broken.push((layer.manifest.path, fault)),
            }
        }
        let newest = chain.links.last().map(|link| link.layer.manifest.end);
        let newest = newest.and_then(|end| chain.finest_at(end));
        chain.line = chain.way(newest.unwrap_or(0), |link| link.finest);
        Ok(chain)
    }

    /// Returns the layers of the main line, oldest first.
    pub fn layers(&self) -> impl DoubleEndedIterator<Item = &Layer> + '_ {
        self.line
            .iter()
            .filter_map(|at| self.links.get(*at).map(|link| &link.layer))
    }

    /// Returns every usable layer, including side lines, sorted by end.
    pub fn all_layers(&self) -> impl DoubleEndedIterator<Item = &Layer> + '_ {
        self.links.iter().map(|link| &link.layer)
    }

    /// Returns the layers that do not fit the chain, each with its error.
    #[must_use]
    pub fn broken(&self) -> &[(LayerPath, Fault)] {
        &self.broken
    }

    /// Returns the newest layer of the main line, which the next incremental continues.
    #[must_use]
    pub fn last(&self) -> Option<&Layer> {
        self.layers().next_back()
    }

    /// Checks that the chain is contiguous (invariant C4): every layer starts where its parent
    /// ended.
    ///
    /// # Errors
    /// The first violation.
    pub fn check_contiguous(&self) -> Result<(), Fault> {
        match self.broken.first() {
            None => Ok(()),
            Some((_, fault)) => Err(fault.clone()),
        }
    }

    /// Returns the fewest layers that restore one of the chain's, oldest first.
    #[must_use]
    pub fn layers_to(&self, path: &LayerPath) -> Option<Vec<&Layer>> {
        let last = self
            .links
            .iter()
            .position(|link| link.layer.manifest.path == *path)?;
        let way = self.way(last, |link| link.shortest).into_iter();
        way.map(|at| Some(&self.links.get(at)?.layer)).collect()
    }

    fn find_parent(&self, child: &Manifest) -> Result<usize, Fault> {
        let broken = |why: String| {
            Fault::corrupted(format!(
                "the chain is broken at layer {}: {why}",
                child.path
            ))
            .hint("restore to a time before that layer, and take a new full backup")
        };
        let Some(claimed) = &child.parent else {
            return Err(broken(
                "it is stored as an incremental, but has no parent".into(),
            ));
        };
        let found = self
            .links
            .iter()
            .position(|link| link.layer.manifest.path == claimed.path);
        let Some((at, link)) = found.and_then(|at| Some((at, self.links.get(at)?))) else {
            return Err(broken(format!("its parent {} is missing", claimed.path)));
        };
        let parent = &link.layer.manifest;
        if link.layer.digest != claimed.manifest {
            return Err(broken(format!(
                "its parent {} is not the layer that it was based on",
                parent.path
            )));
        }
        if claimed.end != parent.end || child.end <= parent.end {
            return Err(broken(format!(
                "it covers {} to {}, but its parent ends at {}",
                show(claimed.end),
                show(child.end),
                show(parent.end)
            )));
        }
        if (child.cluster, &child.source, child.kind)
            != (parent.cluster, &parent.source, parent.kind)
        {
            return Err(broken(
                "its cluster or source differs from its parent's".into(),
            ));
        }
        if !members(child).eq(members(parent)) {
            return Err(broken("its members differ from its parent's".into()));
        }
        let fits = |(own, before): (&crate::ManifestMember, &crate::ManifestMember)| {
            own.window.after == Some(before.window.upto)
        };
        if !child.members.iter().zip(&parent.members).all(fits) {
            return Err(broken(
                "a member's changes do not start where the parent's end".into(),
            ));
        }
        Ok(at)
    }
}

fn no_layer() -> Fault {
    Fault::not_found("the chain has no layers")
}

fn members(manifest: &Manifest) -> impl Iterator<Item = &MemberName> + '_ {
    manifest.members.iter().map(|member| &member.name)
}

/// Formats a layer's time for errors: RFC 3339, plus the exact position if the logical counter is
/// not zero.
fn show(at: Hlc) -> String {
    if at.logical == 0 {
        at.wall.to_string()
    } else {
        format!("{} ({at})", at.wall)
    }
}

fn show_position(at: Position) -> String {
    match at {
        Position::Hlc(at) => show(at),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::fixtures::{at, full, incremental};
    use super::*;

    #[test]
    fn layers_are_ordered_whatever_order_they_come_in() {
        let base = full(10);
        let one = incremental(&base, 20);
        let two = incremental(&one, 30);
        let chain = Chain::assemble(vec![two.clone(), base.clone(), one.clone()]).expect("a chain");
        let ends: Vec<Hlc> = chain.layers().map(|layer| layer.manifest.end).collect();
        assert_eq!(ends, [at(10), at(20), at(30)]);
        chain.check_contiguous().expect("contiguous");
    }

    #[test]
    fn a_missing_layer_breaks_what_stands_on_it_and_nothing_else() {
        let base = full(10);
        let one = incremental(&base, 20);
        let two = incremental(&one, 30);
        let chain = Chain::assemble(vec![base.clone(), two.clone()]).expect("a chain");
        assert_eq!(chain.layers().count(), 1);
        let fault = chain.check_contiguous().expect_err("a gap");
        assert!(fault.message.contains("is missing"), "{fault}");
        assert_eq!(chain.broken().len(), 1);
    }

    #[test]
    fn a_replaced_parent_a_gap_and_a_stranger_are_noticed() {
        let base = full(10);
        type Damage = fn(&mut Layer);
        let cases: [(Damage, &str); 5] = [
            (
                |layer| {
                    if let Some(parent) = &mut layer.manifest.parent {
                        parent.manifest = Digest::of(b"another");
                    }
                },
                "is not the layer that it was based on",
            ),
            (
                |layer| {
                    if let Some(parent) = &mut layer.manifest.parent {
                        parent.end = at(11);
                    }
                },
                "its parent ends at",
            ),
            (
                |layer| layer.manifest.cluster.0[0] ^= 1,
                "cluster or source differs",
            ),
            (
                |layer| layer.manifest.members[0].window.after = Some(at(9).into()),
                "changes do not start",
            ),
            (|layer| layer.manifest.parent = None, "has no parent"),
        ];
        for (damage, expected) in cases {
            let mut layer = incremental(&base, 20);
            damage(&mut layer);
            let chain = Chain::assemble(vec![base.clone(), layer]).expect("a chain");
            let fault = chain.check_contiguous().expect_err(expected);
            assert!(fault.message.contains(expected), "{fault}");
        }
    }

    #[test]
    fn of_two_lines_the_longer_is_the_main_one() {
        let base = full(10);
        let short = incremental(&base, 20);
        let long = incremental(&base, 25);
        let chain = Chain::assemble(vec![base, short, long.clone()]).expect("a chain");
        assert_eq!(chain.last(), Some(&long));
        assert_eq!(chain.layers().count(), 2);
        assert_eq!(chain.all_layers().count(), 3);
    }
}
