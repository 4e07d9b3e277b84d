//! Runs every statement in `docs/reference/SQL.md`, and those that would only lengthen it.
//!
//! In a `console` block, a line that begins with the prompt `bank=> ` starts a statement, and lines
//! that begin with `bank-> ` continue it. The following lines are the output of `psql`. `JOB`
//! stands for the last job id shown, `SUBDIR` for the last directory, and `ID` for the last backup
//! id.

use super::node::SqlNode;
use holdfast_postgres_testing::Server;
use holdfast_tests::workspace_path;
use std::path::Path;

const PROMPT: &str = "bank=> ";
const CONTINUATION_PROMPT: &str = "bank-> ";
/// The collection URI used in the document.
const COLLECTION: &str = "file:///backups";
/// The server address used in the document.
const SERVER: &str = "postgres://backup@db.example:5432/postgres";
/// The digit count from which a number is assumed to differ between runs.
const LONG: usize = 3;
/// The number of digits in a digest.
const DIGEST: usize = 32;

/// The later one goes on in the cluster of the earlier.
const DOCUMENTS: [&str; 2] = [
    "docs/reference/SQL.md",
    "tests/end_to_end/sql/more_statements.md",
];

/// A part of the document: a line of text, or a statement with its output.
enum Part {
    Line(String),
    Statement {
        shown: Vec<String>,
        output: Vec<String>,
    },
}

fn parts(text: &str) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut is_console = false;
    for line in text.lines() {
        if line.starts_with("```") {
            is_console = line == "```console";
            parts.push(Part::Line(line.to_owned()));
        } else if is_console && line.starts_with(PROMPT) {
            parts.push(Part::Statement {
                shown: vec![line.to_owned()],
                output: Vec::new(),
            });
        } else if is_console {
            match parts.last_mut() {
                Some(Part::Statement { shown, output })
                    if output.is_empty() && line.starts_with(CONTINUATION_PROMPT) =>
                {
                    shown.push(line.to_owned());
                }
                Some(Part::Statement { output, .. }) => output.push(line.to_owned()),
                _ => panic!("a block begins with no statement: {line}"),
            }
        } else {
            parts.push(Part::Line(line.to_owned()));
        }
    }
    parts
}

pub(crate) fn check(place: &SqlNode, server: &Server) {
    for document in DOCUMENTS {
        check_document(&workspace_path(document), place, server);
    }
}

fn check_document(path: &Path, place: &SqlNode, server: &Server) {
    let text = std::fs::read_to_string(path).expect("the document");
    let writes = std::env::var_os("HOLDFAST_WRITE_DOCS").is_some();
    let mut known = Substitutions {
        collection: place.collection(),
        server: server.dsn_as("backup", "postgres"),
        job: String::new(),
        subdir: String::new(),
        id: String::new(),
    };
    let mut written = String::new();
    let mut count = 0;
    for part in parts(&text) {
        match part {
            Part::Line(line) => written.push_str(&format!("{line}\n")),
            Part::Statement { shown, output } => {
                count += 1;
                let statement = known.statement(&shown);
                let said = known.read(&place.psql(&[&statement]));
                for line in &shown {
                    written.push_str(&format!("{line}\n"));
                }
                for line in &said {
                    written.push_str(&format!("{line}\n"));
                }
                if !writes {
                    assert_eq!(
                        alike(&said),
                        alike(&output),
                        "{statement}\ngives\n{}\nbut the document shows\n{}",
                        said.join("\n"),
                        output.join("\n")
                    );
                }
            }
        }
    }
    assert!(count > 20, "the document shows {count} statements only");
    if writes {
        std::fs::write(path, written).expect("the document can be written");
    }
}

/// This run's values for the document's placeholders.
struct Substitutions {
    collection: String,
    server: String,
    job: String,
    subdir: String,
    id: String,
}

impl Substitutions {
    fn statement(&self, shown: &[String]) -> String {
        let lines = shown.iter().map(|line| {
            let line = line
                .strip_prefix(PROMPT)
                .or_else(|| line.strip_prefix(CONTINUATION_PROMPT));
            line.unwrap_or_default()
        });
        let statement = lines.collect::<Vec<_>>().join("\n");
        statement
            .replace(COLLECTION, &self.collection)
            .replace(SERVER, &self.server)
            .replace("JOB;", &format!("{};", self.job))
            .replace("JOB]", &format!("{}]", self.job))
            .replace("JOB WITH", &format!("{} WITH", self.job))
            .replace("'SUBDIR'", &format!("'{}'", self.subdir))
            .replace("'ID'", &format!("'{}'", self.id))
    }

    /// Rewrites actual output to use the document's placeholders.
    fn read(&mut self, said: &str) -> Vec<String> {
        let said = said
            .replace(&self.collection, COLLECTION)
            .replace(&self.server, SERVER);
        let words = said.split(|c: char| c.is_whitespace() || "|',;".contains(c));
        for word in words {
            if word.len() >= 15 && word.bytes().all(|byte| byte.is_ascii_digit()) {
                word.clone_into(&mut self.job);
            }
            if is_backup_id(word) {
                word.clone_into(&mut self.id);
            }
            let subdir = word.trim_start_matches('/');
            if subdir.len() == 20 && subdir.matches('/').count() == 2 && subdir.starts_with("20") {
                subdir.clone_into(&mut self.subdir);
            }
        }
        let mut lines: Vec<String> = (said.lines())
            .map(|line| line.trim_end().to_owned())
            .collect();
        while lines.last().is_some_and(String::is_empty) {
            lines.pop();
        }
        lines
    }
}

/// Removes the parts that differ between runs: long numbers, times, and the column widths that
/// depend on them.
fn alike(lines: &[String]) -> Vec<String> {
    let lines = lines.iter().filter(|line| !line.trim().is_empty());
    lines
        .map(|line| {
            let words = line.split_whitespace().map(word);
            words.collect::<Vec<_>>().join(" ")
        })
        .collect()
}

/// Returns whether `word` is a backup id. Ids begin with the time in base64, which is `A` and a
/// lower-case letter until the year 2081.
fn is_backup_id(word: &str) -> bool {
    let mut letters = word.chars();
    [8, 16].contains(&word.len())
        && letters.next() == Some('A')
        && letters.next().is_some_and(|c| c.is_ascii_lowercase())
        && letters.any(|c| c.is_ascii_digit() || c.is_ascii_uppercase())
}

fn word(word: &str) -> String {
    if is_backup_id(word) {
        return "ID".to_owned();
    }
    if word.chars().all(|c| "-+".contains(c)) {
        return "-".to_owned();
    }
    let is_digest =
        |part: &str| part.len() >= DIGEST && part.bytes().all(|b| b.is_ascii_hexdigit());
    if word
        .split(|c: char| !c.is_ascii_alphanumeric())
        .any(is_digest)
    {
        return "DIGEST".to_owned();
    }
    let longest = word
        .split(|c: char| !c.is_ascii_digit())
        .map(str::len)
        .max()
        .unwrap_or(0);
    let is_time = word.matches(':').count() == 2 && word.starts_with(|c: char| c.is_ascii_digit());
    if longest < LONG && !is_time {
        return word.to_owned();
    }
    let mut alike = String::new();
    for c in word.chars() {
        match c {
            '0'..='9' if alike.ends_with('N') => {}
            '0'..='9' => alike.push('N'),
            '.' if alike.ends_with('N') => {}
            c => alike.push(c),
        }
    }
    alike
}
