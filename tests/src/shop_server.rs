//! A server with the database `shop`, and a directory in which a user types commands.

use holdfast_format::{StoredSegment, decode_pack};
use holdfast_postgres_testing::{Options, Server};
use holdfast_types::{RelationId, SegmentId, Timestamp};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use crate::files::find_files;
use crate::servers::clock;
use crate::{
    Output, Process, Shape, TestDirectory, eventually, holdfast_binary, type_line, wait_until,
};

/// The smallest cluster.
pub const SMALL: Shape = Shape {
    coordinators: 1,
    zones: 1,
    workers_per_zone: 1,
    slots: 2,
};

/// A server whose database `shop` has the test's own schema.
#[derive(Debug)]
pub struct ShopServer {
    pub server: Server,
    pub directory: TestDirectory,
}

impl ShopServer {
    /// Starts a server, and runs `sql` in `shop`.
    pub fn new(sql: &str) -> Self {
        Self::with(Options::default(), sql)
    }

    pub fn with(options: Options, sql: &str) -> Self {
        let server = Server::start(options);
        server.psql("postgres", "CREATE DATABASE shop");
        server.psql("shop", sql);
        Self {
            server,
            directory: TestDirectory::create(),
        }
    }

    pub fn sql(&self, sql: &str) -> String {
        self.server.psql("shop", sql)
    }

    /// Runs a shell line, in which `$SERVER` is the server's address without a database.
    pub fn types(&self, line: &str) -> Output {
        let server = format!("postgres://postgres@127.0.0.1:{}", self.server.port());
        type_line(self.directory.root(), &format!("SERVER={server}\n{line}"))
    }

    pub fn now(&self) -> Timestamp {
        clock(&self.server)
    }

    /// Protects `shop` continuously in the collection `c`.
    pub async fn follow(&self) -> Process {
        let follower = self.start_follower(&self.directory.path("c"));
        self.wait_for_log().await;
        follower
    }

    /// Freezes a follower. Earlier DDL may have started an incremental, whose frozen locks would block a migration.
    pub fn freeze_follower(&self, follower: &Process) {
        const HAS_LOCKS: &str =
            "SELECT count(*) > 0 FROM pg_locks JOIN pg_class c ON c.oid = relation
            WHERE relnamespace = 'public'::regnamespace";
        wait_until("the follower is frozen without a lock on a table", || {
            follower.freeze(true);
            let has_locks = self.sql(HAS_LOCKS) == "t";
            if has_locks {
                follower.freeze(false);
            }
            !has_locks
        });
    }

    pub fn start_follower(&self, into: &str) -> Process {
        self.start_follower_of(&holdfast_binary(), into)
    }

    pub fn start_follower_of(&self, binary: &Path, into: &str) -> Process {
        let server = self.server.dsn("shop");
        let state = self.directory.path("follower");
        let words = [
            "backup",
            &server,
            "INTO",
            into,
            "--recovery-point",
            "1s",
            "--state-dir",
            &state,
        ];
        Process::start_binary(
            binary,
            "follower",
            self.directory.root(),
            words.map(String::from).to_vec(),
        )
    }

    /// Waits until the collected log reaches the present.
    pub async fn wait_for_log(&self) {
        self.wait_for_logs(1).await;
    }

    /// Waits until the logs of this many databases reach the present.
    pub async fn wait_for_logs(&self, databases: usize) {
        let now = self.now();
        let reach = || {
            let own = self.segments().into_iter().filter_map(|(id, path)| {
                // A log has a directory for each hour.
                let (_, database) = path.ancestors().nth(2)?.to_str()?.rsplit_once('-')?;
                Some((RelationId(database.parse().ok()?), id))
            });
            let packed = self
                .packed_segments()
                .into_iter()
                .map(|segment| (segment.database, segment.id));
            let later = own.chain(packed).filter(|(_, id)| id.until > now);
            later
                .map(|(database, _)| database)
                .collect::<BTreeSet<_>>()
                .len()
                >= databases
        };
        eventually("the log reaches the present", || async {
            reach().then_some(())
        })
        .await;
    }

    fn packed_segments(&self) -> Vec<StoredSegment> {
        let packs = self.files("c", ".pack").into_iter().flat_map(std::fs::read);
        packs
            .flat_map(|bytes| decode_pack(&bytes.into()))
            .flatten()
            .collect()
    }

    /// Returns the segments of the collection `c`, in order.
    pub fn segments(&self) -> Vec<(SegmentId, PathBuf)> {
        let files = self.files("c", ".hfl").into_iter();
        let named =
            files.filter_map(|path| Some((path.file_name()?.to_str()?.parse().ok()?, path)));
        let mut segments: Vec<_> = named.collect();
        segments.sort();
        segments
    }

    /// Returns the files below a directory whose names have this ending, in order.
    pub fn files(&self, directory: &str, ending: &str) -> Vec<PathBuf> {
        find_files(self.directory.root().join(directory), ending)
    }
}
