//! The report of a preflight check.

use holdfast_postgres_schema::coverage::covered;
use holdfast_postgres_server::layout::{Handling, Layout, Oid, WholeReason};
use holdfast_postgres_server::plugin::Plugin;
use holdfast_postgres_server::replication::SystemIdentity;
use holdfast_types::Target;
use serde::Serialize;
use std::collections::BTreeSet;
use std::fmt;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Holdfast handles it. This is only informational.
    Note,
    /// The backup works, but with a cost or a risk.
    Warning,
    /// Log mode is unavailable, so there are no incrementals, no history, and every backup needs a
    /// long snapshot.
    NoLog,
    /// The object cannot be backed up. A backup omits it and continues, unless nothing else was
    /// requested.
    Blocks,
}

impl Severity {
    fn as_str(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::NoLog => "no log mode",
            Self::Blocks => "blocks",
        }
    }
}

/// One row of the report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub severity: Severity,
    /// The affected object: a setting, role, relation or column.
    pub about: String,
    /// A description of the finding and its consequence.
    pub message: String,
    /// The statement or step that fixes it.
    pub remedy: Option<String>,
}

impl Finding {
    pub fn new(severity: Severity, about: impl Into<String>, message: impl Into<String>) -> Self {
        Self {
            severity,
            about: about.into(),
            message: message.into(),
            remedy: None,
        }
    }

    pub(super) fn with_remedy(mut self, statement: impl Into<String>) -> Self {
        self.remedy = Some(statement.into());
        self
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}: {}: {}",
            self.severity.as_str(),
            self.about,
            self.message
        )?;
        match &self.remedy {
            Some(remedy) => write!(f, "\n    fix: {remedy}"),
            None => Ok(()),
        }
    }
}

/// How a source is backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Mode {
    /// Page ranges and the change log. This allows incrementals and history, and needs no long
    /// snapshot.
    Log,
    /// One snapshot, held from beginning to end: full backups only.
    Snapshot,
}

/// The report for one relation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RelationReport {
    /// The layout, with the handling that the relation will get.
    pub layout: Layout,
    /// The size of the rows on the server's disk, in bytes.
    pub bytes: u64,
    /// The size of the heap alone, in bytes.
    pub heap_bytes: u64,
    /// The parent table, if this is a partition.
    pub partition_of: Option<Oid>,
    /// The findings about the relation.
    pub findings: Vec<Finding>,
}

/// The report for one database.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DatabaseReport {
    /// The database's name.
    pub name: String,
    /// The plugin through which its log is read.
    pub plugin: Plugin,
    /// The findings about the database itself.
    pub findings: Vec<Finding>,
    /// The reports for the database's relations.
    pub relations: Vec<RelationReport>,
    /// The owners whose rights the role lacks, if they were asked for.
    #[serde(skip)]
    pub(crate) foreign_owners: Vec<Owner>,
}

/// A role that owns a database or an object in it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Owner {
    pub(crate) name: String,
    pub(crate) is_superuser: bool,
}

impl DatabaseReport {
    /// Returns the finding that blocks the whole database, if any.
    #[must_use]
    pub fn obstacle(&self) -> Option<&Finding> {
        let about = about_database(&self.name);
        let mut findings = self.findings.iter();
        findings.find(|finding| finding.severity == Severity::Blocks && finding.about == about)
    }

    /// Returns the relations that `target` covers.
    pub fn covered(&self, target: &Target) -> impl Iterator<Item = &RelationReport> {
        let relations = self.relations.iter().map(|relation| {
            let layout = &relation.layout;
            (layout.oid, layout.display_name(), relation.partition_of)
        });
        let covered = covered(target, &self.name, &BTreeSet::new(), relations);
        let relations = self.relations.iter();
        relations.filter(move |relation| covered.contains(&relation.layout.oid))
    }
}

/// Returns a database's name as it appears in findings.
pub(super) fn about_database(name: &str) -> String {
    format!("database {name}")
}

/// The report for one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PreflightReport {
    /// `server_version_num`.
    pub version: u32,
    /// The role that ran the check.
    pub role: String,
    /// The mode in which the member is backed up.
    pub mode: Mode,
    /// The reasons for not using log mode. Empty in log mode.
    pub reasons: Vec<String>,
    /// The findings about the server.
    pub findings: Vec<Finding>,
    /// The databases.
    pub databases: Vec<DatabaseReport>,
    /// The server's identity, if the check opened a replication connection.
    #[serde(skip)]
    pub(crate) identity: Option<SystemIdentity>,
}

impl PreflightReport {
    /// Returns the finding that blocks a whole database, if any.
    pub(crate) fn obstacle(&self, database: &str) -> Option<&Finding> {
        let mut reports = self.databases.iter();
        reports.find(|report| report.name == database)?.obstacle()
    }

    /// Returns the plugin through which a database's log is read.
    pub(crate) fn plugin(&self, database: &str) -> Plugin {
        let own = self.databases.iter().find(|report| report.name == database);
        own.map_or(Plugin::TestDecoding, |report| report.plugin)
    }

    /// All findings, the server's first.
    pub fn all_findings(&self) -> impl Iterator<Item = &Finding> {
        let databases = self.databases.iter().flat_map(|database| {
            let relations = database
                .relations
                .iter()
                .flat_map(|relation| &relation.findings);
            database.findings.iter().chain(relations)
        });
        self.findings.iter().chain(databases)
    }

    /// Returns the findings that block a backup.
    pub fn blocking(&self) -> impl Iterator<Item = &Finding> {
        self.all_findings()
            .filter(|finding| finding.severity == Severity::Blocks)
    }

    /// Chooses the mode, and adjusts the relations' handling to it.
    pub(super) fn settle(&mut self, snapshot_wanted: bool) {
        let against = self
            .all_findings()
            .filter(|finding| finding.severity == Severity::NoLog)
            .map(|finding| format!("{}: {}", finding.about, finding.message));
        let mut reasons: Vec<String> = against.collect();
        if snapshot_wanted {
            reasons.insert(0, "snapshot mode was requested".to_owned());
        }
        self.reasons = reasons;
        if self.reasons.is_empty() {
            return;
        }
        self.mode = Mode::Snapshot;
        for relation in self
            .databases
            .iter_mut()
            .flat_map(|database| &mut database.relations)
        {
            if relation.layout.handling == Handling::Keyed {
                relation.layout.handling = Handling::Whole(WholeReason::SnapshotMode);
            }
        }
    }
}

impl fmt::Display for PreflightReport {
    /// Formats the report as `holdfast source check` prints it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mode = match self.mode {
            Mode::Log => "log mode",
            Mode::Snapshot => "snapshot mode",
        };
        let major = self.version / 10_000;
        let minor = self.version % 10_000;
        writeln!(f, "PostgreSQL {major}.{minor}, role {}: {mode}", self.role)?;
        for reason in &self.reasons {
            writeln!(f, "  because {reason}")?;
        }
        for finding in &self.findings {
            writeln!(f, "  {finding}")?;
        }
        for database in &self.databases {
            writeln!(f, "database {}", database.name)?;
            for finding in &database.findings {
                writeln!(f, "  {finding}")?;
            }
            for relation in &database.relations {
                writeln!(
                    f,
                    "  {}: {}",
                    relation.layout.display_name(),
                    relation.layout.handling
                )?;
                for finding in &relation.findings {
                    writeln!(f, "    {finding}")?;
                }
            }
        }
        Ok(())
    }
}
