//! Mutants, which test the simulator itself. Each breaks a guarantee that the system depends on, so
//! some run must fail. If none does, the simulator has a gap.

use clap::ValueEnum;
use holdfast_env::{BlockFile, Disk};
use holdfast_env_testing::MemoryDisk;
use std::io;
use std::sync::Arc;

use crate::scenario::Scenario;

/// A deliberately broken guarantee.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mutant {
    /// Disks report success without syncing.
    LyingDisk,
    /// The object store acknowledges some objects and does not keep them.
    ForgetfulStore,
    /// The object store keeps some objects with one bit flipped.
    RottenStore,
    /// The object store acknowledges some segments and does not keep them.
    LostSegments,
    /// Two spans of a table share a page.
    OverlappingSpans,
    /// A hold does not wait for earlier commits to become visible.
    HoldDoesNotWait,
    /// A full advances its slot without storing the log.
    DrainsWithoutStoring,
    /// Changes are folded out of commit order.
    FoldByArrival,
    /// Values missing from the log are treated as empty.
    NoFixUp,
    /// Values missing from the log are not read as of the end of the backup.
    FixUpReadsNow,
    /// The layer does not record that a table was truncated.
    ForgottenTruncation,
    /// A layer that has lost a change does not compare the chain with the server.
    SkipsComparison,
    /// A restore prefers older rows to newer ones.
    BaseRowsWin,
    /// The log is released before the layer that needs it is committed.
    ConfirmsEarly,
    /// A complete point reads the end of the log before it takes its snapshot.
    EndBeforeSnapshot,
    /// A complete point continues a layer although its snapshot does not see all of it.
    PointBeforeLayer,
    /// A scan reads a table as empty if it got a new file after the snapshot.
    ScanIgnoresNewFile,
    /// A scan finds new rows by the previous point's position, and not by its snapshot.
    ScanByPosition,
    /// A restore applies the commits before a point's position, and not those that it sees.
    PointByPosition,
    /// A restore uses the first point after the requested time.
    LaterPoint,
    /// A restore uses no complete point.
    IgnoresPoints,
    /// The job that takes a standby over moves its position, and not its rows.
    StandbySkipsStep,
    /// Production code sweeps without checking the manifest.
    SweepsAnything,
    /// Production code drops pending effects when the leader changes.
    ForgottenEffects,
    /// Production code overwrites objects.
    Overwrites,
    /// Production code accepts reports from workers whose leases have ended.
    AcceptsStale,
    /// Production code shows a job as paused while workers still run its tasks.
    PausesAtOnce,
    /// Production code reports a task as stopped while its writes are still in flight.
    StopsUndrained,
    /// Production code writes to the default store although the locality has its own.
    MisplacesData,
    /// Production code uses a new request key each time it submits a scheduled run.
    FiresTwice,
    /// Production code lets a member release its log before the segment is durable.
    ReleasesLogEarly,
    /// Production code lets an incremental read only the slot, although the log was collected.
    IgnoresCollectedLog,
    /// Production code lets a chain expire without a look at the chains that stay.
    RemovesUnproven,
    /// Production code lets a follower without coordinators go on after its dismissal.
    IgnoresDismissal,
}

impl Mutant {
    /// Whether the mutant needs a log-based source to have an effect.
    pub(crate) fn needs_log(self) -> bool {
        match self {
            Self::OverlappingSpans
            | Self::HoldDoesNotWait
            | Self::DrainsWithoutStoring
            | Self::FoldByArrival
            | Self::NoFixUp
            | Self::FixUpReadsNow
            | Self::ForgottenTruncation
            | Self::SkipsComparison
            | Self::BaseRowsWin
            | Self::ConfirmsEarly
            | Self::EndBeforeSnapshot
            | Self::PointBeforeLayer
            | Self::ScanIgnoresNewFile
            | Self::ScanByPosition
            | Self::PointByPosition
            | Self::LaterPoint
            | Self::IgnoresPoints
            | Self::StandbySkipsStep
            | Self::LostSegments
            | Self::ReleasesLogEarly
            | Self::IgnoresDismissal
            | Self::IgnoresCollectedLog => true,
            Self::LyingDisk
            | Self::ForgetfulStore
            | Self::RottenStore
            | Self::SweepsAnything
            | Self::ForgottenEffects
            | Self::Overwrites
            | Self::AcceptsStale
            | Self::PausesAtOnce
            | Self::StopsUndrained
            | Self::MisplacesData
            | Self::FiresTwice
            | Self::RemovesUnproven => false,
        }
    }

    /// Returns the script that exposes the mutant, if random runs rarely do. That happens when
    /// several safeguards mask it, or few runs use the feature that it breaks.
    pub(crate) fn scenario(self) -> Option<Scenario> {
        match self {
            Self::AcceptsStale => Some(Scenario::Zombie),
            Self::IgnoresDismissal => Some(Scenario::LoneFollowers),
            Self::MisplacesData => Some(Scenario::Localities),
            Self::RemovesUnproven => Some(Scenario::Expiry),
            Self::FiresTwice => Some(Scenario::Schedules),
            Self::LostSegments | Self::ReleasesLogEarly | Self::IgnoresCollectedLog => {
                Some(Scenario::Follow)
            }
            Self::EndBeforeSnapshot
            | Self::PointBeforeLayer
            | Self::ScanIgnoresNewFile
            | Self::ScanByPosition
            | Self::PointByPosition
            | Self::LaterPoint
            | Self::IgnoresPoints => Some(Scenario::Points),
            Self::StandbySkipsStep => Some(Scenario::Standby),
            // This only matters if the job must continue after the early confirmation, which is
            // rare for short jobs.
            Self::ConfirmsEarly => Some(Scenario::LeaderLost),
            _ => None,
        }
    }

    /// Its name on the command line, and the name of its fail point if it is in production code.
    pub(crate) fn name(self) -> String {
        self.to_possible_value()
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default()
    }
}

/// A disk whose syncs do nothing.
#[derive(Debug)]
pub(crate) struct LyingDisk(pub(crate) MemoryDisk);

#[derive(Debug)]
struct LyingFile(Arc<dyn BlockFile>);

impl BlockFile for LyingFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read_exact_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.0.read_exact_at(offset, buffer)
    }

    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all_at(offset, bytes)
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.0.set_len(length)
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Disk for LyingDisk {
    fn open(&self, path: &str) -> io::Result<Arc<dyn BlockFile>> {
        Ok(Arc::new(LyingFile(self.0.open(path)?)))
    }

    fn exists(&self, path: &str) -> io::Result<bool> {
        self.0.exists(path)
    }

    fn create_dir_all(&self, path: &str) -> io::Result<()> {
        self.0.create_dir_all(path)
    }

    fn list(&self, path: &str) -> io::Result<Vec<String>> {
        self.0.list(path)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.0.read(path)
    }

    fn write_atomically(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        self.0.write_atomically(path, bytes)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.0.remove(path)
    }

    fn available(&self, path: &str) -> io::Result<u64> {
        self.0.available(path)
    }
}
