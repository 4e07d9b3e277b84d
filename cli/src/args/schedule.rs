//! Schedules on the command line.

use clap::{Args, Subcommand, ValueHint};
use holdfast_types::{BackupOptions, Locality, OnFailure, OnPrevious};

use super::calendar::CalendarArgs;
use super::collection::CollectionArg;
use super::copy::ScheduleCopyArgs;
use super::jobs::TargetArgs;
use super::keys::{KeyArgs, NewKeyArgs};
use super::options::OptionArgs;
use super::times;

/// The subcommands of `schedule`.
#[derive(Debug, Subcommand)]
pub enum ScheduleCommand {
    /// Add a schedule for recurring backups of a source
    Add(Box<CreateScheduleArgs>),
    /// List all schedules, newest first; within a pair, the incremental schedule comes first
    #[command(alias = "ls")]
    List,
    /// Show one schedule, or all
    Show {
        /// The schedule's number, or its label
        schedule: Option<String>,
    },
    /// Change a schedule, including the settings that it shares with its pair
    #[command(override_usage = "holdfast schedule update <SCHEDULE> <OPTIONS>...")]
    Update(Box<AlterScheduleArgs>),
    /// Stop running a schedule until it is resumed. In a pair, a number pauses one half and the
    /// label pauses both
    Pause {
        /// The schedule's number, or its label
        schedule: String,
    },
    /// Resume a schedule, starting at its next regular time
    Resume {
        /// The schedule's number, or its label
        schedule: String,
    },
    /// Run a schedule now, and then as usual. The label of a pair runs an incremental, if a full
    /// exists
    Run {
        /// The schedule's number, or its label
        schedule: String,
    },
    /// Run a schedule's restore test now, and then as usual
    Prove {
        /// The schedule's number, or its label
        schedule: String,
    },
    /// Remove a schedule; removing a full schedule also removes its incremental schedule. Its
    /// backups are kept, and its replication slots go after a last incremental
    #[command(alias = "rm")]
    Remove {
        /// The schedule's number, or its label
        schedule: String,
    },
}

/// Arguments of `schedule add`.
#[derive(Debug, Args)]
pub struct CreateScheduleArgs {
    /// The registered source, and the collection unless it is given with --into
    #[arg(value_name = "SOURCE INTO COLLECTION", num_args = 0..=4, value_hint = ValueHint::AnyPath)]
    pub words: Vec<String>,
    /// The collection: a directory that all workers share, or a URI; repeat for the stores of
    /// several localities
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    pub into: Vec<CollectionArg>,
    /// When to run, in --time-zone: minute, hour, day of the month, month, day of the week; or @hourly,
    /// @daily, @weekly, @monthly, @yearly
    #[arg(long, value_name = "CRON")]
    pub recurring: String,
    /// When full backups are taken, or ALWAYS. Default: daily, weekly or every time, depending on
    /// --recurring
    #[arg(long, value_name = "CRON|ALWAYS")]
    pub full_backup: Option<String>,
    /// When the first full is taken: now, or a time (in this machine's time zone if it has no
    /// offset)
    #[arg(long, value_name = "TIME|now", value_parser = times::first_run)]
    pub first_run: Option<String>,
    /// A name for the schedule
    #[arg(long)]
    pub label: Option<String>,
    /// Do nothing if a schedule with that label exists
    #[arg(long, requires = "label")]
    pub if_not_exists: bool,
    #[command(flatten)]
    pub target: TargetArgs,
    #[command(flatten)]
    pub options: OptionArgs<BackupOptions>,
    /// Keep every version of every row between the backups
    #[arg(long)]
    pub revision_history: bool,
    /// Use only workers in this locality
    #[arg(long, value_name = "LOCALITY")]
    pub execution_locality: Option<Locality>,
    /// After a failure: retry (soon), reschedule (at the next regular time), or pause
    #[arg(long, value_name = "WHAT", default_value_t)]
    pub on_execution_failure: OnFailure,
    /// If a full is due while another is running: start, skip or wait; incrementals always wait
    #[arg(long, value_name = "WHAT", default_value_t)]
    pub on_previous_running: OnPrevious,
    /// Allow a collection that already contains backups
    #[arg(long)]
    pub ignore_existing_backups: bool,
    /// Go on in spite of a shortfall: unlimited-wal, if the server cannot limit the WAL that a slot keeps
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    /// Remove old backups, but keep everything restorable for this long (30d; w, d, h or min)
    #[arg(long, value_name = "AGE")]
    pub keep: Option<String>,
    /// Remove old backups, but keep this many fulls with their incrementals; with --keep, both must
    /// allow the removal
    #[arg(long, value_name = "NUMBER")]
    pub keep_fulls: Option<u32>,
    #[command(flatten)]
    pub calendar: CalendarArgs,
    /// Test regularly that the newest backup restores: daily, weekly, monthly, or a cron
    /// expression. A test restores it into scratch databases, checks them and drops them
    #[arg(long, value_name = "WHEN")]
    pub prove: Option<String>,
    /// The registered source that gets the scratch databases. Default: a private server on a
    /// worker's machine
    #[arg(long, value_name = "SOURCE", requires = "prove")]
    pub prove_into: Option<String>,
    #[command(flatten)]
    pub keys: KeyArgs,
    /// The function that derives a key from the passphrase
    #[arg(long, value_name = "KDF", value_parser = ["argon2id", "pbkdf2-sha256"])]
    pub kdf: Option<String>,
    #[command(flatten)]
    pub copy: ScheduleCopyArgs,
}

/// Changes to a schedule. New keys are not read from the environment, where a stray passphrase
/// would change them unintentionally.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("changes").required(true).multiple(true)
    .args(["new_passphrase_file", "new_kms", "new_kms_file", "shed", "time_zone"])
    .args(CalendarArgs::RULES).args(ScheduleCopyArgs::FLAGS))]
pub struct AlterScheduleArgs {
    /// The schedule's number (either half of a pair), or its label
    pub schedule: String,
    /// A name for the schedule
    #[arg(long, group = "changes")]
    pub label: Option<String>,
    /// When to run; for a pair, when incrementals are taken
    #[arg(long, value_name = "CRON", group = "changes")]
    pub recurring: Option<String>,
    /// When full backups are taken, or ALWAYS, which drops the incremental schedule
    #[arg(long, value_name = "CRON|ALWAYS", group = "changes")]
    pub full_backup: Option<String>,
    /// The collection; repeat for the stores of several localities. Incrementals wait until it has
    /// a full
    #[arg(long, value_name = "URI", group = "changes")]
    pub into: Vec<String>,
    /// Whether every version of every row is kept between the backups
    #[arg(long, value_name = "true|false", group = "changes")]
    pub revision_history: Option<bool>,
    /// Use only workers in this locality; empty allows all
    #[arg(long, value_name = "LOCALITY", group = "changes")]
    pub execution_locality: Option<Locality>,
    #[command(flatten)]
    pub options: OptionArgs<BackupOptions, true>,
    /// After a failure: retry, reschedule or pause
    #[arg(long, value_name = "WHAT", group = "changes")]
    pub on_execution_failure: Option<OnFailure>,
    /// If a full is due while another is running: start, skip or wait
    #[arg(long, value_name = "WHAT", group = "changes")]
    pub on_previous_running: Option<OnPrevious>,
    /// How long everything stays restorable, or forever; applies from the next successful run
    #[arg(long, value_name = "AGE|forever", group = "changes")]
    pub keep: Option<String>,
    /// How many fulls to keep, with their incrementals; 0 removes this rule
    #[arg(long, value_name = "NUMBER", group = "changes")]
    pub keep_fulls: Option<u32>,
    #[command(flatten)]
    pub calendar: CalendarArgs,
    /// When to test that the newest backup restores: daily, weekly, monthly, a cron expression, or
    /// never
    #[arg(long, value_name = "WHEN|never", group = "changes")]
    pub prove: Option<String>,
    /// The registered source that gets the scratch databases of restore tests; empty for a private
    /// server on a worker's machine
    #[arg(long, value_name = "SOURCE", group = "changes")]
    pub prove_into: Option<String>,
    /// Go on in spite of a shortfall: unlimited-wal, if the server cannot limit the WAL that a slot keeps;
    /// removed-backups, if a shorter retention removes some
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    // The complete set of keys for future chains. Incrementals continue the existing chain.
    #[command(flatten)]
    pub keys: NewKeyArgs,
    #[command(flatten)]
    pub copy: ScheduleCopyArgs,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Cli, Command};
    use clap::{CommandFactory, Parser};
    use holdfast_types::{Millis, Options};
    use std::collections::BTreeSet;

    /// Options that define a schedule. Changing one requires a new schedule.
    const FIXED: [&str; 2] = ["database", "table"];
    /// Options that apply only when a schedule is created.
    const AT_FIRST: [&str; 3] = ["first-run", "if-not-exists", "ignore-existing-backups"];
    /// A schedule's new keys are read from files, never from a prompt or the environment.
    const OTHERWISE: [&str; 2] = ["passphrase", "passphrase-of-environment"];

    #[test]
    fn whatever_a_schedule_is_made_with_can_be_altered() {
        let options = |name: &str| -> BTreeSet<String> {
            let mut all = Cli::command();
            all.build();
            let schedule = all.find_subcommand("schedule").expect("a command");
            let command = schedule.find_subcommand(name).expect(name);
            let options = command
                .get_arguments()
                .filter_map(|argument| argument.get_long());
            options.map(str::to_owned).collect()
        };
        let create = options("add");
        let alter = options("update");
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
            let line = format!("holdfast schedule update 7 {line}");
            let cli = Cli::try_parse_from(line.split(' ')).expect("understood");
            let Command::Schedule(ScheduleCommand::Update(arguments)) = cli.command else {
                panic!("another command");
            };
            let mut before = BackupOptions {
                globals: false,
                give_up_after: Some(Millis(1_000)),
                ..BackupOptions::default()
            };
            before.exclude.tables = vec!["log".to_owned()];
            let after = arguments.options.wire()?.apply_to(before).expect("legal");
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
