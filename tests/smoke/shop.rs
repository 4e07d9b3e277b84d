//! A small database and its collection, for tests that damage or remove backups.

use holdfast_postgres_testing::Server;
use holdfast_tests::{
    Output, Process, ShopServer, TestDirectory, backup_line, eventually, find_files, run,
};
use holdfast_types::SegmentId;
use std::fs;
use std::path::PathBuf;

/// The database `shop` with the tables `orders` and `notes`.
pub(crate) struct ShopCollection {
    pub(crate) server: Server,
    pub(crate) place: TestDirectory,
    /// The directory of its collection.
    pub(crate) first: String,
    /// The file of a passphrase.
    key_file: String,
}

impl ShopCollection {
    pub(crate) fn create() -> Self {
        let schema =
            "CREATE TABLE orders (id serial PRIMARY KEY); CREATE TABLE notes (id int PRIMARY KEY);
             INSERT INTO orders DEFAULT VALUES";
        let ShopServer {
            server,
            directory: place,
        } = ShopServer::new(schema);
        let key_file = place.path("key");
        fs::write(&key_file, "correct horse").expect("a file");
        Self {
            server,
            first: place.path("first"),
            place,
            key_file,
        }
    }

    /// Returns the options that open an encrypted chain.
    pub(crate) fn key(&self) -> [&str; 2] {
        ["--passphrase-file", &self.key_file]
    }

    /// Returns the options that start an encrypted chain.
    pub(crate) fn new_key(&self) -> [&str; 4] {
        [
            "--passphrase-file",
            &self.key_file,
            "--kdf",
            "pbkdf2-sha256",
        ]
    }

    fn backup_line(&self, options: &[&str]) -> Vec<String> {
        let dsn = self.server.dsn("shop");
        let state = self.place.path("state");
        let options = [&["--database", "shop"], options].concat();
        let line = backup_line(&dsn, &self.first, &state, &options);
        line.into_iter().map(str::to_owned).collect()
    }

    pub(crate) fn back_up(&self, options: &[&str]) {
        let line = self.backup_line(options);
        run(&line.iter().map(String::as_str).collect::<Vec<_>>()).assert_ok();
    }

    /// Starts a follower, and waits for its first segment.
    pub(crate) async fn follow(&self) -> Process {
        let line = self.backup_line(&["--recovery-point", "2s"]);
        let follower = Process::start("follower", self.place.root(), line);
        self.wait_for_segments(1).await;
        follower
    }

    /// Writes rows until the log has this many segments with changes.
    pub(crate) async fn wait_for_segments(&self, count: usize) {
        eventually("the log has its segments", || async {
            self.server
                .psql("shop", "INSERT INTO orders DEFAULT VALUES");
            (find_segments(&self.first).len() >= count).then_some(())
        })
        .await;
    }

    /// Runs a command of `backups` on the collection.
    pub(crate) fn backups(&self, command: &str, more: &[&str]) -> Output {
        run(&[&["backups", command, &self.first, "--local"], more].concat())
    }
}

/// Returns the chains of a collection, oldest first.
pub(crate) fn list_chains(collection: &str) -> Vec<String> {
    let listed = run(&["backups", "list", collection, "--local", "--json"]).json();
    let chains = listed["chains"].as_array().into_iter().flatten();
    let mut names: Vec<_> = chains
        .filter_map(|chain| chain["subdir"].as_str().map(String::from))
        .collect();
    names.sort();
    names
}

/// Returns the segments of a collection that have changes, in order.
pub(crate) fn find_segments(collection: &str) -> Vec<PathBuf> {
    let mut segments = find_files(collection, ".hfl");
    segments.retain(|path| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.parse::<SegmentId>().is_ok_and(|id| id.start < id.end)
    });
    segments
}
