//! `cargo xtask applications` installs real applications, and tests their migrations under a
//! follower. CI does not run it.

use clap::{Args, ValueEnum};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::package::run_command;
use crate::{Result, end_to_end, postgres, tree};

/// The directory of the files that pin the Python packages of each application.
const PINS: &str = "tools/xtask/applications";
/// The release of Synapse that creates the database. It runs with the newer one's dependencies.
const OLD_SYNAPSE: &str = "matrix-synapse==1.120.2";

/// Selects the applications and the binary to test.
#[derive(Debug, Args)]
pub(crate) struct ApplicationsArguments {
    /// The `holdfast` binary to test, instead of the current build
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The applications to test; all by default
    #[arg(value_enum, value_name = "NAME")]
    names: Vec<Application>,
}

/// An application with a PostgreSQL database.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum Application {
    Synapse,
    Airflow,
    Django,
    Mediawiki,
    Roundcube,
}

/// The origin of an application's files.
enum Packages {
    /// PyPI, with the pinned requirements and an older release for the directory `old`.
    Python { old: Option<&'static str> },
    /// A Debian package. Its pin omits Debian's revision, because each security update replaces
    /// the previous one.
    Debian(&'static str),
}

impl Application {
    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    fn packages(self) -> Packages {
        match self {
            Self::Synapse => Packages::Python {
                old: Some(OLD_SYNAPSE),
            },
            Self::Airflow | Self::Django => Packages::Python { old: None },
            Self::Mediawiki => Packages::Debian("mediawiki=1:1.39.*"),
            Self::Roundcube => Packages::Debian("roundcube-core=1.6.*"),
        }
    }
}

/// Installs and tests each application. A failure does not stop the others.
pub(crate) fn run(arguments: &ApplicationsArguments) -> Result<()> {
    let applications = match arguments.names.as_slice() {
        [] => Application::value_variants(),
        names => names,
    };
    let mut variables = Vec::new();
    if let Some(binary) = &arguments.binary {
        let found = fs::canonicalize(binary);
        let found = found.map_err(|error| format!("{}: {error}", binary.display()))?;
        variables.push(("HOLDFAST_BIN", found.display().to_string()));
    }
    postgres::provide(&tree::root())?;
    let mut failed = Vec::new();
    for application in applications {
        let tested = install(*application).and_then(|directory| {
            let mut variables = variables.clone();
            variables.push(("HOLDFAST_APPLICATION", directory.display().to_string()));
            end_to_end::run("applications", &variables)
        });
        if let Err(error) = tested {
            failed.push(format!("{}: {error}", application.name()));
        }
    }
    if failed.is_empty() {
        println!("applications: ok");
        Ok(())
    } else {
        Err(failed.join("\n").into())
    }
}

/// Installs an application unless its pins are unchanged, and returns its directory.
fn install(application: Application) -> Result<PathBuf> {
    let name = application.name();
    let directory = tree::target_directory().join("applications").join(&name);
    let requirements = tree::root().join(PINS).join(format!("{name}.txt"));
    let packages = application.packages();
    let pins = match packages {
        Packages::Python { old } => fs::read_to_string(&requirements)? + old.unwrap_or_default(),
        Packages::Debian(package) => package.to_owned(),
    };
    let record = directory.join("pinned");
    if fs::read_to_string(&record).is_ok_and(|found| found == pins) {
        return Ok(directory);
    }
    if directory.exists() {
        fs::remove_dir_all(&directory)?;
    }
    fs::create_dir_all(&directory)?;
    match packages {
        Packages::Python { old } => install_from_pypi(&directory, &requirements, old)?,
        Packages::Debian(package) => unpack_from_debian(&directory, package)?,
    }
    fs::write(record, pins)?;
    Ok(directory)
}

/// Creates a virtual environment with the requirements.
fn install_from_pypi(directory: &Path, requirements: &Path, old: Option<&str>) -> Result<()> {
    run_command(Command::new("python3").args(["-m", "venv"]).arg(directory))?;
    let pip = || {
        let mut pip = Command::new(directory.join("bin/pip"));
        pip.args(["install", "--quiet", "--disable-pip-version-check"]);
        pip.args(["--no-deps", "--no-compile"]);
        pip
    };
    run_command(pip().arg("--requirement").arg(requirements))?;
    match old {
        Some(old) => run_command(pip().arg(old).arg("--target").arg(directory.join("old"))),
        None => Ok(()),
    }
}

/// Unpacks a package without installing it, which needs no root.
fn unpack_from_debian(directory: &Path, package: &str) -> Result<()> {
    let mut download = Command::new("apt-get");
    run_command(download.args(["download", package]).current_dir(directory))?;
    let archive = fs::read_dir(directory)?.next();
    let archive = archive.ok_or("apt-get has downloaded nothing")??.path();
    let mut unpack = Command::new("dpkg-deb");
    run_command(unpack.arg("--extract").arg(&archive).arg(directory))?;
    Ok(fs::remove_file(archive)?)
}
