//! `cargo xtask package` builds all release artefacts from one build. The files to install are in
//! `packaging/`. Each kind of package has its own module and is built with its ecosystem's usual
//! tools.

mod archive;
mod contents;
mod debian;
mod fresh_system;
mod image;
mod kubernetes;
mod notices;
mod program;
mod python;

use self::image::Clients;
use crate::servers::{self, Software};
use crate::{Result, tree};
use clap::{Args, ValueEnum};
use std::env::consts::ARCH;
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The version of the whole workspace.
const VERSION: &str = env!("CARGO_PKG_VERSION");

const DEBHELPER: Software = ("Debhelper", "/usr/bin/dh", "debhelper");

/// A kind of package.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Kind {
    /// A Debian package
    Debian,
    /// A tar archive for any Linux
    Archive,
    /// A Python wheel
    Wheel,
    /// A container image, built from the Debian package
    Image,
}

impl Kind {
    const ALL: [Self; 4] = [Self::Debian, Self::Archive, Self::Wheel, Self::Image];

    /// Returns the tools needed to build this kind.
    fn tools(self) -> &'static [Software] {
        match self {
            Self::Debian => &[DEBHELPER],
            Self::Archive => &[],
            Self::Wheel => &[("Python's venv", "/usr/share/python-wheels", "python3-venv")],
            Self::Image => &[
                DEBHELPER,
                ("mmdebstrap", "/usr/bin/mmdebstrap", "mmdebstrap"),
                ("Buildah", "/usr/bin/buildah", "buildah"),
            ],
        }
    }
}

/// Selects the packages to build.
#[derive(Debug, Args)]
pub(crate) struct PackageArguments {
    /// The kinds to build; all by default
    #[arg(value_enum)]
    kinds: Vec<Kind>,
    /// Package this program, and holdfast-bench beside it, instead of building them
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Install each package in a fresh Debian system, then use, upgrade and remove it as
    /// docs/guides/INSTALL.md describes; requires root
    #[arg(long, conflicts_with = "kinds")]
    test: bool,
    /// Give the image only Debian's pg_dump, where the PostgreSQL project's apt repository is out
    /// of reach
    #[arg(long)]
    without_pgdg: bool,
}

/// A release that is being built.
#[derive(Debug)]
struct Release {
    /// The workspace's directory.
    root: PathBuf,
    /// The output directory for packages.
    directory: PathBuf,
    /// The stripped program.
    program: PathBuf,
    /// The minor version of the oldest glibc that the program runs with: 34 for 2.34.
    glibc: u32,
    /// The timestamp of files in packages, in seconds since 1970.
    date: String,
    /// The versions of pg_dump that the image gets.
    clients: Clients,
}

impl Release {
    /// Starts a release of `program` in an empty directory.
    fn new(directory: PathBuf, program: &Path, clients: Clients) -> Result<Self> {
        if directory.exists() {
            fs::remove_dir_all(&directory)?;
        }
        fs::create_dir_all(&directory)?;
        let root = tree::root();
        let date = match std::env::var("SOURCE_DATE_EPOCH") {
            Ok(date) => date,
            Err(_) => output(
                Command::new("git")
                    .args(["log", "-1", "--format=%ct"])
                    .current_dir(&root),
            )
            .map_err(|error| format!("{error}; outside of git, set SOURCE_DATE_EPOCH"))?,
        };
        let mut release = Self {
            root,
            directory,
            program: PathBuf::new(),
            glibc: program::glibc(program)?,
            date: date.trim().to_owned(),
            clients,
        };
        release.program = release.scratch("program")?.join("holdfast");
        program::strip(program, &release)?;
        Ok(release)
    }

    /// Returns the base name of the packages, without an extension.
    fn name() -> String {
        format!("holdfast-{VERSION}-linux-{ARCH}")
    }

    /// Returns a directory for intermediate files.
    fn scratch(&self, name: &str) -> Result<PathBuf> {
        let scratch = self.work().join(name);
        fs::create_dir_all(&scratch)?;
        Ok(scratch)
    }

    fn work(&self) -> PathBuf {
        self.directory.join("work")
    }

    /// Returns the path of a file in the workspace.
    fn source(&self, path: &str) -> PathBuf {
        self.root.join(path)
    }

    /// Returns a command for a tool that takes its file timestamps from the release date.
    fn tool(&self, name: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(name);
        command.env("SOURCE_DATE_EPOCH", &self.date);
        command
    }

    fn build(&self, kinds: &[Kind]) -> Result<()> {
        let needs = |kind| kinds.contains(&kind);
        for kind in kinds {
            servers::install_packages(&self.root, kind.tools())?;
        }
        if needs(Kind::Debian) || needs(Kind::Image) {
            debian::build(self)?;
        }
        if needs(Kind::Archive) {
            archive::build(self)?;
        }
        if needs(Kind::Wheel) {
            python::build(self)?;
        }
        if needs(Kind::Image) {
            image::build(self)?;
        }
        Ok(())
    }
}

/// Builds the packages into `target/package`.
pub(crate) fn run(arguments: &PackageArguments) -> Result<()> {
    let program = match &arguments.program {
        Some(program) => program.clone(),
        None => program::build()?,
    };
    let clients = if arguments.without_pgdg {
        Clients::Debian
    } else {
        Clients::All
    };
    let release = Release::new(tree::target_directory().join("package"), &program, clients)?;
    match arguments.kinds.as_slice() {
        [] => release.build(&Kind::ALL)?,
        kinds => release.build(kinds)?,
    }
    list(&release.directory)?;
    if arguments.test {
        fresh_system::test(&release)?;
    }
    fs::remove_dir_all(release.work())?;
    Ok(())
}

/// Packages, unpacks and runs the program that the long checks have already built.
pub(crate) fn run_for_ci() -> Result<()> {
    let program = tree::target_directory().join("debug/holdfast");
    let directory = tree::target_directory().join("package-of-ci");
    let release = Release::new(directory, &program, Clients::Debian)?;
    release.build(&[Kind::Debian, Kind::Wheel])?;
    debian::run(&release)?;
    python::run(&release)?;
    fs::remove_dir_all(&release.directory)?;
    Ok(())
}

/// Writes `SHA256SUMS` and lists the packages.
fn list(directory: &Path) -> Result<()> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            names.push(entry.file_name());
        }
    }
    names.sort();
    let sums = output(Command::new("sha256sum").args(names).current_dir(directory))?;
    fs::write(directory.join("SHA256SUMS"), &sums)?;
    println!("\n{}:", directory.display());
    for (sum, name) in sums.lines().filter_map(|line| line.split_once("  ")) {
        let size = fs::metadata(directory.join(name))?.len();
        println!("{:>8} KiB  {sum}  {name}", size / 1024);
    }
    Ok(())
}

/// Returns the only file of a release with this suffix.
fn only(directory: &Path, ending: &str) -> Result<PathBuf> {
    let mut files = fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    files
        .find(|path| path.to_string_lossy().ends_with(ending))
        .ok_or_else(|| format!("there is no *{ending} in {}", directory.display()).into())
}

/// Copies a file, creating the destination directory if necessary.
pub(crate) fn copy(from: &Path, to: &Path) -> Result<()> {
    make_parent(to)?;
    fs::copy(from, to).map_err(|error| format!("cannot copy {}: {error}", from.display()))?;
    Ok(())
}

/// Copies the files of a directory and of its subdirectories.
pub(crate) fn copy_all(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_all(&entry.path(), &target)?;
        } else {
            copy(&entry.path(), &target)?;
        }
    }
    Ok(())
}

/// Writes a file, creating its directory if necessary.
fn write(path: &Path, text: &str) -> Result<()> {
    make_parent(path)?;
    fs::write(path, text)?;
    Ok(())
}

fn make_parent(path: &Path) -> Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    Ok(())
}

/// Runs a command and passes its output through.
pub(crate) fn run_command(command: &mut Command) -> Result<()> {
    let line = line(command);
    println!("$ {line}");
    let status = command
        .status()
        .map_err(|error| format!("cannot run `{line}`: {error}"))?;
    if status.success() {
        Ok(())
    } else {
        Err(format!("`{line}` ended with {status}").into())
    }
}

/// Runs a command and returns its output.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let line = line(command);
    let output = command
        .output()
        .map_err(|error| format!("cannot run `{line}`: {error}"))?;
    if output.status.success() {
        Ok(String::from_utf8(output.stdout)?)
    } else {
        let message = String::from_utf8_lossy(&output.stderr);
        Err(format!("`{line}` ended with {}: {message}", output.status).into())
    }
}

fn line(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(OsStr::to_string_lossy).collect();
    words.join(" ")
}
