//! Registered sources.

use std::collections::BTreeSet;

use holdfast_types::{ErrorCode, Fault, LoginStrength, MemberName, SourceName, SourceRecord};

use super::Apply;
use crate::outcome::Outcome;

/// The maximum number of members in a source. Each costs a plan, a hold and a line in every
/// progress report.
const MAX_MEMBERS: usize = 10_000;

impl Apply<'_> {
    pub(super) fn register_source(&mut self, source: &SourceRecord) -> Result<Outcome, Fault> {
        let source = checked(source)?;
        if self.ledger.sources.contains_key(&source.name) {
            return Err(Fault::new(
                ErrorCode::AlreadyExists,
                format!("source {} is registered already", source.name),
            )
            .hint("choose another name, or drop the source first"));
        }
        self.ledger.sources.insert(source.name.clone(), source);
        Ok(Outcome::Done)
    }

    pub(super) fn update_source(
        &mut self,
        source: &SourceRecord,
        track_moves: bool,
    ) -> Result<Outcome, Fault> {
        let mut source = checked(source)?;
        let before = self.registered(&source.name)?.clone();
        Self::check_kind(&before, &source)?;
        source.registered_at = before.registered_at;
        if before == source {
            return Ok(Outcome::NoOp);
        }
        if track_moves {
            self.check_stays_for_jobs(&source)?
        } else {
            self.check_idle(&source.name, "updated")?
        }
        self.check_keeps_held(&source)?;
        if track_moves {
            self.leave_servers(&before, &source.members);
        }
        let members: BTreeSet<_> = source
            .members
            .iter()
            .map(|member| member.name.clone())
            .collect();
        self.abandon_holds(&source.name, &members);
        self.ledger.sources.insert(source.name.clone(), source);
        Ok(Outcome::Done)
    }

    pub(super) fn remember_login(&mut self, address: &str, login: LoginStrength) -> Outcome {
        let mut outcome = Outcome::NoOp;
        let mut strengthen = |own_address: &str, known: &mut LoginStrength| {
            if own_address == address && known.join(login) != *known {
                *known = known.join(login);
                outcome = Outcome::Done;
            }
        };
        let sources = self.ledger.sources.values_mut();
        for member in sources.flat_map(|source| &mut source.members) {
            strengthen(&member.address, &mut member.login);
            if let Some(replica) = &mut member.replica {
                strengthen(&replica.address, &mut replica.login);
            }
        }
        outcome
    }

    pub(super) fn drop_source(
        &mut self,
        name: &SourceName,
        track_moves: bool,
    ) -> Result<Outcome, Fault> {
        let before = self.registered(name)?.clone();
        self.check_idle(name, "dropped")?;
        self.check_unscheduled(name)?;
        self.check_not_held(name)?;
        if track_moves {
            self.leave_servers(&before, &[]);
        }
        self.abandon_holds(name, &BTreeSet::new());
        self.ledger.sources.remove(name);
        self.ledger.trends.remove(name);
        self.forget_rights_on(name);
        Ok(Outcome::Done)
    }

    fn check_kind(before: &SourceRecord, source: &SourceRecord) -> Result<(), Fault> {
        if before.kind == source.kind {
            return Ok(());
        }
        Err(
            Fault::invalid(format!("source {} is of kind {}", source.name, before.kind))
                .hint("the kind of a source cannot change: register another source"),
        )
    }

    /// Looks up a registered source.
    pub(super) fn registered(&self, name: &SourceName) -> Result<&SourceRecord, Fault> {
        self.ledger.sources.get(name).ok_or_else(|| {
            let known: Vec<_> = self
                .ledger
                .sources
                .keys()
                .take(10)
                .map(SourceName::as_str)
                .collect();
            let hint = if known.is_empty() {
                "no source is registered: register one with: holdfast source add".to_owned()
            } else {
                format!("the registered sources are {}", known.join(", "))
            };
            Fault::not_found(format!("there is no source {name}")).hint(hint)
        })
    }

    fn check_idle(&self, name: &SourceName, what: &str) -> Result<(), Fault> {
        let busy = self.ledger.open_jobs().find(|job| {
            job.spec.source() == Some(name)
                && (!job.state.is_terminal() || !job.lingering.is_empty())
        });
        match busy {
            None => Ok(()),
            Some(job) => Err(Fault::precondition(format!(
                "source {name} cannot be {what} while job {} works on it",
                job.id
            ))
            .hint("wait for the job, or cancel it")),
        }
    }

    /// Refuses to remove a member that has a chain's hold, because the hold could never be
    /// released.
    fn check_keeps_held(&self, source: &SourceRecord) -> Result<(), Fault> {
        for hold in self.ledger.holds.values() {
            let Some(chain) = &hold.chain else { continue };
            if hold.source != source.name || hold.releasing.is_some() {
                continue;
            }
            let stays =
                |name: &MemberName| source.members.iter().any(|member| member.name == *name);
            if let Some(gone) = chain.members.iter().find(|name| !stays(name)) {
                return Err(Fault::precondition(format!(
                    "member {gone} of source {} keeps history for a chain of backups (hold {})",
                    source.name, hold.id
                ))
                .hint(format!(
                    "release it first: holdfast hold remove {}",
                    hold.id
                )));
            }
        }
        Ok(())
    }

    /// Refuses to drop a source that has a chain's hold, because the hold could never be released.
    fn check_not_held(&self, name: &SourceName) -> Result<(), Fault> {
        let kept = (self.ledger.holds.values())
            .find(|hold| hold.source == *name && hold.chain.is_some() && hold.releasing.is_none());
        match kept {
            None => Ok(()),
            Some(hold) => Err(Fault::precondition(format!(
                "source {name} keeps history for a chain of backups (hold {})",
                hold.id
            ))
            .hint(format!(
                "release it first: holdfast hold remove {}",
                hold.id
            ))),
        }
    }

    /// Abandons pending releases on members that were removed, because they could never complete.
    fn abandon_holds(&mut self, source: &SourceName, members: &BTreeSet<MemberName>) {
        let affected: Vec<_> = self
            .ledger
            .holds
            .values()
            .filter(|hold| hold.source == *source)
            .map(|hold| hold.id)
            .collect();
        for id in affected {
            if let Some(hold) = self.ledger.holds.get_mut(&id) {
                if let Some(releasing) = &mut hold.releasing {
                    releasing.retain(|member| members.contains(member));
                }
                if let Some(chain) = &mut hold.chain {
                    chain.members.retain(|member| members.contains(member));
                    chain.behind.retain(|member, _| members.contains(member));
                }
            }
            self.forget_released_hold(id);
        }
    }
}

/// Validates a source's members, which must have unique names, and sorts them by name.
fn checked(source: &SourceRecord) -> Result<SourceRecord, Fault> {
    let refuse = |what: String| Err(Fault::invalid(what));
    let mut source = source.clone();
    if source.members.is_empty() {
        return refuse(format!("source {} has no members", source.name));
    }
    if source.members.len() > MAX_MEMBERS {
        return refuse(format!(
            "source {} has more than {MAX_MEMBERS} members",
            source.name
        ));
    }
    source.members.sort_by(|a, b| a.name.cmp(&b.name));
    let twice = source
        .members
        .windows(2)
        .find(|pair| matches!(pair, [a, b] if a.name == b.name));
    if let Some([member, ..]) = twice {
        return refuse(format!(
            "source {} has two members named {}",
            source.name, member.name
        ));
    }
    Ok(source)
}
