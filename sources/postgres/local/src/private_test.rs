//! Restore tests on private servers.
//!
//! The disk may also hold the cluster's state, the backups or a protected server. So a test leaves half of the free
//! space alone, and at least [`MIN_RESERVE`]. It chooses a sample that should fit into the rest, and is stopped as
//! soon as the disk has less than the reserve, whoever has filled it.

use async_trait::async_trait;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_env::Env;
use holdfast_postgres::backup::ScratchDirs;
use holdfast_postgres::layer::lineage::read_all;
use holdfast_postgres::restore::{NoProgress, Restorer};
use holdfast_source::RestorePurpose;
use holdfast_source::{LayerReader, LoggedRestore, PrivateTestOutcome, PrivateTester};
use holdfast_types::{ByteCount, Digest, ErrorCode, Fault, TestSample};
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

use crate::private_server::{PrivateServer, ServerNeeds};

/// The least free space that a test leaves on its disk, in bytes.
const MIN_RESERVE: u64 = 1 << 30;
/// The bytes of a server without rows, with its WAL.
const EMPTY_SERVER: u64 = 128 << 20;
/// The smallest useful sample, in bytes. A stored object has about half of that.
const MIN_SAMPLE: u64 = 128 << 20;
/// The interval between two looks at the free space. No disk fills the reserve in that time.
const WATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The number of connections that load rows at once.
const STREAMS: usize = 2;
/// The server's memory for index builds, in MiB.
const INDEX_MEMORY_MIB: u64 = 256;
/// Without background workers, no extension starts a job.
const SETTINGS: [&str; 5] = [
    "max_worker_processes=0",
    "autovacuum=off",
    "jit=off",
    "min_wal_size=32MB",
    "max_wal_size=64MB",
];

/// Runs a worker's restore tests, one at a time.
#[derive(Debug)]
pub struct PostgresTester {
    scratch_dirs: Arc<ScratchDirs>,
    tools: Option<String>,
    /// The parent of the servers' directories. The running test holds the lock.
    directory: Mutex<PathBuf>,
}

impl PostgresTester {
    /// Creates the tester of the worker that owns `work_dir`, and removes what a loss of power has left of a
    /// server. `tools` is searched first for PostgreSQL's programs.
    pub async fn new(
        scratch_dirs: Arc<ScratchDirs>,
        work_dir: &str,
        tools: Option<String>,
    ) -> Self {
        let directory = choose_directory(work_dir);
        remove_directory(scratch_dirs.env(), &directory).await;
        Self {
            scratch_dirs,
            tools,
            directory: Mutex::new(directory),
        }
    }

    async fn test_below(
        &self,
        directory: &Path,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
        size: ByteCount,
    ) -> Result<PrivateTestOutcome, Fault> {
        let env = self.scratch_dirs.env();
        let mut needs = ServerNeeds {
            settings: &SETTINGS,
            sandbox: Some(directory),
            ..ServerNeeds::default()
        };
        let chains = read_all(layer_reader).await?;
        for newest in chains.into_values().filter_map(|mut chain| chain.pop()) {
            let facts = &newest.catalog.facts;
            needs.major = needs.major.max(facts.server_major);
            needs.has_timescale |= facts.extensions.iter().any(|own| own.name == "timescaledb");
        }
        let starting = async {
            let own = create_server_directory(env, directory).map_err(|error| {
                Fault::precondition(format!("cannot create {}: {error}", directory.display()))
            })?;
            let budget = DiskBudget::of(read_free_space(env, directory).await?);
            let limit = budget.limit_rows(size, directory)?;
            let server = PrivateServer::start(env, needs, self.tools.as_deref(), &own).await?;
            Ok((server, budget, limit))
        };
        let (server, budget, limit) = match starting.await {
            Ok(started) => started,
            Err(why) => return Ok(PrivateTestOutcome::NoServer(why)),
        };
        let mut restore = restore.clone();
        if let RestorePurpose::Test(test) = &mut restore.purpose
            && let Some(sample) = &mut test.sample
        {
            sample.limit = Some(sample.fit_limit(size).min(limit));
        }
        let scratch_dirs = Arc::clone(&self.scratch_dirs);
        let restorer = Restorer::new(env.clone(), server.dsn.clone(), scratch_dirs)
            .with_tools(self.tools.clone())
            .with_streams(STREAMS)
            .with_index_memory(INDEX_MEMORY_MIB);
        let outcome = tokio::select! {
            biased;
            why = budget.watch(env, directory) => Ok(PrivateTestOutcome::NoServer(why)),
            outcome = run_restore(&restorer, &restore, layer_reader) => outcome,
        };
        server.stop().await;
        match outcome {
            // A quota, for example, does not show in the free space.
            Err(fault) if fault.code == ErrorCode::StorageFull => Ok(PrivateTestOutcome::NoServer(
                fault.hint("lower --prove-limit-mib"),
            )),
            outcome => outcome,
        }
    }
}

#[async_trait]
impl PrivateTester for PostgresTester {
    async fn test(
        &self,
        restore: &LoggedRestore,
        layer_reader: &dyn LayerReader,
        size: ByteCount,
    ) -> Result<PrivateTestOutcome, Fault> {
        let env = self.scratch_dirs.env();
        let directory = self.directory.lock().await;
        // The first use of a scratch directory empties the worker's whole directory.
        drop(self.scratch_dirs.take().await?);
        remove_directory(env, &directory).await;
        let outcome = Box::pin(self.test_below(&directory, restore, layer_reader, size)).await;
        remove_directory(env, &directory).await;
        outcome
    }
}

async fn run_restore(
    restorer: &Restorer,
    restore: &LoggedRestore,
    layer_reader: &dyn LayerReader,
) -> Result<PrivateTestOutcome, Fault> {
    if let Some(lack) = restorer
        .prepare_private_server(restore, layer_reader)
        .await?
    {
        return Ok(PrivateTestOutcome::NoServer(lack));
    }
    let relations = restorer.begin(restore, layer_reader).await?;
    let mut loads = Vec::new();
    for planned in &relations {
        for (range, _) in &planned.spans {
            loads.push(async move {
                let (relation, range) = (&planned.relation, range.clone());
                restorer
                    .load(restore, relation, range, layer_reader, &mut NoProgress)
                    .await
            });
        }
    }
    let loading = stream::iter(loads).buffer_unordered(STREAMS).boxed();
    loading.try_collect::<()>().await?;
    let sum = restorer.finish(restore, layer_reader).await?;
    Ok(PrivateTestOutcome::Restored(sum))
}

/// Returns the parent of a worker's servers. Those of root run as `nobody`, who cannot enter root's directories.
fn choose_directory(work_dir: &str) -> PathBuf {
    let work_dir = std::path::absolute(work_dir).unwrap_or_else(|_| work_dir.into());
    if !rustix::process::geteuid().is_root() {
        return work_dir.join("restore-test");
    }
    let is_open = |path: &Path| fs::metadata(path).is_ok_and(|own| own.mode() & 0o001 != 0);
    let parent = std::env::var_os("TMPDIR")
        .and_then(|path| fs::canonicalize(path).ok())
        .filter(|path| path.ancestors().all(is_open))
        .unwrap_or_else(|| "/var/tmp".into());
    let digest = Digest::of(work_dir.as_os_str().as_encoded_bytes()).to_string();
    parent.join(format!("holdfast-restore-test-{digest:.16}"))
}

/// Creates `parent`, which must be new, and a directory in it. That has a new name each time, because the
/// supervisor of an abandoned server may still be removing its own.
fn create_server_directory(env: &Env, parent: &Path) -> io::Result<PathBuf> {
    let own = parent.join(format!("{:016x}", env.entropy.next_u64()));
    DirBuilder::new().mode(0o700).create(parent)?;
    DirBuilder::new().mode(0o700).create(&own)?;
    fs::set_permissions(parent, Permissions::from_mode(0o711))?;
    Ok(own)
}

/// An error is ignored, because the next test reports a directory that is left.
async fn remove_directory(env: &Env, directory: &Path) {
    let directory = directory.to_owned();
    let _ = env.blocking(move || fs::remove_dir_all(directory)).await;
}

async fn read_free_space(env: &Env, directory: &Path) -> Result<u64, Fault> {
    let disk = Arc::clone(&env.disk);
    let path = directory.to_string_lossy().into_owned();
    let free = env.blocking(move || disk.available(&path)).await;
    free.map_err(|error| {
        let shown = directory.display();
        Fault::precondition(format!("cannot read the free space of {shown}: {error}"))
    })
}

/// The division of a disk's free space at the start of a test, in bytes.
#[derive(Debug, Clone, Copy)]
struct DiskBudget {
    free: u64,
    reserve: u64,
}

impl DiskBudget {
    fn of(free: u64) -> Self {
        let reserve = MIN_RESERVE.max(free / 2);
        Self { free, reserve }
    }

    /// Returns the size of the rows that fit. Fails if that is less than their whole `size` and than any sample.
    fn limit_rows(self, size: ByteCount, directory: &Path) -> Result<ByteCount, Fault> {
        let needed = EMPTY_SERVER + size.0.min(MIN_SAMPLE) * TestSample::DISK_FACTOR;
        let usable = self.free.saturating_sub(self.reserve);
        if usable >= needed {
            return Ok(ByteCount((usable - EMPTY_SERVER) / TestSample::DISK_FACTOR));
        }
        let message = format!(
            "the disk of {} has {} free, and a private server needs {}",
            directory.display(),
            ByteCount(self.free),
            ByteCount(MIN_RESERVE + needed)
        );
        Err(Fault::precondition(message).hint("free some space"))
    }

    /// Ends once the disk has less than the reserve, and says so.
    async fn watch(self, env: &Env, directory: &Path) -> Fault {
        loop {
            match read_free_space(env, directory).await {
                Ok(free) if free >= self.reserve => tokio::time::sleep(WATCH_INTERVAL).await,
                Ok(_) => break,
                Err(fault) => return fault,
            }
        }
        let message = format!(
            "the restore was stopped to keep {} free on the disk of {}",
            ByteCount(self.reserve),
            directory.display()
        );
        Fault::precondition(message).hint("free some space, lower --prove-limit-mib")
    }
}
