//! Minor releases of PostgreSQL, from conda-forge.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::binaries::{Version, cache_directory};

/// An installed minor release, with its client tools and the extensions of `contrib`.
#[derive(Debug, Clone)]
pub struct Release {
    pub(crate) name: String,
    pub(crate) version: Version,
    pub(crate) binaries: PathBuf,
}

impl Release {
    /// Returns a release such as `17.4`, and installs it under the build directory if necessary.
    ///
    /// # Errors
    /// There is no such release, or `micromamba` is missing.
    pub fn install(name: &str) -> Result<Self, String> {
        let is_release_of = |version: &Version| {
            let minor = name.strip_prefix(&format!("{}.", version.major()));
            minor.is_some_and(|minor| minor.parse::<u8>().is_ok())
        };
        let version = Version::ALL.into_iter().find(is_release_of);
        let version =
            version.ok_or_else(|| format!("{name} is no supported release, such as 17.4"))?;
        let root = cache_directory().join(format!("release-{name}"));
        create_environment(name, &root)
            .map_err(|error| format!("cannot install PostgreSQL {name}: {error}"))?;
        Ok(Self {
            name: name.to_owned(),
            version,
            binaries: root.join("bin"),
        })
    }
}

/// The programs know their own path, so they cannot be installed elsewhere and then moved.
fn create_environment(name: &str, root: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let marker = root.join("complete");
    if marker.exists() {
        return Ok(());
    }
    fs::create_dir_all(cache_directory())?;
    let lock = File::create(cache_directory().join("releases.lock"))?;
    lock.lock()?;
    if marker.exists() {
        return Ok(());
    }
    if root.exists() {
        fs::remove_dir_all(root)?;
    }
    let mut command = Command::new("micromamba");
    command.args(["create", "--quiet", "--yes", "--channel=conda-forge"]);
    command
        .arg("--prefix")
        .arg(root)
        .arg(format!("postgresql=={name}"));
    let output = command.output();
    let output =
        output.map_err(|error| format!("micromamba does not start: {error}; install it"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().into());
    }
    Ok(fs::write(marker, "")?)
}
