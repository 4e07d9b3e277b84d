//! Ensures that a backup remains. A chain is removed only if a newer chain is kept that backs up
//! the same objects and has all its files.

use holdfast_collection::is_damage;
use holdfast_types::{Calendar, Fault, fail_point};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::StoredChain;
use super::contents::ChainContents;
use super::decide::{Decision, KeepReason};
use crate::core::Core;

/// Keeps each chain that a rule would remove or cut, unless a kept chain replaces it. If the
/// calendar keeps the chain's period, a chain of the same period must replace it too.
pub(super) async fn keep_unreplaced(
    core: &Core,
    chains: &[StoredChain],
    decisions: &mut [Decision],
    calendar: Calendar,
) -> Result<(), Fault> {
    if fail_point::is_active("removes-unproven") {
        return Ok(());
    }
    let mut prover = Prover::new(core);
    let mut kept = Vec::new();
    let mut going = Vec::new();
    let mut shed = Vec::new();
    for (chain, decision) in chains.iter().zip(decisions) {
        match decision {
            Decision::Stays(_) => kept.push(chain),
            Decision::Expires | Decision::Sheds(_) => going.push((chain, decision)),
            Decision::IsFinished | Decision::IsRemains | Decision::IsLast(_) => {}
        }
    }
    // The newest chain is checked first. If that chain has to stay, it can replace the older
    // chains.
    going.sort_by(|(one, _), (other, _)| other.facts.age_order(&one.facts));
    for (chain, decision) in going {
        let mut reason = prover.find_reason_to_keep(chain, &kept).await?;
        if reason.is_none() && decision.goes() {
            let fulls = [kept.as_slice(), &shed].concat();
            reason = prover
                .find_reason_in_periods(chain, fulls, calendar)
                .await?;
        }
        if let Some(reason) = reason {
            *decision = Decision::Stays(reason);
            kept.push(chain);
        } else if decision.sheds() {
            shed.push(chain);
        }
    }
    Ok(())
}

/// Compares chains, and reads each kept one only once.
pub(super) struct Prover<'a> {
    core: &'a Core,
    contents: BTreeMap<String, ChainContents>,
    /// The damage of each kept chain whose files were checked.
    damage: BTreeMap<String, Option<Fault>>,
}

impl<'a> Prover<'a> {
    pub(super) fn new(core: &'a Core) -> Self {
        Self {
            core,
            contents: BTreeMap::new(),
            damage: BTreeMap::new(),
        }
    }

    /// Returns why none of the `kept` chains replaces `chain`, or `None` if one does.
    pub(super) async fn find_reason_to_keep(
        &mut self,
        chain: &StoredChain,
        kept: &[&StoredChain],
    ) -> Result<Option<KeepReason>, Fault> {
        let facts = &chain.facts;
        let mut candidates = kept.to_vec();
        candidates.retain(|other| {
            let other = &other.facts;
            // Any sound chain is worth more than one whose full is damaged.
            let is_newer = other.age_order(facts).is_gt() || !facts.is_restorable;
            other.lineage == facts.lineage && other.is_restorable && !other.is_marked && is_newer
        });
        candidates.sort_by(|one, other| other.facts.age_order(&one.facts));
        let own = read_contents(self.core, chain).await?;
        let mut reason = None;
        for other in candidates {
            if let Some(gap) = self.find_gap(other, &own).await? {
                reason.get_or_insert(KeepReason::LastOf(gap));
            } else if let Some(damage) = self.find_damage(other).await? {
                reason.get_or_insert(KeepReason::NewerIsDamaged(damage));
            } else {
                return Ok(None);
            }
        }
        Ok(reason.or(Some(KeepReason::Newest)))
    }

    /// Returns why the `kept` fulls of one of the calendar's periods do not replace `chain`.
    async fn find_reason_in_periods(
        &mut self,
        chain: &StoredChain,
        mut kept: Vec<&StoredChain>,
        calendar: Calendar,
    ) -> Result<Option<KeepReason>, Fault> {
        if !chain.facts.is_restorable {
            return Ok(None);
        }
        kept.retain(|other| {
            other.facts.lineage == chain.facts.lineage
                && other.facts.is_restorable
                && !other.facts.is_marked
        });
        let lineage: Vec<_> = kept.iter().map(|other| &other.facts.periods).collect();
        for period in chain.facts.periods.list_kept(&lineage, calendar) {
            let mut peers = kept.clone();
            peers.retain(|peer| peer.facts.periods.has(period));
            match self.find_reason_to_keep(chain, &peers).await? {
                None | Some(KeepReason::Newest) => {}
                Some(KeepReason::LastOf(objects)) => {
                    return Ok(Some(KeepReason::LastOf(format!("{objects} in {period}"))));
                }
                other => return Ok(other),
            }
        }
        Ok(None)
    }

    async fn find_gap(
        &mut self,
        kept: &StoredChain,
        older: &ChainContents,
    ) -> Result<Option<String>, Fault> {
        let contents = match self.contents.entry(kept.facts.full.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(read_contents(self.core, kept).await?),
        };
        Ok(contents.find_gap(older))
    }

    async fn find_damage(&mut self, kept: &StoredChain) -> Result<Option<Fault>, Fault> {
        let full = &kept.facts.full;
        if let Some(known) = self.damage.get(full) {
            return Ok(known.clone());
        }
        let damage = match Box::pin(kept.store.check_chain_files(full)).await {
            Ok(()) => None,
            Err(fault) if is_damage(&fault) => {
                Some(fault.context(format_args!("the newer chain {full} is damaged")))
            }
            Err(fault) => return Err(fault),
        };
        self.damage.insert(full.clone(), damage.clone());
        Ok(damage)
    }
}

async fn read_contents(core: &Core, chain: &StoredChain) -> Result<ChainContents, Fault> {
    let key = &core.config.cluster_key;
    Box::pin(ChainContents::read(key, &chain.store, &chain.facts.full)).await
}
