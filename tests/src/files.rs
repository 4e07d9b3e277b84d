//! Lists the files that Holdfast has written.
//!
//! The lists are sorted, because the order of a directory differs between machines.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns all files below a directory. A directory that is missing, or is removed meanwhile, counts as empty.
pub fn list_files(directory: impl AsRef<Path>) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            files.extend(list_files(path));
        } else {
            files.push(path);
        }
    }
    files.sort();
    files
}

/// Returns the files below a directory whose names have an ending.
pub fn find_files(directory: impl AsRef<Path>, ending: &str) -> Vec<PathBuf> {
    let mut files = list_files(directory);
    files.retain(|path| path.to_string_lossy().ends_with(ending));
    files
}
