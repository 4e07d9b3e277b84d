//! Lets the backups of a source go on with the server to which its databases have moved.
//!
//! The source's member gets the new address, and nothing else changes: the schedules keep their collections, keys and
//! retention. As after any change of address, the leader then releases the holds on the former server.

use holdfast_collection::Census;
use holdfast_ledger::{Action, Ledger, ScheduleRecord};
use holdfast_proto::{CheckWhat, from_json};
use holdfast_types::check::{Lack, MemberCheck, Need, ScheduleScope};
use holdfast_types::standby::OldServer;
use holdfast_types::{
    BackupTemplate, Fault, MemberRecord, RestoreSpec, ScheduleVerb, ScheduledLayer, SourceName,
    Target, count_of,
};
use std::collections::BTreeSet;

use super::{StandbyJob, find_name, find_origin};
use crate::access::call;
use crate::core::Core;
use crate::losses::tag_coverage;
use crate::submit::{identify, is_same_server, with_database_of};
use crate::worker_requests::ask_member;
use crate::worker_requests::member_checks::no_leader;

/// The database that every server has. It may stay behind while it has no rows.
const MAINTENANCE: &str = "postgres";

/// Returns the databases that a target names. `None` stands for all.
fn list_databases(target: &Target) -> Option<Vec<&String>> {
    match target {
        Target::Source => None,
        Target::Databases(names) => Some(names.iter().collect()),
        Target::Tables(names) => Some(names.iter().map(|name| &name.database).collect()),
    }
}

/// Returns whether a schedule writes the backups that a promotion reads.
fn feeds(template: &BackupTemplate, promotion: &RestoreSpec) -> bool {
    let mut copies = template.copy.iter().map(|copy| &copy.to.collection);
    let is_there = template.collection == promotion.collection
        || copies.any(|copy| *copy == promotion.collection);
    let origin = find_origin(promotion);
    is_there
        && list_databases(&template.target)
            .is_none_or(|names| names.iter().any(|name| *name == origin))
}

/// Returns the registered server whose backups a promotion reads.
pub(super) fn find_old_server(ledger: &Ledger, promotion: &RestoreSpec) -> Option<OldServer> {
    let (path, _) = promotion.layers.last()?;
    // The catalogue lacks the layers of a copy, and those that another cluster has written.
    let name = match ledger.catalogue().layer(&promotion.collection, path) {
        Some(layer) => &layer.source,
        None => {
            let mut templates = ledger.schedules().map(|schedule| &schedule.template);
            &templates
                .find(|template| feeds(template, promotion))?
                .source
        }
    };
    let from = &promotion.members.first()?.from;
    let mut members = ledger.source(name)?.members.iter();
    Some(OldServer {
        source: name.clone(),
        member: members.find(|member| member.name == *from)?.clone(),
    })
}

/// The change of one source's address.
pub(super) struct Handover {
    pub(super) source: SourceName,
    /// The old member, with the new address.
    pub(super) member: MemberRecord,
    /// The source's schedules of fulls.
    pub(super) schedules: Vec<ScheduleRecord>,
}

impl Handover {
    /// Plans the handover after a promotion. `moved` has all databases that go to the same server.
    ///
    /// # Errors
    /// `FailedPrecondition` says why the backups cannot follow.
    pub(super) async fn plan(
        core: &Core,
        promotion: &RestoreSpec,
        moved: &[String],
    ) -> Result<Self, Fault> {
        let (old, schedules) = core
            .replica
            .read(|ledger| find_backups(ledger, promotion))?;
        call::check_promotion_on(&old.source)?;
        if find_name(promotion) != find_origin(promotion) {
            return Err(Fault::precondition("the new database has another name")
                .hint("give the standby the name of the old database"));
        }
        let (_, into) = core
            .replica
            .read(|ledger| identify(ledger, &promotion.source))?;
        let is_new = |member: &&MemberRecord| {
            let mut written = promotion.members.iter();
            written.any(|restored| restored.member.name == member.name)
        };
        let new = into.members.iter().find(is_new);
        let new =
            new.ok_or_else(|| Fault::precondition("the new server is not registered any more"))?;
        if new.locality != old.member.locality {
            return Err(Fault::precondition("the new server is in another locality"));
        }
        if !is_same_server(&old.member.address, &new.address) {
            for schedule in &schedules {
                check_nothing_stays(core, &schedule.template, &old, moved).await?;
            }
        }
        let key = &core.config.cluster_key;
        let address = with_database_of(&new.address, &old.member.address);
        let password = new
            .secret
            .as_ref()
            .map(|sealed| key.open_secret(&new.address, sealed));
        Ok(Self {
            source: old.source,
            member: MemberRecord {
                secret: password
                    .transpose()?
                    .map(|password| key.seal_secret(&address, &password)),
                address,
                replica: new.replica.clone(),
                login: new.login,
                ..old.member
            },
            schedules,
        })
    }

    /// Returns whether a schedule follows the log, and so keeps a replication slot.
    pub(super) fn is_followed(&self) -> bool {
        let mut schedules = self.schedules.iter();
        schedules.any(|schedule| schedule.template.options.recovery_point.is_some())
    }

    /// Checks the new server as `protect` would.
    pub(super) async fn check_new_server(
        &self,
        core: &Core,
        promotion: &RestoreSpec,
    ) -> Result<MemberCheck, Fault> {
        let leader = core.current_term.handle().ok_or_else(no_leader)?;
        let what = CheckWhat::Schedule(ScheduleScope {
            databases: vec![find_name(promotion).to_owned()],
            is_followed: self.is_followed(),
            has_publication: (self.schedules.iter())
                .any(|schedule| schedule.template.options.publication),
        });
        let (_, outcome) = ask_member(core, &leader.term, promotion.kind, &self.member, what).await;
        from_json(&outcome?.report, "the check of the new server")
    }

    /// Returns the lack of a new server on which the schedules' slots could keep any amount of WAL.
    pub(super) fn find_unlimited_wal<'a>(&self, check: &'a MemberCheck) -> Option<&'a Lack> {
        let mut lacks = check.lacks.iter();
        lacks.find(|lack| lack.need == Need::SlotLimit && self.is_followed())
    }

    /// Gives the source its new address, and starts a full for each schedule that is not paused. Does nothing if the
    /// source has that address already.
    pub(super) async fn perform(&self, core: &Core) -> Result<(), Fault> {
        let (_, mut source) = core.replica.read(|ledger| identify(ledger, &self.source))?;
        let mut members = source.members.iter_mut();
        let is_due = |member: &&mut MemberRecord| {
            member.name == self.member.name && member.address != self.member.address
        };
        let Some(member) = members.find(is_due) else {
            return Ok(());
        };
        member.clone_from(&self.member);
        let update = Action::UpdateSource {
            source,
            track_moves: true,
        };
        core.replica.make(update).await?;
        for schedule in self
            .schedules
            .iter()
            .filter(|schedule| schedule.is_active())
        {
            let run = Action::ControlSchedule {
                schedule: schedule.id,
                verb: ScheduleVerb::RunNow,
            };
            core.replica.make(run).await?;
        }
        Ok(())
    }
}

/// Returns the old server, and its source's schedules of fulls.
fn find_backups(
    ledger: &Ledger,
    promotion: &RestoreSpec,
) -> Result<(OldServer, Vec<ScheduleRecord>), Fault> {
    let unscheduled = || {
        Fault::precondition("the cluster of this job has no schedule for the old database")
            .hint("use --into-source with the cluster that protects it")
    };
    let old = find_old_server(ledger, promotion).ok_or_else(unscheduled)?;
    let schedules = ledger.schedules().filter(|schedule| {
        schedule.template.source == old.source && schedule.layer == ScheduledLayer::Full
    });
    let schedules: Vec<ScheduleRecord> = schedules.cloned().collect();
    if !schedules
        .iter()
        .any(|schedule| feeds(&schedule.template, promotion))
    {
        return Err(unscheduled());
    }
    // Its job would get the new address too.
    let mut standbys = StandbyJob::list_unfinished(ledger);
    if let Some(standby) = standbys.find(|standby| standby.spec.source == old.source) {
        let message = format!(
            "source {} keeps the standby {}",
            old.source,
            standby.database()
        );
        return Err(Fault::precondition(message)
            .hint("register the old server under a second name, and add that standby there"));
    }
    Ok((old, schedules))
}

/// Fails if a schedule also backs up databases that stay on the old server.
async fn check_nothing_stays(
    core: &Core,
    template: &BackupTemplate,
    old: &OldServer,
    moved: &[String],
) -> Result<(), Fault> {
    let staying = match list_databases(&template.target) {
        Some(names) => {
            let names = names.into_iter().filter(|name| !moved.contains(name));
            names.collect::<BTreeSet<_>>().len()
        }
        None => count_others(core, template, old, moved).await?,
    };
    if staying == 0 {
        return Ok(());
    }
    let message = format!(
        "source {} must stay with the old server, where it backs up {}",
        old.source,
        count_of(staying, "other database")
    );
    Err(Fault::precondition(message).hint("move them all together, with --all"))
}

/// Counts the databases that stay, in the last backup of a whole server.
async fn count_others(
    core: &Core,
    template: &BackupTemplate,
    old: &OldServer,
    moved: &[String],
) -> Result<usize, Fault> {
    let coverage = tag_coverage(old.source.as_str(), &old.member.name, &template.target);
    let layers: Vec<_> = core.replica.read(|ledger| {
        let layers = ledger.catalogue().of_collection(&template.collection);
        let own = layers.rev().filter(|layer| layer.source == old.source);
        own.map(|layer| layer.path.clone()).collect()
    });
    let store = core
        .open_collection(&template.collection, &template.access)
        .await?;
    for path in layers {
        let what = format!("reading {}", template.collection);
        let census = core.bounded(what, store.read_census(&path)).await?;
        let mut members = census.into_iter().flat_map(|census| census.members);
        if let Some(member) = members.find(|member| member.coverage == coverage) {
            let others = member.databases.iter().filter(|database| {
                let is_named = |name: &str| Census::tag(name) == database.tag;
                let is_unused = is_named(MAINTENANCE) && database.rows == Some(0);
                !is_unused && !moved.iter().any(|name| is_named(name))
            });
            return Ok(others.count());
        }
    }
    let message = format!("no backup shows which databases source {} has", old.source);
    Err(Fault::precondition(message).hint("run its schedule"))
}
