//! The tree of source files, read once.

use crate::Result;
use cargo_metadata::{Metadata, MetadataCommand};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// A text file of the tree.
#[derive(Debug, Clone)]
pub(crate) struct TextFile {
    /// The path relative to the root, with `/` as the separator.
    pub(crate) path: String,
    /// The file's contents.
    pub(crate) text: String,
}

impl TextFile {
    /// Returns whether this is Rust source.
    pub(crate) fn is_rust(&self) -> bool {
        self.path.ends_with(".rs")
    }

    /// Returns the non-test lines of a Rust file: those before the first `#[cfg(test)]` that is
    /// followed by a module.
    pub(crate) fn product_lines(&self) -> impl Iterator<Item = (usize, &str)> {
        let lines: Vec<&str> = self.text.lines().collect();
        let end = lines
            .iter()
            .enumerate()
            .find(|(index, line)| {
                line.trim() == "#[cfg(test)]"
                    && lines[index + 1..]
                        .iter()
                        .find(|line| !line.trim_start().starts_with("#["))
                        .is_some_and(|line| line.trim_start().starts_with("mod "))
            })
            .map_or(lines.len(), |(index, _)| index);
        lines
            .into_iter()
            .take(end)
            .enumerate()
            .map(|(index, line)| (index + 1, line))
    }
}

/// The input of all rules.
#[derive(Debug)]
pub(crate) struct Tree {
    /// The workspace's directory.
    pub(crate) root: PathBuf,
    /// Every text file, sorted by path.
    pub(crate) files: Vec<TextFile>,
    /// Cargo's workspace metadata.
    pub(crate) metadata: Metadata,
}

const TEXT: [&str; 8] = ["rs", "md", "toml", "proto", "txt", "sh", "yml", "json"];

impl Tree {
    /// Reads the tree that this tool was built in.
    pub(crate) fn read() -> Result<Self> {
        let root = root();
        let metadata = MetadataCommand::new()
            .manifest_path(root.join("Cargo.toml"))
            .other_options(vec!["--locked".to_owned()])
            .exec()?;
        let mut files = Vec::new();
        collect(&root, &root, &mut files)?;
        files.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(Self {
            root,
            files,
            metadata,
        })
    }

    /// Returns whether a file or directory exists at this path.
    pub(crate) fn exists(&self, path: &str) -> bool {
        self.root.join(path).exists()
    }
}

/// The workspace's directory.
pub(crate) fn root() -> PathBuf {
    let own = std::env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    own.ancestors().nth(2).unwrap_or(&own).to_path_buf()
}

/// Returns cargo's target directory. It comes from `CARGO_TARGET_DIR`, relative to this process's
/// starting directory, or else from a configuration file, or else is `target`. Commands that run in
/// other directories receive it in that variable.
pub(crate) fn target_directory() -> &'static Path {
    static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
        let metadata = MetadataCommand::new()
            .manifest_path(root().join("Cargo.toml"))
            .no_deps()
            .exec();
        // If cargo fails here, the build will fail too and report the reason.
        metadata.map_or_else(
            |_| root().join("target"),
            |metadata| metadata.target_directory.into_std_path_buf(),
        )
    });
    &DIRECTORY
}

fn collect(root: &Path, directory: &Path, files: &mut Vec<TextFile>) -> Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if path.is_dir() {
            let hidden = name.starts_with('.') && name != ".ci" && name != ".cargo";
            // Cargo marks its directories with this file, whatever their names.
            let built = name == "target" || path.join("CACHEDIR.TAG").exists();
            if !hidden && !built {
                collect(root, &path, files)?;
            }
            continue;
        }
        let extension = path.extension().unwrap_or_default().to_string_lossy();
        let known =
            TEXT.contains(&extension.as_ref()) || directory.file_name() == Some(".ci".as_ref());
        if known && let Ok(text) = fs::read_to_string(&path) {
            let relative = path
                .strip_prefix(root)?
                .to_string_lossy()
                .replace('\\', "/");
            files.push(TextFile {
                path: relative,
                text,
            });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_product_part_ends_where_the_tests_begin() {
        let file = TextFile {
            path: "a.rs".to_owned(),
            text: "fn a() {}\n#[cfg(test)]\nfn helper() {}\n#[cfg(test)]\n#[expect(x)]\nmod tests {\n}\n".to_owned(),
        };
        let lines: Vec<_> = file.product_lines().map(|(number, _)| number).collect();
        assert_eq!(lines, [1, 2, 3]);
    }

    #[test]
    fn this_tree_can_be_read() {
        let tree = Tree::read().expect("the tree");
        assert!(
            tree.files
                .iter()
                .any(|file| file.path == "tools/xtask/src/tree.rs")
        );
        assert!(tree.exists("Cargo.toml") && !tree.exists("no-such-file"));
        assert_eq!(
            tree.metadata.target_directory.as_std_path(),
            target_directory()
        );
    }
}
