//! Statements on the command line: `backup shop INTO /backups/shop`, `restore FROM /backups/shop TO
//! postgres://…`.
//!
//! Keywords are optional where a word is unambiguous: an address is a server, and a path or a URI
//! is a collection.

use holdfast_collection::is_full_subdir;
use holdfast_postgres_local::server_address::is_server_address;
use holdfast_types::Fault;

use super::collection::{CollectionArg, is_collection};

/// The source of a backup, and its collection.
pub(crate) type BackupOperands = (Option<String>, Option<String>);

/// The URI of a collection's default store, and the URIs of its other stores.
pub type StoreUris = (String, Vec<String>);

/// The keyword before an operand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OperandKeyword {
    From,
    /// Also `TO`.
    Into,
}

impl OperandKeyword {
    fn read(word: &str) -> Option<Self> {
        match word.to_ascii_uppercase().as_str() {
            "FROM" => Some(Self::From),
            "INTO" | "TO" => Some(Self::Into),
            _ => None,
        }
    }
}

/// Pairs each operand with the keyword before it. A word that is spelt like a keyword counts as a
/// name if another keyword follows it.
fn clauses(words: &[String]) -> Result<Vec<(Option<OperandKeyword>, &str)>, Fault> {
    let mut clauses = Vec::new();
    let mut rest = words;
    while let [word, after @ ..] = rest {
        rest = after;
        let is_name = matches!(after, [next, _, ..] if OperandKeyword::read(next).is_some());
        let keyword = if is_name {
            None
        } else {
            OperandKeyword::read(word)
        };
        match (keyword, after) {
            (None, _) => clauses.push((None, word.as_str())),
            (Some(_), [value, after @ ..]) => {
                clauses.push((keyword, value.as_str()));
                rest = after;
            }
            (Some(_), []) => return Err(malformed(&format!("nothing follows {word}"))),
        }
    }
    Ok(clauses)
}

fn malformed(what: &str) -> Fault {
    Fault::invalid(what)
}

/// Stores `word` in `part`. Fails if `part` is already set.
fn put(part: &mut Option<String>, word: &str, what: &str) -> Result<(), Fault> {
    match part.replace(word.to_owned()) {
        None => Ok(()),
        Some(_) => Err(malformed(&format!("{what} is given twice"))),
    }
}

/// Parses `[SOURCE] [INTO COLLECTION]`.
pub(crate) fn read_backup(words: &[String]) -> Result<BackupOperands, Fault> {
    const FORM: &str =
        "write SOURCE INTO COLLECTION: postgres://postgres@localhost/shop INTO /backups/shop";
    let (mut source, mut collection): BackupOperands = (None, None);
    for (keyword, word) in clauses(words).map_err(|fault| fault.hint(FORM))? {
        let is_into = match keyword {
            Some(keyword) => keyword == OperandKeyword::Into,
            // Only a directory can follow a server address.
            None => is_collection(word) || source.as_deref().is_some_and(is_server_address),
        };
        if is_into {
            put(&mut collection, word, "the collection")
        } else {
            put(&mut source, word, "the source")
        }
        .map_err(|fault| fault.hint(FORM))?;
    }
    Ok((source, collection))
}

/// The positional arguments of a restore.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RestoreOperands {
    /// The database to restore, or a table qualified by its database.
    pub what: Option<String>,
    /// The chain.
    pub subdir: Option<String>,
    /// The collection.
    pub from: Option<String>,
    /// Whether `FROM` precedes the collection. If so, everything in it is restored unless an object
    /// is named.
    pub says_from: bool,
    /// The target of the restore.
    pub to: Option<String>,
}

impl RestoreOperands {
    /// Parses `[DATABASE] [FROM] COLLECTION [SUBDIR] [TO SERVER]`.
    pub fn read(words: &[String]) -> Result<Self, Fault> {
        const FORM: &str = "write FROM COLLECTION TO SERVER: FROM /backups/shop TO postgres://postgres@localhost/shop";
        let mut read = Self::default();
        for (keyword, word) in clauses(words).map_err(|fault| fault.hint(FORM))? {
            match keyword {
                Some(OperandKeyword::From) => {
                    read.says_from = true;
                    put(&mut read.from, word, "the collection")
                }
                Some(OperandKeyword::Into) => put(&mut read.to, word, "the server"),
                None if is_server_address(word) => put(&mut read.to, word, "the server"),
                None if is_subdir(word) => put(&mut read.subdir, word, "the chain"),
                None if is_collection(word) => put(&mut read.from, word, "the collection"),
                None => put(&mut read.what, word, "the name to restore"),
            }
            .map_err(|fault| fault.hint(FORM))?;
        }
        Ok(read)
    }
}

fn is_subdir(word: &str) -> bool {
    is_full_subdir(word) || word.eq_ignore_ascii_case("latest")
}

/// Parses `[FROM] COLLECTION`.
pub fn read_collection(words: &[String]) -> Result<Option<String>, Fault> {
    let mut collection = None;
    for (_, word) in clauses(words)? {
        put(&mut collection, word, "the collection")?;
    }
    Ok(collection)
}

/// Returns all stores of a collection: the positional one, then those from options. Fails if there
/// is none.
pub fn stores(
    options: Vec<CollectionArg>,
    word: Option<String>,
    hint: &str,
) -> Result<Vec<CollectionArg>, Fault> {
    let all: Vec<CollectionArg> = word
        .map(CollectionArg::from)
        .into_iter()
        .chain(options)
        .collect();
    if all.is_empty() {
        Err(malformed("the collection is missing").hint(hint))
    } else {
        Ok(all)
    }
}

/// Splits the URIs into the default store, which comes first, and the others.
pub fn first_and_others(uris: Vec<String>) -> StoreUris {
    let mut uris = uris.into_iter();
    (uris.next().unwrap_or_default(), uris.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn backups_are_read() {
        let read = |line: &str| read_backup(&words(line));
        let some = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        for (line, source, collection) in [
            ("", "", ""),
            ("bank", "bank", ""),
            ("INTO u", "", "u"),
            ("bank into u", "bank", "u"),
            ("bank to u", "bank", "u"),
            ("from bank to u", "bank", "u"),
            ("bank /backups/bank", "bank", "/backups/bank"),
            ("file:///b", "", "file:///b"),
            ("./b bank", "bank", "./b"),
            ("postgres://h/shop shops", "postgres://h/shop", "shops"),
            ("postgres://h/shop INTO to", "postgres://h/shop", "to"),
            ("dbname=shop INTO ./b", "dbname=shop", "./b"),
            // Keywords are valid source names.
            ("to INTO u", "to", "u"),
            ("from INTO u", "from", "u"),
            ("into INTO u", "into", "u"),
        ] {
            assert_eq!(read(line), Ok((some(source), some(collection))), "{line}");
        }
        for wrong in [
            "INTO",
            "bank INTO",
            "bank u",
            "bank at u",
            "a INTO b INTO c",
        ] {
            let fault = read(wrong).expect_err(wrong);
            assert!(fault.hint.is_some(), "{wrong}");
        }
    }

    #[test]
    fn restores_are_read() {
        let read = |line: &str| RestoreOperands::read(&words(line)).expect(line);
        let some = |text: &str| Some(text.to_owned());
        let server = "postgres://h/shop";
        let bare = RestoreOperands {
            from: some("/b"),
            to: some(server),
            ..RestoreOperands::default()
        };
        assert_eq!(read(&format!("/b {server}")), bare);
        assert_eq!(read(&format!("/b TO {server}")), bare);
        assert_eq!(read(&format!("{server} /b")), bare);
        let statement = RestoreOperands {
            says_from: true,
            ..bare
        };
        assert_eq!(read(&format!("from /b to {server}")), statement);
        let named = RestoreOperands {
            what: some("shop"),
            subdir: some("2026/11/23-190800.00"),
            to: None,
            ..statement
        };
        assert_eq!(read("shop FROM /b 2026/11/23-190800.00"), named);
        assert_eq!(read("FROM file:///b").from, some("file:///b"));
        for wrong in ["FROM", "FROM /a FROM /b", "a b", "/a /b"] {
            assert!(RestoreOperands::read(&words(wrong)).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_collection_is_any_word() {
        for line in ["FROM b", "b", "from b"] {
            assert_eq!(read_collection(&words(line)), Ok(Some("b".to_owned())));
        }
        assert_eq!(read_collection(&[]), Ok(None));
        assert!(read_collection(&words("a b")).is_err());
        assert!(stores(Vec::new(), None, "x").is_err());
        let uris = ["a", "b"].map(str::to_owned).to_vec();
        assert_eq!(
            first_and_others(uris),
            ("a".to_owned(), vec!["b".to_owned()])
        );
    }
}
