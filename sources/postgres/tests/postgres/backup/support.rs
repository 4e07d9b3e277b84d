//! A miniature backup job, and helpers for reading what it wrote.

use bytes::Bytes;
use futures::StreamExt;
use holdfast_env::Env;
use holdfast_postgres::backup::{Limits, PostgresMember};
use holdfast_postgres::layer::catalog::{Content, DatabaseCatalog, RelationEntry, relation_id};
use holdfast_postgres::layer::rows::{read_final_row, relation_range};
use holdfast_postgres::log::key::Key;
use holdfast_postgres::log::multiset::{content_key, content_of};
use holdfast_postgres::log::pages::copy_statement;
use holdfast_postgres::server::copy::CopyReader;
use holdfast_postgres::server::dsn::Dsn;
use holdfast_postgres::server::layout::Layout;
use holdfast_postgres::server::plugin::Plugin;
use holdfast_postgres::server::session::{Purpose, Session};
use holdfast_postgres::server::tuple::Tuple;
use holdfast_postgres_testing::Server;
use holdfast_source::{Change, LayerReader, LoggedBackup, LoggedRelation, LoggedSource, Notes};
use holdfast_types::{
    BackupOptions, ByteCount, Fault, HoldId, JobId, KeyRange, Relation, SettledDatabase, Target,
};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::collection::{Chain, MemoryWorkFiles, SharedLayer};

/// The sorted rows of each table, keyed by name.
pub(crate) type State = BTreeMap<String, Vec<Bytes>>;

/// A member and its backup chain.
pub(crate) struct Job {
    pub(crate) server: &'static Server,
    pub(crate) member: PostgresMember,
    pub(crate) chain: Chain,
    pub(crate) target: Target,
    pub(crate) partial: bool,
    pub(crate) hold: HoldId,
    pub(crate) settled: Vec<SettledDatabase>,
    pub(crate) options: BackupOptions,
    /// The notes from its backups.
    pub(crate) notes: Notes,
    pub(crate) work_files: Arc<MemoryWorkFiles>,
    random: StdRng,
    _directory: tempfile::TempDir,
}

/// Returns small limits, so that folds spill to files and even small relations are read in page
/// ranges.
pub(crate) fn limits() -> Limits {
    Limits {
        hold_deadline: Duration::from_secs(60),
        fold_memory: 64 << 10,
        small_relation: 0,
        ..Limits::default()
    }
}

impl Job {
    pub(crate) fn new(server: &'static Server, database: &str, hold: u64) -> Self {
        Self::over(server, &server.dsn("postgres"), database, hold, limits())
    }

    /// Creates a job that reaches its member through `dsn`.
    pub(crate) fn over(
        server: &'static Server,
        dsn: &str,
        database: &str,
        hold: u64,
        limits: Limits,
    ) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().to_str().expect("UTF-8").to_owned();
        let dsn: Dsn = dsn.parse().expect("a connection string");
        let limits = Limits {
            tools: (limits.tools.clone()).or_else(|| server.binaries().to_str().map(str::to_owned)),
            ..limits
        };
        let member = PostgresMember::new(Env::system(), dsn, "test", path, limits);
        Self {
            server,
            member: member.expect("a member"),
            chain: Chain::default(),
            target: Target::Databases(vec![database.to_owned()]),
            partial: false,
            hold: HoldId(hold),
            settled: Vec::new(),
            options: BackupOptions::default(),
            notes: Notes::default(),
            work_files: Arc::default(),
            random: StdRng::seed_from_u64(hold),
            _directory: directory,
        }
    }

    /// Makes its chain read the log through a publication.
    pub(crate) fn publishing(mut self) -> Self {
        self.options.publication = true;
        self
    }

    pub(crate) fn backup(&self, history: bool) -> LoggedBackup {
        let parent = self.chain.0.last().map(|layer| {
            let layer = layer.get();
            layer.catalogs.values().cloned().collect()
        });
        LoggedBackup {
            job: JobId(self.chain.0.len() as u64),
            hold: self.hold,
            keeps_hold: true,
            target: self.target.clone(),
            partial: self.partial,
            parent: parent.unwrap_or_default(),
            parent_layer: (self.chain.0.last())
                .map(|_| Arc::new(Chain(self.chain.0.clone())) as Arc<dyn LayerReader>),
            log: None,
            work_files: self.work_files.clone(),
            history,
            part_size: ByteCount(256 << 10),
            options: self.options.clone(),
            notes: self.notes.clone(),
            steps: holdfast_source::Steps::default(),
            lost_commits: holdfast_source::LostCommitSink::default(),
            has_next_full: false,
        }
    }

    /// Reads all spans in random order, some of them twice. For each span, one worker dies and
    /// another resumes.
    pub(crate) async fn read_all(&mut self, relations: &[LoggedRelation], layer: &SharedLayer) {
        let backup = self.backup(false);
        let mut spans: Vec<(&Relation, KeyRange)> = relations
            .iter()
            .filter(|relation| !relation.settles)
            .flat_map(|relation| {
                relation
                    .spans
                    .iter()
                    .map(|(range, _)| (&relation.relation, range.clone()))
            })
            .collect();
        spans.shuffle(&mut self.random);
        for (relation, range) in spans {
            let dies_at = self.random.random_range(1..3);
            let mut span = layer.span(relation.id, range.start.clone(), Some(dies_at));
            let first = self
                .member
                .read(&backup, relation, range.clone(), &mut span)
                .await;
            let key = (relation.id, range.start.clone());
            let progress = layer.get().progress.get(&key).cloned();
            let start = match (first, progress) {
                (Ok(()), _) | (_, Some(None)) => continue,
                (Err(_), Some(Some(upto))) => upto,
                (Err(_), None) => range.start.clone(),
            };
            let rest = KeyRange {
                start,
                end: range.end.clone(),
            };
            let mut span = layer.span(relation.id, range.start.clone(), None);
            self.member
                .read(&backup, relation, rest, &mut span)
                .await
                .expect("read");
        }
    }

    /// Settles all databases, each after a first attempt that is killed part way.
    pub(crate) async fn settle_all(
        &mut self,
        backup: &LoggedBackup,
        relations: &[LoggedRelation],
        layer: &SharedLayer,
    ) -> Result<(), Fault> {
        for database in relations.iter().filter(|relation| relation.settles) {
            let database = &database.relation;
            let kill = Duration::from_millis(self.random.random_range(50..400));
            let mut span = layer.span(database.id, Bytes::new(), None);
            let planned = planned(relations);
            let attempt = self.member.settle(backup, database, &planned, &mut span);
            let _ = tokio::time::timeout(kill, attempt).await;
            layer.get().spans.remove(&(database.id, Bytes::new()));
            self.settle(backup, database, relations, layer).await?;
        }
        Ok(())
    }

    /// Settles one database in one attempt.
    pub(crate) async fn settle(
        &mut self,
        backup: &LoggedBackup,
        database: &Relation,
        relations: &[LoggedRelation],
        layer: &SharedLayer,
    ) -> Result<(), Fault> {
        let mut span = layer.span(database.id, Bytes::new(), None);
        let settled = self
            .member
            .settle(backup, database, &planned(relations), &mut span)
            .await?;
        // The catalog of a missing database is never requested.
        if settled
            .relations
            .iter()
            .all(|relation| relation.dropped_at.is_none())
        {
            span.settled();
        }
        self.settled.push(settled);
        Ok(())
    }

    /// Returns the problems noted since the last call.
    pub(crate) fn problems(&self) -> Vec<String> {
        let notes = self.notes.take_all().into_iter();
        let problems = notes.filter(|note| note.is_problem);
        problems.map(|note| note.text).collect()
    }

    /// Runs a complete backup: a full, or the next layer of the chain.
    pub(crate) async fn run(&mut self, history: bool) -> Result<(), Fault> {
        let backup = self.backup(history);
        let relations = self.member.begin(&backup).await?;
        let layer = SharedLayer::default();
        self.read_all(&relations, &layer).await;
        self.settle_all(&backup, &relations, &layer).await?;
        self.chain.0.push(layer);
        let end = self.settled.iter().rev().map(|settled| settled.end);
        let end = end.take(relations.iter().filter(|relation| relation.settles).count());
        if let Some(end) = end.reduce(holdfast_types::MemberEnd::and) {
            self.member.advance_hold(self.hold, end.position).await?;
        }
        Ok(())
    }

    pub(crate) async fn catalogs(&self) -> Vec<Vec<DatabaseCatalog>> {
        let mut all = Vec::new();
        for layer in 0..self.chain.layers() {
            let catalogs = self.chain.catalogs(layer).await.expect("catalogs");
            let decode = |bytes: &Bytes| DatabaseCatalog::decode(bytes).expect("a catalog");
            all.push(catalogs.iter().map(decode).collect());
        }
        all
    }

    /// Returns the contents of the chain at its end.
    pub(crate) async fn content(&self) -> State {
        let catalogs = self.catalogs().await;
        let mut state = State::new();
        for catalog in catalogs.last().expect("a layer") {
            for entry in &catalog.relations {
                if entry.content == Content::Definition {
                    continue;
                }
                let name = format!("{}.{}", catalog.facts.name, entry.layout.display_name());
                let mut rows = self.rows_of(&catalogs, catalog, entry).await;
                rows.sort();
                state.insert(name, rows);
            }
        }
        state
    }

    async fn rows_of(
        &self,
        catalogs: &[Vec<DatabaseCatalog>],
        newest: &DatabaseCatalog,
        entry: &RelationEntry,
    ) -> Vec<Bytes> {
        let oid = entry.layout.oid;
        let of_layer = |layer: usize| {
            let catalog = catalogs[layer]
                .iter()
                .find(|catalog| catalog.database == newest.database);
            let catalog = catalog.expect("the database");
            (catalog, catalog.relation(oid).expect("the relation"))
        };
        let mut first = catalogs.len() - 1;
        // Attaching a partition carries its rows without changing them. `restore/carried.rs` has the rest.
        while of_layer(first).1.content.continues() {
            first -= 1;
        }
        let (catalog, start) = of_layer(first);
        let mut rows = Vec::new();
        let names = match &start.content {
            Content::Whole { objects } => objects.clone(),
            Content::Shared { object } => {
                let names = std::slice::from_ref(&catalog.shared[*object]);
                let mut batches = self.chain.rows(first, names, relation_range(oid));
                while let Some(batch) = batches.next().await {
                    rows.extend(
                        batch
                            .expect("rows")
                            .into_iter()
                            .map(|row| match row.change {
                                Change::Put(value) => value,
                                Change::Delete => panic!("a deletion in a shared object"),
                            }),
                    );
                }
                Vec::new()
            }
            _ => {
                let id = relation_id(catalog.database, oid);
                self.chain.objects(first, id).await.expect("objects")
            }
        };
        for name in names {
            let mut blocks = self.chain.tuples(first, &name);
            while let Some(block) = blocks.next().await {
                let block = block.expect("a block");
                rows.extend(block.rows.iter().map(|row| block.bytes.slice(row.clone())));
            }
        }
        let layout = &start.layout;
        if layout.key.is_empty() {
            let mut removed = Vec::new();
            for layer in first + 1..catalogs.len() {
                let mut batches =
                    self.chain
                        .rows(layer, &of_layer(layer).0.rows, relation_range(oid));
                while let Some(batch) = batches.next().await {
                    for row in batch.expect("rows") {
                        let entry = read_final_row(&row, layout).expect("a row");
                        match row.change {
                            Change::Put(value) => rows.push(value),
                            Change::Delete => removed.push(entry.version.key),
                        }
                    }
                }
            }
            return remove_rows(rows, &removed);
        }
        let mut by_key: BTreeMap<Key, Vec<Bytes>> = BTreeMap::new();
        for row in rows {
            let tuple = Tuple::parse(row.clone(), layout.columns.len()).expect("a row");
            let key = Key::of(&tuple, &layout.key).expect("a key");
            by_key.entry(key).or_default().push(row);
        }
        for layer in first..catalogs.len() {
            let (catalog, entry) = of_layer(layer);
            if entry.truncated.is_some() {
                by_key.clear();
            }
            let mut batches = self.chain.rows(layer, &catalog.rows, relation_range(oid));
            while let Some(batch) = batches.next().await {
                for row in batch.expect("rows") {
                    let entry = read_final_row(&row, layout).expect("a row");
                    match entry.op {
                        holdfast_postgres::log::fold::Op::Delete => {
                            by_key.remove(&entry.version.key)
                        }
                        holdfast_postgres::log::fold::Op::Put { mut row, origin } => {
                            if let Some(origin) = origin {
                                let earlier =
                                    Tuple::parse(by_key[&origin][0].clone(), layout.columns.len());
                                row = row
                                    .filled_from(&earlier.expect("a row"))
                                    .expect("the same columns");
                            }
                            by_key.insert(entry.version.key, vec![row.bytes().clone()])
                        }
                    };
                }
            }
        }
        for rows in by_key.values() {
            assert_eq!(rows.len(), 1, "an untouched row stands in one range");
        }
        by_key.into_values().flatten().collect()
    }

    /// Returns the current contents of the tables.
    pub(crate) async fn truth(&self, database: &str) -> State {
        let dsn: Dsn = self
            .server
            .dsn(database)
            .parse()
            .expect("a connection string");
        let env = Env::system();
        let control = Session::connect(&env, &dsn, Purpose::Control)
            .await
            .expect("a session");
        let data = Session::connect(&env, &dsn, Purpose::Data)
            .await
            .expect("a session");
        let mut state = State::new();
        for facts in holdfast_postgres::schema::system_catalog::read(&control, Plugin::Pgoutput)
            .await
            .expect("relations")
        {
            if facts.layout.handling.has_rows() {
                let name = format!("{database}.{}", facts.layout.display_name());
                state.insert(name, table(&data, &facts.layout).await);
            }
        }
        state
    }

    /// Compares the chain with the databases, which must be idle.
    pub(crate) async fn compare(&self, databases: &[&str]) {
        let mut truth = State::new();
        for database in databases {
            truth.extend(self.truth(database).await);
        }
        let content = self.content().await;
        let names = |state: &State| state.keys().cloned().collect::<Vec<_>>();
        assert_eq!(names(&content), names(&truth));
        for (name, rows) in &truth {
            assert!(
                content[name] == *rows,
                "{name} differs: {} rows, {} expected",
                content[name].len(),
                rows.len()
            );
        }
    }
}

/// Returns the relations that are read in spans.
fn planned(relations: &[LoggedRelation]) -> Vec<Relation> {
    let planned = relations.iter().filter(|relation| !relation.settles);
    planned.map(|relation| relation.relation.clone()).collect()
}

async fn table(session: &Session, layout: &Layout) -> Vec<Bytes> {
    let sql = copy_statement(layout, None, session.spelling());
    let mut stream = session.copy_out(&sql).await.expect("a copy");
    let mut reader = CopyReader::new(layout.columns.len());
    let mut rows = Vec::new();
    while let Some(chunk) = stream.next().await {
        reader.feed(chunk.expect("a chunk"));
        while let Some(row) = reader.next_row().expect("rows") {
            rows.push(Bytes::copy_from_slice(row.bytes()));
        }
    }
    rows.sort();
    rows
}

/// Applies the deletions of a table without a key. Each takes one equal row.
fn remove_rows(rows: Vec<Bytes>, deletions: &[Key]) -> Vec<Bytes> {
    let mut by_content: BTreeMap<Key, Vec<Bytes>> = BTreeMap::new();
    for row in rows {
        let content = content_key(&row).expect("a digest");
        by_content.entry(content).or_default().push(row);
    }
    for key in deletions {
        let equal = by_content.get_mut(&content_of(key).expect("a digest"));
        equal.and_then(Vec::pop).expect("an equal row");
    }
    by_content.into_values().flatten().collect()
}
