//! The jobs that read a state from a chain, and bring it to a server.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use crate::access::CollectionAccess;
use crate::chain_key::ChainKey;
use crate::complete_point::Fallback;
use crate::digest::Digest;
use crate::ids::{MemberName, SourceName};
use crate::layer_path::LayerPath;
use crate::locality::Locality;
use crate::log::LogPoint;
use crate::mask::MaskSecret;
use crate::options::{RestoreOptions, Rights};
use crate::position::Position;
use crate::scratch_mark::ScratchMark;
use crate::source::{DatabaseName, MemberRecord, TableName, Target};
use crate::source_kind::SourceKind;
use crate::standby::{OldServer, Promotion, Standby};
use crate::stored_job::SentRestore;
use crate::test_sample::TestSample;
use crate::undo::{LaterChain, Undo};
use crate::units::Millis;

/// A member that a restore writes to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreMember {
    /// The member that is written.
    pub member: MemberRecord,
    /// The member of the backup whose rows it receives.
    pub from: MemberName,
}

/// A job that reads a state: where it reads and writes, what it was asked to do, and what the leader has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "SentRestore", into = "SentRestore")]
pub struct RestoreSpec {
    /// The source that is written.
    pub source: SourceName,
    /// Its kind.
    pub kind: SourceKind,
    /// Its members, with the members of the backup that they receive.
    pub members: Vec<RestoreMember>,
    /// The objects to restore.
    pub target: Target,
    /// The address of the collection's default store, which identifies the collection.
    pub collection: String,
    /// The access data of its stores.
    pub access: CollectionAccess,
    /// The layers to merge, oldest first, with the digest of each manifest.
    pub layers: Vec<(LayerPath, Digest)>,
    /// The position to restore: an instant, or for a single member everything committed before a
    /// log position.
    pub as_of: Position,
    /// Databases that get another name: old → new.
    pub renamed: BTreeMap<DatabaseName, DatabaseName>,
    /// Individual tables that get another name, schema or database: old → new. This takes
    /// precedence over [`Self::renamed`].
    pub tables: BTreeMap<TableName, TableName>,
    /// Whether the databases must exist already (tables restored into them) or must not (whole
    /// databases).
    pub into_existing: bool,
    /// Only workers whose locality contains this run the job.
    pub execution_locality: Locality,
    /// Logical bytes after which a worker checkpoints.
    pub part_size: u64,
    /// The chain's key, if it is encrypted.
    pub encryption: Option<ChainKey>,
    /// What it does with the state.
    pub job: RestoreJob,
    /// What the leader has found out about the state.
    pub resolved: Resolved,
}

/// What a job does with its state. Each has only its own options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreJob {
    /// It creates databases or tables.
    Restore(Box<RestoreOptions>),
    /// It loads scratch databases, never publishes them, and drops them at its end.
    Test {
        /// Where and how much it loads.
        test: RestoreTest,
        /// The schedule's limit of an outage.
        give_up_after: Option<Millis>,
    },
    /// It replaces a database with a masked copy.
    Refresh {
        /// The database that it replaces.
        database: String,
        /// Those that the schedule's refresh has made.
        options: Box<RestoreOptions>,
    },
    /// It creates nothing, and sets rows of the live database back.
    Undo {
        /// The changes to take back.
        undo: Box<Undo>,
        /// The names of the shortfalls in spite of which it writes.
        accept: Vec<String>,
    },
    /// It builds a standby unless that fits already, and then keeps it current.
    Standby {
        /// How it keeps the standby.
        standby: Standby,
        /// The rights in the standby.
        rights: Rights,
    },
    /// It makes a standby what a restore would have created.
    Promotion {
        /// The state that it is asked for.
        promotion: Promotion,
        /// The rights in the promoted database.
        rights: Rights,
        /// The names of the shortfalls in spite of which it writes.
        accept: Vec<String>,
    },
}

impl Default for RestoreJob {
    fn default() -> Self {
        Self::Restore(Box::default())
    }
}

/// Where and how much a restore test loads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoreTest {
    /// Tells its scratch databases from those of other tests.
    pub scratch: ScratchMark,
    /// What it loads if the backup is too large.
    pub sample: Option<TestSample>,
    /// Whether it uses a private server on a worker's machine, and none of the job's members.
    pub is_private: bool,
}

/// What the leader has found out when it accepted a job. No user sets any of it.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Resolved {
    /// The collected log to apply after the newest layer.
    pub log_point: Option<LogPoint>,
    /// The earlier states that the job may give instead of that log's.
    pub fallback: Option<Fallback>,
    /// The tables of the target that were created or renamed after the newest layer.
    pub later_tables: Vec<TableName>,
    /// The chains after the job's own, oldest first, into which an undo reaches.
    pub later_chains: Vec<LaterChain>,
    /// What the job cannot give, and the user has accepted. Each becomes a problem of the job.
    pub shortfalls: Vec<String>,
    /// The suffix of the restored tables' names, because one of the original names is taken.
    pub name_ending: Option<String>,
    /// The key of the job's masks.
    pub mask_secret: Option<MaskSecret>,
    /// The server on which a promotion closes the old database.
    pub old_server: Option<Box<OldServer>>,
}

impl RestoreSpec {
    /// How long a standby waits for a worker.
    pub const STANDBY_OUTAGE_LIMIT: Millis = Millis(365 * 24 * 3_600_000);

    /// Returns the options of the plain restore that the job builds on.
    #[must_use]
    pub fn options(&self) -> RestoreOptions {
        let mut options = RestoreOptions::default();
        match &self.job {
            RestoreJob::Restore(own) | RestoreJob::Refresh { options: own, .. } => {
                options.clone_from(own)
            }
            RestoreJob::Test { give_up_after, .. } => {
                options.give_up_after = *give_up_after;
                if self.kind.descriptor().has_definitions {
                    // The test creates no roles, and a backup of tables lacks the tables that they refer to.
                    let is_of_tables = matches!(self.target, Target::Tables(_));
                    options.rights.skip_missing_roles = true;
                    options.skip_missing_foreign_keys = is_of_tables;
                    options.skip_missing_sequence_owners = is_of_tables;
                }
            }
            RestoreJob::Undo { undo, accept } => {
                options.customer.clone_from(&undo.customer);
                options.accept.clone_from(accept);
            }
            RestoreJob::Standby { rights, .. } => {
                options.give_up_after = Some(Self::STANDBY_OUTAGE_LIMIT);
                options.rights = *rights;
            }
            RestoreJob::Promotion { rights, accept, .. } => {
                options.rights = *rights;
                options.accept.clone_from(accept);
            }
        }
        options
    }
}
