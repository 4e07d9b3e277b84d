//! Closes the directories of a collection to other users.
//!
//! Every object lies below a directory that Holdfast has made in the collection, such as `metadata`. Closing these is
//! enough, and leaves alone the collection's own directory, which may be the user's, with other things in it.
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this is the store of a real directory"
)]

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

const OWNER: u32 = 0o700;
const GROUP: u32 = 0o070;
const OTHERS: u32 = 0o007;
/// The bit that hands a directory's group down. It shows that the directory was prepared for sharing.
const SET_GROUP: u32 = 0o2000;

/// Returns the mode for a directory in `parent`.
fn choose_mode(parent: &Path) -> io::Result<u32> {
    let mode = fs::metadata(parent)?.permissions().mode();
    Ok(match mode & SET_GROUP {
        0 => OWNER,
        _ => OWNER | SET_GROUP | mode & GROUP,
    })
}

/// Creates a closed directory and its parents, unless it exists. Blocking.
pub(crate) fn create_directory(path: &Path) -> io::Result<()> {
    let Some(parent) = path.parent().filter(|_| !path.is_dir()) else {
        return Ok(());
    };
    create_directory(parent)?;
    let mode = choose_mode(parent)?;
    match DirBuilder::new().mode(mode).create(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists && path.is_dir() => return Ok(()),
        other => other?,
    }
    if mode != OWNER {
        // The umask may have taken the group's rights.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    File::open(parent)?.sync_all()
}

/// Creates a directory directly in a collection, or closes the one that is there. Blocking.
pub(crate) fn close_directory(collection: &Path, name: &str) -> io::Result<()> {
    let path = collection.join(name);
    create_directory(&path)?;
    let allowed = choose_mode(collection)?;
    let mode = fs::metadata(&path)?.permissions().mode();
    if mode & (GROUP | OTHERS) & !allowed != 0 {
        fs::set_permissions(path, Permissions::from_mode(allowed))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_prepared_directory_is_shared_and_only_with_its_group() {
        let mode_of = |path: &Path| fs::metadata(path).expect("made").permissions().mode() & 0o7777;
        for (place, expected) in [
            (0o755, 0o700),
            (0o775, 0o700),
            (0o1777, 0o700),
            (0o2775, 0o2770),
            (0o2750, 0o2750),
        ] {
            let directory = tempfile::tempdir().expect("a directory");
            let root = directory.path();
            fs::set_permissions(root, Permissions::from_mode(place)).expect("chmod");
            fs::create_dir(root.join("old")).expect("a directory");
            fs::set_permissions(root.join("old"), Permissions::from_mode(0o755)).expect("chmod");

            create_directory(&root.join("backups/shop")).expect("a collection");
            close_directory(root, "new").expect("created");
            close_directory(root, "old").expect("closed");
            for name in ["backups", "backups/shop", "new", "old"] {
                assert_eq!(mode_of(&root.join(name)), expected, "{name} in {place:o}");
            }
            assert_eq!(mode_of(root), place);
        }
    }
}
