//! The records of databases that a cutover has moved, or that a promotion has replaced. They belong to no chain, so
//! nothing removes them.
//!
//! A record is not encrypted, because it concerns chains with different keys. So it names the old database only by a
//! digest.

use holdfast_types::standby::DatabaseIdentity;
use holdfast_types::{Digest, Fault, Timestamp};
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use crate::layout;
use crate::signed_text::strip_digest;
use crate::store::CollectionStore;

/// The first line of a record.
const HEAD: &str = "holdfast-move 1\n";

/// Where a database goes on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseMove {
    /// The new server, as `host:port`. Empty if the record is damaged.
    pub server: String,
    /// The database's name there. The record of an encrypted backup has none.
    pub name: Option<String>,
    /// Whether the old server did not answer, so that its database is still open if it comes back.
    pub is_old_lost: bool,
}

/// A move, and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MoveRecord {
    /// No backup that the collection had then ends later, even if the server's clock is ahead.
    pub at: Timestamp,
    /// Where the database goes on.
    pub to: DatabaseMove,
}

impl MoveRecord {
    /// Returns whether a backup of the old database that ends at `end` lacks the commits at the new place. A later
    /// backup of a closed database shows that somebody has opened it again, and so has given up the move.
    #[must_use]
    pub fn outdates(&self, end: Timestamp) -> bool {
        self.to.is_old_lost || end <= self.at
    }
}

/// The moves that a collection has recorded, each with the digest of its database.
#[derive(Debug)]
pub struct MoveRecords(Vec<(String, MoveRecord)>);

impl MoveRecords {
    /// Returns the last move of a database.
    #[must_use]
    pub fn find(&self, database: DatabaseIdentity) -> Option<&MoveRecord> {
        let digest = write_digest(database);
        let own = self.0.iter().filter(|(other, _)| *other == digest);
        own.map(|(_, record)| record).max_by_key(|record| record.at)
    }
}

fn write_digest(database: DatabaseIdentity) -> String {
    let text = format!("{} {}", database.system_id, database.relation.0);
    Digest::of(text.as_bytes()).to_string()
}

fn make_key(database: DatabaseIdentity, at: Timestamp) -> Path {
    Path::from(layout::MOVES).join(format!("{}_{}", write_digest(database), at.as_micros()))
}

fn read_key(key: &Path) -> Option<(&str, Timestamp)> {
    let (digest, micros) = key.filename()?.split_once('_')?;
    Some((digest, Timestamp::from_micros(micros.parse().ok()?)))
}

fn encode(to: &DatabaseMove) -> Result<String, Fault> {
    let body = serde_json::to_string(to)
        .map_err(|error| Fault::internal(format!("cannot encode a move's record: {error}")))?;
    Ok(format!("{HEAD}{body}\n"))
}

fn decode(bytes: &[u8]) -> Option<DatabaseMove> {
    serde_json::from_str(strip_digest(bytes)?.strip_prefix(HEAD)?).ok()
}

impl CollectionStore {
    async fn list_move_keys(&self) -> Result<Vec<Path>, Fault> {
        let listed = self.list_directory(&Path::from(layout::MOVES)).await?;
        let keys = listed.objects.into_iter().map(|meta| meta.location);
        Ok(keys.collect())
    }

    /// Records that a database goes on elsewhere. The store must be opened with the envelope of its chain.
    ///
    /// # Errors
    /// The store's error.
    pub async fn record_move(
        &self,
        database: DatabaseIdentity,
        mut to: DatabaseMove,
        now: Timestamp,
    ) -> Result<(), Fault> {
        if self.envelope().is_sealed() {
            to.name = None;
        }
        let chains = self.summaries().await?;
        let ends = chains.iter().map(|chain| chain.end.wall);
        let key = make_key(database, ends.fold(now, Timestamp::max));
        self.put_signed(&key, &encode(&to)?).await
    }

    /// Reads all records of moves. A damaged record still counts.
    ///
    /// # Errors
    /// The store's error.
    pub async fn read_moves(&self) -> Result<MoveRecords, Fault> {
        let mut records = Vec::new();
        for key in self.list_move_keys().await? {
            if let Some((digest, at)) = read_key(&key) {
                let to = decode(&self.get_parsed(&key, Ok).await?).unwrap_or_default();
                records.push((digest.to_owned(), MoveRecord { at, to }));
            }
        }
        Ok(MoveRecords(records))
    }

    /// Passes the records of moves on to a copy.
    ///
    /// # Errors
    /// A store's error.
    pub async fn copy_moves_to(&self, target: &Self) -> Result<(), Fault> {
        let mut keys = self.list_move_keys().await?;
        if keys.is_empty() {
            return Ok(());
        }
        let target = target.numbered_after(self);
        let copied = target.list_move_keys().await?;
        keys.retain(|key| !copied.contains(key));
        for key in keys {
            let bytes = self.get_parsed(&key, Ok).await?;
            target.default_store().put_once(&key, vec![bytes]).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::signed_text::sign;
    use holdfast_types::RelationId;

    /// The key of a record, and then its content.
    const FIXTURE: &str = include_str!("../../../tests/compat/move-record-v1.txt");

    #[test]
    fn version_1_is_written_and_read() {
        let (key, content) = FIXTURE.split_once('\n').expect("two parts");
        let database = DatabaseIdentity {
            system_id: 7,
            relation: RelationId(5 << 32),
        };
        let to = DatabaseMove {
            server: "db9.example:5432".to_owned(),
            name: Some("shop".to_owned()),
            is_old_lost: false,
        };
        assert_eq!(
            make_key(database, Timestamp::from_micros(1000)).as_ref(),
            key
        );
        assert_eq!(sign(&encode(&to).expect("a text")), content);
        assert_eq!(decode(content.as_bytes()), Some(to));
    }

    #[test]
    fn a_later_backup_ends_a_move_unless_the_old_server_was_lost() {
        for (is_old_lost, end, expected) in [(false, 5, true), (false, 6, false), (true, 6, true)] {
            let record = MoveRecord {
                at: Timestamp::from_micros(5),
                to: DatabaseMove {
                    is_old_lost,
                    ..DatabaseMove::default()
                },
            };
            assert_eq!(record.outdates(Timestamp::from_micros(end)), expected);
        }
    }
}
