//! Tells a recovery from a loss. After a recovery, too, another database or server is in the place
//! of the old one. But the ledger shows that somebody has put it there on purpose.

use holdfast_collection::{Census, MemberCensus};
use holdfast_format::{Manifest, ManifestMember};
use holdfast_ledger::{Job, Ledger};
use holdfast_types::{
    JobSpec, JobState, LayerPath, LossAlarm, RestoreJob, RestoreSpec, Target, Timestamp,
};
use std::collections::BTreeSet;

/// What operators have done to a source since its previous backup.
#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// Whether the source was given another address.
    has_new_address: bool,
    /// The tags of the databases that were restored into it from its collection.
    restored: BTreeSet<String>,
    /// The chains that those restores have read, unless they warned of what they lack.
    chains: BTreeSet<String>,
}

impl Recovery {
    /// Finds what has happened between the layer at `earlier` and the one with this manifest.
    pub(super) fn find(ledger: &Ledger, manifest: &Manifest, earlier: &LayerPath) -> Self {
        let Some(job) = ledger.job(manifest.job) else {
            return Self::default();
        };
        let collection = job.spec().collection();
        let earlier = ledger.catalogue().layer(collection, earlier);
        let Some(earlier_job) = earlier.and_then(|layer| ledger.job(layer.job)) else {
            return Self::default();
        };
        let restores: Vec<_> = list_restores(ledger, job, earlier_job.created_at()).collect();
        // The restore of an emptied state has a shortfall that names the alarm.
        let whole = restores
            .iter()
            .filter(|spec| spec.resolved.shortfalls.is_empty());
        let fulls = whole.filter_map(|spec| spec.layers.first());
        Self {
            has_new_address: list_addresses(job) != list_addresses(earlier_job),
            chains: fulls.map(|(path, _)| path.full.clone()).collect(),
            restored: restores
                .iter()
                .flat_map(|spec| list_tags(spec, manifest))
                .collect(),
        }
    }

    /// Lets the server and the databases that were replaced on purpose count as the same ones. They
    /// are still compared by their rows.
    pub(super) fn excuse_replacements(&self, before: &mut MemberCensus, after: &MemberCensus) {
        let is_moved = self.has_new_address && before.server != after.server;
        let mut is_all_back = true;
        for old in &mut before.databases {
            let new = after.databases.iter().find(|new| new.tag == old.tag);
            match new {
                Some(new) if is_moved || self.restored.contains(&old.tag) => old.id = new.id,
                _ => is_all_back &= old.rows == Some(0),
            }
        }
        if is_all_back && (is_moved || !self.restored.is_empty()) {
            before.server = after.server;
        }
    }

    /// Returns whether all that an alarm misses has been restored from the chain that it pins.
    pub(super) fn has_repaired(
        &self,
        chain: &str,
        alarm: &LossAlarm,
        after: &MemberCensus,
    ) -> bool {
        let is_back = |tag: &String| {
            let mut databases = after.databases.iter();
            self.restored.contains(tag)
                && databases.any(|database| database.tag == *tag && database.rows > Some(0))
        };
        self.chains.contains(chain)
            && !alarm.databases.is_empty()
            && alarm.databases.iter().all(is_back)
    }

    pub(super) fn has_restores(&self) -> bool {
        !self.restored.is_empty()
    }
}

fn list_addresses(backup: &Job) -> Vec<&str> {
    let members = backup.spec().members().into_iter();
    members.map(|member| member.address.as_str()).collect()
}

/// Lists the restores of whole databases from a backup's collection into its source.
fn list_restores<'a>(
    ledger: &'a Ledger,
    backup: &'a Job,
    since: Timestamp,
) -> impl Iterator<Item = &'a RestoreSpec> {
    ledger.jobs().filter_map(move |job| {
        let JobSpec::Restore(spec) = job.spec().as_ref() else {
            return None;
        };
        let creates_databases = matches!(
            spec.job,
            RestoreJob::Restore(_) | RestoreJob::Promotion { .. }
        );
        let is_recovery = creates_databases
            && job.state() == JobState::Succeeded
            && job.finished_at() > Some(since)
            && Some(&spec.source) == backup.spec().source()
            && spec.collection == backup.spec().collection();
        is_recovery.then_some(spec)
    })
}

/// Returns the tags of the databases that a restore has created under their own names.
fn list_tags(restore: &RestoreSpec, manifest: &Manifest) -> Vec<String> {
    let names: Vec<&String> = match &restore.target {
        Target::Databases(names) => names.iter().collect(),
        Target::Source => {
            let databases = manifest.members.iter().flat_map(ManifestMember::databases);
            databases.map(|database| &database.name.database).collect()
        }
        Target::Tables(_) => Vec::new(),
    };
    let keeps_name = |name: &&String| restore.renamed.get(*name).is_none_or(|new| new == *name);
    let own = names.into_iter().filter(keeps_name);
    own.map(|name| Census::tag(name)).collect()
}
