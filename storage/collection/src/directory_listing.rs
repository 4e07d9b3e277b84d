//! Lists a collection in a directory. It skips whatever cannot be one of its objects, because people
//! and their tools leave files with any names there.

use object_store::path::{Path, PathPart};
use object_store::{ListResult, ObjectMeta};
use std::fs;
use std::io::{self, ErrorKind};

use crate::provider::is_draft;

/// Lists the objects and directories directly below `prefix`. Blocking.
#[expect(
    clippy::disallowed_methods,
    reason = "this is the store of a real directory"
)]
pub(crate) fn list_directory(root: &str, prefix: &Path) -> io::Result<ListResult> {
    let mut listed = ListResult {
        common_prefixes: Vec::new(),
        objects: Vec::new(),
        extensions: Default::default(),
    };
    let is_absent =
        |error: &io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
    let entries = match fs::read_dir(format!("{root}/{prefix}")) {
        Err(error) if is_absent(&error) => return Ok(listed),
        other => other?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_str().filter(|name| !is_draft(name, ""));
        let Some(part) = name.and_then(|name| PathPart::parse(name).ok()) else {
            continue;
        };
        let metadata = match fs::metadata(entry.path()) {
            // It was just removed, or is a link that leads nowhere.
            Err(error)
                if is_absent(&error) || entry.file_type().is_ok_and(|kind| kind.is_symlink()) =>
            {
                continue;
            }
            other => other?,
        };
        let location = prefix.clone().join(part);
        if metadata.is_dir() {
            listed.common_prefixes.push(location);
        } else {
            listed.objects.push(ObjectMeta {
                location,
                last_modified: metadata.modified()?.into(),
                size: metadata.len(),
                e_tag: None,
                version: None,
            });
        }
    }
    listed.common_prefixes.sort();
    Ok(listed)
}

#[cfg(test)]
#[expect(
    clippy::disallowed_methods,
    reason = "the test prepares a real directory"
)]
mod tests {
    use super::*;
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;

    #[test]
    fn files_with_names_that_no_object_has_are_skipped() {
        let root = tempfile::tempdir().expect("a directory");
        for name in [&b"MANIFEST"[..], b"MANIFEST#1", b"Icon\r", b"caf\xe9.txt"] {
            fs::write(root.path().join(OsStr::from_bytes(name)), "x").expect("a file");
        }
        std::os::unix::fs::symlink("loop", root.path().join("loop")).expect("a link");
        let listed = list_directory(&root.path().to_string_lossy(), &Path::default());
        let objects = listed.expect("a listing").objects;
        assert!(
            objects
                .iter()
                .map(|object| object.location.as_ref())
                .eq(["MANIFEST"])
        );
    }
}
