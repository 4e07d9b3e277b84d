//! Records what followers have reported as durable, and checks the store and the slots against it.

use holdfast_ledger::{Ledger, Report, ReportBody};
use holdfast_types::{HoldId, HoldUse, JobSpec, MemberName, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::model::ModelServer;
use crate::outcome::Failure;
use crate::store::SimStore;

const RELEASED: &str = "a follower releases a member's log only up to a position that is durable";

/// The committed reports about one member.
#[derive(Debug, Clone, Copy)]
struct MemberPromise {
    /// The end of the layer that the latest report refers to.
    from: Timestamp,
    /// The latest restorable time, according to the same report.
    until: Timestamp,
}

/// The committed reports about one chain.
#[derive(Debug, Default)]
struct ChainPromise {
    collection: String,
    full: String,
    member_count: usize,
    members: BTreeMap<MemberName, MemberPromise>,
    /// The times of each member's complete points.
    points: BTreeMap<String, BTreeSet<Timestamp>>,
}

/// The committed reports of all followers.
#[derive(Debug, Default)]
pub(crate) struct LogPromises {
    chains: BTreeMap<HoldId, ChainPromise>,
    /// The `<full>/<member>` under which the segments of each followed slot are stored.
    owners: BTreeMap<(HoldId, String), String>,
    /// The first report whose segment was not in the store.
    premature: Option<String>,
}

impl LogPromises {
    /// Records where followers store their segments. A follower may never get a report through.
    pub(crate) fn note_followers(&mut self, ledger: &Ledger) {
        for job in ledger.jobs() {
            if let JobSpec::Follow(spec) = job.spec().as_ref()
                && let HoldUse::Chain(hold) = spec.hold
            {
                for (index, member) in spec.members.iter().enumerate() {
                    self.owners
                        .entry((hold, member.member.name.to_string()))
                        .or_insert_with(|| format!("{}/{index}", spec.path.full));
                }
            }
        }
    }

    /// Records a report that the ledger has accepted.
    pub(crate) fn note(&mut self, report: &Report, ledger: &Ledger, sim_store: &SimStore) {
        let (ReportBody::Collected(log), Some(job)) = (&report.body, ledger.job(report.task.job))
        else {
            return;
        };
        let JobSpec::Follow(spec) = job.spec().as_ref() else {
            return;
        };
        // A follow job has one task for each member.
        let index = report.task.index as usize;
        let (HoldUse::Chain(hold), Some(member), None) =
            (&spec.hold, spec.members.get(index), &log.error)
        else {
            return;
        };
        let full = &spec.path.full;
        if !sim_store.has_segment(&format!("{full}/{index}"), log.end) {
            let seen = format!("task {} reported {} too early", report.task, log.end);
            self.premature.get_or_insert(seen);
        }
        let chain = self.chains.entry(*hold).or_default();
        chain.collection.clone_from(&spec.collection);
        chain.full.clone_from(full);
        chain.member_count = spec.members.len();
        let promise = MemberPromise {
            from: log.base.wall,
            until: log.until,
        };
        chain.members.insert(member.member.name.clone(), promise);
        let points = chain.points.entry(member.member.name.to_string());
        points.or_default().extend(log.complete_until);
    }

    /// Returns the times of a chain's complete points, by member.
    pub(crate) fn list_points(
        &self,
        collection: &str,
        full: &str,
    ) -> BTreeMap<String, BTreeSet<Timestamp>> {
        let mut chains = self.chains.values();
        let own = chains.find(|chain| chain.collection == collection && chain.full == full);
        own.map(|chain| chain.points.clone()).unwrap_or_default()
    }

    /// Checks that no follower has moved a member's slot past the segments in the store.
    pub(crate) fn check(
        &self,
        member: &str,
        server: &ModelServer,
        sim_store: &SimStore,
    ) -> Result<(), Failure> {
        if let Some(seen) = &self.premature {
            return Err(Failure::safety("H5", RELEASED, seen.clone()));
        }
        for (hold, slot) in server.slots() {
            let owner = self.owners.get(&(hold, member.to_owned()));
            let stored = owner.map_or(0, |owner| sim_store.find_end_of_log(owner));
            if slot.followed.0 > stored {
                let at = slot.followed.0;
                let seen = format!("hold {hold} of {member} is at {at}, past {stored}");
                return Err(Failure::safety("H5", RELEASED, seen));
            }
        }
        Ok(())
    }

    /// Returns a collection's chains whose members all reported a common time, each with the latest
    /// one.
    pub(crate) fn restorable(&self, collection: &str) -> Vec<(String, Timestamp)> {
        let common = |chain: &ChainPromise| {
            let from = chain.members.values().map(|member| member.from).max()?;
            let until = chain.members.values().map(|member| member.until).min()?;
            let is_common = from < until && chain.members.len() == chain.member_count;
            is_common.then(|| (chain.full.clone(), until))
        };
        let own = (self.chains.values()).filter(|chain| chain.collection == collection);
        own.filter_map(common).collect()
    }
}
