//! The table of job options. Flags, SQL, gRPC and the manual all derive from it.
//!
//! Outside [`JobOptions`], an option is a name and its values as text.

use std::collections::BTreeMap;

use crate::count_of;
use crate::error::Fault;
use crate::fault_kind::{MAX_SHORTFALL_NAME_BYTES, MAX_SHORTFALL_NAMES};
use crate::interval::parse_interval;
use crate::job::JobKind::{self, Backup, Restore};
use crate::job_options::{Globals, JobOptions};
use crate::log::MIN_RECOVERY_POINT;
use crate::mask::Mask;
use crate::printable::printable;
use crate::source_kind::{SourceDescriptor, SourceKind};
use crate::units::Millis;

/// The length limit of a free text, in characters.
const MAX_TEXT: usize = 256;

/// The length limit of a condition, in bytes.
const MAX_CONDITION: usize = 64 << 10;

/// The definition of one option of backups and restores.
#[derive(Debug)]
pub struct JobOption {
    /// The name in SQL and gRPC.
    pub name: &'static str,
    /// The command-line flag, without dashes.
    pub flag: &'static str,
    /// The letter that `pg_dump` has for the same flag.
    pub short: Option<char>,
    /// The jobs that accept it. Schedules accept the options of backups.
    pub jobs: &'static [JobKind],
    /// Whether a kind of source supports it.
    pub sources: fn(&SourceDescriptor) -> bool,
    /// Whether the layer's manifest records it. Lists of backups then show it in a column.
    pub is_recorded: bool,
    /// One line for `--help` and the manual.
    pub help: &'static str,
    field: Field,
}

impl JobOption {
    /// The size limit of an option that is the content of a file. Two of them fit into a request.
    pub const MAX_DOCUMENT_BYTES: usize = 384 << 10;

    /// All options, in the order in which they are printed.
    pub const ALL: &[Self] = &[
        Self {
            name: "strict",
            flag: "strict",
            short: None,
            jobs: &[Backup, Restore],
            sources: |_| true,
            is_recorded: false,
            help: "Fail at the first object that cannot be backed up or restored",
            field: Field::Switch(|options| &mut options.strict),
        },
        Self {
            name: "exclude_databases",
            flag: "exclude-database",
            short: None,
            jobs: &[Backup, Restore],
            sources: |kind| kind.has_schemas,
            is_recorded: false,
            help: "PostgreSQL: skip databases that match a pattern, as in pg_dump",
            field: Field::Patterns(|options| &mut options.exclude.databases),
        },
        Self {
            name: "exclude_schemas",
            flag: "exclude-schema",
            short: Some('N'),
            jobs: &[Backup, Restore],
            sources: |kind| kind.has_schemas,
            is_recorded: false,
            help: "PostgreSQL: skip schemas that match SCHEMA or DATABASE.SCHEMA",
            field: Field::Patterns(|options| &mut options.exclude.schemas),
        },
        Self {
            name: "exclude_tables",
            flag: "exclude-table",
            short: Some('T'),
            jobs: &[Backup, Restore],
            sources: |kind| kind.has_schemas,
            is_recorded: false,
            help: "PostgreSQL: skip tables that match TABLE, SCHEMA.TABLE or DATABASE.SCHEMA.TABLE",
            field: Field::Patterns(|options| &mut options.exclude.tables),
        },
        Self {
            name: "exclude_table_data",
            flag: "exclude-table-data",
            short: None,
            jobs: &[Backup, Restore],
            sources: |kind| kind.has_schemas,
            is_recorded: false,
            help: "PostgreSQL: keep the definitions of the tables that match, and skip their rows",
            field: Field::Patterns(|options| &mut options.exclude.table_data),
        },
        Self {
            name: "globals",
            flag: "no-globals",
            short: None,
            jobs: &[Backup, Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: skip roles, memberships and tablespaces",
            field: Field::Globals(Globals::Without),
        },
        Self {
            name: "globals_only",
            flag: "globals-only",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: restore only roles, memberships and tablespaces",
            field: Field::Globals(Globals::Only),
        },
        Self {
            name: "give_up_after",
            flag: "give-up-after",
            short: None,
            jobs: &[Backup, Restore],
            sources: |_| true,
            is_recorded: false,
            help: "Fail after waiting this long (90min, 2h) for a member, store or worker",
            field: Field::Duration(|options| &mut options.give_up_after),
        },
        Self {
            name: "description",
            flag: "description",
            short: None,
            jobs: &[Backup],
            sources: |_| true,
            is_recorded: true,
            help: "One line of free text, shown in lists of jobs and backups",
            field: Field::Text(|options| &mut options.description),
        },
        Self {
            name: "recovery_point",
            flag: "recovery-point",
            short: None,
            jobs: &[Backup],
            sources: |_| true,
            is_recorded: false,
            help: "Follow the log afterwards, and store each commit within this time (10s)",
            field: Field::Duration(|options| &mut options.recovery_point),
        },
        Self {
            name: "point_budget",
            flag: "point-budget",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: let complete points use this share of one server core (5%)",
            field: Field::Percent(|options| &mut options.point_budget),
        },
        Self {
            name: "publication",
            flag: "publication",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: start chains with a publication, instead of test_decoding",
            field: Field::Switch(|options| &mut options.publication),
        },
        Self {
            name: "compare",
            flag: "compare",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: compare the whole chain with the server, in an incremental",
            field: Field::Switch(|options| &mut options.compare),
        },
        Self {
            name: "compact",
            flag: "compact",
            short: None,
            jobs: &[Backup],
            sources: |_| true,
            is_recorded: false,
            help: "In a schedule, compact the chain after every 24 incrementals",
            field: Field::Switch(|options| &mut options.compact),
        },
        Self {
            name: "no_chain",
            flag: "no-chain",
            short: None,
            jobs: &[Backup],
            sources: |_| true,
            is_recorded: false,
            help: "PostgreSQL: no incremental will follow a full, so the servers need not retain their log",
            field: Field::Switch(|options| &mut options.no_chain),
        },
        Self {
            name: "split_tables",
            flag: "split-tables",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: read each large table with several streams, which is faster but empties the server's cache",
            field: Field::Switch(|options| &mut options.split_tables),
        },
        Self {
            name: "prove_limit_mib",
            flag: "prove-limit-mib",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: a schedule's restore tests load a sample of at most this many MiB; 0 loads all rows",
            field: Field::Number(|options| &mut options.prove_limit_mib),
        },
        Self {
            name: "alert_rows",
            flag: "alert-rows",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: alert if a transaction changes more of a table, or a burst deletes more (10000, 20%)",
            field: Field::Alert,
        },
        Self {
            name: "where",
            flag: "where",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: restore only the rows of the named tables that meet an SQL condition",
            field: Field::Condition,
        },
        Self {
            name: "first_tables",
            flag: "first-table",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: open a database with the tables that match, before the others",
            field: Field::Patterns(|options| &mut options.first_tables),
        },
        Self {
            name: "replace",
            flag: "replace",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: take the name of an existing database, which is kept unless it is a masked copy",
            field: Field::Switch(|options| &mut options.replace),
        },
        Self {
            name: "for",
            flag: "for",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: restore only a row and all that belongs to it, such as organizations=42",
            field: Field::Texts("TABLE=KEY", |options| &mut options.customer.rows),
        },
        Self {
            name: "links",
            flag: "link",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: add a link to such a row, as in audits.subject=users, or stop one",
            field: Field::Texts("LINK", |options| &mut options.customer.links),
        },
        Self {
            name: "mask",
            flag: "mask",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: mask the rows by these rules; each column needs one, and an empty file gives a draft",
            field: Field::Mask,
        },
        Self {
            name: "run_sql",
            flag: "run-sql",
            short: None,
            jobs: &[Restore],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: run this SQL in the restored database, before that takes its name",
            field: Field::Document(|options| &mut options.run_sql),
        },
        Self {
            name: "accept",
            flag: "accept",
            short: None,
            jobs: &[Restore],
            sources: |_| true,
            is_recorded: false,
            help: "Go on in spite of a shortfall, by the name that the refusal gives it",
            field: Field::Accept,
        },
        Self {
            name: "refresh",
            flag: "refresh",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: a schedule's restore tests replace this database of their scratch source with a masked copy",
            field: Field::Text(|options| &mut options.refresh.database),
        },
        Self {
            name: "refresh_mask",
            flag: "refresh-mask",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: the rules that mask such a copy",
            field: Field::Document(|options| &mut options.refresh.mask),
        },
        Self {
            name: "refresh_sql",
            flag: "refresh-sql",
            short: None,
            jobs: &[Backup],
            sources: |kind| kind.has_definitions,
            is_recorded: false,
            help: "PostgreSQL: the SQL that runs in such a copy, before that takes its name",
            field: Field::Document(|options| &mut options.refresh.sql),
        },
    ];
}

/// The kind of value that an option takes. Except for `Bool`, an empty value restores the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ValueKind {
    /// `true` or `false`.
    Bool {
        /// The value if the option is absent. The flag selects the opposite.
        default: bool,
    },
    /// Any number of name patterns, or of other short texts.
    Patterns,
    /// A length of time, such as `2h`.
    Duration,
    /// One line of free text.
    Text,
}

/// Where [`JobOptions`] holds an option.
#[derive(Debug, Clone, Copy)]
enum Field {
    Switch(fn(&mut JobOptions) -> &mut bool),
    /// A switch that selects this value of [`JobOptions::globals`].
    Globals(Globals),
    Patterns(fn(&mut JobOptions) -> &mut Vec<String>),
    /// A list of the customer, with the name of its values.
    Texts(&'static str, fn(&mut JobOptions) -> &mut Vec<String>),
    Duration(fn(&mut JobOptions) -> &mut Option<Millis>),
    Text(fn(&mut JobOptions) -> &mut String),
    Percent(fn(&mut JobOptions) -> &mut Option<u8>),
    Number(fn(&mut JobOptions) -> &mut Option<u32>),
    Alert,
    Condition,
    Accept,
    /// The content of a file.
    Document(fn(&mut JobOptions) -> &mut String),
    /// The same, but an empty one is a mask too. An unset variable must not give a copy with clear values.
    Mask,
}

impl JobOption {
    /// The options that a kind of job accepts.
    pub fn of(job: JobKind) -> impl Iterator<Item = &'static Self> {
        Self::ALL
            .iter()
            .filter(move |option| option.jobs.contains(&job))
    }

    /// The options that manifests record.
    pub fn recorded() -> impl Iterator<Item = &'static Self> {
        Self::ALL.iter().filter(|option| option.is_recorded)
    }

    /// The option with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        Self::ALL.iter().find(|option| option.name == name)
    }

    /// The kind of its value.
    #[must_use]
    pub fn kind(&self) -> ValueKind {
        match self.field {
            Field::Switch(_) | Field::Globals(_) => ValueKind::Bool {
                default: matches!(self.field, Field::Globals(Globals::Without)),
            },
            Field::Patterns(_) | Field::Texts(..) | Field::Accept => ValueKind::Patterns,
            Field::Duration(_) => ValueKind::Duration,
            Field::Text(_)
            | Field::Percent(_)
            | Field::Number(_)
            | Field::Alert
            | Field::Condition
            | Field::Document(_)
            | Field::Mask => ValueKind::Text,
        }
    }

    /// What a command's help calls its value.
    #[must_use]
    pub fn value_name(&self) -> &'static str {
        match self.field {
            Field::Patterns(_) => "PATTERN",
            Field::Texts(name, _) => name,
            Field::Accept => "NAME",
            Field::Duration(_) => "TIME",
            _ if self.is_document() => "FILE",
            _ => "TEXT",
        }
    }

    /// Whether its value is the content of a file. A command takes that file's name.
    #[must_use]
    pub fn is_document(&self) -> bool {
        matches!(self.field, Field::Document(_) | Field::Mask)
    }

    /// Returns a value for display. A document is shown by its size and its digest.
    #[must_use]
    pub fn show_value(&self, value: &str) -> String {
        if !self.is_document() {
            return value.to_owned();
        }
        let lines = count_of(value.lines().count(), "line");
        format!("({lines}, {:.12})", blake3::hash(value.as_bytes()).to_hex())
    }

    /// Whether it narrows what a job covers.
    #[must_use]
    pub fn is_filter(&self) -> bool {
        matches!(
            self.field,
            Field::Globals(_) | Field::Patterns(_) | Field::Texts(..) | Field::Condition
        ) && self.name != "first_tables"
    }

    /// The value of a `Bool` option that is not its default.
    fn switched(&self) -> String {
        (self.kind() == ValueKind::Bool { default: false }).to_string()
    }

    /// Moves its values out of `options`. There are none if it has its default.
    fn take(&self, options: &mut JobOptions) -> Vec<String> {
        let value = match self.field {
            Field::Switch(field) => field(options).then(|| self.switched()),
            Field::Globals(scope) => (options.globals == scope).then(|| self.switched()),
            Field::Patterns(field) | Field::Texts(_, field) => {
                return std::mem::take(field(options));
            }
            Field::Accept => return std::mem::take(&mut options.accept),
            Field::Duration(field) => field(options).map(Millis::in_words),
            Field::Mask => options.mask.take().map(|mask| mask.rules),
            Field::Text(field) | Field::Document(field) => {
                Some(std::mem::take(field(options))).filter(|text| !text.is_empty())
            }
            Field::Percent(field) => field(options).map(|share| format!("{share}%")),
            Field::Number(field) => field(options).map(|number| number.to_string()),
            Field::Alert => options.alert_rows.map(|rule| rule.to_string()),
            Field::Condition => Some(std::mem::take(&mut options.condition))
                .filter(|condition| !condition.is_empty()),
        };
        value.into_iter().collect()
    }

    fn set(&self, options: &mut JobOptions, values: &[String]) -> Result<(), Fault> {
        let single = || match values {
            [] => Ok(""),
            [value] => Ok(value.as_str()),
            _ => Err(Fault::invalid("it takes only one value")),
        };
        let is_switched = || match single()? {
            value @ ("true" | "false") => Ok(value == self.switched()),
            _ => Err(Fault::invalid("the value must be true or false")),
        };
        match self.field {
            Field::Switch(field) => *field(options) = is_switched()?,
            Field::Globals(scope) => match (is_switched()?, options.globals) {
                (true, Globals::AsTarget) => options.globals = scope,
                (true, other) if other != scope => {
                    let both = Fault::invalid("cannot have both globals_only and globals = false");
                    return Err(both.hint("leave one of them out"));
                }
                (false, same) if same == scope => options.globals = Globals::AsTarget,
                _ => {}
            },
            Field::Patterns(field) => {
                *field(options) = values
                    .iter()
                    .filter(|value| !value.is_empty())
                    .cloned()
                    .collect();
                options.exclude.read()?;
                options.read_first_tables()?;
            }
            Field::Texts(_, field) => {
                *field(options) = values.to_vec();
                options.customer.read()?;
            }
            Field::Duration(field) => {
                *field(options) = duration(single()?)?;
                if (options.recovery_point).is_some_and(|limit| limit < MIN_RECOVERY_POINT) {
                    let least = MIN_RECOVERY_POINT.in_words();
                    return Err(
                        Fault::invalid(format!("it must be at least {least}")).hint("try 10s")
                    );
                }
            }
            Field::Accept => options.accept = read_names(values)?,
            Field::Text(field) => *field(options) = line(single()?)?,
            Field::Percent(field) => *field(options) = percent(single()?)?,
            Field::Number(field) => *field(options) = parse_number(single()?)?,
            Field::Alert => {
                options.alert_rows = Some(single()?)
                    .filter(|rule| !rule.is_empty())
                    .map(str::parse)
                    .transpose()?
            }
            Field::Condition => options.condition = condition(single()?)?,
            Field::Document(field) => *field(options) = read_document(single()?)?,
            Field::Mask => {
                let rules = read_document(single()?)?;
                options.mask = Some(Mask {
                    rules,
                    secret: None,
                });
            }
        }
        Ok(())
    }

    /// Like [`Self::sql`], for display.
    fn describe(&self, values: &[String]) -> String {
        let shown: Vec<_> = values.iter().map(|value| self.show_value(value)).collect();
        self.sql(&shown)
    }

    /// The option as SQL writes it.
    fn sql(&self, values: &[String]) -> String {
        let quoted = values
            .iter()
            .map(|value| format!("'{}'", value.replace('\'', "''")));
        let name = self.name;
        let quoted = quoted.collect::<Vec<_>>().join(", ");
        match self.kind() {
            ValueKind::Bool { default: false } => name.to_owned(),
            ValueKind::Bool { default: true } => format!("{name} = false"),
            ValueKind::Patterns => format!("{name} = ({quoted})"),
            ValueKind::Duration | ValueKind::Text => format!("{name} = {quoted}"),
        }
    }
}

impl JobOptions {
    /// The options that differ from their defaults, with their values.
    pub fn values(&self) -> impl Iterator<Item = (&'static JobOption, Vec<String>)> + use<> {
        let mut copy = self.clone();
        let all = JobOption::ALL
            .iter()
            .map(move |option| (option, option.take(&mut copy)));
        all.filter(|(_, values)| !values.is_empty())
    }

    /// The options that the manifest records, each as one text.
    #[must_use]
    pub fn recorded(&self) -> BTreeMap<String, String> {
        let recorded = self.values().filter(|(option, _)| option.is_recorded);
        let texts = recorded.map(|(option, values)| (option.name.to_owned(), values.join(", ")));
        texts.collect()
    }

    /// Replaces the values of one option.
    ///
    /// # Errors
    /// `Unsupported` for an unknown name, `InvalidArgument` for an illegal value.
    pub fn set(&mut self, name: &str, values: &[String]) -> Result<(), Fault> {
        let option = JobOption::named(name).ok_or_else(|| {
            let message = format!("there is no option \"{}\"", name.escape_debug());
            Fault::unsupported(message).hint("check its spelling, or upgrade the cluster")
        })?;
        let result = option.set(self, values);
        result.map_err(|fault| fault.context(format_args!("option {name}")))
    }

    /// Checks that a job and its source support every option. No option is ever ignored.
    ///
    /// # Errors
    /// `Unsupported`, for the first option that does not apply.
    pub fn check(&self, job: JobKind, source: SourceKind) -> Result<(), Fault> {
        for (option, values) in self.values() {
            let (context, hint) = if !option.jobs.contains(&job) {
                (format!("in a {job} job"), "leave the option out")
            } else if !(option.sources)(source.descriptor()) {
                let hint = "leave the option out; to select databases or tables, name them";
                (format!("with a source of kind {source}"), hint)
            } else {
                continue;
            };
            let message = format!("cannot use {} {context}", option.describe(&values));
            return Err(Fault::unsupported(message).hint(hint));
        }
        if self.alert_rows.is_some() && self.recovery_point.is_none() {
            let message = "cannot use alert_rows without recovery_point: only a follower sees transactions in time";
            return Err(Fault::unsupported(message).hint("add a recovery point, such as 10s"));
        }
        Ok(())
    }

    /// The options that differ from their defaults, as SQL writes them.
    #[must_use]
    pub fn given(&self) -> Vec<String> {
        let given = self
            .values()
            .map(|(option, values)| option.describe(&values));
        // The coordinator chooses the ending, so it has no row in the table.
        let renames = self
            .name_ending
            .as_ref()
            .map(|_| "new_name_if_exists".to_owned());
        given.chain(renames).collect()
    }
}

fn read_names(names: &[String]) -> Result<Vec<String>, Fault> {
    let is_too_long = |name: &String| name.len() > MAX_SHORTFALL_NAME_BYTES;
    if names.len() > MAX_SHORTFALL_NAMES || names.iter().any(is_too_long) {
        let message = format!(
            "the limit is {MAX_SHORTFALL_NAMES} names of {MAX_SHORTFALL_NAME_BYTES} bytes each"
        );
        return Err(Fault::invalid(message).hint("give only the names that the refusal has"));
    }
    let given = names.iter().filter(|name| !name.is_empty());
    Ok(given.cloned().collect())
}

fn percent(text: &str) -> Result<Option<u8>, Fault> {
    match text.strip_suffix('%').unwrap_or(text).trim().parse() {
        Ok(share @ 1..=100) => Ok(Some(share)),
        _ if text.is_empty() => Ok(None),
        _ => {
            let message = format!("\"{}\" is not a percentage", text.escape_debug());
            Err(Fault::invalid(message).hint("write a whole number from 1% to 100%"))
        }
    }
}

fn parse_number(text: &str) -> Result<Option<u32>, Fault> {
    match text.trim().parse() {
        Ok(number) => Ok(Some(number)),
        Err(_) if text.is_empty() => Ok(None),
        Err(_) => {
            let message = format!("\"{}\" is not a number", text.escape_debug());
            Err(Fault::invalid(message).hint("write a whole number without a unit, such as 1024"))
        }
    }
}

fn duration(text: &str) -> Result<Option<Millis>, Fault> {
    match parse_interval(text).and_then(|micros| u64::try_from(micros).ok()) {
        Some(micros) => Ok(Some(Millis(micros / 1000))),
        None if text.is_empty() || text.eq_ignore_ascii_case("none") => Ok(None),
        None => {
            let message = format!("\"{}\" is not a duration", text.escape_debug());
            Err(Fault::invalid(message).hint("write it as 90min, 2h or 3 days"))
        }
    }
}

fn condition(text: &str) -> Result<String, Fault> {
    if text.len() > MAX_CONDITION {
        let message = format!(
            "the condition has {} bytes, and the limit is {MAX_CONDITION}",
            text.len()
        );
        return Err(Fault::invalid(message).hint("restore all rows, and select from the copy"));
    }
    // An unset variable of the shell must not select every row.
    if text.trim().is_empty() || text.contains('\0') {
        return Err(
            Fault::invalid("this is not a condition").hint("write it as in SQL: customer_id = 7")
        );
    }
    Ok(text.trim().to_owned())
}

fn read_document(text: &str) -> Result<String, Fault> {
    if text.len() > JobOption::MAX_DOCUMENT_BYTES {
        let message = format!(
            "it has {} bytes, and the limit is {}",
            text.len(),
            JobOption::MAX_DOCUMENT_BYTES
        );
        return Err(Fault::invalid(message)
            .hint("shorten it; in a mask, [users] stands for that table in every schema"));
    }
    if text.contains('\0') {
        return Err(Fault::invalid("it is not text").hint("save it as UTF-8"));
    }
    Ok(text.to_owned())
}

fn line(text: &str) -> Result<String, Fault> {
    let length = text.chars().count();
    if length > MAX_TEXT {
        let message = format!("the text has {length} characters, and the limit is {MAX_TEXT}");
        return Err(Fault::invalid(message).hint("shorten it"));
    }
    if printable(text) != text {
        let message = format!("\"{}\" contains a control character", printable(text));
        return Err(Fault::invalid(message).hint("write one line of plain text"));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests;
