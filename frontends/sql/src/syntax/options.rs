//! Options such as `WITH a, b = 'x'`. Each statement has a table that defines its options, their
//! value kinds and their print order.

use holdfast_types::{BackupOptions, JobOption, Options as _, RestoreOptions, ValueKind};
use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::expression::Str;

/// The kind of value that an option takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OptionKind {
    /// No value.
    Flag,
    /// No value, `= TRUE`, or `= FALSE`, which is the same as omitting the option.
    Switch,
    /// An optional boolean value.
    Bool,
    /// A string.
    Text,
    /// A string that is hidden when printed.
    Secret,
    /// A server's address, which is printed without any password.
    Address,
    /// One or more URIs, which are hidden when printed.
    Uris,
    /// One or more strings.
    Texts,
}

/// The definition of one option.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OptionSpec {
    /// The option's name as printed. It may have several words.
    pub(crate) name: &'static str,
    pub(crate) kind: OptionKind,
}

/// An option that was removed or never supported.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct NoOption {
    pub(crate) name: &'static str,
    /// The reason, and what to do instead.
    pub(crate) why: &'static str,
}

/// The options of a statement, in print order.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct OptionTable {
    pub(crate) options: &'static [OptionSpec],
    /// Pairs of alias and canonical name.
    pub(crate) aliases: &'static [(&'static str, &'static str)],
    pub(crate) refused: &'static [NoOption],
}

/// The value given for an option.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum OptionValue {
    /// A flag or switch that is present.
    On,
    /// A boolean.
    Bool(Truth),
    /// A string or secret.
    Text(Str),
    /// A list of URIs.
    Uris(Vec<Str>),
    /// A list of strings.
    Texts(Vec<Str>),
}

/// A boolean or its placeholder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Truth {
    /// A literal boolean.
    Value(bool),
    /// `$1`
    Placeholder(u16),
}

/// The options that were given.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Options {
    pub(crate) table: &'static OptionTable,
    /// The values, keyed by the option's index in the table.
    pub(crate) given: BTreeMap<usize, OptionValue>,
}

impl Options {
    /// Returns an empty set of options for `table`.
    pub(crate) fn none(table: &'static OptionTable) -> Self {
        Self {
            table,
            given: BTreeMap::new(),
        }
    }

    /// Returns the value given for an option.
    pub(crate) fn get(&self, name: &str) -> Option<&OptionValue> {
        let place = self.table.options.iter().position(|o| o.name == name);
        debug_assert!(place.is_some(), "the table has no option {name}");
        self.given.get(&place?)
    }

    /// Returns whether the statement has this option at all.
    pub(crate) fn allows(&self, name: &str) -> bool {
        self.table.options.iter().any(|option| option.name == name)
    }

    /// Sets an option of the table.
    pub(crate) fn set(&mut self, name: &str, value: OptionValue) {
        let place = self.table.options.iter().position(|o| o.name == name);
        self.given.extend(place.map(|place| (place, value)));
    }

    /// Returns whether a flag or switch is present.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Iterates over the given options in print order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&'static OptionSpec, &OptionValue)> {
        let table = self.table;
        let spec = |place: &usize| table.options.get(*place);
        (self.given.iter()).filter_map(move |(place, value)| Some((spec(place)?, value)))
    }
}

const fn option(name: &'static str, kind: OptionKind) -> OptionSpec {
    OptionSpec { name, kind }
}

/// A statement's own options, followed by the others of its kind of job. Called once per table.
///
/// An option of the job is among the statement's own only for the place and the form that CockroachDB gives it.
fn with_job_options(of_job: Vec<JobOption>, own: &[OptionSpec]) -> &'static [OptionSpec] {
    let others = of_job
        .into_iter()
        .filter(|other| own.iter().all(|own| own.name != other.name));
    let others = others.map(|other| match other.kind {
        ValueKind::Bool { .. } => option(other.name, Bool),
        ValueKind::Texts => option(other.name, Texts),
        ValueKind::Duration | ValueKind::Text | ValueKind::Document => option(other.name, Text),
    });
    own.iter().copied().chain(others).collect::<Vec<_>>().leak()
}

use OptionKind::{Bool, Flag, Secret, Switch, Text, Texts, Uris};

const NO_LOCATION: NoOption = NoOption {
    name: "incremental_location",
    why: "option incremental_location was removed: the incrementals of a chain are always in its collection; leave it out",
};
const NO_TENANTS: NoOption = NoOption {
    name: "include_all_virtual_clusters",
    why: "option include_all_virtual_clusters has no meaning here: there are no virtual clusters; a source is backed up as a whole when no target is named",
};
const NO_SECONDARY_TENANTS: NoOption = NoOption {
    name: "include_all_secondary_tenants",
    why: NO_TENANTS.why,
};

/// The options of BACKUP and CREATE SCHEDULE FOR BACKUP.
pub(crate) static BACKUP: LazyLock<OptionTable> = LazyLock::new(|| OptionTable {
    options: with_job_options(
        BackupOptions::list(),
        &[
            option("revision_history", Bool),
            option("encryption_passphrase", Secret),
            option("detached", Switch),
            option("kms", Uris),
            option("execution locality", Text),
            option("strict storage locality", Flag),
            option("updates_cluster_monitoring_metrics", Bool),
            option("start_chain", Bool),
            option("accept", Texts),
        ],
    ),
    aliases: &[("coordinator_locality", "execution locality")],
    refused: &[
        NO_LOCATION,
        NO_TENANTS,
        NO_SECONDARY_TENANTS,
        NoOption {
            name: "revision stream",
            why: "option revision stream is not offered: use revision_history",
        },
    ],
});

/// The options of RESTORE. A declared option needs no row, unless CockroachDB writes it in another form.
pub(crate) static RESTORE: LazyLock<OptionTable> = LazyLock::new(|| OptionTable {
    options: with_job_options(
        RestoreOptions::list(),
        &[
            option("encryption_passphrase", Secret),
            option("kms", Uris),
            option("into_db", Text),
            option("into_schema", Text),
            option("skip_missing_foreign_keys", Flag),
            option("skip_missing_sequence_owners", Flag),
            option("skip_missing_sequences", Flag),
            option("skip_missing_views", Flag),
            option("skip_missing_udfs", Flag),
            option("skip_missing_roles", Flag),
            option("detached", Switch),
            option("skip_localities_check", Flag),
            option("new_db_name", Text),
            option("new_name_if_exists", Flag),
            option("schema_only", Flag),
            option("verify_backup_table_data", Flag),
            option("unsafe_restore_incompatible_version", Flag),
            option("execution locality", Text),
            option("remove_regions", Flag),
            option("grants", Bool),
            option("owners", Bool),
            option("members", Text),
            option("schedule_keys", Text),
        ],
    ),
    aliases: &[
        ("coordinator_locality", "execution locality"),
        ("strip_localities", "remove_regions"),
    ],
    refused: &[
        NO_LOCATION,
        NO_TENANTS,
        NO_SECONDARY_TENANTS,
        NoOption {
            name: "virtual_cluster_name",
            why: "option virtual_cluster_name has no meaning here: there are no virtual clusters; use INTO SOURCE to choose the target",
        },
        NoOption {
            name: "virtual_cluster",
            why: "option virtual_cluster has no meaning here: there are no virtual clusters; use INTO SOURCE to choose the target",
        },
        NoOption {
            name: "experimental deferred copy",
            why: "option experimental deferred copy is not offered: rows are always copied before a restore ends",
        },
        NoOption {
            name: "experimental copy",
            why: "option experimental copy is not offered: rows are always copied before a restore ends",
        },
        NoOption {
            name: "debug_pause_on",
            why: "option debug_pause_on was removed: PAUSE JOB pauses a job",
        },
    ],
});

/// The options of SHOW BACKUP.
pub(crate) static SHOW_BACKUP: OptionTable = OptionTable {
    options: &[
        option("as_json", Flag),
        option("check_files", Flag),
        option("debug_ids", Flag),
        option("encryption_passphrase", Secret),
        option("kms", Uris),
        option("privileges", Flag),
        option("schedule_keys", Text),
        option("skip size", Flag),
    ],
    aliases: &[],
    refused: &[
        NO_LOCATION,
        NoOption {
            name: "encryption_info_dir",
            why: "option encryption_info_dir was removed: the chain determines where its keys are stored",
        },
        NoOption {
            name: "debug_dump_metadata_sst",
            why: "option debug_dump_metadata_sst has no meaning here: manifests are not SSTs; as_json shows them",
        },
    ],
};

/// The options of VERIFY BACKUP.
pub(crate) static VERIFY: OptionTable = OptionTable {
    options: &[
        option("check_files", Flag),
        option("encryption_passphrase", Secret),
        option("kms", Uris),
        option("detached", Switch),
        option("execution locality", Text),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of CREATE POINT.
pub(crate) static CREATE_POINT: OptionTable = OptionTable {
    options: &[option("encryption_passphrase", Secret), option("kms", Uris)],
    aliases: &[],
    refused: &[],
};

/// The options of SHOW CHANGES.
pub(crate) static SHOW_CHANGES: OptionTable = OptionTable {
    options: &[
        option("encryption_passphrase", Secret),
        option("kms", Uris),
        option("schedule_keys", Text),
        option("member", Text),
        option("in_db", Text),
        option("kinds", Texts),
        option("min_rows", Text),
        option("columns", Texts),
        option("where", Text),
        option("for", Texts),
        option("links", Texts),
        option("largest", Flag),
        option("most", Text),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of SHOW ROW.
pub(crate) static SHOW_ROW: OptionTable = OptionTable {
    options: &[
        option("encryption_passphrase", Secret),
        option("kms", Uris),
        option("schedule_keys", Text),
        option("member", Text),
        option("in_db", Text),
        option("most", Text),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of UNDO.
pub(crate) static UNDO: OptionTable = OptionTable {
    options: &[
        option("encryption_passphrase", Secret),
        option("kms", Uris),
        option("schedule_keys", Text),
        option("member", Text),
        option("in_db", Text),
        option("kinds", Texts),
        option("min_rows", Text),
        option("columns", Texts),
        option("where", Text),
        option("for", Texts),
        option("links", Texts),
        option("dropped_columns", Texts),
        option("on_conflict", Text),
        option("accept", Texts),
        option("all_conflicts", Flag),
        option("fire_triggers", Flag),
        option("other_database", Flag),
        option("exclude_tables", Texts),
        option("into_db", Text),
        option("script", Flag),
        option("detached", Switch),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of COMPACT BACKUP.
pub(crate) static COMPACT: OptionTable = OptionTable {
    options: &[
        option("encryption_passphrase", Secret),
        option("kms", Uris),
        option("detached", Switch),
        option("execution locality", Text),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of EXPIRE BACKUPS.
pub(crate) static EXPIRE: OptionTable = OptionTable {
    options: &[
        option("detached", Switch),
        option("keep_daily", Text),
        option("keep_weekly", Text),
        option("keep_monthly", Text),
        option("keep_yearly", Text),
        option("shed", Bool),
        option("time_zone", Text),
        option("chain", Text),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of SHOW JOBS and SHOW JOB.
pub(crate) static SHOW_JOBS: OptionTable = OptionTable {
    options: &[
        option("execution details", Flag),
        option("resolved timestamp", Flag),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of CHECK EXTERNAL CONNECTION.
pub(crate) static CHECK_CONNECTION: OptionTable = OptionTable {
    options: &[
        option("transfer", Text),
        option("time", Text),
        option("concurrently", Text),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of a source's member.
pub(crate) static MEMBER: OptionTable = OptionTable {
    options: &[
        option("locality", Text),
        option("password", Secret),
        option("streams", Text),
        option("max_rate", Text),
        option("wal_budget", Text),
        option("replica", OptionKind::Address),
        option("replica_password", Secret),
    ],
    aliases: &[],
    refused: &[],
};

/// The options of CREATE NOTIFICATION CHANNEL.
pub(crate) static CHANNEL: OptionTable = OptionTable {
    options: &[
        option("kind", Text),
        option("secret", Secret),
        option("source", Text),
        option("mail_from", Text),
        option("mail_to", Texts),
        option("ca_certificates", Text),
    ],
    aliases: &[],
    refused: &[],
};

/// Every table, for tests.
#[cfg(test)]
pub(crate) fn all() -> [&'static OptionTable; 14] {
    [
        &BACKUP,
        &RESTORE,
        &SHOW_BACKUP,
        &VERIFY,
        &CREATE_POINT,
        &SHOW_CHANGES,
        &SHOW_ROW,
        &UNDO,
        &COMPACT,
        &EXPIRE,
        &SHOW_JOBS,
        &CHECK_CONNECTION,
        &MEMBER,
        &CHANNEL,
    ]
}

#[cfg(test)]
mod table_tests {
    #[test]
    fn the_tables_of_options_hold_each_name_once() {
        for table in super::all() {
            let mut names: Vec<&str> = table.options.iter().map(|option| option.name).collect();
            names.extend(table.aliases.iter().map(|(from, _)| *from));
            names.extend(table.refused.iter().map(|refused| refused.name));
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count, "{names:?}");
            for (_, to) in table.aliases {
                assert!(
                    table.options.iter().any(|option| option.name == *to),
                    "{to}"
                );
            }
        }
    }
}
