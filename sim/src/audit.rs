//! The audit at the end of a run. It restores every acknowledged backup and compares it with the
//! source's history, verifies every chain, and checks that unreferenced objects are gone.

mod copies;
mod followed;
mod logged;
mod points;
mod removal;
mod standby;

use futures::{StreamExt, TryStreamExt};
use holdfast_client::{ControlApi, v1};
use holdfast_collection::{CollectionStore, CollectionUri, Location, StoreProvider};
use holdfast_mvcc::MvccFactory;
use holdfast_source::{Change, ReadRequest, Source, SourceFactory};
use holdfast_types::{
    AsOf, Fault, Hlc, KeyRange, LayerPath, Position, Relation, SourceKind, Target, Timestamp,
    Window,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::bank::{self, ACCOUNTS, DATABASE};
use crate::oracle::{STAYS, chain_of};
use crate::outcome::Failure;
use crate::places::{LOG_SOURCE, SOURCE, SPARE, member_record};
use crate::script::{Script, surely};
use crate::trace;

/// The maximum number of backups to restore. If there are more, a random sample is used.
const MAX_AUDIT_RESTORES: usize = 8;
/// How long unreferenced objects may remain after all jobs have ended.
const SWEEP_BOUND: Duration = Duration::from_secs(60);

const RESTORE_EQUALS: &str =
    "a restore equals the source at the requested position, table by table and row by row";
const WHOLE: &str =
    "no restore contains a partial transaction: the total of the accounts is constant";
pub(crate) const RESIDENT: &str =
    "if a locality has its own store, its data is never in another store";
const GONE: &str = "objects of no manifest or live job are gone within the sweep's time limit";

/// Rows of the tables of one database, by table.
type DatabaseRows = BTreeMap<String, BTreeMap<Vec<u8>, Vec<u8>>>;

/// The audit of one run.
pub(crate) struct Audit<'a> {
    script: &'a Script,
    factory: MvccFactory,
    rng: StdRng,
    restores: u32,
}

impl<'a> Audit<'a> {
    /// Creates the audit. Call it after the cluster has converged.
    pub(crate) fn new(script: &'a Script) -> Self {
        Self {
            script,
            factory: MvccFactory::new(Arc::clone(&script.env.net)),
            rng: StdRng::seed_from_u64(script.env.entropy.next_u64()),
            restores: 0,
        }
    }

    /// Runs all checks.
    pub(crate) async fn run(mut self) -> Result<(), Failure> {
        self.swept().await?;
        let damaged = self.script.sim_store.damaged_chains();
        let mut backups = self.script.oracle.backups();
        backups.retain(|job| !damaged.contains_key(&chain_of(&job.path)));
        while backups.len() > MAX_AUDIT_RESTORES {
            backups.swap_remove(self.rng.random_range(0..backups.len()));
        }
        let chains: BTreeSet<(String, String)> = backups
            .iter()
            .map(|job| (job.collection.clone(), chain_of(&job.path)))
            .collect();
        let mut layers = BTreeMap::new();
        for (collection, chain) in &chains {
            for layer in self.show(collection, chain).await? {
                layers.insert((collection.clone(), layer.path.clone()), layer);
            }
            self.verify(collection, chain).await?;
            self.check_residency(collection, chain).await?;
        }
        for backup in &backups {
            let Some(layer) = layers.get(&(backup.collection.clone(), backup.path.clone())) else {
                let seen = format!(
                    "job {} wrote {}, which is not listed",
                    backup.id, backup.path
                );
                return Err(Failure::safety("D2", STAYS, seen));
            };
            let chain = (backup.collection.as_str(), &*chain_of(&backup.path));
            if backup.source == LOG_SOURCE {
                self.restore_log(chain, &backup.as_of).await?;
                if layer.revision_history && !layer.start.is_empty() {
                    self.restore_log_inside(chain, layer).await?;
                }
                continue;
            }
            self.restore(chain, position(&backup.as_of)?).await?;
            if layer.revision_history && !layer.start.is_empty() {
                let instant = self.instant(layer)?;
                self.restore(chain, instant).await?;
            }
        }
        self.restore_reported().await?;
        self.restore_replacements().await?;
        self.restore_copies().await?;
        self.restore_points().await?;
        self.check_standby()?;
        self.check_removals().await
    }

    /// Returns a random position inside a layer.
    fn instant(&mut self, layer: &v1::Layer) -> Result<Hlc, Failure> {
        let start = position(&layer.start)?;
        let end = position(&layer.end)?;
        let from = start.wall.as_micros() + 1;
        let to = end.wall.as_micros();
        Ok(if from < to {
            Hlc::at(Timestamp::from_micros(self.rng.random_range(from..to)))
        } else {
            end
        })
    }

    async fn show(&self, collection: &str, chain: &str) -> Result<Vec<v1::Layer>, Failure> {
        let request = v1::ShowBackupRequest {
            collection: collection.to_owned(),
            subdir: chain.to_owned(),
            check_files: true,
            more_collections: self.script.config.further_stores(collection),
            encryption: None,
            list_files: false,
            as_of: String::new(),
            log_windows: false,
            retention: false,
        };
        let shown = surely(|| self.script.client.show_backup(request.clone())).await?;
        // A chain may end while one member's follower is far behind. No object is lost then, and the audit of
        // the followers restores the commits that they have reported.
        let is_damage =
            |problem: &&String| !problem.ends_with("by itself to get its later commits");
        if let Some(problem) = shown.problems.iter().find(is_damage) {
            let holds =
                "every object in a live manifest exists, with the recorded length and digest";
            return Err(Failure::safety("C1", holds, problem.clone()));
        }
        Ok(shown.layers)
    }

    async fn verify(&self, collection: &str, chain: &str) -> Result<(), Failure> {
        let request = v1::SubmitVerifyRequest {
            request_key: format!("verify-{collection}-{chain}").replace(['/', ':'], "-"),
            from: collection.to_owned(),
            more_from: self.script.config.further_stores(collection),
            subdir: chain.to_owned(),
            ..v1::SubmitVerifyRequest::default()
        };
        let answer = surely(|| self.script.client.submit_verify(request.clone())).await?;
        self.script.succeed(answer.job, "verification").await?;
        self.script.progress.mark("chains verified");
        Ok(())
    }

    /// Checks that all of a chain's data is in the store for its member's locality.
    async fn check_residency(&self, collection: &str, chain: &str) -> Result<(), Failure> {
        let further = self.script.config.further_stores(collection);
        let collections = [vec![collection.to_owned()], further].concat();
        let request = v1::CheckResidencyRequest {
            collections,
            subdir: chain.to_owned(),
            encryption: None,
        };
        let report = surely(|| self.script.client.check_residency(request.clone())).await?;
        match report.violations.first() {
            None => Ok(()),
            Some(violation) => Err(Failure::safety("Z1", RESIDENT, violation.clone())),
        }
    }

    /// Restores a chain as of a position, and compares it with the source.
    async fn restore(&mut self, chain: (&str, &str), at: Hlc) -> Result<(), Failure> {
        let request = self.restore_request(chain, at);
        let answer = surely(|| self.script.client.submit_restore(request.clone())).await?;
        self.compare(answer.job, &request, at).await
    }

    /// Returns the request for the next restore of a chain.
    fn restore_request(
        &mut self,
        (collection, chain): (&str, &str),
        at: Hlc,
    ) -> v1::SubmitRestoreRequest {
        self.restores += 1;
        let name = format!("audit_{}", self.restores);
        v1::SubmitRestoreRequest {
            request_key: name.clone(),
            from: collection.to_owned(),
            more_from: self.script.config.further_stores(collection),
            subdir: chain.to_owned(),
            as_of: at.to_string(),
            into_source: SPARE.to_owned(),
            target: Some(v1::Target {
                databases: vec![DATABASE.to_owned()],
                tables: Vec::new(),
            }),
            new_db_name: name,
            ..v1::SubmitRestoreRequest::default()
        }
    }

    /// Waits for a restore, and compares it with the source.
    async fn compare(
        &self,
        job: u64,
        request: &v1::SubmitRestoreRequest,
        at: Hlc,
    ) -> Result<(), Failure> {
        let name = &request.new_db_name;
        let what = format!("restore of {} as of {at}", request.subdir);
        self.script.succeed(job, &what).await?;
        let mut rows = 0;
        for region in self.script.config.members.clone() {
            let expected = self.content(SOURCE, region, DATABASE, Some(at)).await?;
            let restored = self.content(SPARE, region, name, None).await?;
            if let Some(difference) = difference(&expected, &restored) {
                let seen = format!("{what}, member {region}: {difference}");
                return Err(Failure::safety("D1", RESTORE_EQUALS, seen));
            }
            self.check_total(region, &restored, &what)?;
            rows += restored.values().map(BTreeMap::len).sum::<usize>();
        }
        trace::event("user", format_args!("{what} compared: {rows} rows"));
        self.script.progress.mark("restores compared");
        Ok(())
    }

    fn check_total(
        &self,
        region: &str,
        restored: &DatabaseRows,
        what: &str,
    ) -> Result<(), Failure> {
        let accounts = restored.get(ACCOUNTS);
        let total: u64 = accounts
            .into_iter()
            .flat_map(BTreeMap::values)
            .filter_map(|value| bank::balance(value))
            .sum();
        let expected = bank::total(&self.script.config);
        if total == expected {
            return Ok(());
        }
        let seen =
            format!("{what}, member {region}: the accounts hold {total} instead of {expected}");
        Err(Failure::safety("D3", WHOLE, seen))
    }

    /// Reads the rows of a member's database, now or as of a position.
    async fn content(
        &self,
        source: &str,
        region: &str,
        database: &str,
        at: Option<Hlc>,
    ) -> Result<DatabaseRows, Failure> {
        let record = member_record(source, region);
        let member = self
            .factory
            .member(SourceKind::Mvcc, &record)
            .map_err(Failure::harness)?;
        let member = &*member;
        let at = match at {
            Some(at) => Position::from(at),
            None => surely(|| member.position(Hlc::ZERO.into())).await?,
        };
        let target = Target::Databases(vec![database.to_owned()]);
        let relations = surely(|| member.describe(&target, at)).await?;
        let mut content = DatabaseRows::new();
        for relation in relations {
            let rows = surely(|| read(member, &relation, at)).await?;
            content.insert(relation.name.table.clone(), rows);
        }
        Ok(content)
    }

    /// Checks that unreferenced objects are removed automatically.
    async fn swept(&self) -> Result<(), Failure> {
        let deadline = trace::now() + SWEEP_BOUND;
        loop {
            let mut orphans = Vec::new();
            for collection in self.script.config.collections() {
                orphans.extend(surely(|| self.orphans(collection)).await?);
            }
            let Some(orphan) = orphans.first() else {
                return Ok(());
            };
            self.script
                .progress
                .doing(format!("{} orphans, including {orphan}", orphans.len()));
            if trace::now() > deadline {
                let seen = format!("{orphan} and {} more still exist", orphans.len() - 1);
                return Err(Failure::safety("C6", GONE, seen));
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Lists the objects of missing or expired layers, and those that their layer's manifest does
    /// not refer to.
    async fn orphans(&self, collection: &str) -> Result<Vec<String>, Fault> {
        let provider = self.script.sim_store.provider("user");
        let provider: Arc<dyn StoreProvider> = provider;
        let config = &self.script.config;
        let stores: Vec<CollectionUri> = std::iter::once(collection.to_owned())
            .chain(config.further_stores(collection))
            .map(|store| store.parse())
            .collect::<Result<_, Fault>>()?;
        let location = Location::to_read(stores.clone())?;
        let store = CollectionStore::open_all(&provider, &location, &self.script.env).await?;
        let mut named = BTreeSet::new();
        let mut logs = Vec::new();
        let expired = self.script.oracle.expired();
        let has_expired = |full: &str| expired.contains(&(collection.to_owned(), full.to_owned()));
        for chain in store.list_chains().await? {
            if has_expired(&chain.full) {
                continue;
            }
            logs.push(format!("log/{}/", chain.full));
            for layer in store.load_chain(&chain.full).await?.all_layers() {
                let path: &LayerPath = &layer.manifest.path;
                named.insert(format!("{path}/MANIFEST"));
                named.insert(format!("{path}/BACKUP-LOCK"));
                for part in &layer.manifest.parts {
                    named.insert(format!("{path}/parts/{}", part.name));
                }
                let mut entries = store.entries(layer);
                while let Some(batch) = entries.try_next().await? {
                    named.extend(
                        batch
                            .iter()
                            .map(|entry| format!("{path}/data/{}", entry.object.name)),
                    );
                }
            }
        }
        let mut orphans = Vec::new();
        for store in &stores {
            let keys = self.script.sim_store.keys(store.place()).await;
            let is_named = |key: &String| {
                // A locality's store has a file that describes its part of a layer.
                let part = key.split_once("/BACKUP_PART_");
                part.map_or_else(
                    || named.contains(key),
                    |(path, _)| named.contains(&format!("{path}/MANIFEST")),
                )
            };
            // A collected log stays as long as its chain.
            let is_log = |key: &String| logs.iter().any(|log| key.starts_with(log));
            let unreferenced = keys
                .into_iter()
                .filter(|key| !is_named(key) && !is_log(key) && !key.starts_with("metadata/"));
            orphans.extend(unreferenced.map(|key| format!("{store}/{key}")));
        }
        Ok(orphans)
    }
}

fn position(text: &str) -> Result<Hlc, Failure> {
    let as_of: AsOf = text.parse().map_err(|fault: Fault| {
        Failure::Harness(format!("\"{text}\" is not a position: {fault}"))
    })?;
    as_of
        .instant(Timestamp::from_micros(0))
        .map_err(|fault| Failure::Harness(format!("\"{text}\" is not a time: {fault}")))
}

async fn read(
    member: &dyn Source,
    relation: &Relation,
    at: Position,
) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Fault> {
    let request = ReadRequest {
        relation: relation.id,
        range: KeyRange::default(),
        window: Window {
            after: None,
            upto: at,
            history: false,
        },
    };
    let mut stream = member.read(request).await?;
    let mut rows = BTreeMap::new();
    while let Some(batch) = stream.next().await {
        for row in batch? {
            if let Change::Put(value) = row.change {
                rows.insert(row.key.to_vec(), value.to_vec());
            }
        }
    }
    Ok(rows)
}

/// Describes the first difference, without the rows' content.
fn difference(expected: &DatabaseRows, restored: &DatabaseRows) -> Option<String> {
    let names = |content: &DatabaseRows| content.keys().cloned().collect::<Vec<_>>().join(", ");
    if names(expected) != names(restored) {
        return Some(format!(
            "tables {} instead of {}",
            names(restored),
            names(expected)
        ));
    }
    expected.iter().find_map(|(table, rows)| {
        let found = restored.get(table)?;
        let missing = rows.keys().filter(|key| !found.contains_key(*key)).count();
        let extra = found.keys().filter(|key| !rows.contains_key(*key)).count();
        let other = rows
            .iter()
            .filter(|(key, value)| found.get(*key).is_some_and(|found| found != *value))
            .count();
        (missing + extra + other > 0).then(|| {
            format!(
                "table {table}: of {} rows, {missing} are missing and {other} differ; {extra} are unexpected",
                rows.len()
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(tables: &[(&str, &[(u8, u8)])]) -> DatabaseRows {
        let rows = |rows: &[(u8, u8)]| rows.iter().map(|(k, v)| (vec![*k], vec![*v])).collect();
        tables
            .iter()
            .map(|(name, list)| ((*name).to_owned(), rows(list)))
            .collect()
    }

    #[test]
    fn every_difference_is_found() {
        let expected = content(&[("a", &[(1, 1), (2, 2)]), ("b", &[])]);
        assert_eq!(difference(&expected, &expected), None);
        let lost = content(&[("a", &[(1, 1)]), ("b", &[])]);
        assert!(
            difference(&expected, &lost)
                .expect("lost")
                .contains("1 are missing")
        );
        let other = content(&[("a", &[(1, 1), (2, 3)]), ("b", &[])]);
        assert!(
            difference(&expected, &other)
                .expect("other")
                .contains("1 differ")
        );
        let extra = content(&[("a", &[(1, 1), (2, 2)]), ("b", &[(1, 1)])]);
        assert!(
            difference(&expected, &extra)
                .expect("extra")
                .contains("1 are unexpected")
        );
        let table = content(&[("a", &[(1, 1), (2, 2)])]);
        assert!(
            difference(&expected, &table)
                .expect("table")
                .starts_with("tables a ")
        );
    }
}
