//! `cargo xtask tidy` checks the project's conventions. Each rule has its own file, inspects the
//! tree and reports findings.

mod commands;
mod crates;
mod dependencies;
mod documents;
mod invariants;
mod licences;
mod machine_paths;
mod markers;
mod names;
mod plain_rust;
mod promises;
mod roles;
mod tests_named;
mod unsafe_code;
mod vocabulary;

pub(crate) use commands::list_commands;

use crate::Result;
use crate::tree::Tree;
use clap::Args;
use std::fmt;

/// Selects the rules to run.
#[derive(Debug, Args, Default)]
pub(crate) struct TidyArguments {
    /// Run only the named rule
    #[arg(long, value_name = "RULE")]
    only: Option<String>,
    /// Fail if `target/debug/holdfast`, which is needed to check the documents' commands, is
    /// missing
    #[arg(long)]
    require_binaries: bool,
    /// Skip checking the documents' commands, because existing binaries may be older than the
    /// documents
    #[arg(long, conflicts_with = "require_binaries")]
    without_commands: bool,
}

impl TidyArguments {
    /// Selects only the check of the documents' commands, and requires the binaries.
    pub(crate) fn commands_only() -> Self {
        Self {
            only: Some("commands".to_owned()),
            require_binaries: true,
            without_commands: false,
        }
    }

    /// Selects every rule that can run before a build.
    pub(crate) fn before_building() -> Self {
        Self {
            without_commands: true,
            ..Self::default()
        }
    }
}

/// A rule violation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The file or crate.
    pub(crate) place: String,
    /// The line number, if any.
    pub(crate) line: Option<usize>,
    /// What is wrong, and what to do.
    pub(crate) message: String,
}

impl Finding {
    /// Creates a finding for a whole file.
    pub(crate) fn file(place: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            place: place.into(),
            line: None,
            message: message.into(),
        }
    }

    /// Creates a finding for a line.
    pub(crate) fn line(place: impl Into<String>, line: usize, message: impl Into<String>) -> Self {
        Self {
            line: Some(line),
            ..Self::file(place, message)
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}:{line}: {}", self.place, self.message),
            None => write!(f, "{}: {}", self.place, self.message),
        }
    }
}

type Rule = fn(&Tree) -> Result<Vec<Finding>>;

const RULES: [(&str, Rule); 14] = [
    ("crates", crates::check),
    ("dependencies", dependencies::check),
    ("documents", documents::check),
    ("invariants", invariants::check),
    ("licences", licences::check),
    ("machine-paths", machine_paths::check),
    ("markers", markers::check),
    ("names", names::check),
    ("plain-rust", plain_rust::check),
    ("promises", promises::check),
    ("roles", roles::check),
    ("tests-named", tests_named::check),
    ("unsafe-code", unsafe_code::check),
    ("vocabulary", vocabulary::check),
];

/// Runs the rules, and fails if there are any findings.
pub(crate) fn run(arguments: &TidyArguments) -> Result<()> {
    let tree = Tree::read()?;
    let wanted = |name: &str| arguments.only.as_deref().is_none_or(|only| only == name);
    let mut findings = Vec::new();
    let mut rules = 0;
    for (name, rule) in RULES.iter().filter(|(name, _)| wanted(name)) {
        rules += 1;
        findings.extend(rule(&tree)?.into_iter().map(|finding| (*name, finding)));
    }
    if wanted("commands") && !arguments.without_commands {
        rules += 1;
        let found = commands::check(&tree, arguments.require_binaries)?;
        findings.extend(found.into_iter().map(|finding| ("commands", finding)));
    }
    if rules == 0 {
        let names: Vec<_> = RULES.iter().map(|(name, _)| *name).collect();
        return Err(format!("no such rule; the rules are {}, commands", names.join(", ")).into());
    }
    for (rule, finding) in &findings {
        println!("{finding} [{rule}]");
    }
    if findings.is_empty() {
        println!(
            "tidy: {rules} rules, {} files, no findings",
            tree.files.len()
        );
        Ok(())
    } else {
        Err(format!("findings of tidy: {}", findings.len()).into())
    }
}
