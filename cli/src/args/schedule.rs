//! Schedules on the command line.

use clap::{Args, Subcommand, ValueHint};
use holdfast_types::{Locality, OnFailure, OnPrevious};

use super::options::{AlterOptionArgs, BackupOptionArgs};
use super::{CollectionArg, KeyArgs, NewKeyArgs, TargetArgs, times};

/// What can be asked of schedules.
#[derive(Debug, Subcommand)]
pub(crate) enum ScheduleCommand {
    /// Back up a source again and again
    #[command(alias = "add")]
    Create(Box<CreateScheduleArgs>),
    /// All schedules: the newest first, of a pair the incrementals first
    #[command(alias = "ls")]
    List,
    /// One schedule, or all
    Show {
        /// The schedule's number, or its label
        schedule: Option<String>,
    },
    /// Change a schedule, and what it shares with its pair
    #[command(alias = "update")]
    Alter(Box<AlterScheduleArgs>),
    /// Run no more until it is resumed; of a pair, this half only, or both by their label
    Pause {
        /// The schedule's number, or its label
        schedule: String,
    },
    /// Run again, first at the next regular time
    Resume {
        /// The schedule's number, or its label
        schedule: String,
    },
    /// Run now, and then as usual; of a pair that is named by its label the incrementals, if there is a full
    Run {
        /// The schedule's number, or its label
        schedule: String,
    },
    /// Forget a schedule, and with that of the fulls also its incrementals; jobs go on, and backups stay
    #[command(aliases = ["rm", "remove", "delete"])]
    Drop {
        /// The schedule's number, or its label
        schedule: String,
    },
}

/// A schedule to make.
#[derive(Debug, Args)]
pub(crate) struct CreateScheduleArgs {
    /// The registered source, and the collection unless --into says it
    #[arg(value_name = "SOURCE INTO COLLECTION", num_args = 0..=4, value_hint = ValueHint::AnyPath)]
    pub(crate) words: Vec<String>,
    /// The collection: a directory of all workers, or a URI; repeated for stores of localities
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub(crate) into: Vec<CollectionArg>,
    /// When, in UTC: minute, hour, day of the month, month, day of the week; or @hourly, @daily, @weekly, @monthly, @yearly
    #[arg(long, value_name = "CRON")]
    pub(crate) recurring: String,
    /// When full backups are taken, or ALWAYS; if left out daily, weekly or every time, as fits --recurring
    #[arg(long, value_name = "CRON|ALWAYS")]
    pub(crate) full_backup: Option<String>,
    /// When the first full is taken: a time, in the time zone of this machine if it has no offset, or now
    #[arg(long, value_name = "TIME|now", value_parser = times::first_run)]
    pub(crate) first_run: Option<String>,
    /// What people call it
    #[arg(long)]
    pub(crate) label: Option<String>,
    /// Do nothing if there is a schedule of that label
    #[arg(long, requires = "label")]
    pub(crate) if_not_exists: bool,
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    #[command(flatten)]
    pub(crate) options: BackupOptionArgs,
    /// Keep every version of every row between the backups
    #[arg(long)]
    pub(crate) revision_history: bool,
    /// Only workers in this locality take part
    #[arg(long, value_name = "LOCALITY")]
    pub(crate) execution_locality: Option<Locality>,
    /// After a failure: retry (soon), reschedule (at the next regular time), or pause
    #[arg(long, value_name = "WHAT", default_value_t)]
    pub(crate) on_execution_failure: OnFailure,
    /// A full is due while another is under way: start it too, skip it, or let it wait; incrementals always wait
    #[arg(long, value_name = "WHAT", default_value_t)]
    pub(crate) on_previous_running: OnPrevious,
    /// Go on in a collection that has backups already
    #[arg(long)]
    pub(crate) ignore_existing_backups: bool,
    /// Remove old backups: everything stays restorable for this long (30d; w, d, h or min)
    #[arg(long, value_name = "AGE")]
    pub(crate) keep: Option<String>,
    /// Remove old backups: so many fulls stay, with their incrementals; with --keep both must allow it
    #[arg(long, value_name = "NUMBER")]
    pub(crate) keep_fulls: Option<u32>,
    #[command(flatten)]
    pub(crate) keys: KeyArgs,
    /// How a key follows from the passphrase
    #[arg(long, value_name = "KDF", value_parser = ["argon2id", "pbkdf2-sha256"])]
    pub(crate) kdf: Option<String>,
}

/// Changes to a schedule. New keys are not read from the environment: a passphrase that happens to be there would change them unasked.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true)
    .args(["new_passphrase_file", "new_kms", "new_kms_file"]))]
pub(crate) struct AlterScheduleArgs {
    /// The schedule's number, either of a pair, or its label
    pub(crate) schedule: String,
    /// What people call it
    #[arg(long, group = "changes")]
    pub(crate) label: Option<String>,
    /// When; of a pair the incrementals' cadence
    #[arg(long, value_name = "CRON", group = "changes")]
    pub(crate) recurring: Option<String>,
    /// When full backups are taken, or ALWAYS, which drops the incrementals' schedule
    #[arg(long, value_name = "CRON|ALWAYS", group = "changes")]
    pub(crate) full_backup: Option<String>,
    /// The collection; repeated for stores of localities; incrementals wait for a full there
    #[arg(long, value_name = "URI", group = "changes")]
    pub(crate) into: Vec<String>,
    /// Whether every version of every row is kept between the backups
    #[arg(long, value_name = "true|false", group = "changes")]
    pub(crate) revision_history: Option<bool>,
    /// Only workers in this locality take part, from the next run on; empty: all may
    #[arg(long, value_name = "LOCALITY", group = "changes")]
    pub(crate) execution_locality: Option<Locality>,
    #[command(flatten)]
    pub(crate) options: AlterOptionArgs,
    /// After a failure: retry, reschedule or pause
    #[arg(long, value_name = "WHAT", group = "changes")]
    pub(crate) on_execution_failure: Option<OnFailure>,
    /// A full is due while another is under way: start, skip or wait
    #[arg(long, value_name = "WHAT", group = "changes")]
    pub(crate) on_previous_running: Option<OnPrevious>,
    /// For how long everything stays restorable, or forever; from the next success on
    #[arg(long, value_name = "AGE|forever", group = "changes")]
    pub(crate) keep: Option<String>,
    /// How many fulls stay, with their incrementals; 0 takes back what was said
    #[arg(long, value_name = "NUMBER", group = "changes")]
    pub(crate) keep_fulls: Option<u32>,
    // All keys of the chains that begin from now on; incrementals go on with the chain that there is.
    #[command(flatten)]
    pub(crate) keys: NewKeyArgs,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::{CommandFactory, Parser};
    use holdfast_types::{Globals, JobOptions, Millis};
    use std::collections::BTreeSet;

    /// Options that say what a schedule is: another one is another schedule.
    const FIXED: [&str; 2] = ["database", "table"];
    /// Options of the moment in which a schedule is made.
    const AT_FIRST: [&str; 3] = ["first-run", "if-not-exists", "ignore-existing-backups"];
    /// Keys that are new to a schedule are read from files, never asked for or taken from the environment.
    const OTHERWISE: [&str; 2] = ["passphrase", "passphrase-of-environment"];

    #[test]
    fn whatever_a_schedule_is_made_with_can_be_altered() {
        let options = |name: &str| -> BTreeSet<String> {
            let mut all = Cli::command();
            all.build();
            let schedule = all.find_subcommand("schedule").expect("a command");
            let command = schedule.find_subcommand(name).expect(name);
            let options = command.get_arguments().filter_map(|it| it.get_long());
            options.map(str::to_owned).collect()
        };
        let (create, alter) = (options("create"), options("alter"));
        let exempt = [&FIXED[..], &AT_FIRST, &OTHERWISE].concat();
        for option in &create {
            let can_be_altered = alter.contains(option) || alter.contains(&format!("new-{option}"));
            let is_exempt = exempt.contains(&option.as_str());
            assert!(can_be_altered != is_exempt, "--{option}");
        }
        for option in &alter {
            let old = option.strip_prefix("new-").unwrap_or(option);
            assert!(create.contains(old), "--{option}");
        }
    }

    #[test]
    fn options_that_are_not_given_stay_and_empty_patterns_take_back() {
        let altered = |line: &str| {
            let line = format!("holdfast schedule alter 7 {line}");
            let cli = Cli::try_parse_from(line.split(' ')).expect("understood");
            let Command::Schedule(ScheduleCommand::Alter(arguments)) = cli.command else {
                panic!("another command");
            };
            let mut before = JobOptions {
                globals: Globals::Without,
                give_up_after: Some(Millis(1_000)),
                ..JobOptions::default()
            };
            before.exclude.tables = vec!["log".to_owned()];
            let after = arguments.options.wire?.apply_to(before).expect("legal");
            Some(after.given().join(", "))
        };
        assert_eq!(altered("--label x"), None);
        let changed =
            altered("--strict true --exclude-schema a --exclude-schema b.c --give-up-after 2h");
        let expected = "strict, exclude_schemas = ('a', 'b.c'), exclude_tables = ('log'), \
                        globals = false, give_up_after = '2h'";
        assert_eq!(changed.as_deref(), Some(expected));
        let none = altered("--exclude-table= --no-globals false --give-up-after=");
        assert_eq!(none.as_deref(), Some(""));
    }
}
