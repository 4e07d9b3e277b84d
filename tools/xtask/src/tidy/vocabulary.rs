//! Keeps retired type names and phrases out of the code. docs/reference/GLOSSARY.md lists the words
//! to use.

use super::Finding;
use crate::Result;
use crate::tree::{TextFile, Tree};

/// This file is exempt, because it must spell out the forbidden words.
const OWN_PATH: &str = "tools/xtask/src/tidy/vocabulary.rs";

/// Metaphors, which are forbidden as any word of a type's name, in the singular or with an `s`.
const RETIRED_WORDS: &str = "Agenda Atlas Barred Desk Doom Doomed Inlet Lane Office Outlet \
    Setback Staff Surroundings Tap Ticket Told Trouble Verdict Wish Wishes Workshop";

/// Words that do not describe a type's contents, which are forbidden as a whole name.
const RETIRED_NAMES: &str = "Answer Answers Asked Beside Cached Chosen Found Gathered Hands Held \
    Home Kept Known Listed Loaded Look Looked Looks Made Opened Owed Place Refusal Rest Rests Room \
    Rooms Running Said Seen Sent Shared Shop Site Standing Standings Started Stretch Wanted Watched";

/// The forbidden phrases in lower case, each with what to do instead.
const RETIRED_PHRASES: [(&str, &str); 4] = [
    ("/// which.", "name the item"),
    ("model system", "say CockroachDB"),
    ("cockroachdb-backup.md", "give the fact in place"),
    ("/// see the module.", "say what the item is"),
];

pub(super) fn check(tree: &Tree) -> Result<Vec<Finding>> {
    Ok(tree.files.iter().flat_map(check_file).collect())
}

fn check_file(file: &TextFile) -> Vec<Finding> {
    let is_code = file.is_rust() || file.path.ends_with(".proto");
    if !is_code || file.path == OWN_PATH {
        return Vec::new();
    }
    let lines = file.text.lines().zip(1..);
    lines
        .filter_map(|(line, number)| Some(Finding::line(&file.path, number, check_line(line)?)))
        .collect()
}

fn check_line(line: &str) -> Option<String> {
    if let Some(name) = defined_type(line).filter(|name| is_retired(name)) {
        return Some(format!(
            "`{name}` is retired: name the type for what it holds (see docs/reference/GLOSSARY.md)"
        ));
    }
    let line = line.to_lowercase();
    if cites_trap(&line) {
        return Some("cites a trap by its number: give the fact in place".to_owned());
    }
    RETIRED_PHRASES
        .iter()
        .find(|(phrase, _)| line.contains(phrase))
        .map(|(phrase, advice)| format!("\"{phrase}\" is retired: {advice}"))
}

/// Returns the name of the type or trait that a line defines.
fn defined_type(line: &str) -> Option<&str> {
    let is_visibility = |word: &&str| word.starts_with("pub") || word.ends_with(')');
    let mut words = line.split_whitespace().skip_while(is_visibility);
    if !matches!(words.next()?, "struct" | "enum" | "trait" | "type") {
        return None;
    }
    words.next()?.split(|c: char| !c.is_alphanumeric()).next()
}

fn is_retired(name: &str) -> bool {
    let has_word = |word: &str| {
        name.split(word).skip(1).any(|after| {
            let after = after.strip_prefix('s').unwrap_or(after);
            !after.starts_with(char::is_lowercase)
        })
    };
    RETIRED_NAMES.split(' ').any(|retired| retired == name)
        || RETIRED_WORDS.split(' ').any(has_word)
}

fn cites_trap(line: &str) -> bool {
    let words = line.split([' ', '(']);
    words.clone().zip(words.skip(1)).any(|(word, next)| {
        matches!(word, "trap" | "traps") && next.starts_with(|c: char| c.is_ascii_digit())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_names_and_phrases_are_found() {
        for line in [
            "struct Office {",
            "pub(crate) struct InOffice;",
            "pub(in crate::restore) struct IndexLanes {",
            "pub trait Inlet: Send {",
            "    enum Found {",
            "type Answer<T> = Result<T, Status>;",
            "/// The model system's spelling.",
            "//! See `cockroachdb-backup.md`.",
            "/// See the module.",
            "/// Traps 4 and 23: unlogged tables.",
            "// It waits (trap 11).",
        ] {
            assert!(check_line(line).is_some(), "{line}");
        }
    }

    #[test]
    fn plain_names_and_prose_pass() {
        for line in [
            "struct LeaderTerm {",
            "struct Placement {",
            "struct TapeDrive;",
            "struct CachedSpec;",
            "    Found(u32),",
            "// The type Office is gone.",
            "// Bootstrap 3 nodes.",
        ] {
            assert_eq!(check_line(line), None, "{line}");
        }
    }

    #[test]
    fn only_code_is_checked() {
        let lines = |path: &str| -> Vec<usize> {
            let file = TextFile {
                path: path.to_owned(),
                text: "\n// As in the model system.\n".to_owned(),
            };
            check_file(&file)
                .iter()
                .filter_map(|found| found.line)
                .collect()
        };
        assert_eq!(lines("a.rs"), [2]);
        assert_eq!(lines("a.proto"), [2]);
        assert!(lines("docs/reference/GLOSSARY.md").is_empty() && lines(OWN_PATH).is_empty());
    }
}
