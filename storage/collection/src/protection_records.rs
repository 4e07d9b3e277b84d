//! The records of how a collection's sources were protected, and of who has read its backups. They belong to no
//! chain, so nothing removes them. Those of encrypted backups name no source, database or table.

use holdfast_types::{Digest, Fault, JobId, Millis, ScheduleId, Timestamp};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::fmt;

use crate::layout;
use crate::signed_text::strip_digest;
use crate::store::CollectionStore;

/// The first line of a record.
const HEAD: &str = "holdfast-protection 1\n";

/// Something that a report on a collection must show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProtectionRecord {
    pub time: Timestamp,
    pub event: ProtectionEvent,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProtectionEvent {
    /// A schedule has these settings from now on.
    Promise(RecordedPromise),
    /// A source is protected again. Its commits after `since` were in no backup for longer than promised.
    Unprotected {
        source_tag: String,
        since: Timestamp,
    },
    /// A job has found that the chain with this full has lost objects.
    Damage { chain: String, job: JobId },
    /// Somebody has begun to read rows from the backups.
    Read(RecordedRead),
}

/// What a schedule promises.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedPromise {
    /// The full schedule.
    pub schedule: ScheduleId,
    /// The [tag](crate::Census::tag) of its source's name.
    pub source_tag: String,
    pub recovery_point: Option<Millis>,
    /// The cron expression of its most frequent backups.
    pub cadence: String,
    /// Its retention, in words.
    pub retention: String,
}

/// A restore, an undo, a promotion or an export.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRead {
    /// `restore`, `undo`, `promotion`, or `export`, which includes queries.
    pub action: String,
    /// The user or token.
    pub by: String,
    /// The databases or tables, in words.
    pub objects: String,
    /// The time or position of the state that was read.
    pub as_of: String,
}

/// The name of a record. Equal records have the same name. It prints as the record's key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProtectionRecordName {
    pub time: Timestamp,
    pub is_promise: bool,
    digest: String,
}

impl ProtectionRecordName {
    fn read(at: &Path) -> Option<Self> {
        let mut parts = at.filename()?.split('_');
        let name = Self {
            time: Timestamp::from_micros(parts.next()?.parse().ok()?),
            is_promise: parts.next()? == "promise",
            digest: parts.next()?.to_owned(),
        };
        (name.key() == *at).then_some(name)
    }

    fn key(&self) -> Path {
        Path::from(self.to_string())
    }
}

impl fmt::Display for ProtectionRecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.is_promise { "promise" } else { "event" };
        write!(
            f,
            "{}/{}_{kind}_{}",
            layout::PROTECTION,
            self.time.as_micros(),
            self.digest
        )
    }
}

impl ProtectionRecord {
    fn encode(&self) -> Result<(ProtectionRecordName, String), Fault> {
        let body = serde_json::to_string(self)
            .map_err(|error| Fault::internal(format!("cannot encode a record: {error}")))?;
        let name = ProtectionRecordName {
            time: self.time,
            is_promise: matches!(self.event, ProtectionEvent::Promise(_)),
            digest: format!("{:.12}", Digest::of(body.as_bytes()).to_string()),
        };
        Ok((name, format!("{HEAD}{body}\n")))
    }

    fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let text =
            strip_digest(bytes).ok_or_else(|| Fault::corrupted("its digest does not match"))?;
        let body = text.strip_prefix(HEAD).ok_or_else(|| {
            Fault::unsupported("it has a version that only a later release of Holdfast reads")
        })?;
        serde_json::from_str(body)
            .map_err(|error| Fault::corrupted(format!("its content is invalid: {error}")))
    }
}

impl CollectionStore {
    /// Stores a record, unless it exists.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_protection_record(&self, record: &ProtectionRecord) -> Result<(), Fault> {
        let (name, text) = record.encode()?;
        self.put_signed(&name.key(), &text).await
    }

    /// Lists the records, oldest first.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_protection_records(&self) -> Result<Vec<ProtectionRecordName>, Fault> {
        let objects = self
            .list_directory(&Path::from(layout::PROTECTION))
            .await?
            .objects;
        let names = objects
            .iter()
            .filter_map(|object| ProtectionRecordName::read(&object.location));
        let mut names: Vec<_> = names.collect();
        names.sort();
        Ok(names)
    }

    /// Reads a record.
    ///
    /// # Errors
    /// `Corrupted` if it is damaged or belongs to another name, `Unsupported` for a later version, or the store's error.
    pub async fn read_protection_record(
        &self,
        name: &ProtectionRecordName,
    ) -> Result<ProtectionRecord, Fault> {
        let at = name.key();
        let store = self.default_store();
        let read = || async { ProtectionRecord::decode(&store.get_once(&at, None).await?) };
        let record = store.retrying(read).await?;
        if record.encode()?.0 != *name {
            return Err(Fault::corrupted("it is another record than its name says"));
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signed_text::sign;

    /// For a record of each kind, its key and then its content. An empty line separates them.
    const FIXTURE: &str = include_str!("../../../tests/compat/protection-v1.txt");

    fn make_events() -> [ProtectionEvent; 4] {
        let source_tag = "5d41402abc4b".to_owned();
        [
            ProtectionEvent::Promise(RecordedPromise {
                schedule: ScheduleId(2),
                source_tag: source_tag.clone(),
                recovery_point: Some(Millis(60_000)),
                cadence: "0 3 * * *".to_owned(),
                retention: "30d and 12 monthly".to_owned(),
            }),
            ProtectionEvent::Unprotected {
                source_tag,
                since: Timestamp::from_micros(1_799_000_000_000_000),
            },
            ProtectionEvent::Damage {
                chain: "2027/01/03-181320.00".to_owned(),
                job: JobId(7),
            },
            ProtectionEvent::Read(RecordedRead {
                action: "restore".to_owned(),
                by: "root".to_owned(),
                objects: "database shop".to_owned(),
                as_of: "latest".to_owned(),
            }),
        ]
    }

    #[test]
    fn version_1_is_written_and_read() {
        let time = Timestamp::from_micros(1_799_000_600_000_000);
        let entries = make_events().map(|event| {
            let record = ProtectionRecord { time, event };
            let (name, text) = record.encode().expect("a record");
            let content = sign(&text);
            assert_eq!(ProtectionRecord::decode(content.as_bytes()), Ok(record));
            assert!(
                ProtectionRecord::decode(content.replace("17990", "17991").as_bytes()).is_err()
            );
            assert_eq!(
                ProtectionRecordName::read(&name.key()).as_ref(),
                Some(&name)
            );
            format!("{name}\n{content}")
        });
        assert_eq!(entries.join("\n"), FIXTURE);
    }
}
