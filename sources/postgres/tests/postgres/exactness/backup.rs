//! Takes a backup as the product does, and reassembles it as a restore does.

use holdfast_env::Env;
use holdfast_postgres::backup::settle::fixup::{FixUpLimits, SnapshotRelation, fix_up, replaced};
use holdfast_postgres::log::changes::{ChangeStream, WindowRequest, wait_until_flushed};
use holdfast_postgres::log::fold::{Fold, KeepVersions, NetChanges, Op, Sorter};
use holdfast_postgres::log::key::Key;
use holdfast_postgres::log::pages::{OpenOutcome, PageRange, open_range};
use holdfast_postgres::server::copy::CopyReader;
use holdfast_postgres::server::layout::{Layout, Oid, WalPosition};
use holdfast_postgres::server::session::Session;
use holdfast_postgres::server::tuple::Tuple;
use holdfast_postgres_testing::{Server, connect};
use holdfast_types::{ErrorCode, Fault};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use tokio_postgres::Client;

use crate::exactness::database::{self, Layouts, State, rows};
use crate::exactness::slot::{Life, Slot};

/// A memory budget so small that folding a few thousand changes needs multi-level runs.
pub(crate) const MEMORY: usize = 256 << 10;

/// A database that is being backed up.
pub(crate) struct Chain {
    pub(crate) server: &'static Server,
    pub(crate) database: String,
    pub(crate) env: Env,
    pub(crate) planned: Layouts,
    pub(crate) start: WalPosition,
    /// The columns at planning time.
    columns: BTreeMap<Oid, String>,
    directory: tempfile::TempDir,
    directories: std::sync::atomic::AtomicU32,
}

/// A change stream and its session.
pub(crate) struct Changes {
    pub(crate) stream: ChangeStream<'static>,
    _session: Session,
}

/// The rows of page ranges, each correct as of its own snapshot.
#[derive(Default)]
pub(crate) struct Base {
    rows: Vec<(Oid, Key, Tuple)>,
    /// The relations for which a range found a different filenode than planned.
    pub(crate) rewritten: BTreeSet<Oid>,
}

/// Rows that apply on top of older layers.
pub(crate) struct Layer {
    pub(crate) folded: NetChanges,
    /// The relations that were copied in full. They replace all older rows.
    pub(crate) whole: State,
    /// The relations at the end of the layer, which are used to plan the next window.
    pub(crate) layouts: Layouts,
}

impl Chain {
    /// Publishes the tables and creates the slot.
    pub(crate) async fn hold(server: &'static Server, database: &str, tables: &[&str]) -> Self {
        let client = connect(server, database).await;
        let publication = format!("CREATE PUBLICATION hold FOR TABLE {}", tables.join(", "));
        client
            .batch_execute(&publication)
            .await
            .expect("a publication");
        // Plan before creating the slot. If a relation is rewritten after the slot's position,
        // changes from before the rewrite must not count.
        let planned = database::layouts(&client, tables).await;
        let columns = database::columns(&client, &planned).await;
        let slot = Slot::create(server, database, &format!("hold_{database}"), Life::Lasting).await;
        wait_for_transactions(&client).await;
        Self {
            server,
            database: database.to_owned(),
            env: Env::system(),
            planned,
            start: slot.position,
            columns,
            directory: tempfile::tempdir().expect("a directory"),
            directories: std::sync::atomic::AtomicU32::new(0),
        }
    }

    /// Returns a new directory for runs.
    pub(crate) fn directory(&self) -> String {
        let number = self
            .directories
            .fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let path = self.directory.path().join(number.to_string());
        std::fs::create_dir(&path).expect("a directory");
        path.to_str().expect("UTF-8").to_owned()
    }

    pub(crate) fn layout(&self, name: &str) -> &Arc<Layout> {
        self.planned
            .values()
            .find(|layout| layout.name == name)
            .expect("planned")
    }

    /// Reads one page range into the base, in a transaction of its own.
    pub(crate) async fn read_pages(&self, base: &mut Base, oid: Oid, start: u32, end: Option<u32>) {
        let layout = &self.planned[&oid];
        let session = database::plain(self.server, &self.database).await;
        let range = PageRange { start, end };
        let mut part = match open_range(session, layout, range).await.expect("opened") {
            OpenOutcome::Reading(part) => part,
            OpenOutcome::Changed(..) => {
                base.rewritten.insert(oid);
                return;
            }
        };
        let mut reader = CopyReader::new(layout.columns.len());
        while let Some(chunk) = part.next().await {
            reader.feed(chunk.expect("a chunk"));
            while let Some(row) = reader.next_row().expect("rows") {
                let key = Key::of(&row, &layout.key).expect("a key");
                base.rows.push((oid, key, row));
            }
        }
        reader.finish().expect("a trailer");
        part.finish().await.expect("the end");
    }

    /// Returns the current number of pages in a relation.
    pub(crate) async fn pages(&self, client: &Client, oid: Oid) -> u32 {
        let bytes: i64 = client
            .query_one("SELECT pg_relation_size($1::oid)", &[&oid.0])
            .await
            .expect("a size")
            .get(0);
        u32::try_from(bytes / 8192).expect("small")
    }

    /// Opens the change stream of a window.
    pub(crate) async fn stream(&self, window: Range<WalPosition>) -> Changes {
        let session = database::plain(self.server, &self.database).await;
        wait_until_flushed(&session, window.end)
            .await
            .expect("flushed");
        let request = WindowRequest {
            slot: format!("hold_{}", self.database),
            publications: vec!["hold".to_owned()],
            window,
        };
        let layouts = self.planned.values().map(Arc::clone);
        let stream = ChangeStream::open(&session, &request, layouts)
            .await
            .expect("a stream");
        Changes {
            stream,
            _session: session,
        }
    }

    /// Folds a window.
    pub(crate) async fn fold(&self, keep: KeepVersions, window: Range<WalPosition>) -> Fold {
        let disk = Arc::clone(&self.env.disk);
        let fold = Fold::new(keep, disk, &self.directory(), MEMORY);
        let mut stream = self.stream(window).await;
        fold.take(&self.env, &mut stream.stream)
            .await
            .expect("folded")
    }

    /// Finishes a folded window under a slot's snapshot.
    pub(crate) async fn finish(
        &self,
        folded: NetChanges,
        slot: &Slot,
        rewritten: &BTreeSet<Oid>,
    ) -> Result<Layer, Fault> {
        let session = database::session(self.server, &self.database, Some(&slot.snapshot)).await;
        self.finish_in(&session, folded, slot.position, rewritten)
            .await
    }

    /// Like [`Self::finish`], in a session that already has the snapshot.
    pub(crate) async fn finish_in(
        &self,
        session: &Session,
        folded: NetChanges,
        at: WalPosition,
        rewritten: &BTreeSet<Oid>,
    ) -> Result<Layer, Fault> {
        let names: Vec<_> = self
            .planned
            .values()
            .map(|layout| layout.name.as_str())
            .collect();
        let layouts = database::layouts(session.client(), &names).await;
        let xids = file_node_xids(session).await.expect("transactions");
        let at_f = |(oid, layout): (&Oid, &Arc<Layout>)| {
            let now = SnapshotRelation {
                layout: Arc::clone(layout),
                file_node_xid: xids[oid],
            };
            (*oid, now)
        };
        let at_f: BTreeMap<_, _> = layouts.iter().map(at_f).collect();
        let columns = database::columns(session.client(), &self.planned).await;
        // Compare columns only for truncated tables, so that each rule is tested in isolation.
        let altered = |oid: &&Oid| {
            folded.truncated().contains_key(oid) && columns.get(oid) != self.columns.get(oid)
        };
        let mut changed: BTreeSet<_> = self.planned.keys().filter(altered).copied().collect();
        changed.extend(
            rewritten
                .iter()
                .filter(|oid| !folded.truncated().contains_key(oid)),
        );
        let replaced = replaced(&self.planned, &at_f, &folded, &changed);
        let mut whole = State::new();
        for oid in &replaced {
            let rows = rows(session, &layouts[oid], "").await;
            whole.insert(*oid, rows.into_iter().collect());
        }
        let disk = Arc::clone(&self.env.disk);
        let fixes = Sorter::new(KeepVersions::Last, disk, &self.directory(), MEMORY);
        let limits = FixUpLimits {
            replaced,
            ..FixUpLimits::default()
        };
        let fixed = fix_up(&self.env, session, &layouts, folded, limits, fixes, at);
        let (folded, failed) = fixed.await?;
        assert!(failed.is_empty(), "{failed:?}");
        Ok(Layer {
            folded,
            whole,
            layouts,
        })
    }
}

/// Combines a base and a layer, as a restore does.
pub(crate) fn restore(base: &Base, layer: &Layer) -> State {
    let mut state = State::new();
    let touched = layer.folded.touched().expect("an index");
    for (oid, key, row) in &base.rows {
        if layer.whole.contains_key(oid) || touched.contains(*oid, key).expect("the disk works") {
            continue;
        }
        let older = state
            .entry(*oid)
            .or_default()
            .insert(key.clone(), row.clone());
        assert!(
            older.is_none(),
            "an untouched row stands in two page ranges"
        );
    }
    put(&mut state, layer);
    state
}

/// Applies a layer to a state.
pub(crate) fn apply(older: &State, layer: &Layer) -> State {
    let mut state = older.clone();
    for oid in layer.folded.truncated().keys().chain(layer.whole.keys()) {
        state.remove(oid);
    }
    put(&mut state, layer);
    state
}

fn put(state: &mut State, layer: &Layer) {
    let mut rows = layer.folded.rows();
    while let Some(entry) = rows.next_entry().expect("the disk works") {
        let relation = state.entry(entry.version.relation).or_default();
        match entry.op {
            Op::Delete => relation.remove(&entry.version.key),
            Op::Put { row, .. } => {
                assert!(row.is_whole(), "a folded layer holds whole rows");
                relation.insert(entry.version.key, row)
            }
        };
    }
    for (oid, rows) in &layer.whole {
        state.insert(*oid, rows.clone());
    }
}

/// Applies a history window's changes up to a commit to the state at the window's start.
pub(crate) fn apply_history(older: &State, resolved: &NetChanges) -> State {
    let mut state = older.clone();
    for oid in resolved.truncated().keys() {
        state.remove(oid);
    }
    let none = BTreeMap::new();
    let mut rows = resolved.rows();
    while let Some(entry) = rows.next_entry().expect("the disk works") {
        let oid = entry.version.relation;
        let key = entry.version.key;
        match entry.op {
            Op::Delete => state.entry(oid).or_default().remove(&key),
            Op::Put { row, origin } => {
                let row = if row.is_whole() {
                    row
                } else {
                    let before = older.get(&oid).unwrap_or(&none);
                    let before = before
                        .get(origin.as_ref().unwrap_or(&key))
                        .expect("it was there");
                    row.filled_from(before).expect("same columns")
                };
                assert!(row.is_whole());
                state.entry(oid).or_default().insert(key, row)
            }
        };
    }
    state
}

/// Waits for every transaction that was in flight when the slot was created, as the hold's
/// correctness rule requires. A transaction whose commit record precedes the slot's position may
/// not be visible yet.
pub(crate) async fn wait_for_transactions(client: &Client) {
    let held = "SELECT transactionid::text FROM pg_locks WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock'";
    let held_now = || async {
        let rows = client.query(held, &[]).await.expect("locks");
        rows.iter()
            .map(|row| row.get(0))
            .collect::<BTreeSet<String>>()
    };
    let waited_for = held_now().await;
    while held_now().await.intersection(&waited_for).next().is_some() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

/// Returns whether the finish must be repeated under a newer snapshot.
pub(crate) fn needs_new_snapshot(fault: &Fault) -> bool {
    fault.code == ErrorCode::HistoryGone
}

/// For each relation the transaction that last changed its row in `pg_class`, as the session's
/// snapshot shows it.
async fn file_node_xids(session: &Session) -> Result<BTreeMap<Oid, u32>, Fault> {
    // `xid` has no cast to a number.
    let query = "SELECT oid, xmin::pg_catalog.text::pg_catalog.int8 FROM pg_catalog.pg_class WHERE relkind = 'r'";
    let rows = session.query(query, &[]).await?;
    let xid = |row: &tokio_postgres::Row| {
        let xid = u32::try_from(row.get::<_, i64>(1)).unwrap_or_default();
        (Oid(row.get(0)), xid)
    };
    Ok(rows.iter().map(xid).collect())
}
