//! Audits the rules of removal: a chain goes only if a kept one replaces it, and nobody follows it.

use holdfast_client::{ControlApi, v1};
use holdfast_types::ErrorCode;

use super::Audit;
use crate::operator::EXCLUDED_TABLE;
use crate::oracle::chain_of;
use crate::outcome::Failure;
use crate::places::{COLLECTION, LOG_COLLECTION};
use crate::script::surely;

const REPLACED: &str =
    "a chain expires only if a kept one backs up the same objects, and has all its files";
const FOLLOWED: &str = "a chain is not removed while it is followed";

impl Audit<'_> {
    /// Checks the expiries of the run, and then those that damage must prevent.
    pub(super) async fn check_removals(&self) -> Result<(), Failure> {
        self.check_followers()?;
        self.check_exclusions().await?;
        for collection in [COLLECTION, LOG_COLLECTION] {
            let backups = self.script.oracle.backups();
            if backups.iter().any(|job| job.collection == collection) {
                self.check_damage(collection).await?;
            }
        }
        Ok(())
    }

    fn check_followers(&self) -> Result<(), Failure> {
        let code = ErrorCode::ChainRule.as_str();
        let damaged = self.script.sim_store.damaged_chains();
        let jobs = self.script.oracle.jobs().into_iter();
        for job in jobs.filter(|job| !damaged.contains_key(&chain_of(&job.path))) {
            if let Some(error) = job
                .error
                .filter(|error| job.kind == "FOLLOW" && error.code == code)
            {
                let seen = format!("job {}: {}", job.id, error.message);
                return Err(Failure::safety("D9", FOLLOWED, seen));
            }
        }
        Ok(())
    }

    /// Checks that a full without exclusions is left, if one has expired.
    async fn check_exclusions(&self) -> Result<(), Failure> {
        let mut whole = self.script.oracle.jobs();
        whole.retain(|job| {
            job.kind == "BACKUP"
                && job.collection == LOG_COLLECTION
                && !job.description.contains(EXCLUDED_TABLE)
        });
        let expired = self.script.oracle.expired();
        let has_expired =
            |job: &&v1::Job| expired.contains(&(LOG_COLLECTION.to_owned(), job.path.clone()));
        let Some(removed) = whole.iter().find(has_expired) else {
            return Ok(());
        };
        let chains = self.plan_expiry(LOG_COLLECTION).await?;
        let is_whole = |chain: &v1::ExpiringChain| whole.iter().any(|job| job.path == chain.subdir);
        if chains.iter().any(|chain| !chain.expires && is_whole(chain)) {
            return Ok(());
        }
        let seen = format!(
            "{} has expired, and the kept chains have exclusions",
            removed.path
        );
        Err(Failure::safety("D8", REPLACED, seen))
    }

    /// Takes an object from each chain that an expiry would keep. Another chain must then stay.
    async fn check_damage(&self, collection: &str) -> Result<(), Failure> {
        let before = self.plan_expiry(collection).await?;
        let (going, kept): (Vec<_>, Vec<_>) = before.into_iter().partition(|chain| chain.expires);
        let place = collection.trim_start_matches("memory://");
        let keys = self.script.sim_store.keys(place).await;
        let find_part = |chain: &v1::ExpiringChain| {
            let parts = format!("{}/parts/", chain.subdir);
            keys.iter().find(|key| key.starts_with(&parts)).cloned()
        };
        let parts: Option<Vec<String>> = kept.iter().map(find_part).collect();
        // A chain without layers is the rest of an earlier expiry.
        let (Some(parts), true) = (parts, going.iter().any(|chain| chain.layers > 0)) else {
            return Ok(());
        };
        self.script.sim_store.hide(place, &parts, true).await;
        let after = self.plan_expiry(collection).await?;
        self.script.sim_store.hide(place, &parts, false).await;
        self.script.progress.mark("expiries beside damage");
        let went =
            |chain: &v1::ExpiringChain| going.iter().any(|expired| expired.subdir == chain.subdir);
        if after.iter().any(|chain| !chain.expires && went(chain)) {
            return Ok(());
        }
        let seen = format!("only chains without {} would be left", parts.join(", "));
        Err(Failure::safety("D8", REPLACED, seen))
    }

    async fn plan_expiry(&self, collection: &str) -> Result<Vec<v1::ExpiringChain>, Failure> {
        let request = v1::ExpireBackupsRequest {
            collection: collection.to_owned(),
            more_collections: self.script.config.further_stores(collection),
            keep_fulls: 1,
            dry_run: true,
            ..v1::ExpireBackupsRequest::default()
        };
        let planning = surely(|| self.script.client.expire_backups(request.clone()));
        Ok(planning.await?.chains)
    }
}
