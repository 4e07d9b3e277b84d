//! Backup and restore options. They are stored as a list, so that more can be added.

use serde::{Deserialize, Serialize};
use std::fmt;

use crate::alert_rule::AlertRule;
use crate::comparison::NextFull;
use crate::complete_point::Fallback;
use crate::customer::Customer;
use crate::error::Fault;
use crate::log::LogPoint;
use crate::mask::{Mask, Refresh};
use crate::name_pattern::NamePattern;
use crate::scratch_mark::ScratchMark;
use crate::source::TableName;
use crate::spec::JobSpec;
use crate::standby::{OldServer, Promotion, Standby};
use crate::test_sample::TestSample;
use crate::undo::{LaterChain, Undo};
use crate::units::Millis;

/// The maximum number of patterns in one option.
const MAX_PATTERNS: usize = 1000;

/// Options of a backup, a restore or a schedule, beside those that their specifications have fields
/// for.
///
/// To add one, add a field here, a variant at the end of `StoredOption`, its level, a line in each of
/// the two conversions, and a row to [`JobOption::ALL`](crate::JobOption::ALL).
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(from = "Vec<StoredOption>", into = "Vec<StoredOption>")]
pub struct JobOptions {
    /// Whether the first problem fails the job. Otherwise the job skips the affected object.
    pub strict: bool,
    /// The objects to exclude.
    pub exclude: Exclusions,
    /// Whether roles, memberships and tablespaces are covered.
    pub globals: Globals,
    /// How long the job waits out an outage before it fails. `None` uses the cluster's setting.
    pub give_up_after: Option<Millis>,
    /// For a restore of tables, the suffix added to their names because one of the original names
    /// is taken.
    pub name_ending: Option<String>,
    /// Free text that describes a backup. Empty if there is none.
    pub description: String,
    /// Makes a restore a restore test: it loads scratch databases, never publishes them, and drops
    /// them at its end. Only the leader sets it.
    pub scratch: Option<ScratchMark>,
    /// If set, the chain's log is followed after the backup. A commit is then durable in the
    /// collection within this time.
    pub recovery_point: Option<Millis>,
    /// For an incremental, whether its chain has a collected log. The hold may then have released
    /// changes that only the collection has. The ledger sets this.
    pub uses_log: bool,
    /// For a restore, the collected log to apply after the newest layer.
    pub log_point: Option<LogPoint>,
    /// For a restore, what it is asked for and cannot give, such as newer parts of the collection.
    /// Each becomes a problem of the job.
    pub shortfalls: Vec<String>,
    /// The share of one of a member's cores that its complete points may use, in percent.
    pub point_budget: Option<u8>,
    /// For a restore from the collected log, the earlier states that it may give instead.
    pub fallback: Option<Fallback>,
    /// Whether a new chain reads its log through a publication.
    pub publication: bool,
    /// Whether an incremental compares all tables with the server, and not only those in turn.
    pub compare: bool,
    /// For a chain's last incremental, the full with which it compares the chain. Only the leader
    /// sets it.
    pub next_full: Option<Box<NextFull>>,
    /// The changes that a follower reports as possible accidents.
    pub alert_rows: Option<AlertRule>,
    /// For a restore of tables, the SQL condition that selects their rows. Empty for all.
    pub condition: String,
    /// Makes a restore an undo: it creates nothing, and sets rows of the live database back.
    pub undo: Option<Box<Undo>>,
    /// For an undo, the chains after its own, oldest first. Only the leader sets them.
    pub later_chains: Vec<LaterChain>,
    /// Makes a worker of release 0.3.0 refuse an undo or a question, of which it would ignore a part.
    pub needs_new_worker: bool,
    /// For a restore, the patterns of the tables with which a database opens before the others.
    pub first_tables: Vec<String>,
    /// For a schedule, whether its incrementals are compacted even if the cluster's setting is off. Its
    /// jobs do not have this option.
    pub compact: bool,
    /// For a request or a schedule, whether a full keeps no hold. Jobs do not have this option.
    pub no_chain: bool,
    /// Makes a restore leave its database unfinished, and keep it current.
    pub standby: Option<Box<Standby>>,
    /// Makes a restore finish such a database.
    pub promotion: Option<Promotion>,
    /// For a promotion, the server on which it closes the old database. Only a coordinator sets it.
    pub old_server: Option<Box<OldServer>>,
    /// For a restore, whether a complete database takes the name of an existing one, which is dropped.
    pub replace: bool,
    /// For a restore from the log, the tables of its target that were created or renamed after its newest layer.
    /// Only the leader sets them.
    pub later_tables: Vec<TableName>,
    /// Whether a backup reads each large table with several streams, which empties the server's cache.
    pub split_tables: bool,
    /// For a schedule, the MiB of rows that its restore tests may load onto a member, or 0 for all rows. Its
    /// jobs do not have this option.
    pub prove_limit_mib: Option<u32>,
    /// For a restore test, what it loads if the backup is too large. Only the leader sets it.
    pub sample: Option<TestSample>,
    /// For a restore or an undo, the only customer whose rows it covers.
    pub customer: Customer,
    /// For a restore, how it masks the rows.
    pub mask: Option<Mask>,
    /// For a restore, the SQL that runs in each database before that takes its name.
    pub run_sql: String,
    /// For a schedule, the masked copy that its restore tests refresh. Of its jobs, only those restores have it.
    pub refresh: Refresh,
    /// For a restore or an undo, the names of the [shortfalls](crate::Shortfall) in spite of which it writes.
    pub accept: Vec<String>,
    /// Makes a restore test use a private server on a worker's machine, and none of the job's members. Only the
    /// leader sets it.
    pub private_server: bool,
}

/// What a job that reads a state is for. All are stored as restores, which released versions
/// expect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestorePurpose<'a> {
    /// It creates databases or tables.
    Restore,
    /// It loads scratch databases, never publishes them, and drops them at its end.
    Test(ScratchMark),
    /// It creates nothing, and sets rows of the live database back.
    Undo(&'a Undo),
    /// It builds a standby unless that fits already, and then keeps it current.
    Standby(&'a Standby),
    /// It makes a standby what a restore would have created.
    Promotion(Promotion),
}

impl RestorePurpose<'_> {
    /// Returns whether this is a restore test.
    #[must_use]
    pub fn is_test(self) -> bool {
        matches!(self, Self::Test(_))
    }

    /// Returns whether the job keeps or promotes a standby.
    #[must_use]
    pub fn is_of_standby(self) -> bool {
        matches!(self, Self::Standby(_) | Self::Promotion(_))
    }
}

/// Exclusion patterns, in the syntax of [`NamePattern`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Exclusions {
    /// Databases.
    pub databases: Vec<String>,
    /// Schemas: `schema` or `database.schema`.
    pub schemas: Vec<String>,
    /// Tables, views and sequences: `table`, `schema.table` or `database.schema.table`.
    pub tables: Vec<String>,
    /// Tables that keep their definitions, and lose only their rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub table_data: Vec<String>,
}

/// Whether a job covers the server's global objects, which belong to no database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Globals {
    /// Include them if the target covers them.
    #[default]
    AsTarget,
    /// Include only them.
    Only,
    /// Exclude them.
    Without,
}

/// The stored form of one option. Add variants only at the end, because their order is part of the
/// encoding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StoredOption {
    Strict,
    ExcludeDatabases(Vec<String>),
    ExcludeSchemas(Vec<String>),
    ExcludeTables(Vec<String>),
    GlobalsOnly,
    NoGlobals,
    GiveUpAfter(Millis),
    NameEnding(String),
    Description(String),
    Scratch(ScratchMark),
    RecoveryPoint(Millis),
    UsesLog,
    LogPoint(LogPoint),
    Shortfalls(Vec<String>),
    PointBudget(u8),
    Fallback(Fallback),
    Publication,
    AlertRows(AlertRule),
    Condition(String),
    Undo(Box<Undo>),
    FirstTables(Vec<String>),
    Compare,
    NextFull(Box<NextFull>),
    LaterChains(Vec<LaterChain>),
    NeedsNewWorker,
    Compact,
    NoChain,
    Standby(Box<Standby>),
    Promotion(Promotion),
    ExcludeTableData(Vec<String>),
    Replace,
    LaterTables(Vec<TableName>),
    SplitTables,
    ProveLimitMib(u32),
    Sample(TestSample),
    Customer(Customer),
    Mask(Mask),
    RunSql(String),
    Refresh(Refresh),
    Accept(Vec<String>),
    OldServer(Box<OldServer>),
    PrivateServer,
}

impl From<JobOptions> for Vec<StoredOption> {
    fn from(options: JobOptions) -> Self {
        let patterns = |list: Vec<String>, option: fn(Vec<String>) -> StoredOption| {
            (!list.is_empty()).then(|| option(list))
        };
        let exclude = options.exclude;
        let globals = match options.globals {
            Globals::AsTarget => None,
            Globals::Only => Some(StoredOption::GlobalsOnly),
            Globals::Without => Some(StoredOption::NoGlobals),
        };
        let all = [
            options.strict.then_some(StoredOption::Strict),
            patterns(exclude.databases, StoredOption::ExcludeDatabases),
            patterns(exclude.schemas, StoredOption::ExcludeSchemas),
            patterns(exclude.tables, StoredOption::ExcludeTables),
            globals,
            options.give_up_after.map(StoredOption::GiveUpAfter),
            options.name_ending.map(StoredOption::NameEnding),
            (!options.description.is_empty())
                .then_some(StoredOption::Description(options.description)),
            options.scratch.map(StoredOption::Scratch),
            options.recovery_point.map(StoredOption::RecoveryPoint),
            options.uses_log.then_some(StoredOption::UsesLog),
            options.log_point.map(StoredOption::LogPoint),
            patterns(options.shortfalls, StoredOption::Shortfalls),
            options.point_budget.map(StoredOption::PointBudget),
            options.fallback.map(StoredOption::Fallback),
            options.publication.then_some(StoredOption::Publication),
            options.alert_rows.map(StoredOption::AlertRows),
            (!options.condition.is_empty()).then_some(StoredOption::Condition(options.condition)),
            options.undo.map(StoredOption::Undo),
            patterns(options.first_tables, StoredOption::FirstTables),
            options.compare.then_some(StoredOption::Compare),
            options.next_full.map(StoredOption::NextFull),
            (!options.later_chains.is_empty())
                .then_some(StoredOption::LaterChains(options.later_chains)),
            options
                .needs_new_worker
                .then_some(StoredOption::NeedsNewWorker),
            options.compact.then_some(StoredOption::Compact),
            options.no_chain.then_some(StoredOption::NoChain),
            options.standby.map(StoredOption::Standby),
            options.promotion.map(StoredOption::Promotion),
            patterns(exclude.table_data, StoredOption::ExcludeTableData),
            options.replace.then_some(StoredOption::Replace),
            (!options.later_tables.is_empty())
                .then_some(StoredOption::LaterTables(options.later_tables)),
            options.split_tables.then_some(StoredOption::SplitTables),
            options.prove_limit_mib.map(StoredOption::ProveLimitMib),
            options.sample.map(StoredOption::Sample),
            (!options.customer.is_empty()).then_some(StoredOption::Customer(options.customer)),
            options.mask.map(StoredOption::Mask),
            (!options.run_sql.is_empty()).then_some(StoredOption::RunSql(options.run_sql)),
            (!options.refresh.is_empty()).then_some(StoredOption::Refresh(options.refresh)),
            patterns(options.accept, StoredOption::Accept),
            options.old_server.map(StoredOption::OldServer),
            options
                .private_server
                .then_some(StoredOption::PrivateServer),
        ];
        all.into_iter().flatten().collect()
    }
}

impl From<Vec<StoredOption>> for JobOptions {
    fn from(list: Vec<StoredOption>) -> Self {
        let mut options = Self::default();
        for option in list {
            match option {
                StoredOption::Strict => options.strict = true,
                StoredOption::ExcludeDatabases(list) => options.exclude.databases = list,
                StoredOption::ExcludeSchemas(list) => options.exclude.schemas = list,
                StoredOption::ExcludeTables(list) => options.exclude.tables = list,
                StoredOption::ExcludeTableData(list) => options.exclude.table_data = list,
                StoredOption::Replace => options.replace = true,
                StoredOption::LaterTables(tables) => options.later_tables = tables,
                StoredOption::GlobalsOnly => options.globals = Globals::Only,
                StoredOption::NoGlobals => options.globals = Globals::Without,
                StoredOption::GiveUpAfter(limit) => options.give_up_after = Some(limit),
                StoredOption::NameEnding(ending) => options.name_ending = Some(ending),
                StoredOption::Description(text) => options.description = text,
                StoredOption::Scratch(mark) => options.scratch = Some(mark),
                StoredOption::RecoveryPoint(limit) => options.recovery_point = Some(limit),
                StoredOption::UsesLog => options.uses_log = true,
                StoredOption::LogPoint(point) => options.log_point = Some(point),
                StoredOption::Shortfalls(list) => options.shortfalls = list,
                StoredOption::PointBudget(share) => options.point_budget = Some(share),
                StoredOption::Fallback(fallback) => options.fallback = Some(fallback),
                StoredOption::Publication => options.publication = true,
                StoredOption::Compact => options.compact = true,
                StoredOption::NoChain => options.no_chain = true,
                StoredOption::Standby(standby) => options.standby = Some(standby),
                StoredOption::Promotion(promotion) => options.promotion = Some(promotion),
                StoredOption::Compare => options.compare = true,
                StoredOption::NextFull(full) => options.next_full = Some(full),
                StoredOption::AlertRows(rule) => options.alert_rows = Some(rule),
                StoredOption::Condition(condition) => options.condition = condition,
                StoredOption::Undo(undo) => options.undo = Some(undo),
                StoredOption::LaterChains(chains) => options.later_chains = chains,
                StoredOption::NeedsNewWorker => options.needs_new_worker = true,
                StoredOption::FirstTables(list) => options.first_tables = list,
                StoredOption::SplitTables => options.split_tables = true,
                StoredOption::ProveLimitMib(limit) => options.prove_limit_mib = Some(limit),
                StoredOption::Sample(sample) => options.sample = Some(sample),
                StoredOption::Customer(customer) => options.customer = customer,
                StoredOption::Mask(mask) => options.mask = Some(mask),
                StoredOption::RunSql(sql) => options.run_sql = sql,
                StoredOption::Refresh(refresh) => options.refresh = refresh,
                StoredOption::Accept(names) => options.accept = names,
                StoredOption::OldServer(server) => options.old_server = Some(server),
                StoredOption::PrivateServer => options.private_server = true,
            }
        }
        options
    }
}

impl JobOptions {
    /// Returns whether all options have their default values.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the release before cannot decode them.
    #[must_use]
    pub fn is_new(&self) -> bool {
        !self.accept.is_empty() || self.old_server.is_some() || self.private_server
    }

    /// Returns what a restore with these options is for.
    #[must_use]
    pub fn purpose(&self) -> RestorePurpose<'_> {
        (self.undo.as_deref().map(RestorePurpose::Undo))
            .or(self.scratch.map(RestorePurpose::Test))
            .or(self.standby.as_deref().map(RestorePurpose::Standby))
            .or(self.promotion.map(RestorePurpose::Promotion))
            .unwrap_or(RestorePurpose::Restore)
    }

    /// Parses [`Self::first_tables`].
    ///
    /// # Errors
    /// As [`Exclusions::read`].
    pub fn read_first_tables(&self) -> Result<Vec<NamePattern>, Fault> {
        read_patterns(&self.first_tables, 3, "tables")
    }
}

impl JobSpec {
    /// Returns the options that have no field in the specification, or `None` for job kinds that
    /// take none.
    #[must_use]
    pub fn job_options(&self) -> Option<&JobOptions> {
        match self {
            Self::Backup(spec) | Self::Follow(spec) => Some(&spec.job_options),
            Self::Restore(spec) => Some(&spec.job_options),
            Self::Verify(_) | Self::CheckFiles(_) | Self::Expire(_) | Self::Copy(_) => None,
        }
    }

    /// Returns whether the job is the restore of a restore test.
    #[must_use]
    pub fn is_restore_test(&self) -> bool {
        matches!(self, Self::Restore(spec) if spec.job_options.purpose().is_test())
    }

    /// Returns whether the job's result is that of a restore test. Unlike a test, a refresh keeps its database.
    #[must_use]
    pub fn counts_as_restore_test(&self) -> bool {
        self.is_restore_test()
            || matches!(self, Self::Restore(spec) if !spec.job_options.refresh.is_empty())
    }
}

impl Exclusions {
    /// Returns whether nothing is excluded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.databases.is_empty() && !self.affects_tables()
    }

    /// Returns whether a pattern may match tables of a database that is not excluded.
    #[must_use]
    pub fn affects_tables(&self) -> bool {
        !self.schemas.is_empty() || !self.tables.is_empty() || !self.table_data.is_empty()
    }

    /// Parses the patterns.
    ///
    /// # Errors
    /// `InvalidArgument` if a pattern is invalid or has too many parts for its kind, or if there
    /// are too many patterns.
    pub fn read(&self) -> Result<ExclusionPatterns, Fault> {
        Ok(ExclusionPatterns {
            databases: read_patterns(&self.databases, 1, "databases")?,
            schemas: read_patterns(&self.schemas, 2, "schemas")?,
            tables: read_patterns(&self.tables, 3, "tables")?,
            table_data: read_patterns(&self.table_data, 3, "tables")?,
        })
    }
}

/// Parses patterns that may have up to `parts` parts.
fn read_patterns(list: &[String], parts: usize, what: &str) -> Result<Vec<NamePattern>, Fault> {
    if list.len() > MAX_PATTERNS {
        return Err(Fault::invalid(format!(
            "more than {MAX_PATTERNS} patterns of {what}"
        )));
    }
    let mut patterns = Vec::new();
    for text in list {
        let pattern: NamePattern = text.parse()?;
        if pattern.parts() > parts {
            return Err(Fault::invalid(format!(
                "{text} has too many parts for a pattern of {what}"
            ))
            .hint("put a name that contains a dot in double quotes"));
        }
        patterns.push(pattern);
    }
    Ok(patterns)
}

impl fmt::Display for Exclusions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [
            ("databases", &self.databases),
            ("schemas", &self.schemas),
            ("tables", &self.tables),
            ("the rows of", &self.table_data),
        ];
        let kinds = kinds.into_iter().filter(|(_, list)| !list.is_empty());
        let kinds: Vec<String> = kinds
            .map(|(kind, list)| format!("{kind} {}", list.join(", ")))
            .collect();
        if kinds.is_empty() {
            f.write_str("nothing")
        } else {
            f.write_str(&kinds.join("; "))
        }
    }
}

/// The parsed form of [`Exclusions`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ExclusionPatterns {
    /// The database patterns.
    pub databases: Vec<NamePattern>,
    /// The schema patterns.
    pub schemas: Vec<NamePattern>,
    /// The table patterns.
    pub tables: Vec<NamePattern>,
    /// The patterns of the tables whose rows are excluded.
    pub table_data: Vec<NamePattern>,
}

impl ExclusionPatterns {
    /// Returns whether a table is excluded, directly or through its schema or database.
    #[must_use]
    pub fn covers(&self, name: &TableName) -> bool {
        let table = name.table.split_once('.');
        self.has_database(&name.database)
            || table.is_some_and(|(schema, table)| self.has_table(&name.database, schema, table))
    }

    /// Returns whether a database is excluded.
    #[must_use]
    pub fn has_database(&self, database: &str) -> bool {
        self.databases
            .iter()
            .any(|pattern| pattern.matches(&[database]))
    }

    /// Returns whether a schema is excluded, ignoring database patterns.
    #[must_use]
    pub fn has_schema(&self, database: &str, schema: &str) -> bool {
        let name = [database, schema];
        self.schemas.iter().any(|schema| schema.matches(&name))
    }

    /// Returns whether a table is excluded directly or through its schema, ignoring database
    /// patterns.
    #[must_use]
    pub fn has_table(&self, database: &str, schema: &str, table: &str) -> bool {
        let name = [database, schema, table];
        self.tables.iter().any(|table| table.matches(&name)) || self.has_schema(database, schema)
    }

    /// Returns whether a table is kept without its rows.
    #[must_use]
    pub fn has_table_data(&self, database: &str, schema: &str, table: &str) -> bool {
        let name = [database, schema, table];
        self.table_data.iter().any(|table| table.matches(&name))
    }

    /// Returns whether a table's rows are excluded, with or without its definition.
    #[must_use]
    pub fn omits_rows(&self, database: &str, schema: &str, table: &str) -> bool {
        self.has_table(database, schema, table) || self.has_table_data(database, schema, table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> JobOptions {
        JobOptions {
            strict: true,
            exclude: Exclusions {
                databases: vec!["test_*".into()],
                schemas: vec!["shop.audit".into()],
                tables: vec!["it's.*".into(), "t".into()],
                table_data: vec!["log".into()],
            },
            replace: true,
            customer: Customer {
                rows: vec!["shops=7".into()],
                links: vec!["jobs=".into()],
            },
            later_tables: Vec::new(),
            split_tables: true,
            prove_limit_mib: Some(512),
            sample: Some(TestSample {
                limit: None,
                turn: 3,
            }),
            globals: Globals::Without,
            give_up_after: Some(Millis(7_200_000)),
            name_ending: Some("_old".into()),
            description: "Zoë's".into(),
            scratch: Some(ScratchMark::new(7)),
            recovery_point: Some(Millis(10_000)),
            uses_log: true,
            log_point: Some(LogPoint {
                segments: Vec::new(),
                patterns: Vec::new(),
                is_upper_bound: true,
                is_growing: true,
            }),
            shortfalls: vec!["a layer".into()],
            point_budget: Some(20),
            publication: true,
            compare: true,
            compact: true,
            no_chain: true,
            next_full: Some(Box::new(NextFull {
                path: crate::LayerPath::full("2026/01/02-030405.00"),
                key: None,
            })),
            alert_rows: Some(AlertRule::Percent(20)),
            condition: "note = 'x'".into(),
            undo: None,
            standby: None,
            promotion: None,
            old_server: None,
            private_server: true,
            later_chains: vec![LaterChain {
                layers: Vec::new(),
                key: None,
            }],
            needs_new_worker: true,
            first_tables: vec!["orders".into()],
            mask: None,
            run_sql: String::new(),
            refresh: Refresh::default(),
            accept: vec!["objects".into()],
            fallback: Some(Fallback {
                points: Vec::new(),
                recovery_point: Millis(10_000),
                request: crate::TimeRequest::Latest,
            }),
        }
    }

    #[test]
    fn options_are_stored_and_shown() {
        assert_eq!(JobOptions::from(Vec::from(all())), all());
        assert_eq!(Vec::from(JobOptions::default()), []);
        let only = JobOptions {
            globals: Globals::Only,
            standby: Some(Box::default()),
            promotion: Some(Promotion::Named),
            ..JobOptions::default()
        };
        assert_eq!(JobOptions::from(Vec::from(only.clone())), only);
        assert_eq!(
            all().given().join(", "),
            "strict, exclude_databases = ('test_*'), exclude_schemas = ('shop.audit'), exclude_tables = ('it''s.*', 't'), exclude_table_data = ('log'), globals = false, give_up_after = '2h', description = 'Zoë''s', recovery_point = '10s', point_budget = '20%', publication, compare, compact, no_chain, split_tables, prove_limit_mib = '512', alert_rows = '20%', where = 'note = ''x''', first_tables = ('orders'), replace, for = ('shops=7'), links = ('jobs='), accept = ('objects'), new_name_if_exists"
        );
    }

    #[test]
    fn exclusions_have_as_many_parts_as_their_kind() {
        let patterns = all().exclude.read().expect("patterns");
        assert!(patterns.has_database("test_1") && !patterns.has_database("shop"));
        assert!(patterns.has_table("shop", "audit", "x"), "with its schema");
        assert!(!patterns.has_table("bank", "audit", "x"));
        assert!(patterns.has_table("bank", "public", "t"));
        for exclude in [
            Exclusions {
                databases: vec!["a.b".into()],
                ..Exclusions::default()
            },
            Exclusions {
                schemas: vec!["a.b.c".into()],
                ..Exclusions::default()
            },
        ] {
            let fault = exclude.read().expect_err("too many parts");
            assert!(fault.message.contains("too many parts"), "{fault}");
        }
    }
}
