//! Points an entry in PgBouncer's configuration at another server. Its admin console has no command for that.

use holdfast_types::Fault;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

/// How deeply PgBouncer itself follows `%include`.
const MAX_INCLUDE_DEPTH: usize = 10;

/// The name of the entry that serves all other databases.
const WILDCARD: &str = "*";

/// Where an entry is to lead.
#[derive(Debug, Clone, Copy)]
pub(super) struct Destination<'a> {
    pub(super) host: &'a str,
    pub(super) port: u16,
    pub(super) database: &'a str,
}

/// A line of the section `[databases]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EntryLine {
    pub(super) path: PathBuf,
    number: usize,
    name: String,
    /// Each keyword with its value, which keeps its quotes.
    settings: Vec<(String, String)>,
}

impl EntryLine {
    pub(super) fn find_value(&self, keyword: &str) -> Option<&str> {
        let (_, value) = self.settings.iter().rfind(|(own, _)| own == keyword)?;
        Some(value.trim_matches('\''))
    }
}

/// Splits text after a word that is quoted with `quote`, or that ends before one of `ends`.
fn split_word(text: &str, quote: char, ends: fn(char) -> bool) -> (&str, &str) {
    if !text.starts_with(quote) {
        return text.split_at(text.find(ends).unwrap_or(text.len()));
    }
    // A doubled quote closes the word and opens it again.
    let mut is_inside = false;
    for (index, letter) in text.char_indices() {
        if letter == quote {
            is_inside = !is_inside;
        } else if !is_inside {
            return text.split_at(index);
        }
    }
    (text, "")
}

fn parse_entry(line: &str) -> Option<(String, Vec<(String, String)>)> {
    let ends_key = |letter: char| letter == '=' || letter.is_whitespace();
    let (name, rest) = split_word(line, '"', ends_key);
    let unquoted = name
        .strip_prefix('"')
        .and_then(|name| name.strip_suffix('"'));
    let name = unquoted.map_or(name.to_owned(), |name| name.replace("\"\"", "\""));
    let mut rest = rest.trim_start().strip_prefix('=')?.trim_start();
    let mut settings = Vec::new();
    while !rest.is_empty() {
        let (keyword, after) = split_word(rest, '\'', ends_key);
        let after = after.trim_start().strip_prefix('=')?.trim_start();
        let (value, after) = split_word(after, '\'', char::is_whitespace);
        settings.push((keyword.to_owned(), value.to_owned()));
        rest = after.trim_start();
    }
    Some((name, settings))
}

fn read_text(path: &Path) -> Result<String, Fault> {
    fs::read_to_string(path)
        .map_err(|error| Fault::precondition(format!("cannot read {}: {error}", path.display())))
}

/// An included file is read in the place of its line, so it may continue or change the section.
fn collect_entries(
    path: &Path,
    depth: usize,
    section: &mut String,
    entries: &mut Vec<EntryLine>,
) -> Result<(), Fault> {
    for (number, line) in read_text(path)?.lines().enumerate() {
        let line = line.trim();
        if let Some(included) = line.strip_prefix("%include") {
            if depth < MAX_INCLUDE_DEPTH {
                let included = path.with_file_name(included.trim());
                collect_entries(&included, depth + 1, section, entries)?;
            }
        } else if let Some(name) = line.strip_prefix('[') {
            name.split(']')
                .next()
                .unwrap_or_default()
                .clone_into(section);
        } else if section == "databases"
            && !line.starts_with([';', '#'])
            && let Some((name, settings)) = parse_entry(line)
        {
            entries.push(EntryLine {
                path: path.to_owned(),
                number,
                name,
                settings,
            });
        }
    }
    Ok(())
}

/// Finds the line that serves a name: the last of its own, or else the wildcard's.
pub(super) fn find_entry(path: &Path, name: &str) -> Result<Option<EntryLine>, Fault> {
    let mut entries = Vec::new();
    collect_entries(path, 0, &mut String::new(), &mut entries)?;
    let find = |name: &str| entries.iter().rfind(|entry| entry.name == name).cloned();
    Ok(find(name).or_else(|| find(WILDCARD)))
}

/// Quotes a name for the file or for the admin console, unless it is plain.
pub(super) fn quote_name(name: &str) -> String {
    let is_plain =
        |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_';
    if name.chars().all(is_plain) {
        return name.to_owned();
    }
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn quote_value(value: &str) -> String {
    if value.contains(|letter: char| letter.is_whitespace() || letter == '\'') {
        return format!("'{}'", value.replace('\'', "''"));
    }
    value.to_owned()
}

/// Writes a line that has the settings of `entry`, but another name and destination.
fn write_line(entry: &EntryLine, name: &str, destination: Destination<'_>) -> String {
    let mut line = format!(
        "{} = host={} port={} dbname={}",
        quote_name(name),
        quote_value(destination.host),
        destination.port,
        quote_value(destination.database)
    );
    for (keyword, value) in &entry.settings {
        if !["host", "port", "dbname"].contains(&keyword.as_str()) {
            line += &format!(" {keyword}={value}");
        }
    }
    line
}

fn explain_unwritable(path: &Path, error: &std::io::Error) -> Fault {
    Fault::precondition(format!("cannot write {}: {error}", path.display()))
}

pub(super) fn check_writable(path: &Path) -> Result<(), Fault> {
    let opened = OpenOptions::new().write(true).open(path);
    opened
        .map(drop)
        .map_err(|error| explain_unwritable(path, &error))
}

/// Replaces the line of `entry`. `edit` gets that line with its ending, and the file's kind of line ending.
///
/// The file changes in place and with one write, which keeps its owner, its mode and a container's mount of it.
fn replace_line(entry: &EntryLine, edit: impl Fn(&str, &str) -> String) -> Result<(), Fault> {
    let old = read_text(&entry.path)?;
    let ending = if old.contains("\r\n") { "\r\n" } else { "\n" };
    let mut new = String::new();
    for (number, line) in old.split_inclusive('\n').enumerate() {
        if number == entry.number {
            new += &edit(line, ending);
        } else {
            new += line;
        }
    }
    // Empty lines cover the end of the old text, until the file is cut.
    let padded = new.clone() + &"\n".repeat(old.len().saturating_sub(new.len()));
    let writing = || {
        let mut file = OpenOptions::new().write(true).open(&entry.path)?;
        file.write_all(padded.as_bytes())?;
        file.set_len(new.len() as u64)?;
        file.sync_all()
    };
    writing().map_err(|error| explain_unwritable(&entry.path, &error))
}

/// Lets a name lead to another server. The old line becomes a comment, unless it is the wildcard entry.
pub(super) fn redirect(
    entry: &EntryLine,
    name: &str,
    destination: Destination<'_>,
) -> Result<(), Fault> {
    let line = write_line(entry, name, destination);
    let comment = if entry.name == WILDCARD {
        ""
    } else {
        "; before the cutover: "
    };
    replace_line(entry, |old, ending| {
        let old = old.trim_end_matches(['\r', '\n']);
        format!("{comment}{old}{ending}{line}{ending}")
    })
}

/// Adds a copy of an entry that has another name, and leads to another server.
pub(super) fn add_copy(
    entry: &EntryLine,
    name: &str,
    destination: Destination<'_>,
) -> Result<(), Fault> {
    let line = write_line(entry, name, destination);
    replace_line(entry, |old, ending| format!("{line}{ending}{old}"))
}

/// Removes the line of a name, if the name has its own.
pub(super) fn remove_entry(path: &Path, name: &str) -> Result<(), Fault> {
    match find_entry(path, name)? {
        Some(entry) if entry.name == name => replace_line(&entry, |_, _| String::new()),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEW: Destination<'_> = Destination {
        host: "db2",
        port: 5433,
        database: "new shop",
    };

    fn edit(text: &str, name: &str) -> Option<String> {
        let directory = tempfile::tempdir().expect("a directory");
        let main = directory.path().join("pgbouncer.ini");
        let included = directory.path().join("databases.ini");
        fs::write(
            &main,
            "[users]\nshop = pool_mode=session\n[databases]\n%include databases.ini\n",
        )
        .expect("a file");
        fs::write(&included, text).expect("a file");
        let entry = find_entry(&main, name).expect("readable")?;
        redirect(&entry, name, NEW).expect("writable");
        let moved = find_entry(&main, name).expect("readable")?;
        assert_eq!(
            (moved.find_value("host"), moved.find_value("dbname")),
            (Some("db2"), Some("new shop"))
        );
        fs::read_to_string(&included).ok()
    }

    #[test]
    fn an_entry_keeps_its_other_settings_and_its_neighbours() {
        let to_new = "host=db2 port=5433 dbname='new shop'";
        for (text, name, expected) in [
            (
                "; shop = host=x\r\n  shop=host = db1 password='it''s a=b'  pool_size=9\r\nshop_ro = host=db1\r\n",
                "shop",
                format!(
                    "; shop = host=x\r\n; before the cutover:   shop=host = db1 password='it''s a=b'  pool_size=9\r\n\
                     shop = {to_new} password='it''s a=b' pool_size=9\r\nshop_ro = host=db1\r\n"
                ),
            ),
            (
                "* = host=db1 auth_user=a",
                "Shop",
                format!("* = host=db1 auth_user=a\n\"Shop\" = {to_new} auth_user=a\n"),
            ),
            (
                "\"a-b\" =\n",
                "a-b",
                format!("; before the cutover: \"a-b\" =\n\"a-b\" = {to_new}\n"),
            ),
        ] {
            assert_eq!(edit(text, name), Some(expected));
        }
        assert_eq!(edit("other = host=db1\n", "shop"), None);
    }

    #[test]
    fn a_copy_of_an_entry_leaves_no_trace() {
        for text in [
            "[databases]\r\nshop = host=db1 user=app\r\n[pgbouncer]\r\n",
            "[databases]\n* = host=db1 user=app",
        ] {
            let file = tempfile::NamedTempFile::new().expect("a file");
            let path = file.path();
            fs::write(path, text).expect("a file");
            let find = |name| find_entry(path, name).expect("readable").expect("a line");
            add_copy(&find("shop"), "copy", NEW).expect("writable");
            let copy = find("copy");
            assert_eq!(copy.find_value("host"), Some("db2"));
            assert_eq!(copy.find_value("user"), Some("app"));
            assert_eq!(find("shop").find_value("host"), Some("db1"));
            for _ in 0..2 {
                remove_entry(path, "copy").expect("writable");
                assert_eq!(fs::read_to_string(path).expect("readable"), text);
            }
        }
    }
}
