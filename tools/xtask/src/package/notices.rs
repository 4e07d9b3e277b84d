//! The licences and notices of the crates that the program links, which their terms make us ship.

use super::output;
use crate::{Result, tree};
use cargo_metadata::{MetadataCommand, Package};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The name of the file in every package.
pub(super) const FILE: &str = "THIRD-PARTY-NOTICES";

/// How the names of such files begin.
const NAMES: [&str; 6] = [
    "LICENSE",
    "LICENCE",
    "NOTICE",
    "COPYING",
    "COPYRIGHT",
    "UNLICENSE",
];
/// How deep they are looked for. Some crates contain a C library with its own licence.
const DEPTH: u32 = 2;

/// Lists the crates with their licences, and then each distinct text with the crates that have it.
pub(super) fn collect() -> Result<String> {
    let (mut list, mut texts) = (String::new(), BTreeMap::<String, BTreeSet<String>>::new());
    for package in linked_crates()? {
        let name = format!("{} {}", package.name, package.version);
        let licence = package.license.as_deref().unwrap_or_default();
        writeln!(list, "{name}: {licence}")?;
        let directory = package.manifest_path.with_file_name("");
        for text in read_texts(directory.as_std_path(), DEPTH)? {
            texts.entry(text).or_default().insert(name.clone());
        }
    }
    let mut notices = format!("The program contains these Rust crates:\n\n{list}");
    for (text, names) in texts {
        let names: Vec<String> = names.into_iter().collect();
        let names = names.join(", ");
        write!(notices, "\n{}\n{names}\n\n{text}\n", "=".repeat(80))?;
    }
    Ok(notices)
}

fn linked_crates() -> Result<Vec<Package>> {
    let listed = output(
        Command::new(env!("CARGO"))
            .args(["tree", "--locked", "--package", "holdfast-cli"])
            .args(["--edges", "normal,no-proc-macro", "--prefix", "none"])
            .current_dir(tree::root()),
    )?;
    let linked: BTreeSet<&str> = listed
        .lines()
        .map(|line| line.trim_end_matches(" (*)"))
        .collect();
    let mut metadata = MetadataCommand::new();
    let mut packages = metadata.current_dir(tree::root()).exec()?.packages;
    packages.retain(|package| {
        linked.contains(format!("{} v{}", package.name, package.version).as_str())
    });
    Ok(packages)
}

fn read_texts(directory: &Path, depth: u32) -> Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            if depth > 1 {
                texts.extend(read_texts(&entry.path(), depth - 1)?);
            }
        } else if NAMES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".RS") {
            let text = String::from_utf8_lossy(&fs::read(entry.path())?).into_owned();
            texts.push(text.trim().to_owned());
        }
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    #[test]
    fn linked_crates_and_their_c_libraries_are_credited() {
        let notices = super::collect().expect("the notices");
        for credit in ["\ntokio 1.", "Tokio Contributors", "For Zstandard software"] {
            assert!(notices.contains(credit), "{credit}");
        }
        assert!(!notices.contains("\nproptest "), "it only tests");
    }
}
