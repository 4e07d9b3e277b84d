//! Collections on the command line: the URI of a store, or the path of a directory.

use holdfast_collection::CollectionUri;
use holdfast_postgres_local::server_address::is_server_address;
use holdfast_types::Fault;
use std::env;
use std::fmt;
use std::path::{Path, PathBuf};

/// The hint that lists the accepted forms of a collection.
const FORMS: &str = "write a directory, /backups/shop or ./shop, or a URI, file:///backups/shop or s3://BUCKET/PATH";

/// Words without a slash that can only be paths.
const DIRECTORIES: [&str; 3] = [".", "..", "~"];

/// A collection as the user typed it: a URI or a directory path. It may contain credentials, so it
/// is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct CollectionArg(String);

impl From<String> for CollectionArg {
    fn from(text: String) -> Self {
        Self(text)
    }
}

impl fmt::Debug for CollectionArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CollectionArg(…)")
    }
}

impl CollectionArg {
    /// Returns whether this is a path rather than a URI.
    pub fn is_path(&self) -> bool {
        !is_uri(&self.0)
    }

    /// Returns the text if it is a single word, which may be a name.
    pub(crate) fn as_name(&self) -> Option<&str> {
        let is_name =
            !self.0.is_empty() && !self.0.contains(['/', ':']) && !self.0.starts_with(['.', '~']);
        is_name.then_some(self.0.as_str())
    }

    /// Returns whether this refers to an external connection, which only a cluster can resolve.
    pub(crate) fn is_external(&self) -> bool {
        self.0.trim_start().starts_with("external:")
    }

    /// Returns the URI. A path is resolved on this machine.
    pub fn uri(&self) -> Result<String, Fault> {
        if is_server_address(&self.0) {
            return Err(invalid(
                "expected a collection, but found the address of a server",
            ));
        }
        if !self.is_path() {
            return Ok(self.0.clone());
        }
        if self.0.is_empty() {
            return Err(invalid("the collection has no name"));
        }
        let uri = CollectionUri::file(&absolute(&self.0)?);
        uri.map(|uri| uri.to_string())
            .map_err(|fault| fault.hint(FORMS))
    }

    /// Returns the URI to send to a cluster. A single word might be meant as a connection name, so
    /// it is accepted only if such a directory exists here.
    pub(crate) fn uri_for_cluster(&self) -> Result<String, Fault> {
        let word = self.0.as_str();
        let is_word = self.is_path() && !word.contains('/') && !DIRECTORIES.contains(&word);
        if is_word && !word.is_empty() && !Path::new(word).is_dir() {
            let name = word.escape_debug();
            return Err(invalid(&format!("there is no directory \"{name}\" here, and no source of that name")).hint(format!(
                "write ./{name} for a new directory, external://{name} for an external connection, or the URI of a store; `holdfast source list` shows the sources"
            )));
        }
        self.uri()
    }
}

/// Returns whether a word names a directory with backups. Only such a directory comes before a
/// source or a database of the same name.
pub(crate) fn is_directory_of_backups(word: &str) -> bool {
    let root = Path::new(word);
    let is_year = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.len() == 4 && name.parse::<u16>().is_ok())
    };
    // A chain may have been copied without the collection's index.
    let mut fulls = list_directory(root.to_owned())
        .filter(is_year)
        .flat_map(list_directory)
        .flat_map(list_directory);
    root.join("metadata/latest").is_dir() || fulls.any(|full| full.join("MANIFEST").is_file())
}

fn list_directory(path: PathBuf) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| entry.path())
}

fn invalid(message: &str) -> Fault {
    Fault::invalid(message).hint(FORMS)
}

/// Returns whether a word can only be a collection: a URI, or a path with a slash.
pub(super) fn is_collection(word: &str) -> bool {
    let is_path = || word.contains('/') || DIRECTORIES.contains(&word);
    !is_server_address(word) && (is_uri(word) || is_path())
}

/// Returns whether `text` begins with a URI scheme.
fn is_uri(text: &str) -> bool {
    let scheme = text.trim_start().split_once(':');
    let scheme = scheme.map_or("", |(scheme, _)| scheme);
    // A single letter is a drive letter.
    scheme.len() > 1
        && scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}

/// Converts a typed path to an absolute path.
fn absolute(typed: &str) -> Result<String, Fault> {
    if typed.starts_with('/') {
        return Ok(joined("", typed));
    }
    // Shells do not expand ~ in quotes or in --into=~/x.
    if let Some(rest) = typed.strip_prefix('~')
        && (rest.is_empty() || rest.starts_with('/'))
    {
        let home = env::var("HOME").ok().filter(|home| home.starts_with('/'));
        let home =
            home.ok_or_else(|| invalid("there is no home directory for the ~ in the path"))?;
        return Ok(joined(&home, rest));
    }
    let directory = env::current_dir().ok();
    let directory = directory.as_deref().and_then(Path::to_str);
    let directory = directory.ok_or_else(|| {
        invalid("the path is relative, and the name of the working directory cannot be read")
    })?;
    Ok(joined(directory, typed))
}

/// Joins `path` to `directory`, and resolves `.` and `..`.
fn joined(directory: &str, path: &str) -> String {
    let mut parts = Vec::new();
    for part in directory.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    fn uri(text: &str) -> Result<String, Fault> {
        CollectionArg::from(text.to_owned()).uri()
    }

    #[test]
    fn paths_become_absolute_uris() {
        for (directory, path, expected) in [
            ("", "/backups//shop/", "/backups/shop"),
            ("/srv/a", "./shop", "/srv/a/shop"),
            ("/srv/a", "../shop", "/srv/shop"),
            ("/srv/a", "../../../shop", "/shop"),
            ("/srv/a", "shop", "/srv/a/shop"),
            ("/srv/a", ".", "/srv/a"),
        ] {
            assert_eq!(joined(directory, path), expected, "{directory} {path}");
        }
        for (path, expected) in [
            ("/backups/my shop", "file:///backups/my%20shop"),
            ("/backups/100%?#", "file:///backups/100%25%3F%23"),
            ("/backups/été", "file:///backups/%C3%A9t%C3%A9"),
        ] {
            let read = uri(path).expect(path);
            assert_eq!(read, expected);
            let read: CollectionUri = read.parse().expect("a URI");
            assert_eq!(read.place(), path);
        }
        let here = env::current_dir().expect("a directory");
        let here = CollectionUri::file(here.to_str().expect("UTF-8")).expect("a path");
        assert_eq!(uri("."), Ok(here.to_string()));
        assert_eq!(uri("shop"), Ok(format!("{here}/shop")));
    }

    #[test]
    fn uris_stay_as_they_are() {
        for text in [
            "file:///b",
            "file:/b",
            "s3://bucket/b?AWS_SECRET_ACCESS_KEY=a%2Bb",
            "external://vault/b",
            "memory://m",
            " file:///b",
        ] {
            assert_eq!(uri(text).as_deref(), Ok(text));
            assert!(is_collection(text) && !CollectionArg::from(text.to_owned()).is_path());
        }
        for path in ["./a:b", "/a:b", "12:30"] {
            assert!(CollectionArg::from(path.to_owned()).is_path(), "{path}");
        }
    }

    #[test]
    fn what_is_no_collection_is_refused_with_both_forms() {
        for text in ["", "/", "postgres://u:s3cret@h/d", "host=h password=s3cret"] {
            let fault = uri(text).expect_err(text);
            assert_eq!(fault.code, ErrorCode::InvalidArgument);
            assert_eq!(fault.hint.as_deref(), Some(FORMS), "{text}");
            assert!(!fault.message.contains("s3cret"), "{fault}");
        }
        let word = CollectionArg::from("no-such-directory".to_owned());
        let fault = word
            .uri_for_cluster()
            .expect_err("a connection may be meant");
        let hint = fault.hint.expect("a hint");
        assert!(
            hint.contains("./no-such-directory") && hint.contains("external://no-such-directory"),
            "{hint}"
        );
        assert!(!format!("{word:?}").contains("no-such"));
    }
}
