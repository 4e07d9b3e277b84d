//! Finds the newest backup of a target, which need not be in the chain that began last.
//!
//! After a full that starts no chain, the previous chain keeps growing. Also, a table may have been
//! dropped, and one collection may hold chains of different databases.

use holdfast_collection::ChainSummary;
use holdfast_format::Manifest;
use holdfast_types::{DatabaseName, ErrorCode, Fault, Hlc, LayerPath, Target};
use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{ChainFinder, MOST_CHAINS, RestoreChain};
use crate::jobs::restore::members::chosen_members;

/// Where the newest backup of a target is.
enum NewestBackup {
    /// At the end of the chain that began last, or nowhere.
    InNewestChain,
    /// At the end of an older chain, which has been continued past the end of the newest chain.
    Continued(Box<RestoreChain>),
    /// In a layer of an older chain, or with `None` of the newest. Later backups lack the target.
    LastState(Option<Box<RestoreChain>>, Hlc),
}

impl RestoreChain {
    fn last_manifest(&self) -> Option<&Manifest> {
        self.chain.last().map(|layer| &layer.manifest)
    }

    /// Whether a target is tables, and the chain's end has their databases.
    fn holds_databases_of(&self, target: &Target) -> bool {
        let (Target::Tables(names), Some(last)) = (target, self.last_manifest()) else {
            return false;
        };
        names.iter().all(|name| last.holds_complete(&name.database))
    }
}

impl ChainFinder<'_> {
    /// Finds the end of the newest backup that has the target.
    pub(super) async fn find_newest_backup(&self) -> Result<RestoreChain, Fault> {
        let parsed = self.parsed;
        let newest = self.open(&self.chosen).await?;
        match Box::pin(self.locate_target(&newest)).await? {
            NewestBackup::InNewestChain => Ok(newest),
            NewestBackup::Continued(found) => Ok(found.mention_chain()),
            NewestBackup::LastState(older, end) => {
                let has_dropped_tables = newest.holds_databases_of(&parsed.target);
                let mut found = older.map_or(newest, |boxed| *boxed);
                found.has_dropped_tables = has_dropped_tables;
                found.up_to(end, parsed).with_last_log(parsed).await
            }
        }
    }

    /// Finds the latest restorable time, or the last state of a target that is gone by then.
    pub(super) async fn find_latest_with_target(&self) -> Result<RestoreChain, Fault> {
        let parsed = self.parsed;
        let latest = Box::pin(self.find_latest()).await?;
        let is_missing =
            |fault: Fault| matches!(fault.code, ErrorCode::NotFound | ErrorCode::NotCovered);
        let is_settled = if latest.plan(parsed).is_err_and(is_missing) {
            !self.is_all_gone(&latest)
        } else {
            latest.time_in_log().is_some()
        };
        if is_settled {
            return Ok(latest);
        }
        match Box::pin(self.locate_target(&latest)).await? {
            NewestBackup::InNewestChain => Ok(latest),
            NewestBackup::Continued(found) => {
                let mut found = found.at_latest(parsed).await?.mention_chain();
                found.later_chain = Some(Box::new(latest));
                Ok(found)
            }
            NewestBackup::LastState(..) => Box::pin(self.find_newest_backup()).await,
        }
    }

    /// Whether a chain's end has no part of the target, so that its last state makes nothing older.
    fn is_all_gone(&self, latest: &RestoreChain) -> bool {
        let parts = match &self.parsed.target {
            Target::Tables(names) => names
                .iter()
                .map(|name| Target::Tables(vec![name.clone()]))
                .collect::<Vec<_>>(),
            other => vec![other.clone()],
        };
        let members = chosen_members(&self.parsed.members);
        let end = latest.last_manifest().map(|manifest| manifest.end);
        // The log counts only for a single database, because several databases would each be
        // restored to a different time.
        latest.is_one_database(self.parsed)
            && latest.choose_point().is_ok()
            && parts
                .iter()
                .all(|part| latest.chain.newest_with(part, &members) != end)
    }

    async fn locate_target(&self, newest: &RestoreChain) -> Result<NewestBackup, Fault> {
        let parsed = self.parsed;
        if parsed.names_chain() {
            return Ok(NewestBackup::InNewestChain);
        }
        let Some(last) = newest.last_manifest() else {
            return Ok(NewestBackup::InNewestChain);
        };
        let members = chosen_members(&parsed.members);
        let takes_last_state = parsed.last_state && parsed.target != Target::Source;
        let find_end = |chain: &RestoreChain| {
            if takes_last_state {
                return chain.chain.newest_with(&parsed.target, &members);
            }
            let own = chain.last_manifest()?;
            (own.target == last.target).then_some(own.end)
        };
        let mut best = find_end(newest);
        let mut older: Option<Box<RestoreChain>> = None;
        let mut summaries = self.list_older();
        summaries.sort_by_key(|summary| Reverse(summary.end));
        for summary in summaries.iter().take(MOST_CHAINS) {
            if Some(summary.end) <= best {
                break;
            }
            let is_overtaken = match best {
                Some(end) if end == last.end => self.has_only_ended(summary, end).await?,
                Some(_) => {
                    self.is_followed_past(older.as_deref().unwrap_or(newest), summary.end)
                        .await?
                }
                None => false,
            };
            if is_overtaken {
                continue;
            }
            if let Ok(found) = self.try_open(&summary.full).await?
                && found.is_of_same_source(newest)
                && find_end(&found) > best
            {
                best = find_end(&found);
                older = Some(Box::new(found));
            }
        }
        let is_end_of =
            |chain: &RestoreChain| chain.last_manifest().map(|manifest| manifest.end) == best;
        Ok(match (older, best) {
            (_, None) => NewestBackup::InNewestChain,
            (None, _) if is_end_of(newest) => NewestBackup::InNewestChain,
            (Some(found), Some(end)) if end > last.end && is_end_of(&found) => {
                NewestBackup::Continued(found)
            }
            (older, Some(end)) => NewestBackup::LastState(older, end),
        })
    }

    /// Returns whether a chain's only layer after a newer full is the last incremental that a
    /// followed chain always gets.
    async fn has_only_ended(&self, chain: &ChainSummary, full: Hlc) -> Result<bool, Fault> {
        if chain.layers.iter().filter(|(_, end)| *end > full).count() != 1 {
            return Ok(false);
        }
        Ok(self.find_log_end(&chain.full).await?.is_some())
    }

    /// Whether a chain's log would continue the target's last state beyond a time.
    async fn is_followed_past(&self, chain: &RestoreChain, time: Hlc) -> Result<bool, Fault> {
        match chain.last_manifest() {
            Some(last) if chain.is_one_database(self.parsed) => {
                Ok(self.find_log_end(&last.path.full).await? > Some(time.wall))
            }
            _ => Ok(false),
        }
    }

    /// Finds the chain before a whole source's, if it is of a server that was replaced by one with
    /// fewer databases. A schedule also backs up the empty server that awaits a restore.
    pub(super) async fn find_former_server(
        &self,
        found: &RestoreChain,
    ) -> Result<Option<(String, DatabaseName)>, Fault> {
        let is_whole = self.parsed.target == Target::Source && !self.parsed.names_chain();
        let Some(now) = found
            .last_manifest()
            .filter(|manifest| is_whole && manifest.kind.is_logged())
        else {
            return Ok(None);
        };
        // A backup with a census has raised an alarm if there was a reason, and somebody may have confirmed it.
        if self
            .store
            .read_census(&LayerPath::full(&now.path.full))
            .await?
            .is_some()
        {
            return Ok(None);
        }
        let mut older = self.list_older();
        older.retain(|summary| summary.full < now.path.full);
        let is_empty = now.totals.rows.0 == 0 && now.is_full();
        for summary in older.iter().take(if is_empty { MOST_CHAINS } else { 1 }) {
            if let Ok(former) = self.try_open(&summary.full).await?
                && former.is_of_same_source(found)
                && let Some(lost) = former
                    .last_manifest()
                    .and_then(|manifest| find_lost_database(manifest, now))
            {
                return Ok(Some((summary.full.clone(), lost)));
            }
        }
        Ok(None)
    }
}

/// Returns a database that a member has lost, if its log has begun anew too.
fn find_lost_database(then: &Manifest, now: &Manifest) -> Option<DatabaseName> {
    then.members.iter().find_map(|former| {
        let present = now
            .members
            .iter()
            .find(|member| member.name == former.name)?;
        let (reached, had) = then.logs_of(former)?;
        let (position, has) = now.logs_of(present)?;
        let has: BTreeSet<_> = has.into_iter().map(|(_, name)| name).collect();
        let (_, lost) = had.into_iter().find(|(_, name)| !has.contains(name))?;
        (position < reached).then(|| lost.to_owned())
    })
}
