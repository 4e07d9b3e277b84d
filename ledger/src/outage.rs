//! Outages: the unreachable, slow or full parties that a job waits for.

use holdfast_types::{Fault, JobSpec, JobState, Millis, Party, Timestamp, WorkerId};
use serde::{Deserialize, Serialize};

use crate::job::Job;
use crate::ledger::Ledger;
use crate::settings::Setting;

/// The maximum time between two failures that counts as waiting. A failed party is retried within
/// minutes, so a longer gap means that the coordinators were down or their clocks jumped. That must
/// not count against the party.
const MAX_FAILURE_GAP: Millis = Millis(15 * 60_000);

/// How long a follow job waits. Giving up would only make the log pile up on the member.
const FOLLOW_LIMIT: Millis = Millis(365 * 24 * 3_600_000);

/// An unreachable, slow or full party that blocks a part of a job. The outage ends when that part
/// makes progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The index of the member whose part waits; `None` for a part that belongs to no member.
    pub member: Option<u32>,
    /// The responsible party.
    pub party: Party,
    /// The worker whose task failed last; `None` if there is no worker, or the failure was not in a
    /// task.
    pub worker: Option<WorkerId>,
    /// The time of the first failure.
    pub since: Timestamp,
    /// The time of the last failure.
    pub failed_at: Timestamp,
    /// The waiting time counted up to the last failure.
    pub waited: Millis,
    /// The last error.
    pub fault: Fault,
}

/// Returns the addresses of a job's stores. Those that a copy writes follow those that it reads.
fn list_stores(spec: &JobSpec) -> impl Iterator<Item = &str> {
    let second = spec
        .copy_target()
        .map(|to| (to.collection.as_str(), &to.access));
    let collections = std::iter::once((spec.collection(), spec.access())).chain(second);
    collections.flat_map(|(first, access)| {
        std::iter::once(first).chain(
            access
                .localities
                .iter()
                .map(|locality| locality.address.as_str()),
        )
    })
}

impl Outage {
    /// Returns the party's kind and name: the member's name, the store's address or the worker's
    /// id. An empty name means any worker.
    #[must_use]
    pub fn who(&self, job: &Job) -> (&'static str, String) {
        let spec = job.spec();
        match self.party {
            Party::Member => {
                let members = spec.members();
                let member = self.member.and_then(|index| members.get(index as usize));
                let name = member.map(|member| member.name.to_string());
                ("member", name.unwrap_or_default())
            }
            Party::Store(number) => ("store", job.store_address(number).to_owned()),
            Party::Worker => {
                let name = self.worker.as_ref().map(ToString::to_string);
                ("worker", name.unwrap_or_default())
            }
        }
    }

    /// Returns whether another failure belongs to the same outage.
    pub(crate) fn is_of(&self, other: &Self) -> bool {
        (self.member, self.party) == (other.member, other.party)
    }

    /// Describes the party, the start and the limit: `member west since 2026-12-22T04:48:54Z, for at
    /// most 1d`. A follow job has no limit worth naming.
    #[must_use]
    pub fn in_words(&self, job: &Job, limit: Millis) -> String {
        self.describe(job, "for at most", limit)
    }

    fn describe(&self, job: &Job, ending: &str, limit: Millis) -> String {
        let who = match self.who(job) {
            (kind, name) if name.is_empty() => format!("a {kind}"),
            (kind, name) => format!("{kind} {name}"),
        };
        match job.follow() {
            Some(_) => format!("{who} since {}", self.since),
            None => format!("{who} since {}, {ending} {}", self.since, limit.in_words()),
        }
    }

    /// Builds the error for a job that stops waiting.
    pub(crate) fn given_up(&self, job: &Job, limit: Millis) -> Fault {
        let waited = self.describe(job, "given up after", limit);
        Fault {
            message: format!("{} (waited for {waited})", self.fault.message),
            ..self.fault.clone()
        }
    }
}

impl Job {
    /// Returns the address of the store with this number, or else that of the default store.
    #[must_use]
    pub fn store_address(&self, number: u16) -> &str {
        let address = list_stores(&self.spec).nth(usize::from(number));
        address.unwrap_or(self.spec.collection())
    }

    /// Returns the job's current outages.
    #[must_use]
    pub fn outages(&self) -> &[Outage] {
        &self.outages
    }

    /// Returns the existing outage for a party, if any.
    #[must_use]
    pub fn outage(&self, member: Option<u32>, party: Party) -> Option<&Outage> {
        let party = self.responsible_party(member, Some(party));
        let mut outages = self.outages.iter();
        outages.find(|known| (known.member, known.party) == (member, party))
    }

    /// Returns whether the job's state lets it wait for a party. Other jobs are paused, about to
    /// pause or revert, or terminal.
    #[must_use]
    pub fn may_wait(&self) -> bool {
        self.state == JobState::Pending || self.state.may_dispatch() || self.expiring().is_some()
    }

    /// Returns the party responsible for a failure. The default is the member, or the store if
    /// there is no member.
    pub(crate) fn responsible_party(&self, member: Option<u32>, party: Option<Party>) -> Party {
        let stores = list_stores(&self.spec).count();
        match (party, member) {
            (Some(Party::Store(number)), _) if usize::from(number) < stores => Party::Store(number),
            (Some(Party::Worker), _) => Party::Worker,
            (_, Some(_)) => Party::Member,
            (_, None) => Party::Store(0),
        }
    }

    /// Records a party's first or repeated failure. Returns the updated outage.
    pub(crate) fn wait_for(&mut self, failed: Outage) -> Outage {
        let at = failed.failed_at;
        let known = (self.outages.iter()).position(|known| known.is_of(&failed));
        let known = known.map(|place| self.outages.remove(place));
        // A party that has not failed for this long, while another party of the same part has, has
        // recovered.
        self.outages.retain(|other| {
            other.member != failed.member || at.since(other.failed_at) <= MAX_FAILURE_GAP
        });
        let outage = match known {
            Some(known) => {
                let more = at.since(known.failed_at).min(MAX_FAILURE_GAP);
                let waited = Millis(known.waited.0.saturating_add(more.0));
                Outage {
                    since: known.since,
                    waited: waited.min(at.since(known.since)),
                    ..failed
                }
            }
            None => failed,
        };
        self.outages.push(outage.clone());
        outage
    }

    /// Ends the outages of a part of the job that has made progress.
    pub(crate) fn goes_on(&mut self, member: Option<u32>) {
        self.outages.retain(|outage| outage.member != member);
    }

    /// Ends the outage of a part of the job that had no worker.
    pub(crate) fn has_worker(&mut self, member: Option<u32>) {
        let is_lack = |outage: &Outage| outage.party == Party::Worker && outage.worker.is_none();
        (self.outages).retain(|outage| outage.member != member || !is_lack(outage));
    }
}

impl Ledger {
    /// Returns how long a job waits for an unreachable, slow or full party before it fails.
    #[must_use]
    pub fn outage_limit(&self, job: &Job) -> Millis {
        if job.follow().is_some() {
            return FOLLOW_LIMIT;
        }
        let own = job.spec.give_up_after();
        own.unwrap_or(Millis(self.settings.get(Setting::OutageLimit)))
    }
}
