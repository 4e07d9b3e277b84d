//! The form in which the ledger stores jobs and schedules, and in which workers get them.
//!
//! It is a job's fields, and a flat list of everything else. Nothing here changes for a new option: one without a variant
//! of its own is stored by its name. A reader that does not know the name refuses the job, and never ignores the option.

mod backup;
mod restore;

use serde::{Deserialize, Serialize};

pub(crate) use self::restore::SentRestore;
use self::restore::StoredRestore;
use crate::alert_rule::AlertRule;
use crate::comparison::NextFull;
use crate::complete_point::Fallback;
use crate::copy::CopySpec;
use crate::error::Fault;
use crate::log::LogPoint;
use crate::mask::MaskSecret;
use crate::options::{BackupOptions, Customer, Options};
use crate::scratch_mark::ScratchMark;
use crate::source::TableName;
use crate::spec::{BackupSpec, ExpireSpec, JobSpec, VerifySpec};
use crate::standby::{OldServer, Promotion, Standby};
use crate::test_sample::TestSample;
use crate::undo::{LaterChain, Undo, UndoPart};
use crate::units::Millis;

/// A [`JobSpec`]. Add variants only at the end, because their order is part of the encoding.
#[derive(Serialize, Deserialize)]
pub(crate) enum StoredSpec {
    Backup(BackupSpec),
    Restore(StoredRestore),
    Verify(VerifySpec),
    Expire(ExpireSpec),
    CheckFiles(VerifySpec),
    BackupWith((BackupSpec, StoredOptions)),
    RestoreWith((StoredRestore, StoredOptions)),
    Follow((BackupSpec, StoredOptions)),
    Copy(CopySpec),
}

/// All that a job or a schedule has beside its fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct StoredOptions(Vec<StoredOption>);

#[derive(Serialize, Deserialize)]
enum StoredOption {
    Strict,
    ExcludeDatabases(Vec<String>),
    ExcludeSchemas(Vec<String>),
    ExcludeTables(Vec<String>),
    GlobalsOnly,
    NoGlobals,
    GiveUpAfter(Millis),
    NameEnding(String),
    Description(String),
    Scratch(ScratchMark),
    RecoveryPoint(Millis),
    UsesLog,
    LogPoint(LogPoint),
    Shortfalls(Vec<String>),
    PointBudget(u8),
    Fallback(Fallback),
    Publication,
    AlertRows(AlertRule),
    Condition(String),
    Undo(Box<Undo>),
    FirstTables(Vec<String>),
    Compare,
    NextFull(Box<NextFull>),
    LaterChains(Vec<LaterChain>),
    /// Only read.
    NeedsNewWorker,
    Compact,
    NoChain,
    Standby(Box<Standby>),
    Promotion(Promotion),
    ExcludeTableData(Vec<String>),
    Replace,
    LaterTables(Vec<TableName>),
    SplitTables,
    ProveLimitMib(u32),
    Sample(TestSample),
    Customer(Customer),
    Mask(StoredMask),
    RunSql(String),
    Refresh(StoredRefresh),
    Accept(Vec<String>),
    OldServer(Box<OldServer>),
    PrivateServer,
    /// Any other option: its name and its values.
    Named(String, Vec<String>),
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
struct StoredRefresh {
    database: String,
    mask: String,
    sql: String,
}

#[derive(Serialize, Deserialize)]
struct StoredMask {
    rules: String,
    secret: Option<MaskSecret>,
}

impl StoredOptions {
    /// Joins the entries that have variants with the options that `rest` still has.
    fn join(entries: impl IntoIterator<Item = Option<StoredOption>>, rest: &impl Options) -> Self {
        let named = rest.values().into_iter();
        let named =
            named.map(|(option, values)| StoredOption::Named(option.name.to_owned(), values));
        Self(entries.into_iter().flatten().chain(named).collect())
    }

    /// Returns whether the release before cannot decode it.
    fn is_new(&self) -> bool {
        use StoredOption::{Accept, Named, OldServer, PrivateServer};
        self.0.iter().any(|entry| match entry {
            StoredOption::Undo(undo) => undo.part == UndoPart::Deletions,
            _ => matches!(entry, Accept(_) | OldServer(_) | PrivateServer | Named(..)),
        })
    }
}

/// Moves a field's value out, unless it has its default.
fn take_given<T: Default + PartialEq>(field: &mut T) -> Option<T> {
    Some(std::mem::take(field)).filter(|value| *value != T::default())
}

impl From<JobSpec> for StoredSpec {
    fn from(spec: JobSpec) -> Self {
        match spec {
            JobSpec::Backup(spec) => match backup::split(spec) {
                (spec, list) if list.0.is_empty() => Self::Backup(spec),
                both => Self::BackupWith(both),
            },
            JobSpec::Restore(spec) => match SentRestore::from(spec) {
                SentRestore::Plain(fields) => Self::Restore(fields),
                SentRestore::With(both) => Self::RestoreWith(both),
            },
            JobSpec::Follow(spec) => Self::Follow(backup::split(spec)),
            JobSpec::Verify(spec) => Self::Verify(spec),
            JobSpec::CheckFiles(spec) => Self::CheckFiles(spec),
            JobSpec::Expire(spec) => Self::Expire(spec),
            JobSpec::Copy(spec) => Self::Copy(spec),
        }
    }
}

impl TryFrom<StoredSpec> for JobSpec {
    type Error = Fault;

    fn try_from(stored: StoredSpec) -> Result<Self, Fault> {
        Ok(match stored {
            StoredSpec::Backup(spec) => Self::Backup(spec),
            StoredSpec::BackupWith((spec, list)) => Self::Backup(backup::join(spec, list)?),
            StoredSpec::Restore(fields) => Self::Restore(SentRestore::Plain(fields).try_into()?),
            StoredSpec::RestoreWith(both) => Self::Restore(SentRestore::With(both).try_into()?),
            StoredSpec::Follow((spec, list)) => Self::Follow(backup::join(spec, list)?),
            StoredSpec::Verify(spec) => Self::Verify(spec),
            StoredSpec::CheckFiles(spec) => Self::CheckFiles(spec),
            StoredSpec::Expire(spec) => Self::Expire(spec),
            StoredSpec::Copy(spec) => Self::Copy(spec),
        })
    }
}

impl JobSpec {
    /// Returns whether the release before cannot decode it.
    #[must_use]
    pub fn is_new(&self) -> bool {
        match StoredSpec::from(self.clone()) {
            StoredSpec::BackupWith((_, list))
            | StoredSpec::RestoreWith((_, list))
            | StoredSpec::Follow((_, list)) => list.is_new(),
            _ => false,
        }
    }
}

impl BackupOptions {
    /// Returns whether the release before cannot decode them.
    #[must_use]
    pub fn is_new(&self) -> bool {
        StoredOptions::from(self.clone()).is_new()
    }
}
