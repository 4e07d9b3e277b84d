//! The store of one member, as an application embeds it.

use bytes::Bytes;
use holdfast_env::Env;
use holdfast_source::{Change, Row};
use holdfast_types::{
    ByteCount, Fault, Hlc, HoldId, KeyRange, Millis, Position, Relation, RelationId, TableName,
    Target,
};
use std::sync::Arc;
use tokio::sync::Mutex as AsyncMutex;

use crate::catalogue::Visibility;
use crate::commit::{CommitQueue, CommitRequest, submit};
use crate::counters::RelationCount;
use crate::engine::{Engine, StoreOptions};
use crate::error::{StepResult, history_gone};
use crate::layout::ROWS;
use crate::mutation::{Mutation, check_transaction};
use crate::walk::{BatchSink, View, walk};
use crate::writer::{SharedState, Writer};

/// A multi-version table store. Clones refer to the same store.
///
/// # Concurrency
/// Any number of readers run alongside one writer, and neither blocks the other. A read keeps a
/// database transaction open for only one batch, and then resumes at the same position. This is
/// repeatable because versions are immutable and every batch checks the garbage collection
/// threshold.
///
/// # Crash consistency
/// Acknowledged commits are durable. After any unclean stop, the store opens at the last
/// acknowledged commit, or at a later one whose response was lost. Its clock resumes after every
/// position that it ever exposed.
#[derive(Debug, Clone)]
pub struct MvccStore {
    pub(crate) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) env: Env,
    pub(crate) options: StoreOptions,
    pub(crate) engine: Arc<Engine>,
    pub(crate) shared: Arc<SharedState>,
    pub(crate) writer: Arc<AsyncMutex<Writer>>,
    pub(crate) queue: CommitQueue,
}

/// A member's contents and counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberStatus {
    /// The position up to which all data is durable and final.
    pub position: Hlc,
    /// The earliest readable position.
    pub threshold: Hlc,
    /// How long history is kept.
    pub ttl: Millis,
    /// The holds and their positions.
    pub holds: Vec<(HoldId, Hlc)>,
    /// The relations that exist, or that were served since the process started.
    pub relations: Vec<RelationStatus>,
    /// The size of the store's file.
    pub stored: ByteCount,
    /// The number of transactions and loads committed since the process started.
    pub commits: u64,
}

/// The state and counters of one relation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RelationStatus {
    /// The relation's id.
    pub id: RelationId,
    /// The relation's name, or `None` if its record is gone.
    pub name: Option<TableName>,
    /// `online`, `restoring` or `dropped`.
    pub state: &'static str,
    /// The counters since the process started.
    pub count: RelationCount,
}

impl MvccStore {
    /// Opens the store in a directory of [`Env::disk`], creating it if necessary.
    ///
    /// # Errors
    /// The directory is in use by another process (`Unavailable`), is damaged (`Corrupted`), or has
    /// an unknown format.
    pub async fn open(env: Env, directory: &str, options: StoreOptions) -> Result<Self, Fault> {
        let disk = Arc::clone(&env.disk);
        let clock = Arc::clone(&env.clock);
        let directory = directory.trim_end_matches('/').to_owned();
        let (engine, writer) = env
            .blocking(move || {
                disk.create_dir_all(&directory).map_err(|error| {
                    Fault::unavailable(format!(
                        "the directory {directory} cannot be created: {error}"
                    ))
                })?;
                let path = format!("{directory}/member.redb");
                let engine = Arc::new(Engine::open(disk, path, &options)?);
                let writer = Writer::open(Arc::clone(&engine), clock)?;
                Ok((engine, writer))
            })
            .await?;
        Ok(Self {
            inner: Arc::new(Inner {
                env,
                options,
                engine,
                shared: Arc::clone(&writer.shared),
                writer: Arc::new(AsyncMutex::new(writer)),
                queue: CommitQueue::default(),
            }),
        })
    }

    /// Returns the current position. All later commits come after it and after `at_least`.
    ///
    /// # Errors
    /// `FailedPrecondition` if `at_least` is more than [`crate::MAX_CLOCK_OFFSET`] ahead of the
    /// wall clock.
    pub async fn position(&self, at_least: Hlc) -> Result<Hlc, Fault> {
        self.exclusive(move |writer| writer.position(at_least))
            .await
    }

    /// Creates a database.
    ///
    /// # Errors
    /// The name is taken or invalid.
    pub async fn create_database(&self, name: &str) -> Result<Hlc, Fault> {
        let name = name.to_owned();
        self.change_catalogue(move |catalogue, at| catalogue.create_database(&name, at))
            .await
            .map(|((), at)| at)
    }

    /// Creates a table. The definition is opaque to the store.
    ///
    /// # Errors
    /// The database does not exist, or the name is taken or invalid.
    pub async fn create_table(
        &self,
        name: &TableName,
        definition: impl Into<Vec<u8>>,
    ) -> Result<Relation, Fault> {
        let name = name.clone();
        let definition = definition.into();
        self.change_catalogue(move |catalogue, at| catalogue.create_table(&name, definition, at))
            .await
            .map(|(relation, _)| relation)
    }

    /// Drops a table. Its history stays until garbage collection.
    ///
    /// # Errors
    /// There is no such table.
    pub async fn drop_table(&self, name: &TableName) -> Result<Hlc, Fault> {
        let name = name.clone();
        self.change_catalogue(move |catalogue, at| catalogue.drop_table(&name, at))
            .await
            .map(|((), at)| at)
    }

    /// Drops a database with its tables. Their history stays until garbage collection.
    ///
    /// # Errors
    /// There is no such database, or a restore is loading it.
    pub async fn drop_database(&self, name: &str) -> Result<Hlc, Fault> {
        let name = name.to_owned();
        self.change_catalogue(move |catalogue, at| catalogue.drop_database(&name, at))
            .await
            .map(|((), at)| at)
    }

    /// Commits all mutations atomically and durably, at one position. If a key has several
    /// mutations, the last one wins.
    ///
    /// # Errors
    /// A table does not exist, a row or the transaction is too large, or the disk is full.
    pub async fn write(&self, mutations: Vec<Mutation>) -> Result<Hlc, Fault> {
        self.commit(mutations, None).await
    }

    /// Commits a transaction for a read-modify-write. Fails with `FailedPrecondition` if one of its
    /// keys has changed after `since`.
    ///
    /// # Errors
    /// As for [`MvccStore::write`].
    pub async fn write_unless_changed(
        &self,
        mutations: Vec<Mutation>,
        since: Hlc,
    ) -> Result<Hlc, Fault> {
        self.commit(mutations, Some(since)).await
    }

    async fn commit(
        &self,
        mutations: Vec<Mutation>,
        unless_changed_since: Option<Hlc>,
    ) -> Result<Hlc, Fault> {
        let length = check_transaction(&mutations)?;
        let request = CommitRequest::Write {
            mutations,
            unless_changed_since,
        };
        submit(&self.inner, request, length).await
    }

    /// Reads one row at `at`, or at the current position. Also returns the position that was read.
    ///
    /// # Errors
    /// There is no such table, or history is gone.
    pub async fn get(
        &self,
        table: &TableName,
        key: &[u8],
        at: Option<Hlc>,
    ) -> Result<(Hlc, Option<Row>), Fault> {
        let at = self.wait_until_repeatable(at).await?;
        let (relation, created_at) = self.table_at(table, at)?;
        let view = View {
            relation,
            created_at,
            after: None,
            upto: at,
            history: false,
        };
        let range = KeyRange {
            start: Bytes::copy_from_slice(key),
            end: holdfast_source::successor(key),
        };
        let rows = self
            .reading(at, move |transaction| {
                let mut sink = BatchSink::new(1);
                walk(&transaction.open_table(ROWS)?, &view, &range, &mut sink)?;
                Ok(sink.into_rows())
            })
            .await?;
        if let Some(row) = rows.first() {
            let length = row.logical_len() as u64;
            self.inner.shared.counters.read(relation, 1, length);
        }
        Ok((at, rows.into_iter().next()))
    }

    /// Returns all rows of a table in key order, at `at` or the current position. Intended for
    /// small tables and tests. Use [`MvccStore::scan`] to stream.
    ///
    /// # Errors
    /// There is no such table, or history is gone.
    pub async fn rows(
        &self,
        table: &TableName,
        at: Option<Hlc>,
    ) -> Result<Vec<(Bytes, Bytes)>, Fault> {
        let mut stream = self.scan(table, KeyRange::all(), at).await?;
        let mut rows = Vec::new();
        while let Some(batch) = futures::StreamExt::next(&mut stream).await {
            for row in batch? {
                if let Change::Put(value) = row.change {
                    rows.push((row.key, value));
                }
            }
        }
        Ok(rows)
    }

    /// Returns the target's relations at `at`, sorted by id.
    ///
    /// # Errors
    /// A name does not exist at that position, or history is gone.
    pub async fn describe(&self, target: &Target, at: Hlc) -> Result<Vec<Relation>, Fault> {
        let at = self.wait_until_repeatable(Some(at)).await?;
        let directory = self.inner.shared.directory();
        history_gone(at, directory.threshold)?;
        directory.catalogue.describe(target, at)
    }

    /// Returns the target's relations that were dropped in `(after, upto]`, sorted by id.
    ///
    /// # Errors
    /// History is gone.
    pub async fn dropped(
        &self,
        target: &Target,
        after: Hlc,
        upto: Hlc,
    ) -> Result<Vec<Relation>, Fault> {
        let upto = self.wait_until_repeatable(Some(upto)).await?;
        let directory = self.inner.shared.directory();
        history_gone(after, directory.threshold)?;
        Ok(directory.catalogue.dropped(target, after, upto))
    }

    /// Returns the target's databases. See [`holdfast_source::Source::describe_databases`].
    ///
    /// # Errors
    /// History is gone.
    pub async fn describe_databases(
        &self,
        target: &Target,
        after: Option<Hlc>,
        upto: Hlc,
    ) -> Result<Vec<Relation>, Fault> {
        let upto = self.wait_until_repeatable(Some(upto)).await?;
        let directory = self.inner.shared.directory();
        history_gone(after.unwrap_or(upto), directory.threshold)?;
        let catalogue = &directory.catalogue;
        Ok(catalogue.describe_databases(target, after, upto))
    }

    /// Returns the sorted names of the databases at `at`.
    ///
    /// # Errors
    /// History is gone.
    pub async fn databases(&self, at: Hlc) -> Result<Vec<String>, Fault> {
        let at = self.wait_until_repeatable(Some(at)).await?;
        let directory = self.inner.shared.directory();
        history_gone(at, directory.threshold)?;
        Ok(directory.catalogue.databases_at(at))
    }

    /// Retains all data needed to read at or after `at`, until the hold is released. Calling this
    /// again moves the hold.
    ///
    /// # Errors
    /// `HistoryGone` if some of the data was already discarded.
    pub async fn hold(&self, hold: HoldId, at: Hlc) -> Result<(), Fault> {
        if self.inner.shared.directory().holds.get(&hold) == Some(&at) {
            return Ok(());
        }
        self.exclusive(move |writer| {
            writer.change(|directory| {
                history_gone(at, directory.threshold)?;
                directory.holds.insert(hold, at);
                Ok(())
            })
        })
        .await
    }

    /// Releases a hold. Succeeds if the hold does not exist.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn release(&self, hold: HoldId) -> Result<(), Fault> {
        if !self.inner.shared.directory().holds.contains_key(&hold) {
            return Ok(());
        }
        self.exclusive(move |writer| {
            writer.change(|directory| {
                directory.holds.remove(&hold);
                Ok(())
            })
        })
        .await
    }

    /// Sets how long history is kept. This does not bring back discarded history.
    ///
    /// # Errors
    /// The store cannot be written.
    pub async fn set_time_to_live(&self, ttl: Millis) -> Result<(), Fault> {
        self.exclusive(move |writer| {
            writer.change(|directory| {
                directory.ttl = ttl;
                Ok(())
            })
        })
        .await
    }

    /// Returns the member's contents and counters.
    ///
    /// # Errors
    /// The size of the store's file cannot be read.
    pub fn status(&self) -> Result<MemberStatus, Fault> {
        let shared = &self.inner.shared;
        let directory = shared.directory();
        let mut counts = shared.counters.all();
        let mut relations: Vec<_> = directory
            .catalogue
            .relations
            .iter()
            .map(|(id, record)| RelationStatus {
                id: *id,
                name: Some(record.name.clone()),
                state: match (record.visibility, record.dropped_at) {
                    (Visibility::Online, None) => "online",
                    (Visibility::Restoring(_), _) => "restoring",
                    (Visibility::Online | Visibility::Discarded, _) => "dropped",
                },
                count: counts.remove(id).unwrap_or_default(),
            })
            .collect();
        relations.extend(counts.into_iter().map(|(id, count)| RelationStatus {
            id,
            name: None,
            state: "dropped",
            count,
        }));
        relations.sort_by_key(|relation| relation.id);
        Ok(MemberStatus {
            position: shared.stable(),
            threshold: directory.threshold,
            ttl: directory.ttl,
            holds: directory.holds.iter().map(|(id, at)| (*id, *at)).collect(),
            relations,
            stored: ByteCount(self.inner.engine.stored_bytes()?),
            commits: shared.counters.commits(),
        })
    }

    /// Returns the id and creation position of the table that has this name at `at`.
    pub(crate) fn table_at(&self, table: &TableName, at: Hlc) -> Result<(RelationId, Hlc), Fault> {
        let directory = self.inner.shared.directory();
        let (id, record) = directory.catalogue.table_at(table, at)?;
        Ok((id, record.created_at))
    }

    /// Returns a position at which reads are repeatable: `at`, once nothing more can commit at or
    /// before it, or else the current position.
    pub(crate) async fn wait_until_repeatable(&self, at: Option<Hlc>) -> Result<Hlc, Fault> {
        match at {
            Some(at) if at <= self.inner.shared.stable() => Ok(at),
            Some(at) => self.position(at).await.map(|_| at),
            None => self.position(Hlc::ZERO).await,
        }
    }

    /// Runs `work` as the only writer, off the event loop.
    pub(crate) async fn exclusive<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Writer) -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, Fault> {
        let mut writer = Arc::clone(&self.inner.writer).lock_owned().await;
        self.inner.env.blocking(move || work(&mut writer)).await
    }

    /// Runs a read that needs the history since `from`, off the event loop.
    pub(crate) async fn reading<T: Send + 'static>(
        &self,
        from: Hlc,
        work: impl FnOnce(&redb::ReadTransaction) -> StepResult<T> + Send + 'static,
    ) -> Result<T, Fault> {
        let inner = Arc::clone(&self.inner);
        let env = &self.inner.env;
        env.blocking(move || inner.read(from, work)).await
    }

    async fn change_catalogue<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut crate::catalogue::Catalogue, Hlc) -> Result<T, Fault> + Send + 'static,
    ) -> Result<(T, Hlc), Fault> {
        self.exclusive(move |writer| {
            let at = writer.tick();
            let value = writer.change(|directory| change(&mut directory.catalogue, at))?;
            Ok((value, at))
        })
        .await
    }
}

impl From<Mutation> for Row {
    /// Converts the mutation to a row version with a placeholder position.
    fn from(mutation: Mutation) -> Self {
        Self {
            key: mutation.key,
            position: Position::Hlc(Hlc::ZERO),
            change: mutation.change,
        }
    }
}
