//! The records of restore tests. They belong to no chain, so nothing removes them.

use holdfast_types::{ByteCount, Fault, JobId, Millis, RowCount, ScheduleId, Timestamp};
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

use crate::layout;
use crate::signed_text::strip_digest;
use crate::store::CollectionStore;

/// The first line of a record, without its version.
const HEAD: &str = "holdfast-restore-test ";
const VERSION: &str = "1";
/// The version of a record with [`TestOutcome::NotRestored`], which older readers would take for damage.
const NOT_RESTORED_VERSION: &str = "2";

/// One restore test. The record of an encrypted backup has no name and no free text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestRecord {
    /// When its job was accepted, or when the attempts to submit a job ended.
    pub started: Timestamp,
    pub outcome: TestOutcome,
    /// The [tag](crate::Census::tag) of the name of the source that was backed up.
    pub source_tag: String,
    /// That name.
    pub source: Option<String>,
    /// The full schedule.
    pub schedule: ScheduleId,
    /// `None` if the test got no job.
    pub restore: Option<RecordedRestore>,
    /// The code of the error, if the test had one.
    pub error_code: Option<String>,
    /// The message of that error, or why nothing was restored.
    pub error: Option<String>,
}

/// How a restore test ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum TestOutcome {
    Passed,
    Failed,
    Cancelled,
    NotStarted,
    /// It had no server, and has only verified the backup's objects.
    NotRestored,
}

impl TestOutcome {
    /// Returns the name used in records and on the wire.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::NotStarted => "not-started",
            Self::NotRestored => "not-restored",
        }
    }
}

/// What the job of a restore test did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedRestore {
    pub job: JobId,
    pub duration: Millis,
    /// The directory of the backup's full.
    pub chain: String,
    pub backup_end: Timestamp,
    /// Whether it went on from the backup's end, through the collected log.
    pub with_log: bool,
    /// Whether it read the schedule's second collection.
    pub of_copy: bool,
    pub rows: RowCount,
    pub bytes: ByteCount,
    /// Whether it loaded only a sample of the rows.
    pub is_sample: bool,
    /// The sample in words.
    pub sample: Option<String>,
    /// The names of the checks that the backup has passed.
    pub checks: Vec<String>,
}

/// The name of a record. Every leader derives the same name, so a test is recorded only once. It
/// prints as the record's key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TestRecordName {
    pub started: Timestamp,
    pub source_tag: String,
    schedule: ScheduleId,
}

impl TestRecordName {
    /// Returns whether both name one test. The source does not count, because a leader may no longer
    /// know the source of a removed schedule.
    #[must_use]
    pub fn is_same_test(&self, other: &Self) -> bool {
        self.started == other.started && self.schedule == other.schedule
    }

    fn read(at: &Path) -> Option<Self> {
        let mut parts = at.filename()?.split('_');
        let name = Self {
            started: Timestamp::from_micros(parts.next()?.parse().ok()?),
            source_tag: parts.next()?.to_owned(),
            schedule: ScheduleId(parts.next()?.parse().ok()?),
        };
        (name.key() == *at).then_some(name)
    }

    fn key(&self) -> Path {
        Path::from(self.to_string())
    }
}

impl fmt::Display for TestRecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = layout::RESTORE_TESTS;
        let started = self.started.as_micros();
        write!(
            f,
            "{directory}/{started}_{}_{}",
            self.source_tag, self.schedule
        )
    }
}

impl TestRecord {
    /// Returns the name under which it is stored.
    #[must_use]
    pub fn name(&self) -> TestRecordName {
        TestRecordName {
            started: self.started,
            source_tag: self.source_tag.clone(),
            schedule: self.schedule,
        }
    }

    fn encode(&self) -> Result<String, Fault> {
        let body = serde_json::to_string(self)
            .map_err(|error| Fault::internal(format!("cannot encode a test's record: {error}")))?;
        let version = match self.outcome {
            TestOutcome::NotRestored => NOT_RESTORED_VERSION,
            _ => VERSION,
        };
        Ok(format!("{HEAD}{version}\n{body}\n"))
    }

    fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        let text =
            strip_digest(bytes).ok_or_else(|| Fault::corrupted("its digest does not match"))?;
        let parts = text
            .strip_prefix(HEAD)
            .and_then(|rest| rest.split_once('\n'));
        match parts {
            Some((VERSION | NOT_RESTORED_VERSION, body)) => serde_json::from_str(body)
                .map_err(|error| Fault::corrupted(format!("its content is invalid: {error}"))),
            Some((version, _)) => Err(Fault::unsupported(format!(
                "it has version {version}, which only a later release of Holdfast reads"
            ))),
            None => Err(Fault::corrupted("it is not the record of a restore test")),
        }
    }
}

impl CollectionStore {
    /// Stores the record of a test, unless another writer was first.
    ///
    /// # Errors
    /// The store's error.
    pub async fn put_test_record(&self, record: &TestRecord) -> Result<(), Fault> {
        self.put_signed(&record.name().key(), &record.encode()?)
            .await
    }

    /// Lists the records of restore tests, oldest first.
    ///
    /// # Errors
    /// The store's error.
    pub async fn list_test_records(&self) -> Result<BTreeSet<TestRecordName>, Fault> {
        let directory = Path::from(layout::RESTORE_TESTS);
        let objects = self.list_directory(&directory).await?.objects;
        Ok(objects
            .iter()
            .filter_map(|object| TestRecordName::read(&object.location))
            .collect())
    }

    /// Reads the record of a test.
    ///
    /// # Errors
    /// `Corrupted` if it is damaged or belongs to another name, `Unsupported` for a later version,
    /// or the store's error.
    pub async fn read_test_record(&self, name: &TestRecordName) -> Result<TestRecord, Fault> {
        let at = name.key();
        let store = self.default_store();
        let read = || async { TestRecord::decode(&store.get_once(&at, None).await?) };
        let record = store.retrying(read).await?;
        if record.name() != *name {
            return Err(Fault::corrupted("it is the record of another test"));
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signed_text::sign;
    use holdfast_types::ErrorCode;

    const FIXTURE: &str = include_str!("../../../tests/compat/restore-test-v1.txt");

    #[test]
    fn version_1_is_written_and_read() {
        let record = TestRecord::decode(FIXTURE.as_bytes()).expect("a record");
        assert_eq!(record.outcome, TestOutcome::Passed);
        assert_eq!(
            record.restore.as_ref().map(|restore| restore.rows),
            Some(RowCount(3))
        );
        assert_eq!(sign(&record.encode().expect("encoded")), FIXTURE);
        assert_eq!(
            TestRecordName::read(&record.name().key()),
            Some(record.name())
        );
    }

    #[test]
    fn a_changed_record_is_damaged_and_a_later_version_is_not() {
        let code = |text: String| {
            TestRecord::decode(text.as_bytes())
                .expect_err("refused")
                .code
        };
        assert_eq!(
            code(FIXTURE.replace("passed", "failed")),
            ErrorCode::Corrupted
        );
        assert_eq!(code(String::new()), ErrorCode::Corrupted);
        assert_eq!(
            code(sign("holdfast-restore-test 3\n{}\n")),
            ErrorCode::Unsupported
        );
    }
}
