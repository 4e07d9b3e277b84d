//! Chooses the layers of a chain to merge, so that a restore reads fewer.

use holdfast_types::{Digest, Fault, Hlc, LayerPath, ParentLayer, Target, count_of};

use super::restore::first_layer;
use super::{Chain, Layer, MemberPlan, RestorePlan, RestorePoint, RestoreRelation};

/// Layers up to this size count as equally large, because opening them costs more than reading
/// them.
const SMALL: u64 = 16 << 20;

/// A planned merge of layers. The result continues `parent` and ends where the last of `layers`
/// ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compaction {
    /// The layer before the merged layers.
    pub parent: ParentLayer,
    /// The layers, oldest first, with the digest of each manifest.
    pub layers: Vec<(LayerPath, Digest)>,
    /// The target of the last layer.
    pub target: Target,
    /// The end of the last layer.
    pub end: Hlc,
}

impl Chain {
    /// Plans a compaction after which the chain's end needs only the full and one layer. It reads
    /// earlier compacted layers instead of their originals.
    ///
    /// # Errors
    /// `FailedPrecondition` if there is nothing to merge.
    pub fn compact_all(&self) -> Result<Compaction, Fault> {
        let way = self.shortest();
        let count = way.len().saturating_sub(1);
        self.merge(&way, count).ok_or_else(|| {
            Fault::precondition(format!(
                "there is nothing to compact: restoring the end of the chain reads {}",
                count_of(way.len(), "layer")
            ))
            .hint("compact the chain when more incrementals have been taken")
        })
    }

    /// Plans a compaction if a restore of the chain's end reads at least `min_layers` recent layers of
    /// similar size.
    ///
    /// Starting from the newest, it takes each layer that is not much larger than all newer ones
    /// together. A large merged layer is thus left alone until about as much new data exists, and a
    /// row is rewritten only each time the chain grows by some factor.
    #[must_use]
    pub fn compact_due(&self, min_layers: usize) -> Option<Compaction> {
        let way = self.shortest();
        let mut newer = 0u64;
        let mut count = 0usize;
        for layer in way.iter().skip(1).rev() {
            let size = layer.manifest.totals.stored.0;
            if size > newer.saturating_mul(2).max(SMALL) && count > 0 {
                break;
            }
            newer = newer.saturating_add(size);
            count = count.saturating_add(1);
        }
        let is_due = count >= min_layers.max(2);
        is_due.then(|| self.merge(&way, count)).flatten()
    }

    /// Returns the layers that a restore of the chain's end reads.
    fn shortest(&self) -> Vec<&Layer> {
        let point = self.resolve_as_of(None);
        point.map(|point| point.layers).unwrap_or_default()
    }

    /// Plans the merge of the last `count` layers of a path.
    fn merge(&self, way: &[&Layer], count: usize) -> Option<Compaction> {
        let first = way.len().checked_sub(count).filter(|_| count > 1)?;
        let parent = way.get(first.checked_sub(1)?)?;
        let last = way.last()?;
        let merged = way.get(first..)?.iter();
        Some(Compaction {
            parent: ParentLayer {
                path: parent.manifest.path.clone(),
                manifest: parent.digest,
                end: parent.manifest.end,
            },
            layers: merged
                .map(|layer| (layer.manifest.path.clone(), layer.digest))
                .collect(),
            target: last.manifest.target.clone(),
            end: last.manifest.end,
        })
    }
}

impl RestorePlan {
    /// Plans what a compaction reads from `layers` (oldest first): all relations that exist at the
    /// end of the last.
    ///
    /// # Errors
    /// `Corrupted` if a layer does not start where the previous one ended.
    pub fn of_merged(layers: &[Layer]) -> Result<Self, Fault> {
        let gap = layers.windows(2).find_map(|pair| {
            let [before, layer] = pair else { return None };
            let ended = &before.manifest;
            let next = &layer.manifest;
            let ends = ended
                .members
                .iter()
                .map(|member| (&member.name, Some(member.window.upto)));
            let starts = next
                .members
                .iter()
                .map(|member| (&member.name, member.window.after));
            (next.start() != Some(ended.end) || !ends.eq(starts)).then_some(next)
        });
        if let Some(layer) = gap {
            return Err(Fault::corrupted(format!(
                "layer {} does not start where the previous layer in the merge ends",
                layer.path
            )));
        }
        let last = layers.last().ok_or_else(super::no_layer)?;
        let point = RestorePoint {
            at: last.manifest.end.into(),
            layers: layers.iter().collect(),
        };
        let members = (0u16..).zip(&last.manifest.members);
        let members = members.map(|(index, member)| {
            let there = member.relations.iter().map(|held| &held.relation);
            let there = there.filter(|relation| relation.dropped_at.is_none());
            MemberPlan {
                name: member.name.clone(),
                index,
                position: member.window.upto,
                relations: there
                    .map(|relation| RestoreRelation {
                        first_layer: first_layer(&point, usize::from(index), relation),
                        relation: relation.clone(),
                    })
                    .collect(),
            }
        });
        Ok(Self {
            at: point.at,
            members: members.collect(),
            layers: layers
                .iter()
                .map(|layer| (layer.manifest.path.clone(), layer.digest))
                .collect(),
            databases: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{at, full, incremental, sealed, table, with_history};
    use super::*;
    use holdfast_types::ByteCount;
    use proptest::prelude::*;

    /// Returns the layer that a compaction would write.
    fn merged(compaction: &Compaction, chain: &Chain) -> Layer {
        let mut layers = chain.all_layers();
        let parent = layers.find(|layer| layer.digest == compaction.parent.manifest);
        let seconds = (compaction.end.wall.as_millis() - at(0).wall.as_millis()) / 1000;
        incremental(parent.expect("there"), seconds)
    }

    /// Ends at 10, 20, …, 50; history from 20 to 30.
    fn originals() -> Vec<Layer> {
        let mut layers = vec![full(10)];
        for end in [20, 30, 40, 50] {
            let layer = incremental(layers.last().expect("a parent"), end);
            layers.push(match end {
                30 => with_history(layer, None),
                _ => layer,
            });
        }
        layers
    }

    fn ends(chain: &Chain, as_of: Option<Hlc>) -> Vec<u64> {
        let point = chain.resolve_as_of(as_of).expect("covered");
        let seconds = |end: Hlc| (end.wall.as_millis() - at(0).wall.as_millis()) / 1000;
        let layers = point.layers.iter();
        layers.map(|layer| seconds(layer.manifest.end)).collect()
    }

    fn assemble(layers: &[Layer]) -> Chain {
        Chain::assemble(layers.to_vec()).expect("a chain")
    }

    #[test]
    fn a_restore_takes_the_fewest_layers_and_history_stays() {
        let mut layers = originals();
        let part = assemble(&layers[..4]).compact_all().expect("three layers");
        assert_eq!((part.layers.len(), part.end), (3, at(40)));
        layers.push(merged(&part, &assemble(&layers)));
        let chain = assemble(&layers);
        chain.check_contiguous().expect("sound");
        assert_eq!(ends(&chain, Some(at(40))), [10, 40]);
        assert_eq!(
            ends(&chain, None),
            [10, 40, 50],
            "what follows stands on it too"
        );
        assert_eq!(ends(&chain, Some(at(30))), [10, 20, 30]);
        assert_eq!(
            ends(&chain, Some(at(25))),
            [10, 20, 30],
            "inside what was merged"
        );
        let fault = chain.resolve_as_of(Some(at(35))).expect_err("no history");
        assert!(
            fault.message.contains("nearest backup times are"),
            "{fault}"
        );
        // The main line consists of the original backups.
        let line: Vec<_> = chain.layers().cloned().collect();
        assert_eq!(line, originals());
        assert_eq!(chain.restorable(), assemble(&originals()).restorable());
        let stands_for: Vec<_> = chain
            .all_layers()
            .map(|layer| chain.stands_for(layer))
            .collect();
        assert_eq!(stands_for, [1, 1, 1, 3, 1, 1]);

        let rest = chain.compact_all().expect("two layers");
        assert_eq!(rest.layers.len(), 2, "one of them merged before");
        layers.push(merged(&rest, &chain));
        let chain = assemble(&layers);
        assert_eq!(ends(&chain, None), [10, 50]);
        let end = chain.last().map(|layer| layer.manifest.start());
        assert_eq!(
            end,
            Some(Some(at(40))),
            "an incremental continues the original"
        );
        let fault = chain.compact_all().expect_err("one layer");
        assert!(fault.message.contains("nothing to compact"), "{fault}");
    }

    #[test]
    fn what_was_merged_takes_the_place_of_what_is_lost() {
        let mut layers = originals();
        let part = assemble(&layers[..4]).compact_all().expect("three layers");
        layers.push(merged(&part, &assemble(&layers)));
        for lost in 1..4 {
            let mut left = layers.clone();
            left.remove(lost);
            let chain = assemble(&left);
            assert_eq!(ends(&chain, None), [10, 40, 50], "without layer {lost}");
            let broken = chain.broken().len();
            assert_eq!(broken, 3 - lost, "those between are told");
            assert_eq!(chain.check_contiguous().is_err(), lost < 3);
        }
        layers.remove(2);
        let chain = assemble(&layers);
        let fault = chain.resolve_as_of(Some(at(25)));
        let fault = fault.expect_err("its history is lost");
        assert!(fault.hint.expect("a hint").contains("cannot be used"));
    }

    #[test]
    fn only_what_ends_alike_takes_the_place_of_a_layer() {
        let layers = originals();
        type Damage = fn(&mut Layer);
        let cases: [(Damage, &str); 4] = [
            (
                |layer| layer.manifest.members[0].window.upto = at(39).into(),
                "another position",
            ),
            (
                |layer| layer.manifest.members[0].relations.clear(),
                "a relation is missing",
            ),
            (|layer| layer.manifest.cluster.0[0] ^= 1, "another cluster"),
            (
                |layer| {
                    layer.manifest.target = Target::Tables(vec![table("shop.other")]);
                    layer.manifest.members[0].relations.clear();
                },
                "another target",
            ),
        ];
        for (damage, what) in cases {
            let mut other = incremental(&layers[0], 40);
            damage(&mut other);
            let mut all = layers.clone();
            all.push(sealed(other));
            let chain = assemble(&all);
            assert_eq!(ends(&chain, None), [10, 20, 30, 40, 50], "{what}");
        }
    }

    #[test]
    fn a_compaction_is_due_when_enough_layers_are_of_a_size() {
        let sized = |sizes: &[u64]| {
            let mut layers = vec![full(10)];
            for (end, size) in (11..).zip(sizes) {
                let mut layer = incremental(layers.last().expect("a parent"), end);
                layer.manifest.totals.stored = ByteCount(size << 20);
                layers.push(sealed(layer));
            }
            assemble(&layers)
        };
        let cases: [(&[u64], usize, Option<usize>); 9] = [
            (&[], 2, None),
            (&[50], 2, None),
            (&[50, 50], 3, None),
            (&[50, 50, 50], 3, Some(3)),
            (&[900, 50, 50, 50], 3, Some(3)),
            (&[900, 50, 50, 50], 4, None),
            (&[300, 50, 50, 50], 3, Some(4)),
            (&[50, 40, 30, 20], 4, Some(4)),
            (&[9, 1, 0, 0], 4, Some(4)),
        ];
        for (sizes, min_layers, expected) in cases {
            let due = sized(sizes).compact_due(min_layers);
            let count = due.map(|due| due.layers.len());
            assert_eq!(count, expected, "{sizes:?} by {min_layers}");
        }
    }

    proptest! {
        /// For any merges, and any loss of merged layers, a gapless path leads from the full to
        /// each end. It is no longer than the originals, and another path never makes it longer.
        #[test]
        fn every_way_is_gapless_and_the_shortest(
            count in 2u64..9,
            merges in prop::collection::vec((0usize..9, 2usize..9), 0..6),
            lost in prop::collection::vec(any::<prop::sample::Index>(), 0..3),
        ) {
            let mut layers = vec![full(0)];
            for end in 1..=count {
                layers.push(incremental(layers.last().expect("a parent"), end));
            }
            for (first, length) in merges {
                let last = first + length;
                if last < layers.len().min(usize::try_from(count).expect("few") + 1) {
                    let layer = incremental(&layers[first], last as u64);
                    if !layers.contains(&layer) {
                        layers.push(layer);
                    }
                }
            }
            for lost in lost {
                if layers.len() > 2 {
                    layers.remove(1 + lost.index(layers.len() - 1));
                }
            }
            let chain = assemble(&layers);
            // Breadth-first search for the fewest layers to each end, regardless of parents.
            let mut fewest = vec![None; usize::try_from(count).expect("few") + 1];
            fewest[0] = Some(1);
            let second = |at: Hlc| ((at.wall.as_millis() - super::super::fixtures::at(0).wall.as_millis()) / 1000) as usize;
            for end in 1..fewest.len() {
                fewest[end] = layers
                    .iter()
                    .filter(|layer| second(layer.manifest.end) == end)
                    .filter_map(|layer| fewest[second(layer.manifest.start()?)])
                    .min()
                    .map(|before: usize| before + 1);
            }
            for (end, fewest) in fewest.iter().enumerate() {
                let point = chain.resolve_as_of(Some(at(end as u64)));
                prop_assert_eq!(point.as_ref().ok().map(|point| point.layers.len()), *fewest);
                for pair in point.iter().flat_map(|point| point.layers.windows(2)) {
                    prop_assert_eq!(pair[1].manifest.start(), Some(pair[0].manifest.end));
                }
            }
        }
    }
}
