//! Unpacks the distribution's packages into a directory, without root.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::Result;
use crate::package::{output, run_command};

/// An apt with lists and downloads of its own. It verifies packages as usual.
pub(crate) struct Unpacker<'a> {
    directory: &'a Path,
    apt: PathBuf,
}

impl<'a> Unpacker<'a> {
    /// Downloads the lists of packages.
    pub(crate) fn begin(directory: &'a Path) -> Result<Self> {
        let apt = directory.join("apt");
        for partial in ["lists/partial", "archives/partial"] {
            fs::create_dir_all(apt.join(partial))?;
        }
        let unpacker = Self { directory, apt };
        run_command(&mut unpacker.write_command("apt-get", "update"))?;
        Ok(unpacker)
    }

    fn write_command(&self, program: &str, arguments: &str) -> Command {
        let mut command = Command::new(program);
        command
            .arg(format!("-oDir::State::Lists={}/lists", self.apt.display()))
            .arg(format!("-oDir::Cache={}", self.apt.display()))
            .args(["-oDebug::NoLocking=1", "-q"])
            .args(arguments.split(' '));
        command
    }

    pub(crate) fn describe_dependencies(&self, package: &str) -> Result<String> {
        output(&mut self.write_command("apt-cache", &format!("depends {package}")))
    }

    /// Unpacks packages, and the libraries that this machine lacks. The programs in their directory `programs` can
    /// then be started from `bin`.
    pub(crate) fn unpack(self, packages: &str, programs: &str) -> Result<()> {
        let files = self.directory.join("files");
        let download =
            format!("install --download-only --reinstall --no-install-recommends -y {packages}");
        run_command(&mut self.write_command("apt-get", &download))?;
        for entry in fs::read_dir(self.apt.join("archives"))? {
            let package = entry?.path();
            if package.extension().is_some_and(|ending| ending == "deb") {
                output(Command::new("dpkg-deb").arg("-x").args([&package, &files]))?;
            }
        }
        fs::remove_dir_all(&self.apt)?;
        self.write_launchers(&files, programs)
    }

    /// Writes a script for each unpacked program that starts it with the unpacked libraries. Holdfast
    /// gives `pg_dump` a clean environment, so a variable would not reach it.
    fn write_launchers(&self, files: &Path, programs: &str) -> Result<()> {
        let staged = self.directory.join("staged");
        let libraries = format!("lib/{}-linux-gnu", std::env::consts::ARCH);
        let quoted = files.to_string_lossy().replace('\'', r"'\''");
        fs::create_dir(&staged)?;
        for entry in fs::read_dir(files.join(programs))? {
            let name = entry?.file_name();
            let script = format!(
                "#!/bin/sh\nfiles='{quoted}'\n\
                 LD_LIBRARY_PATH=\"$files/usr/{libraries}:$files/{libraries}\" exec \"$files/{programs}/{}\" \"$@\"\n",
                name.display()
            );
            fs::write(staged.join(&name), script)?;
            fs::set_permissions(staged.join(&name), fs::Permissions::from_mode(0o755))?;
        }
        Ok(fs::rename(staged, self.directory.join("bin"))?)
    }
}
