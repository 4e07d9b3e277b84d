//! The life cycle of holds. They pass from job to chain and from job to job, and are finally
//! released on each member and forgotten.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_types::{
    BackupSpec, ErrorCode, Fault, Hlc, HoldId, HoldUse, JobId, JobSpec, JobState, LayerPath,
    MemberName, Position, SourceKind,
};

use super::Apply;
use crate::command::WRONG_CLOCK_LEVEL;
use crate::hold::{ChainClosing, ChainHold, HoldRecord};
use crate::outcome::Outcome;
use crate::schedule::ScheduleRecord;

/// The command level from which all coordinators close the chains that have lost their schedule.
const CLOSING_LEVEL: u32 = 6;

impl Apply<'_> {
    /// Returns the hold for a new backup: a new one, or its chain's. A compaction has none.
    pub(super) fn take_hold(
        &mut self,
        job: JobId,
        new: HoldId,
        spec: &BackupSpec,
        position: Hlc,
    ) -> Option<HoldId> {
        let at = self.at;
        match &spec.hold {
            HoldUse::Merge(_) => None,
            HoldUse::Chain(hold) => {
                if let Some(record) = self.ledger.holds.get_mut(hold) {
                    record.job = job;
                }
                Some(*hold)
            }
            HoldUse::Job | HoldUse::StartChain => {
                self.ledger.holds.insert(
                    new,
                    HoldRecord {
                        id: new,
                        job,
                        source: spec.source.clone(),
                        position,
                        created_at: at,
                        chain: None,
                        releasing: None,
                        has_log: false,
                        closing: None,
                    },
                );
                Some(new)
            }
        }
    }

    /// Checks that a backup may use its chain's hold. The hold may lag behind the newest layer, if
    /// that layer's job was cancelled while writing its manifest.
    pub(super) fn check_hold(&self, spec: &BackupSpec) -> Result<(), Fault> {
        let HoldUse::Chain(id) = spec.hold else {
            return Ok(());
        };
        let full = &spec.path.full;
        let start = spec.parent.as_ref().map(|parent| parent.end);
        let held = self.ledger.holds.get(&id).filter(|hold| {
            hold.source == spec.source
                && hold.releasing.is_none()
                && hold.is_of_chain(&spec.collection, full)
                && start.is_some_and(|start| hold.position <= start)
        });
        if held.is_some() {
            return Ok(());
        }
        Err(Fault::new(
            ErrorCode::HistoryGone,
            format!(
                "source {} no longer retains the history needed to continue the chain '{full}' in '{}'",
                spec.source, spec.collection
            ),
        )
        .hint("take a full backup: it starts a new chain"))
    }

    /// Passes a terminal job's hold to its chain, or starts releasing it.
    pub(super) fn end_hold_of(&mut self, id: JobId) {
        let Some(job) = self.existing_job(id) else {
            return;
        };
        // A follower that succeeds was ended by the ledger, which then decides about the hold.
        if let Some((spec, hold)) = job.follows().filter(|_| job.state != JobState::Succeeded) {
            let kind = spec.kind;
            return self.release_unfollowed(hold, kind);
        }
        let Some(hold) = job.hold else { return };
        let spec = std::sync::Arc::clone(&job.spec);
        let JobSpec::Backup(spec) = spec.as_ref() else {
            return;
        };
        let succeeded = job.state == JobState::Succeeded;
        let end = job.end(spec);
        let placed = job.placed_on();
        // A member with none of the target has no end position, and no history to release.
        let reached: BTreeMap<MemberName, Position> = (0u32..)
            .zip(&spec.members)
            .filter_map(|(index, member)| {
                let position = match job.settled(index) {
                    Some(settled) => settled.position,
                    None if spec.kind.is_logged() => return None,
                    None => end.into(),
                };
                Some((member.member.name.clone(), position))
            })
            .collect();
        let can_follow = job.keeps_history();
        if succeeded && !can_follow && spec.options.recovery_point.is_some() {
            let text = "the log is not followed, because a member was backed up in snapshot mode";
            job.problem(None, text);
        }
        match spec.hold {
            // A compaction has no hold.
            HoldUse::Merge(_) => {}
            HoldUse::Job => {
                self.begin_release(hold, placed);
                if succeeded && spec.parent.is_none() && !spec.kind.is_logged() {
                    self.end_older_followers(spec);
                }
            }
            HoldUse::StartChain if !succeeded || !can_follow => self.begin_release(hold, placed),
            HoldUse::StartChain | HoldUse::Chain(_) => {
                job.hold = None;
                if succeeded {
                    self.pass_to_chain(hold, spec, end, reached);
                }
                if succeeded && !can_follow {
                    self.release_chain_hold(hold);
                }
                self.release_superseded(hold, spec.kind);
                if succeeded {
                    self.follow_layer(id, hold, spec);
                }
                self.release_unfollowed(hold, spec.kind);
            }
        }
    }

    /// Moves the hold to the chain's new layer. History up to the layer's end may be discarded.
    fn pass_to_chain(
        &mut self,
        hold: HoldId,
        spec: &BackupSpec,
        end: Hlc,
        reached: BTreeMap<MemberName, Position>,
    ) {
        if let Some(record) = self.ledger.holds.get_mut(&hold) {
            record.position = end;
            record.chain = Some(ChainHold {
                collection: spec.collection.clone(),
                layer: spec.path.clone(),
                members: (spec.members.iter())
                    .map(|member| member.member.name.clone())
                    .collect(),
                behind: reached,
            });
        }
        self.holds.insert(hold);
    }

    /// Releases the holds of earlier chains once no job uses them. For each collection, a source
    /// keeps history only for the chain that was started last.
    fn release_superseded(&mut self, of: HoldId, kind: SourceKind) {
        let Some(record) = self.ledger.holds.get(&of) else {
            return;
        };
        let Some(chain) = &record.chain else { return };
        let collection = chain.collection.clone();
        let source = record.source.clone();
        let is_sibling = |hold: &&HoldRecord| {
            let same = |chain: &ChainHold| chain.collection == collection;
            hold.source == source && hold.chain.as_ref().is_some_and(same)
        };
        // A source with its own history may get a hold for an old chain at any time. And unlike the
        // time of a hold, the name of a full sorts last whatever the clock said before.
        let sorts_by_name = !kind.is_logged() || self.ledger.command_level() >= WRONG_CLOCK_LEVEL;
        let newest = (self.ledger.holds.values())
            .filter(is_sibling)
            .max_by_key(|hold| {
                let name = match &hold.chain {
                    Some(chain) if sorts_by_name => Some(&chain.layer.full),
                    _ => None,
                };
                (name, hold.created_at, hold.id)
            })
            .map(|hold| hold.id);
        let superseded: Vec<HoldId> = (self.ledger.holds.values())
            .filter(is_sibling)
            .filter(|hold| Some(hold.id) != newest && hold.releasing.is_none())
            .filter(|hold| !self.is_used(hold))
            .map(|hold| hold.id)
            .collect();
        for hold in superseded {
            self.release_chain_hold(hold);
        }
    }

    /// Marks the holds of a schedule's chains for closing, unless a schedule still needs them.
    /// `former` is the schedule before it was changed or dropped.
    pub(super) fn close_chains_of(&mut self, former: &ScheduleRecord) {
        let ledger = &*self.ledger;
        let template = &former.template;
        let is_needed = ledger.schedules().any(|schedule| {
            !schedule.keeps_no_hold()
                && schedule.template.source == template.source
                && schedule.template.collection == template.collection
        });
        let source = ledger.source(&template.source);
        let has_slots = source.is_some_and(|source| source.kind.is_logged());
        if ledger.command_level() < CLOSING_LEVEL
            || former.keeps_no_hold()
            || is_needed
            || !has_slots
        {
            return;
        }
        let is_own = |hold: &&HoldRecord| {
            // A full that is still running passes its hold to a chain later.
            let running = || Some(&ledger.job(hold.job)?.spec().as_backup()?.collection);
            let collection = hold.chain.as_ref().map(|chain| &chain.collection);
            hold.source == template.source
                && hold.releasing.is_none()
                && collection.or_else(running) == Some(&template.collection)
        };
        let own: Vec<HoldId> = ledger.holds().filter(is_own).map(|hold| hold.id).collect();
        for id in own {
            if let Some(hold) = self.ledger.holds.get_mut(&id) {
                hold.closing = Some(Box::new(ChainClosing {
                    schedule: former.clone(),
                    after: hold.job,
                }));
            }
        }
    }

    /// Releases a chain's hold if its source keeps its own history, and no job needs it any more.
    /// Such a source has a hold between backups only for a follower.
    pub(super) fn release_unfollowed(&mut self, id: HoldId, kind: SourceKind) {
        let is_idle =
            |hold: &HoldRecord| hold.has_log && hold.releasing.is_none() && !self.is_used(hold);
        if !kind.is_logged()
            && self.ledger.holds.get(&id).is_some_and(is_idle)
            && self.ledger.follower(id).is_none()
        {
            self.release_chain_hold(id);
        }
    }

    fn is_used(&self, hold: &HoldRecord) -> bool {
        let job = self.ledger.jobs.get(&hold.job);
        job.is_some_and(|job| !job.state.is_terminal())
    }

    fn release_chain_hold(&mut self, id: HoldId) {
        let members = (self.ledger.holds.get(&id))
            .and_then(|hold| Some(hold.chain.as_ref()?.members.clone()));
        self.begin_release(id, members.unwrap_or_default());
    }

    fn begin_release(&mut self, id: HoldId, members: BTreeSet<MemberName>) {
        if let Some(record) = self.ledger.holds.get_mut(&id) {
            record.releasing = Some(members);
        }
        self.end_follower_of(id);
        self.holds.insert(id);
        self.forget_released_hold(id);
    }

    /// Drops a chain's hold at an operator's request.
    pub(super) fn drop_hold(&mut self, id: HoldId) -> Result<Outcome, Fault> {
        let Some(hold) = self.ledger.holds.get(&id) else {
            return Err(Fault::not_found(format!("there is no hold {id}"))
                .hint("list the holds with: holdfast hold list"));
        };
        if self.is_used(hold) {
            return Err(
                Fault::precondition(format!("hold {id} is needed by job {}", hold.job))
                    .hint("wait for the job, or cancel it"),
            );
        }
        if hold.releasing.is_some() {
            return Ok(Outcome::NoOp);
        }
        self.release_chain_hold(id);
        Ok(Outcome::Done)
    }

    /// Records that a member has advanced the hold to a durable layer.
    pub(super) fn hold_advanced(
        &mut self,
        id: HoldId,
        member: &MemberName,
        layer: &LayerPath,
    ) -> Result<Outcome, Fault> {
        let chain = (self.ledger.holds.get_mut(&id)).and_then(|hold| hold.chain.as_mut());
        let was_behind = chain
            .filter(|chain| chain.layer == *layer)
            .is_some_and(|chain| chain.behind.remove(member).is_some());
        Ok(if was_behind {
            Outcome::Done
        } else {
            Outcome::NoOp
        })
    }

    pub(super) fn hold_released(
        &mut self,
        id: HoldId,
        member: &MemberName,
    ) -> Result<Outcome, Fault> {
        let Some(hold) = self.ledger.holds.get_mut(&id) else {
            return Ok(Outcome::NoOp);
        };
        let Some(releasing) = &mut hold.releasing else {
            return Err(Fault::precondition(format!(
                "hold {id} is still needed by job {}",
                hold.job
            )));
        };
        if !releasing.remove(member) {
            return Ok(Outcome::NoOp);
        }
        self.forget_released_hold(id);
        Ok(Outcome::Done)
    }

    /// Forgets a hold that no member keeps any more.
    pub(super) fn forget_released_hold(&mut self, id: HoldId) {
        let Some(hold) = self.ledger.holds.get(&id) else {
            return;
        };
        if hold.releasing.as_ref().is_some_and(BTreeSet::is_empty) {
            let job = hold.job;
            self.ledger.holds.remove(&id);
            if let Some(job) = self.existing_job(job)
                && job.hold == Some(id)
            {
                job.hold = None;
            }
        }
    }
}
