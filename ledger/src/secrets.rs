//! Everything in the state that is sealed with the cluster key.
//!
//! The ledger cannot open any of it. When the key changes, the leader seals each secret again and
//! proposes the pairs of old and new bytes. Equal bytes have equal content and purpose, so the
//! replacement is correct whatever changed in between: a secret that is gone matches nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use holdfast_types::{JobSpec, MemberRecord, RestoreJob, SealPurpose, SealedBytes};

use crate::job::Job;
use crate::ledger::Ledger;
use crate::notify::ChannelDefinition;
use crate::outcome::Outcome;

impl Ledger {
    /// Returns each distinct secret: passwords, URIs, verifiers and keys, but no span bounds.
    /// It copies the specification of every job, so it does not belong under a lock.
    #[must_use]
    pub fn secrets(&self) -> BTreeSet<(SealPurpose, SealedBytes)> {
        let mut secrets = BTreeSet::new();
        self.clone().visit_secrets(|purpose, sealed| {
            secrets.insert((purpose, sealed.clone()));
        });
        secrets
    }

    /// Applies [`crate::Action::Reseal`].
    pub(crate) fn reseal(&mut self, pairs: &[(SealedBytes, SealedBytes)]) -> Outcome {
        let pairs: BTreeMap<_, _> = pairs.iter().map(|(old, new)| (old, new)).collect();
        let mut outcome = Outcome::NoOp;
        self.visit_secrets(|_, sealed| {
            if let Some(&new) = pairs.get(&*sealed) {
                *sealed = new.clone();
                outcome = Outcome::Done;
            }
        });
        outcome
    }

    fn visit_secrets(&mut self, mut visitor: impl FnMut(SealPurpose, &mut SealedBytes)) {
        let mut visit = |purpose, sealed: Option<&mut SealedBytes>| {
            if let Some(sealed) = sealed.filter(|sealed| !sealed.as_bytes().is_empty()) {
                visitor(purpose, sealed);
            }
        };
        let credential = |address: &str| SealPurpose::Credential(address.to_owned());

        let members = self
            .sources
            .values_mut()
            .flat_map(|source| &mut source.members);
        for member in members.chain(self.former_holds.values_mut().map(|hold| &mut hold.member)) {
            visit_passwords(member, &mut visit);
        }
        for (name, connection) in &mut self.connections {
            visit(credential(name.as_str()), Some(&mut connection.sealed));
        }
        for (name, channel) in &mut self.notify.channels {
            let purpose = credential(&ChannelDefinition::seal_name(name));
            visit(purpose, Some(&mut channel.definition.sealed));
        }
        for (name, user) in &mut self.users {
            visit(SealPurpose::Verifier(name.clone()), Some(&mut user.sealed));
        }
        let closings = self
            .holds
            .values_mut()
            .filter_map(|hold| hold.closing.as_mut());
        let former_schedules = closings.map(|closing| &mut closing.schedule);
        for schedule in self.schedules.values_mut().chain(former_schedules) {
            let template = Arc::make_mut(&mut schedule.template);
            let uris = template.access.sealed.as_mut();
            visit(credential(&template.collection), uris);
            if let Some(copy) = &mut template.copy {
                visit(
                    credential(&copy.to.collection),
                    copy.to.access.sealed.as_mut(),
                );
            }
            let former = schedule.former_keys.iter_mut().map(|key| &mut key.keys);
            for keys in former.chain([&mut template.keys]).flatten() {
                visit(SealPurpose::ScheduleKeys, Some(&mut keys.sealed));
            }
        }
        for job in self.jobs.values_mut() {
            let spec = Arc::make_mut(&mut job.spec);
            let purpose = credential(spec.collection());
            visit(purpose, spec.access_mut().sealed.as_mut());
            if let JobSpec::Copy(copy) = spec {
                visit(
                    credential(&copy.to.collection),
                    copy.to.access.sealed.as_mut(),
                );
            }
            if let JobSpec::Restore(restore) = spec
                && let RestoreJob::Standby { standby, .. } = &mut restore.job
            {
                visit(SealPurpose::ScheduleKeys, standby.keys.as_mut());
            }
            if let JobSpec::Restore(restore) = spec
                && let Some(old) = &mut restore.resolved.old_server
            {
                visit_passwords(&mut old.member, &mut visit);
            }
            for member in spec.members_mut() {
                visit_passwords(member, &mut visit);
            }
            for key in spec.chain_keys_mut() {
                visit(SealPurpose::DataKey(key.id), Some(&mut key.sealed));
            }
        }
    }
}

/// Visits the password of each of a member's addresses.
fn visit_passwords(
    member: &mut MemberRecord,
    visit: &mut impl FnMut(SealPurpose, Option<&mut SealedBytes>),
) {
    let purpose = SealPurpose::Credential(member.address.clone());
    visit(purpose, member.secret.as_mut());
    if let Some(replica) = &mut member.replica {
        let purpose = SealPurpose::Credential(replica.address.clone());
        visit(purpose, replica.secret.as_mut());
    }
}

impl Job {
    /// The sealed span bounds that the job may still need. They are never sealed again, and one job
    /// can have bounds of several keys.
    pub fn bounds(&self) -> impl Iterator<Item = SealedBytes> + '_ {
        let drafts = self.tasks.plans.steps.iter();
        let drafts = drafts.filter_map(|plan| Some(&plan.draft.as_ref()?.segment));
        let segments = self.tasks.segments.iter().chain(drafts);
        let of_spans = segments.flat_map(|segment| {
            let starts = (0..segment.len()).filter_map(|slot| segment.start(slot));
            let checkpoints = segment.active().flat_map(|(_, span)| {
                let entries = span
                    .entries
                    .iter()
                    .flat_map(|entry| [&entry.from, &entry.to]);
                entries.chain([&span.frontier])
            });
            starts.chain(checkpoints.cloned())
        });
        let listed = self
            .backup()
            .into_iter()
            .flat_map(|backup| backup.list.unwritten());
        let listed = listed.flat_map(|entry| [entry.from.clone(), entry.to.clone()]);
        of_spans.chain(listed).filter(|bound| !bound.is_open_end())
    }
}
