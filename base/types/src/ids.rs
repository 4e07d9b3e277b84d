//! Identifiers. Numeric ids are opaque to users and print in decimal. Names are chosen by users and
//! validated once.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

use crate::digest::Digest;
use crate::error::Fault;
use crate::time::Timestamp;

macro_rules! numeric_id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(
            Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        #[serde(transparent)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = std::num::ParseIntError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                text.parse().map(Self)
            }
        }
    };
}

numeric_id! {
    /// A job's id. The proposer derives it from its clock and node id, so ids grow with time and
    /// never repeat.
    JobId(u64)
}

impl JobId {
    /// The number of bits below the time in milliseconds.
    const TIME_SHIFT: u32 = 20;

    /// Returns when the id was drawn, by its proposer's clock.
    #[must_use]
    pub fn drawn_at(self) -> Timestamp {
        Timestamp::from_millis(self.0 >> Self::TIME_SHIFT)
    }
}

numeric_id! {
    /// A fencing token: the number of times a task has been leased. It only increases, and work
    /// under an older one is refused.
    Epoch(u64)
}
numeric_id! {
    /// A coordinator's id. It is never reused, so a replacement gets a new one.
    NodeId(u64)
}
numeric_id! {
    /// Identifies one run of a worker process. It is drawn at random at startup, to distinguish two
    /// processes with the same id.
    Incarnation(u64)
}
numeric_id! {
    /// The id of a hold on a source's history.
    HoldId(u64)
}
numeric_id! {
    /// The id that a member assigns to one of its relations.
    RelationId(u64)
}

impl Incarnation {
    /// No process. A worker registered with this value is missing.
    pub const NONE: Self = Self(0);
}

impl Epoch {
    /// The epoch of a task that has never been leased.
    pub const ZERO: Self = Self(0);

    /// Returns the epoch of the next lease.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// A task's id: its job and its index in the job's task list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId {
    /// The job that the task belongs to.
    pub job: JobId,
    /// Its index in the job's task list.
    pub index: u32,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.job, self.index)
    }
}

/// The identity of a cluster, drawn once by `holdfast init`. Prints as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct ClusterId(pub [u8; 16]);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterId({self})")
    }
}

impl FromStr for ClusterId {
    type Err = Fault;
    fn from_str(text: &str) -> Result<Self, Fault> {
        let invalid = || {
            Fault::invalid(format!(
                "cluster id \"{text}\" is not 32 hexadecimal digits"
            ))
        };
        if text.len() != 32 || !text.is_ascii() {
            return Err(invalid());
        }
        let mut bytes = [0u8; 16];
        for (index, byte) in bytes.iter_mut().enumerate() {
            *byte =
                u8::from_str_radix(&text[index * 2..index * 2 + 2], 16).map_err(|_| invalid())?;
        }
        Ok(Self(bytes))
    }
}

/// The maximum length of a user-chosen name, in bytes. It bounds object keys and log lines.
const MAX_NAME_LENGTH: usize = 128;

macro_rules! name_id {
    ($(#[$doc:meta])* $name:ident, $what:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            /// Validates a name: 1 to 128 bytes of letters, digits, `-`, `_` and `.`, starting with
            /// a letter or digit. These characters are safe in an object key on every store.
            ///
            /// # Errors
            /// [`ErrorCode::InvalidArgument`](crate::ErrorCode::InvalidArgument), naming the offending text.
            pub fn new(text: impl Into<String>) -> Result<Self, Fault> {
                let text = text.into();
                let legal = text.len() <= MAX_NAME_LENGTH
                    && text.starts_with(|c: char| c.is_ascii_alphanumeric())
                    && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
                if legal {
                    Ok(Self(text))
                } else {
                    Err(Fault::invalid(format!("{} \"{}\" is not a legal name", $what, text.escape_debug()),
                    )
                    .hint("use 1 to 128 letters, digits, '-', '_' or '.', starting with a letter or digit"))
                }
            }

            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl FromStr for $name {
            type Err = Fault;
            fn from_str(text: &str) -> Result<Self, Fault> {
                Self::new(text)
            }
        }
    };
}

name_id! {
    /// The name of a registered source.
    SourceName, "source"
}
name_id! {
    /// The name of one member of a source.
    MemberName, "member"
}
name_id! {
    /// The name of a worker process, unique in the cluster.
    WorkerId, "worker"
}
name_id! {
    /// The name of an external connection: a stored URI.
    ConnectionName, "connection"
}
name_id! {
    /// The name of a notification channel.
    ChannelName, "channel"
}
name_id! {
    /// The name of a token, by which it is listed and revoked.
    TokenName, "token"
}
name_id! {
    /// A client's idempotency key. The same key never creates two jobs.
    RequestKey, "request key"
}

/// The name prefix of servers that are backed up without a cluster.
const SERVER: &str = "server-";
/// The number of digits after that prefix.
const SERVER_DIGITS: usize = 24;

impl SourceName {
    /// Returns the name of a server that is backed up without a cluster, derived from its unique
    /// identity.
    #[must_use]
    pub fn of_server(identity: &Digest) -> Self {
        let mut digits = identity.to_string();
        digits.truncate(SERVER_DIGITS);
        Self(format!("{SERVER}{digits}"))
    }

    /// Returns whether this is a derived server name. Such a name means the same server in every
    /// cluster.
    #[must_use]
    pub fn is_of_server(&self) -> bool {
        self.0.strip_prefix(SERVER).is_some_and(|digits| {
            digits.len() == SERVER_DIGITS && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
    }
}

/// The key prefix of scheduled runs.
const RUN: &str = "schedule-";
/// The marker in the keys of scheduled expiries.
const EXPIRY: &str = "-expiry-";
/// The marker in the keys of restore tests.
const TEST: &str = "-test-";
/// The marker in the keys of refreshes.
const REFRESH: &str = "-refresh-";
/// The suffix in the key of a chain's last incremental.
const LAST: &str = "-last";

impl RequestKey {
    /// Returns the key of the schedule's run that was due at `due`, in microseconds. Resubmitting
    /// the run returns the existing job.
    #[must_use]
    pub fn of_run(schedule: ScheduleId, due: Timestamp) -> Self {
        Self(format!("{RUN}{schedule}-{}", due.as_micros()))
    }

    /// Returns the key of the expiry that a full schedule triggered at `due`.
    #[must_use]
    pub fn of_expiry(schedule: ScheduleId, due: Timestamp) -> Self {
        Self(format!("{RUN}{schedule}{EXPIRY}{}", due.as_micros()))
    }

    /// Returns the key of a full schedule's restore test that was due at `due`.
    #[must_use]
    pub fn of_restore_test(schedule: ScheduleId, due: Timestamp) -> Self {
        Self(format!("{RUN}{schedule}{TEST}{}", due.as_micros()))
    }

    /// Returns the key of a full schedule's refresh that was due at `due`.
    #[must_use]
    pub fn of_refresh(schedule: ScheduleId, due: Timestamp) -> Self {
        Self(format!("{RUN}{schedule}{REFRESH}{}", due.as_micros()))
    }

    /// Returns the key of a chain's last incremental, which a schedule takes because `full`
    /// follows.
    #[must_use]
    pub fn of_last_incremental(schedule: ScheduleId, full: JobId) -> Self {
        Self(format!("{RUN}{schedule}-{full}{LAST}"))
    }

    /// Returns the key of a followed chain's last incremental, which no schedule takes.
    #[must_use]
    pub fn of_followed_chain_end(full: JobId) -> Self {
        Self(format!("follower-{full}{LAST}"))
    }

    /// The schedule whose run, expiry, restore test or last incremental has this key.
    #[must_use]
    pub fn schedule(&self) -> Option<ScheduleId> {
        let (id, _) = self.0.strip_prefix(RUN)?.split_once('-')?;
        id.parse().ok().map(ScheduleId)
    }

    /// Returns whether this is the key of a scheduled expiry.
    #[must_use]
    pub fn is_of_an_expiry(&self) -> bool {
        self.is_of_a_run() && self.0.contains(EXPIRY)
    }

    /// Returns whether the key has the form reserved for scheduled runs. Clients may not use such a
    /// key, because it could block a run.
    #[must_use]
    pub fn is_of_a_run(&self) -> bool {
        self.0.starts_with(RUN)
    }
}

/// A schedule's id, generated like a [`JobId`].
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ScheduleId(pub u64);

impl From<JobId> for ScheduleId {
    /// Schedule ids come from the job id generator. They never collide with job ids, because each
    /// id is issued once.
    fn from(id: JobId) -> Self {
        Self(id.0)
    }
}

impl fmt::Display for ScheduleId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}
