//! Every option of a job, declared once.
//!
//! A field's comment is its help. Its flag, its name in SQL, gRPC and fleet files, its field in the console, its stored
//! form and its row in the manual all follow from the declaration. [`JobOption`] lists what a declaration can set.

mod declaration;
mod value;

use serde::{Deserialize, Serialize};

use self::declaration::options;
pub use self::declaration::{JobOption, Options};
pub use self::value::ValueKind;
use crate::added::is_default;
use crate::alert_rule::AlertRule;
use crate::customer::read_link_file;
use crate::error::Fault;
use crate::exclusions::read_patterns;
use crate::log::MIN_RECOVERY_POINT;
use crate::name_pattern::NamePattern;
use crate::shortfall::check_names;
use crate::source_kind::SourceKind;
use crate::stored_job::StoredOptions;
use crate::units::Millis;

/// Whoever guesses the secret of a mask can turn short values back.
const MIN_SECRET_LENGTH: usize = 16;

options! {
    /// What the user asks of a backup, or of a schedule and its backups.
    #[derive(Serialize, Deserialize)]
    #[serde(try_from = "StoredOptions", into = "StoredOptions")]
    pub struct BackupOptions {
        /// Fail at the first object that cannot be backed up
        strict: bool as Switch { needs_definitions: false },
        /// The objects to leave out.
        exclude: Exclusions,
        /// PostgreSQL: skip roles, memberships and tablespaces
        globals: bool as OnByDefault { flag: Some("no-globals"), is_filter: true },
        /// Fail after waiting this long (90min, 2h) for a member, store or worker
        give_up_after: Option<Millis> as Duration { needs_definitions: false },
        /// One line of free text, shown in lists of jobs and backups
        description: String as Line { needs_definitions: false, is_recorded: true },
        /// Follow the log afterwards, and store each commit within this time (10s)
        recovery_point: Option<Millis> as Duration {
            needs_definitions: false,
            label: Some("Recovery point"),
            check: check_recovery_point,
        },
        /// PostgreSQL: let complete points use this share of one server core (5%)
        point_budget: Option<u8> as Percent {},
        /// PostgreSQL: start chains with a publication, instead of test_decoding
        publication: bool as Switch {},
        /// PostgreSQL: compare the whole chain with the server, in an incremental
        compare: bool as Switch {},
        /// In a schedule, compact the chain after every 24 incrementals
        compact: bool as Switch { needs_definitions: false, needs_schedule: true },
        /// PostgreSQL: no incremental will follow a full, so the servers need not retain their log
        no_chain: bool as Switch { needs_definitions: false },
        /// PostgreSQL: read each large table with several streams, which is faster but empties the server's cache
        split_tables: bool as Switch {},
        /// PostgreSQL: a schedule's restore tests load a sample of at most this many MiB; 0 loads all rows
        prove_limit_mib: Option<u32> as Number { needs_schedule: true },
        /// PostgreSQL: alert if a transaction changes more of a table, or a burst deletes more (10000, 20%)
        alert_rows: Option<AlertRule> as Alert {},
        /// PostgreSQL: keep these links with the backups, one on each line, for every request about one customer
        link_file: String as Document { is_recorded: true, check: check_links },
        /// The masked copy that a schedule keeps fresh.
        refresh: Refresh,
    }
}

options! {
    /// What the user asks of a restore. An export offers only some of these.
    pub struct RestoreOptions {
        /// PostgreSQL: restore everything except the rows
        schema_only: bool as Switch { is_filter: true },
        /// PostgreSQL, with only the schema: read and verify all rows as a restore would, but write none
        verify_data: bool as Switch { name: "verify_backup_table_data", is_filter: true },
        /// PostgreSQL: skip foreign keys to tables that do not exist and are not restored
        skip_missing_foreign_keys: bool as Switch {
            is_filter: true,
            label: Some("Skip foreign keys to missing tables"),
        },
        /// PostgreSQL, with tables: skip defaults that use a sequence that does not exist and is not restored
        skip_missing_sequences: bool as Switch {
            is_filter: true,
            needs_tables: true,
            label: Some("Skip defaults that use missing sequences"),
        },
        /// PostgreSQL, with tables: restore a sequence that another table owns, without its owner
        skip_missing_sequence_owners: bool as Switch {
            is_filter: true,
            needs_tables: true,
            label: Some("Restore sequences without their missing owners"),
        },
        /// Who owns and may use the restored objects.
        rights: Rights,
        /// Fail at the first object that cannot be restored
        strict: bool as Switch { needs_definitions: false },
        /// The objects to leave out.
        exclude: Exclusions,
        /// PostgreSQL: skip roles, memberships and tablespaces
        globals: bool as OnByDefault { flag: Some("no-globals"), is_filter: true },
        /// PostgreSQL: restore only roles, memberships and tablespaces
        globals_only: bool as Switch { is_filter: true },
        /// Fail after waiting this long (90min, 2h) for a member, store or worker
        give_up_after: Option<Millis> as Duration { needs_definitions: false },
        /// PostgreSQL: restore only the rows of the named tables that meet an SQL condition
        condition: String as Condition { name: "where", is_filter: true },
        /// PostgreSQL: open a database with the tables that match, before the others
        first_tables: Vec<String> as Texts { flag: Some("first-table"), check: check_tables },
        /// PostgreSQL: take the name of an existing database, which is kept unless it is a masked copy
        replace: bool as Switch {},
        /// The only customer whose rows are restored.
        customer: Customer,
        /// PostgreSQL: an export of one customer keeps its people's logins and its tokens, as a restore does
        keep_logins: bool as Switch {},
        /// PostgreSQL: mask the rows by these rules; each column needs one, and an empty file gives a draft
        mask: Option<String> as Mask {},
        /// PostgreSQL: derive the masks from the secret in this file, so that each run gives the same ones
        mask_secret: String as Document { check: check_secret },
        /// PostgreSQL: run this SQL in the restored database, before that takes its name
        run_sql: String as Document {},
        /// Go on in spite of a shortfall, by the name that the refusal gives it
        accept: Vec<String> as Texts {
            needs_definitions: false,
            value_name: "NAME",
            check: check_names,
        },
    }
}

options! {
    /// Who owns and may use what a restore or a standby creates.
    #[derive(Copy)]
    pub struct Rights {
        /// PostgreSQL: grant no privileges; by default, those of existing roles are granted
        grants: bool as OnByDefault {
            flag: Some("no-grants"),
            is_filter: true,
            label: Some("Leave out all privileges"),
        },
        /// PostgreSQL: make the restoring role the owner of everything
        owners: bool as OnByDefault {
            flag: Some("no-owner"),
            is_filter: true,
            label: Some("Give all objects to the restoring role"),
        },
        /// PostgreSQL: give objects of missing roles to the restoring role; skip the policies and user mappings of such roles
        skip_missing_roles: bool as Switch {
            is_filter: true,
            label: Some("Give objects of missing roles to the restoring role"),
        },
    }
}

options! {
    /// Exclusion patterns, in the syntax of [`NamePattern`].
    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    pub struct Exclusions {
        /// PostgreSQL: skip databases that match a pattern, as in pg_dump
        databases: Vec<String> as Texts {
            name: "exclude_databases",
            flag: Some("exclude-database"),
            is_filter: true,
            check: |patterns| read_patterns(patterns, 1, "databases").map(drop),
        },
        /// PostgreSQL: skip schemas that match SCHEMA or DATABASE.SCHEMA
        schemas: Vec<String> as Texts {
            name: "exclude_schemas",
            flag: Some("exclude-schema"),
            short: Some('N'),
            is_filter: true,
            check: |patterns| read_patterns(patterns, 2, "schemas").map(drop),
        },
        /// PostgreSQL: skip tables that match TABLE, SCHEMA.TABLE or DATABASE.SCHEMA.TABLE
        tables: Vec<String> as Texts {
            name: "exclude_tables",
            flag: Some("exclude-table"),
            short: Some('T'),
            is_filter: true,
            check: check_tables,
        },
        /// PostgreSQL: keep the definitions of the tables that match, and skip their rows
        #[serde(skip_serializing_if = "is_default")]
        table_data: Vec<String> as Texts { name: "exclude_table_data", is_filter: true, check: check_tables },
    }
}

options! {
    /// The rows and links of `--for` and `--link`, as they were typed. Without rows, it names no customer.
    #[derive(Serialize, Deserialize)]
    #[serde(default)]
    pub struct Customer {
        /// PostgreSQL: restore only a row and all that belongs to it, such as organizations=42
        rows: Vec<String> as Conditions {
            name: "for",
            value_name: "TABLE=KEY",
            is_filter: true,
            check: check_customer,
        },
        /// PostgreSQL: add a link to such a row, as in audits.subject=users, or stop one
        #[serde(skip_serializing_if = "is_default")]
        links: Vec<String> as Conditions {
            flag: Some("link"),
            value_name: "LINK",
            is_filter: true,
            check: check_link_list,
        },
    }
}

options! {
    /// Makes a schedule replace a database of another source with a masked copy, again and again.
    pub struct Refresh {
        /// PostgreSQL: replace this database of another source with a masked copy, at once and then regularly
        database: String as Line { name: "refresh", value_name: "DATABASE", needs_schedule: true },
        /// PostgreSQL: the source of that database; by default, the one that is named for restore tests
        into: String as Line { name: "refresh_into", value_name: "SOURCE", needs_schedule: true },
        /// PostgreSQL: when to refresh it, such as '0 4 * * *'; by default, daily
        recurring: String as Line { name: "refresh_recurring", value_name: "CRON", needs_schedule: true },
        /// PostgreSQL: the rules that mask such a copy
        mask: String as Document { name: "refresh_mask", needs_schedule: true },
        /// PostgreSQL: the SQL that runs in such a copy, before that takes its name
        sql: String as Document { name: "refresh_sql", needs_schedule: true },
        /// PostgreSQL: such a copy has only a row and all that belongs to it, such as organizations=42
        customer: Vec<String> as Texts {
            name: "refresh_for",
            value_name: "TABLE=KEY",
            needs_schedule: true,
            check: check_customer,
        },
        /// PostgreSQL: add a link to such a row, or stop one
        links: Vec<String> as Texts { name: "refresh_link", value_name: "LINK", needs_schedule: true, check: check_link_list },
        /// PostgreSQL: make such a copy in spite of a shortfall
        accept: Vec<String> as Texts { name: "refresh_accept", value_name: "NAME", needs_schedule: true, check: check_names },
        /// PostgreSQL: such a copy lacks the rows of the tables that match
        table_data: Vec<String> as Texts { name: "refresh_exclude_table_data", needs_schedule: true, check: check_tables },
        /// PostgreSQL: derive its masks from the cluster key, so that each refresh gives the same ones
        same_masks: bool as Switch { name: "refresh_same_masks", needs_schedule: true },
    }
}

fn check_tables(patterns: &[String]) -> Result<(), Fault> {
    read_patterns(patterns, 3, "tables").map(drop)
}

fn check_secret(texts: &[String]) -> Result<(), Fault> {
    if texts
        .iter()
        .any(|text| text.trim().len() < MIN_SECRET_LENGTH)
    {
        let message = format!("a secret needs at least {MIN_SECRET_LENGTH} characters");
        return Err(Fault::invalid(message).hint("make one with `openssl rand -hex 32`"));
    }
    Ok(())
}

fn check_link_list(links: &[String]) -> Result<(), Fault> {
    let customer = Customer {
        rows: Vec::new(),
        links: links.to_vec(),
    };
    customer.read().map(drop)
}

fn check_customer(rows: &[String]) -> Result<(), Fault> {
    let customer = Customer {
        rows: rows.to_vec(),
        links: Vec::new(),
    };
    customer.read().map(drop)
}

fn check_links(files: &[String]) -> Result<(), Fault> {
    let mut files = files.iter();
    files.try_for_each(|text| read_link_file(text).map(drop))
}

fn check_recovery_point(values: &[String]) -> Result<(), Fault> {
    for text in values {
        if value::read_duration(text)?.is_some_and(|limit| limit < MIN_RECOVERY_POINT) {
            let least = MIN_RECOVERY_POINT.in_words();
            return Err(Fault::invalid(format!("it must be at least {least}")).hint("try 10s"));
        }
    }
    Ok(())
}

impl BackupOptions {
    /// Checks that a kind of source supports every option, and that they fit each other.
    ///
    /// # Errors
    /// `Unsupported`, for the first option that would have no effect.
    pub fn check(&self, source: SourceKind) -> Result<(), Fault> {
        self.check_source(source)?;
        if self.alert_rows.is_some() && self.recovery_point.is_none() {
            let message = "cannot use alert_rows without recovery_point: only a follower sees transactions in time";
            return Err(Fault::unsupported(message).hint("add a recovery point, such as 10s"));
        }
        Ok(())
    }
}

impl RestoreOptions {
    /// Returns whether rows are read, either to load or only to check them.
    #[must_use]
    pub fn reads_rows(&self) -> bool {
        !self.schema_only || self.verify_data
    }

    /// Parses [`Self::first_tables`].
    ///
    /// # Errors
    /// As [`Exclusions::read`].
    pub fn read_first_tables(&self) -> Result<Vec<NamePattern>, Fault> {
        read_patterns(&self.first_tables, 3, "tables")
    }
}

impl Refresh {
    /// Returns the options of its restore.
    #[must_use]
    pub fn make_options(&self) -> RestoreOptions {
        let mut options = RestoreOptions::default();
        // The other server keeps its own logins.
        options.rights.skip_missing_roles = true;
        options.replace = true;
        options.mask = Some(self.mask.clone());
        options.run_sql.clone_from(&self.sql);
        options.customer.rows.clone_from(&self.customer);
        if !self.customer.is_empty() {
            options.customer.links.clone_from(&self.links);
        }
        options.accept.clone_from(&self.accept);
        options.exclude.table_data.clone_from(&self.table_data);
        options
    }

    /// Returns whether none of its options is set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        is_default(self)
    }
}

#[cfg(test)]
pub(crate) mod tests;
