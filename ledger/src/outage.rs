//! For whom a job waits: parties that are away, slow or full.

use holdfast_types::{Fault, JobState, Millis, Party, Timestamp, WorkerId};
use serde::{Deserialize, Serialize};

use crate::job::Job;
use crate::ledger::Ledger;
use crate::settings::Setting;

/// How much of the time between two failures counts as waiting at most. A failed party is asked again within minutes; what is longer is an
/// absence of the coordinators or a leap of their clocks, and no party is given up for that.
const LONGEST_PAUSE: Millis = Millis(15 * 60_000);

/// A party that is away, slow or full, so that a part of a job waits. The outage ends when that part goes on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Whose part of the job waits, as an index into its members; `None`: a part that is of no member.
    pub member: Option<u32>,
    /// Who is to blame.
    pub party: Party,
    /// The worker whose task failed last; `None`: there is none, or it was no task.
    pub worker: Option<WorkerId>,
    /// When it failed first.
    pub since: Timestamp,
    /// When it failed last.
    pub failed_at: Timestamp,
    /// For how long it was waited for until then.
    pub waited: Millis,
    /// What failed last.
    pub fault: Fault,
}

impl Outage {
    /// The kind of party that is waited for, and its name: that of the member, the address of the store, or the worker. Without a name it is
    /// any worker.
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
            Party::Store(number) => {
                let stores = &spec.access().localities;
                let own = usize::from(number).checked_sub(1);
                let own = own.and_then(|at| stores.get(at));
                let address = own.map_or(spec.collection(), |store| store.address.as_str());
                ("store", address.to_owned())
            }
            Party::Worker => {
                let name = self.worker.as_ref().map(ToString::to_string);
                ("worker", name.unwrap_or_default())
            }
        }
    }

    /// Whether it is the outage that another failure belongs to.
    pub(crate) fn is_of(&self, other: &Self) -> bool {
        (self.member, self.party) == (other.member, other.party)
    }

    /// Who is waited for, since when, and for how long at most: `member west since 2026-12-22T04:48:54Z, given up after 1d`.
    #[must_use]
    pub fn in_words(&self, job: &Job, limit: Millis) -> String {
        let who = match self.who(job) {
            (kind, name) if name.is_empty() => format!("a {kind}"),
            (kind, name) => format!("{kind} {name}"),
        };
        let limit = limit.in_words();
        format!("{who} since {}, given up after {limit}", self.since)
    }

    /// The error of a job that waits no longer.
    pub(crate) fn given_up(&self, job: &Job, limit: Millis) -> Fault {
        let waited = self.in_words(job, limit);
        Fault {
            message: format!("{} (waited for {waited})", self.fault.message),
            ..self.fault.clone()
        }
    }
}

impl Job {
    /// For whom it waits.
    #[must_use]
    pub fn outages(&self) -> &[Outage] {
        &self.outages
    }

    /// The outage that a failure of a party belongs to, if it is known.
    #[must_use]
    pub fn outage(&self, member: Option<u32>, party: Party) -> Option<&Outage> {
        let party = self.to_blame(member, Some(party));
        let mut outages = self.outages.iter();
        outages.find(|known| (known.member, known.party) == (member, party))
    }

    /// Whether it waits for parties that are away. Any other job rests, or is about to rest or to be undone, or is over.
    #[must_use]
    pub fn may_wait(&self) -> bool {
        self.state == JobState::Pending || self.state.may_dispatch() || self.expiring().is_some()
    }

    /// Who is to blame for a failure in a part of the job. Without a better knowledge it is the member, or the store if there is none.
    pub(crate) fn to_blame(&self, member: Option<u32>, party: Option<Party>) -> Party {
        let stores = self.spec.access().localities.len();
        match (party, member) {
            (Some(Party::Store(number)), _) if usize::from(number) <= stores => {
                Party::Store(number)
            }
            (Some(Party::Worker), _) => Party::Worker,
            (_, Some(_)) => Party::Member,
            (_, None) => Party::Store(0),
        }
    }

    /// Notes that a party has failed, for the first time or again. Returns the whole outage.
    pub(crate) fn wait_for(&mut self, failed: Outage) -> Outage {
        let at = failed.failed_at;
        let known = (self.outages.iter()).position(|known| known.is_of(&failed));
        let known = known.map(|place| self.outages.remove(place));
        // Whoever has not failed for so long, while another party of the same part did, is back.
        self.outages.retain(|other| {
            other.member != failed.member || at.since(other.failed_at) <= LONGEST_PAUSE
        });
        let outage = match known {
            Some(known) => {
                let more = at.since(known.failed_at).min(LONGEST_PAUSE);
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

    /// A part of the job goes on: whoever it waited for is back.
    pub(crate) fn goes_on(&mut self, member: Option<u32>) {
        self.outages.retain(|outage| outage.member != member);
    }

    /// There is a worker again for a part of the job that had none.
    pub(crate) fn has_worker(&mut self, member: Option<u32>) {
        let is_lack = |outage: &Outage| outage.party == Party::Worker && outage.worker.is_none();
        (self.outages).retain(|outage| outage.member != member || !is_lack(outage));
    }
}

impl Ledger {
    /// For how long a job waits for a party that is away, slow or full, before it fails.
    #[must_use]
    pub fn outage_limit(&self, job: &Job) -> Millis {
        let own = (job.spec.job_options()).and_then(|options| options.give_up_after);
        own.unwrap_or(Millis(self.settings.get(Setting::OutageLimit)))
    }
}
