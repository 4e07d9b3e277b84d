//! The SQL files that create the test databases.

use holdfast_postgres_testing::Server;
use holdfast_tests::workspace_path;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A database, as its file describes it.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) name: String,
    /// Extensions that must be installed.
    pub(crate) needs: Vec<String>,
    /// The objects that a restore cannot recreate, as `pg_dump` names them.
    pub(crate) left_out: Vec<String>,
    encoding: String,
    sql: Vec<u8>,
}

/// One of every kind of object, in two files for one database.
const EVERY_KIND: [&str; 2] = [
    include_str!("../../../sources/postgres/tests/fixtures/every_object_kind.sql"),
    include_str!("../../../sources/postgres/tests/fixtures/more_object_kinds.sql"),
];

/// Returns all databases, sorted by name.
///
/// # Panics
/// If a file cannot be read, or there are none.
pub(crate) fn databases() -> Vec<Database> {
    let mut files: Vec<PathBuf> = match std::env::var("HOLDFAST_ORDINARY") {
        Ok(files) => files.split(':').map(PathBuf::from).collect(),
        Err(_) => {
            let directory = workspace_path("sources/postgres/tests/ordinary");
            let entries = std::fs::read_dir(directory).expect("the directory of the files");
            let entries = entries.map(|entry| entry.expect("an entry").path());
            entries
                .filter(|path| path.extension().is_some_and(|extension| extension == "sql"))
                .collect()
        }
    };
    files.sort();
    assert!(!files.is_empty(), "there is no file");
    let mut databases: Vec<Database> = files.iter().map(|file| Database::read(file)).collect();
    if std::env::var_os("HOLDFAST_ORDINARY").is_none() {
        databases.push(Database::of("every_kind", EVERY_KIND.concat().into_bytes()));
    }
    databases
}

impl Database {
    fn read(file: &Path) -> Self {
        let sql = std::fs::read(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
        let name = file.file_stem().expect("a name").to_string_lossy();
        Self::of(&name, sql)
    }

    fn of(name: &str, sql: Vec<u8>) -> Self {
        let text = String::from_utf8_lossy(&sql).into_owned();
        let head: Vec<&str> = text
            .lines()
            .take_while(|line| line.starts_with("--"))
            .collect();
        let said = |what: &str| -> Vec<String> {
            let lines = head.iter().filter_map(|line| line.strip_prefix(what));
            lines.map(|line| line.trim().to_owned()).collect()
        };
        let needs = said("-- needs:").join(" ");
        Self {
            name: name.to_owned(),
            needs: needs.split_whitespace().map(str::to_owned).collect(),
            left_out: said("-- left out:"),
            encoding: said("-- encoding:").pop().unwrap_or("UTF8".to_owned()),
            sql,
        }
    }

    /// Returns whether a difference concerns an object that cannot be recreated.
    pub(crate) fn leaves_out(&self, difference: &str) -> bool {
        self.left_out
            .iter()
            .any(|object| difference.contains(object))
    }

    /// Creates the database empty.
    ///
    /// # Panics
    /// If the server refuses.
    pub(crate) fn create_empty(&self, server: &Server) {
        let name = &self.name;
        let encoding = &self.encoding;
        let locale = match encoding.as_str() {
            "UTF8" => "C.UTF-8",
            _ => "C",
        };
        server.psql(
            "postgres",
            &format!(
                "CREATE DATABASE {name} TEMPLATE template0 ENCODING '{encoding}' LOCALE '{locale}'"
            ),
        );
    }

    /// Creates the database with everything in its file.
    ///
    /// # Panics
    /// If an extension is missing, or a statement fails.
    pub(crate) fn create(&self, server: &Server) {
        for extension in &self.needs {
            let sql =
                format!("SELECT count(*) FROM pg_available_extensions WHERE name = '{extension}'");
            assert_eq!(
                server.psql("postgres", &sql),
                "1",
                "{}: extension {extension} is not installed; `cargo xtask ci` installs what Debian packages",
                self.name
            );
        }
        self.create_empty(server);
        // Pass raw bytes, because the text of a database without an encoding may not be valid.
        let mut psql = Command::new(server.binaries().join("psql"))
            .args(["-X", "-q", "-v", "ON_ERROR_STOP=1", "-f", "-", "-d"])
            .arg(server.dsn(&self.name))
            .env("PGOPTIONS", "-c client_min_messages=warning")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .expect("psql starts");
        let mut input = psql.stdin.take().expect("its input is a pipe");
        // If psql exits early, the pipe breaks. Its exit status reports the failure.
        let _ = input.write_all(&self.sql);
        drop(input);
        let output = psql.wait_with_output().expect("psql ends");
        assert!(
            output.status.success(),
            "{}: {}",
            self.name,
            String::from_utf8_lossy(&output.stderr)
        );
    }
}
