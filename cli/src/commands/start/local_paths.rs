//! Decides whether a coordinator confines the local paths in requests.

use holdfast_env::is_loopback;
use holdfast_types::Fault;
use std::path::Path;
use std::{fs, io};

use crate::args::StartArgs;
use crate::output::Output;

/// While a coordinator's directory has this file, requests may name any path.
const ANY_PATH: &str = "any-path";
/// Every coordinator up to release 0.6.0 has left this file.
const OLD_COORDINATOR: &str = "tls-only";
/// Those that required logins, and therefore confined paths, have left this one too.
const OLD_SECURE_COORDINATOR: &str = "authentication-required";

/// Paths are confined if some are allowed by name, or if other machines reach the coordinator.
pub(super) fn are_confined(
    arguments: &StartArgs,
    data_dir: &str,
    output: Output,
) -> Result<bool, Fault> {
    let stores = &arguments.stores;
    let is_confined = !stores.external_io_allow_dir.is_empty()
        || !stores.external_io_allow_file.is_empty()
        || !is_loopback(&arguments.listen);
    let directory = Path::new(data_dir);
    migrate(directory, is_confined)
        .map_err(|error| Fault::unavailable(format!("cannot upgrade {data_dir}: {error}")))?;
    let exception = directory.join(ANY_PATH);
    if is_confined && exception.exists() {
        output.warning(&format!(
            "admins may name any local path, as before the upgrade: once --external-io-allow-dir \
             and --external-io-allow-file cover those in use, remove {} and restart",
            exception.display()
        ));
        return Ok(false);
    }
    Ok(is_confined)
}

/// Lets a cluster that required no login keep the paths of its schedules, so that they go on.
fn migrate(directory: &Path, is_confined: bool) -> io::Result<()> {
    let old = directory.join(OLD_COORDINATOR);
    let old_secure = directory.join(OLD_SECURE_COORDINATOR);
    if is_confined && old.exists() && !old_secure.exists() {
        return fs::rename(old, directory.join(ANY_PATH));
    }
    let files = [old, old_secure].into_iter();
    files
        .filter(|file| file.exists())
        .try_for_each(fs::remove_file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_that_was_open_keeps_its_paths() {
        for (stored, expected) in [
            (&[][..], &[][..]),
            (&[OLD_COORDINATOR], &[ANY_PATH]),
            (&[OLD_COORDINATOR, OLD_SECURE_COORDINATOR], &[]),
        ] {
            let directory = tempfile::tempdir().expect("a directory");
            for name in stored {
                fs::write(directory.path().join(name), "").expect("a file");
            }
            migrate(directory.path(), true).expect("migrated");
            let files = fs::read_dir(directory.path()).expect("a list").flatten();
            let names: Vec<_> = files.map(|file| file.file_name()).collect();
            assert_eq!(names, expected);
        }
    }
}
