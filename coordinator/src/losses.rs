//! Notices that a source has been emptied or replaced.
//!
//! Before a layer is committed, its census is compared with that of the backup before it. A loss pins the
//! chain of that backup with a [`LossAlarm`]. Until somebody confirms the loss, no expiry removes the chain,
//! and the schedule's health is critical. If rows are gone, a restore of the newest state is refused too.

pub(crate) mod alarms;
mod comparison;
mod recovery;
pub(crate) mod watch;

use holdfast_collection::{Census, CollectionStore, DatabaseCensus, MemberCensus, is_damage};
use holdfast_format::{Manifest, ManifestMember};
use holdfast_types::{
    DatabaseSummary, Digest, Exclusions, Fault, Hlc, LayerPath, LossAlarm, MemberName, Target,
    printable,
};
use std::cmp::Reverse;
use std::fmt::Display;

use self::comparison::{Loss, find_loss, went_back_before};
use self::recovery::Recovery;
use crate::api::log_windows::log_end;
use crate::core::Core;
use crate::moved_databases;

/// The number of older chains in which the backup before a full is looked for. One collection may hold
/// chains of different databases.
const MAX_OLDER_CHAINS: usize = 16;

/// The number of databases that an alarm names. With more, it stands for the whole server.
const MAX_DATABASES: usize = 20;

/// Takes the census of a layer whose chain has these exclusions.
pub(crate) fn take_census(manifest: &Manifest, exclusions: &Exclusions) -> Census {
    let members = manifest.members.iter();
    Census {
        members: members
            .filter_map(|member| count_member(manifest, member, exclusions))
            .collect(),
    }
}

fn count_member(
    manifest: &Manifest,
    member: &ManifestMember,
    exclusions: &Exclusions,
) -> Option<MemberCensus> {
    let mut server = None;
    let mut databases = Vec::new();
    for database in member.databases() {
        let summary = DatabaseSummary::of_definition(&database.definition).unwrap_or_default();
        server = server.or(summary
            .server
            .map(|(system_id, _)| (system_id, summary.server_major)));
        // A backup that could not read a table has reported that.
        let is_whole = manifest
            .missing_on(member)
            .iter()
            .all(|(name, _)| name.database != database.name.database);
        databases.push(DatabaseCensus {
            tag: Census::tag(&database.name.database),
            id: database.id.0,
            rows: if is_whole { summary.rows } else { None },
        });
    }
    let (system_id, major) = server?;
    // Without a cluster, a source is named after its server, so the name changes when the server is
    // replaced.
    let source = if manifest.source.is_of_server() {
        String::new()
    } else {
        manifest.source.to_string()
    };
    Some(MemberCensus {
        coverage: tag_coverage(&source, &member.name, &manifest.target),
        exclusions: Census::tag(&exclusions.to_string()),
        server: Digest::of(&system_id.to_be_bytes()),
        major: major.unwrap_or(0),
        databases,
    })
}

/// Returns the tag by which a census names a member's backups.
pub(crate) fn tag_coverage(source: &str, member: &MemberName, target: &Target) -> String {
    Census::tag(&format!("{source} {member} {}", target.normal()))
}

/// An earlier backup of a member.
struct EarlierBackup {
    path: LayerPath,
    end: Hlc,
    member: MemberCensus,
}

/// Compares a layer that is about to be committed with the backups before it.
pub(crate) struct LossCheck<'a> {
    pub(crate) core: &'a Core,
    pub(crate) store: &'a CollectionStore,
    pub(crate) manifest: &'a Manifest,
    pub(crate) exclusions: &'a Exclusions,
}

impl LossCheck<'_> {
    /// Pins the last state before each loss. Returns the layer's census, and whether the alarms may have changed.
    pub(crate) async fn run(&self) -> Result<(Census, bool), Fault> {
        let mut census = take_census(self.manifest, self.exclusions);
        let mut has_changed_alarms = false;
        if census.members.is_empty() {
            return Ok((census, has_changed_alarms));
        }
        let candidates = self.list_candidates().await?;
        let moved = self.list_moved_tags();
        for member in &mut census.members {
            let Some(mut earlier) = self.find_earlier(&candidates, member).await? else {
                continue;
            };
            let is_gone = |tag: &String| member.databases.iter().all(|now| now.tag != *tag);
            earlier
                .member
                .databases
                .retain(|old| !(moved.contains(&old.tag) && is_gone(&old.tag)));
            if !self.manifest.is_full() {
                // An incremental has its chain's exclusions, whatever its job says.
                member.exclusions.clone_from(&earlier.member.exclusions);
            }
            let replica = &self.core.replica;
            let recovery =
                replica.read(|ledger| Recovery::find(ledger, self.manifest, &earlier.path));
            recovery.excuse_replacements(&mut earlier.member, member);
            if let Some(loss) = find_loss(&earlier.member, member) {
                self.raise_alarm(&earlier, &loss).await?;
                has_changed_alarms = true;
            } else if recovery.has_restores() {
                self.end_repaired_alarms(&recovery, member).await?;
                has_changed_alarms = true;
            }
            comparison::carry_rows(&earlier.member, member);
        }
        Ok((census, has_changed_alarms))
    }

    /// Ends the alarms about databases that have been restored from the state before their loss.
    async fn end_repaired_alarms(
        &self,
        recovery: &Recovery,
        member: &MemberCensus,
    ) -> Result<(), Fault> {
        for (full, alarm) in self.store.loss_alarms().await? {
            if recovery.has_repaired(&full, &alarm, member) {
                tracing::info!(chain = full, "a restore has repaired a loss");
                let now = self.core.env.clock.now();
                self.store
                    .set_pin(&full, alarm.earlier_pin.as_deref(), now)
                    .await?;
            }
        }
        Ok(())
    }

    /// Returns the tags of the databases that the layer lacks because a cutover has moved them.
    fn list_moved_tags(&self) -> Vec<String> {
        let moves = self.core.replica.read(|ledger| {
            let job = ledger.job(self.manifest.job);
            job.map(moved_databases::list_met).unwrap_or_default()
        });
        let tags = moves.iter().map(|(_, moved)| Census::tag(&moved.database));
        tags.collect()
    }

    /// Lists the layers that may be the backup before this one, newest first.
    async fn list_candidates(&self) -> Result<Vec<(LayerPath, Hlc)>, Fault> {
        if let Some(parent) = &self.manifest.parent {
            return Ok(vec![(parent.path.clone(), parent.end)]);
        }
        let mut chains = self.store.summaries().await?;
        chains.retain(|chain| chain.full < self.manifest.path.full);
        chains.sort_by_key(|chain| Reverse(chain.end));
        chains.truncate(MAX_OLDER_CHAINS);
        let last_layers = chains
            .into_iter()
            .filter_map(|chain| chain.layers.into_iter().max_by_key(|(_, end)| *end));
        Ok(last_layers.collect())
    }

    async fn find_earlier(
        &self,
        candidates: &[(LayerPath, Hlc)],
        member: &MemberCensus,
    ) -> Result<Option<EarlierBackup>, Fault> {
        let mut newest = None;
        for (path, end) in candidates {
            let mut members = self.read_census(path).await?.members.into_iter();
            let Some(earlier) = members.find(|earlier| earlier.coverage == member.coverage) else {
                continue;
            };
            // Without a cluster, several servers may take turns in one collection.
            let is_certain =
                earlier.server == member.server || !self.manifest.source.is_of_server();
            let earlier = EarlierBackup {
                path: path.clone(),
                end: *end,
                member: earlier,
            };
            if is_certain {
                return Ok(Some(earlier));
            }
            newest.get_or_insert(earlier);
        }
        Ok(newest)
    }

    /// The manifest of an earlier release tells at least which server and databases it is of.
    async fn read_census(&self, path: &LayerPath) -> Result<Census, Fault> {
        if let Some(census) = self.store.read_census(path).await? {
            return Ok(census);
        }
        match self.store.load_layer_unless_sealed(path).await {
            Ok(Some(layer)) => Ok(take_census(&layer.manifest, self.exclusions)),
            Err(fault) if fault.is_retryable() && !is_damage(&fault) => Err(fault),
            _ => Ok(Census::default()),
        }
    }

    async fn raise_alarm(&self, earlier: &EarlierBackup, loss: &Loss) -> Result<(), Fault> {
        let full = &earlier.path.full;
        let pin = self.store.pins().await?.remove(full);
        let earlier_pin = match pin.as_deref().and_then(LossAlarm::of_pin) {
            None => pin,
            Some(milder) if milder.keeps_rows && !loss.keeps_rows() => milder.earlier_pin,
            Some(_) => return Ok(()),
        };
        let alarm = LossAlarm {
            databases: Some(loss.databases.clone())
                .filter(|tags| tags.len() <= MAX_DATABASES)
                .unwrap_or_default(),
            keeps_rows: loss.keeps_rows(),
            text: printable(&format!(
                "{} in the backup of {}, and {} in that of {}; {}",
                loss.describe_before(self.name_database(loss)),
                earlier.end.wall,
                loss.describe_after(),
                self.manifest.end.wall,
                self.describe_last_state(earlier, loss).await?
            )),
            noticed_at: self.manifest.end.wall,
            earlier_pin,
        };
        tracing::warn!(
            chain = full,
            loss = alarm.text,
            "a source has been emptied or replaced"
        );
        self.store
            .set_pin(full, Some(&alarm.to_pin()), self.core.env.clock.now())
            .await
    }

    /// Says how to restore the last state before a loss. The collected log may have far more than the
    /// backup before it.
    async fn describe_last_state(
        &self,
        earlier: &EarlierBackup,
        loss: &Loss,
    ) -> Result<String, Fault> {
        let full = &earlier.path.full;
        let backup_end = earlier.end.wall;
        let describe =
            |time: &dyn Display| format!("the last state before is --subdir {full} --as-of {time}");
        let has_log = self.store.log_until(full).await? > Some(backup_end);
        if self.has_gone_back(earlier) {
            let last_state = if has_log {
                describe(&"latest")
            } else {
                describe(&backup_end)
            };
            return Ok(format!(
                "the server went back to an earlier time; {last_state}"
            ));
        }
        if !has_log {
            return Ok(describe(&backup_end));
        }
        if !loss.is_replacement && !loss.is_drop {
            return Ok(format!(
                "find the transaction with `holdfast changes SOURCE --largest --since {backup_end}`, and restore --as-of before:TRANSACTION; \
                 or lose the commits since the backup with --subdir {full} --as-of {backup_end}"
            ));
        }
        if self.manifest.is_full() {
            return Ok(describe(&"latest"));
        }
        // The log of a database ends where it was dropped.
        let layer = self.store.load_layer(&earlier.path).await?;
        let end = Box::pin(log_end(self.store, &layer.manifest)).await?;
        Ok(format!(
            "{} (`holdfast changes SOURCE --largest` shows if rows were deleted before that)",
            describe(&end.unwrap_or(backup_end))
        ))
    }

    /// Returns whether an incremental on an earlier backup has found that the server went back behind it.
    fn has_gone_back(&self, earlier: &EarlierBackup) -> bool {
        self.core.replica.read(|ledger| {
            ledger.jobs().any(|job| {
                let spec = job.spec().as_backup();
                let follows_it = spec.is_some_and(|spec| {
                    let parent = spec.parent.as_ref();
                    spec.source == self.manifest.source
                        && parent.is_some_and(|parent| parent.path == earlier.path)
                });
                let mut lost = job.list_lost_commits().into_iter();
                follows_it && lost.any(|(_, commits)| went_back_before(&commits, earlier.end.wall))
            })
        })
    }

    /// Returns the name of the only affected database. A pin is not encrypted, so it has no name that is.
    fn name_database(&self, loss: &Loss) -> Option<&str> {
        let [tag] = loss.databases.as_slice() else {
            return None;
        };
        let databases = self
            .manifest
            .members
            .iter()
            .flat_map(ManifestMember::databases);
        let mut names = databases.map(|database| database.name.database.as_str());
        names.find(|name| Census::tag(name) == *tag && !self.store.envelope().is_sealed())
    }
}

/// Returns whether an alarm concerns a part of a restore's target.
pub(crate) fn concerns(alarm: &LossAlarm, target: &Target) -> bool {
    let is_affected = |database: &str| {
        alarm.databases.is_empty() || alarm.databases.contains(&Census::tag(database))
    };
    match target {
        Target::Source => true,
        Target::Databases(names) => names.iter().any(|name| is_affected(name)),
        Target::Tables(names) => names.iter().any(|name| is_affected(&name.database)),
    }
}
