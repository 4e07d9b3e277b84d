//! `cargo xtask site` lets mdBook build the manual. The pages keep their paths, so their links work both in a checkout
//! and on the site.

use std::fs;
use std::process::Command;

use crate::Result;
use crate::package::{copy, copy_all, run_command};
use crate::step::succeeds;
use crate::tree;

/// The files outside `docs/` that the manual links to.
const LINKED_FILES: [&str; 6] = [
    "README.md",
    "CHANGELOG.md",
    "CONTRIBUTING.md",
    "SECURITY.md",
    "tests/support/postgres/providers/README.md",
    "tests/upstream/standby_snapshot.sql",
];

pub(crate) fn run() -> Result<()> {
    let root = tree::root();
    if !succeeds(&root, "mdbook --version") {
        return Err("mdBook is missing: install it with `cargo install --locked mdbook`".into());
    }
    let book = tree::target_directory().join("site-source");
    if book.exists() {
        fs::remove_dir_all(&book)?;
    }
    let pages = book.join("src");
    copy(&root.join("tools/xtask/book.toml"), &book.join("book.toml"))?;
    copy_all(&root.join("docs"), &pages.join("docs"))?;
    for file in LINKED_FILES {
        copy(&root.join(file), &pages.join(file))?;
    }
    let index = fs::read_to_string(root.join("docs/README.md"))?;
    fs::write(pages.join("SUMMARY.md"), make_summary(&index))?;
    run_command(Command::new("mdbook").arg("build").arg(&book))
}

/// Makes mdBook's table of contents from the manual's index. A heading of the index starts a part, and a row of a table
/// that begins with a link is a chapter.
fn make_summary(index: &str) -> String {
    let mut summary = "[Holdfast](README.md)\n[The manual](docs/README.md)\n".to_owned();
    for line in index.lines() {
        if let Some(part) = line.strip_prefix("## ") {
            summary += &format!("\n# {part}\n\n");
        } else if let Some(row) = line.strip_prefix("| [")
            && let Some((title, rest)) = row.split_once("](")
            && let Some((path, _)) = rest.split_once(')')
        {
            summary += &match path.strip_prefix("../") {
                Some(from_root) => format!("- [{title}]({from_root})\n"),
                None => format!("- [{title}](docs/{path})\n"),
            };
        }
    }
    summary
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_site_has_every_page_of_the_manual() {
        let docs = tree::root().join("docs");
        let summary = make_summary(&fs::read_to_string(docs.join("README.md")).expect("the index"));
        for folder in ["guides", "providers", "reference", "internals"] {
            for page in fs::read_dir(docs.join(folder)).expect("a folder").flatten() {
                let link = format!("(docs/{folder}/{})", page.file_name().display());
                assert_eq!(
                    summary.matches(&link).count(),
                    1,
                    "rows of docs/README.md for {link}"
                );
            }
        }
        for page in LINKED_FILES.iter().filter(|file| file.ends_with(".md")) {
            assert!(
                summary.contains(&format!("({page})")),
                "docs/README.md lacks {page}"
            );
        }
    }
}
