//! Arguments of `standby`.

use super::options::OptionArgs;
use clap::{ArgGroup, Args, Subcommand, ValueHint};
use holdfast_types::{Fault, RestoreOptions, Rights, parse_interval};
use std::path::PathBuf;
use std::time::Duration;

use super::collection::CollectionArg;
use super::help::CLUSTER;
use super::jobs::{OneShotArgs, RestoreArgs, TargetArgs};
use super::keys::KeyArgs;
use super::member::RawAddress;
use super::times::{self, RestoreTime};

#[derive(Debug, Subcommand)]
pub enum StandbyCommand {
    /// Restore a database and keep it current; running it again continues the same standby
    Add {
        /// How far it stays behind the present, out of an accident's reach
        #[arg(long, value_name = "TIME")]
        delay: Option<String>,
        /// A role of its server that may read all its tables
        #[arg(long, value_name = "ROLE")]
        reader: Option<String>,
        #[command(flatten)]
        standby: StandbyArgs,
    },
    /// Open a standby for the application, and close the old database if its server answers
    Promote {
        /// The time or named point, as for `restore`. Default: latest, unless the standby is delayed
        #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = times::restore_time)]
        as_of: Option<RestoreTime>,
        /// The chain, if the state is not in the newest one
        #[arg(long, default_value = "LATEST")]
        subdir: String,
        /// Go on in spite of a shortfall, by the name that the refusal gives it; old-open makes a rehearsal
        #[arg(long, value_name = "NAME")]
        accept: Vec<String>,
        #[command(flatten)]
        standby: StandbyArgs,
    },
    /// Move a live database to its standby without losing a commit; there is no way back
    #[command(
        mut_group("server", |group| group.multiple(true)),
        mut_arg("to", |to| to.required(true).help("The standby's server. A database in it is the standby's name")),
        mut_arg("database", |database| database.required(false).required_unless_present("all")),
        mut_arg("detach", |detach| detach.hide(true))
    )]
    Cutover {
        #[command(flatten)]
        cutover: Box<CutoverArgs>,
        #[command(flatten)]
        standby: StandbyArgs,
    },
    /// List the standbys that a cluster keeps
    #[command(alias = "ls")]
    List,
}

#[derive(Debug, Args)]
pub struct CutoverArgs {
    /// The server to leave, with a role that owns the database
    #[arg(long, value_name = "postgres://ROLE@HOST")]
    pub old: RawAddress,
    /// Move all databases of that server, in one pause. Each needs a standby
    #[arg(long, conflicts_with = "new_db_name")]
    pub all: bool,
    /// A login of the application on the old server, whose password is tried on the new one, and through PgBouncer. Repeat it for each role
    #[arg(long, value_name = "postgres://ROLE@HOST")]
    pub login: Vec<RawAddress>,
    /// Move in spite of a difference, by the name that the plan gives it. Repeat it for each
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    /// How long writes may wait before the cutover gives up
    #[arg(long, value_name = "TIME", default_value = "1min", value_parser = read_pause)]
    pub max_pause: Duration,
    /// The size of the tables that are compared while writes wait, the smallest first
    #[arg(long, value_name = "MIB", default_value_t = 16)]
    pub compare_mib: u32,
    /// Only check, and show the plan
    #[arg(long)]
    pub dry_run: bool,
    /// Ask nothing
    #[arg(long, short = 'y')]
    pub yes: bool,
    /// The admin console of a PgBouncer that is paused, pointed at the new server, and resumed. Repeat it for each
    #[arg(long, value_name = "postgres://ADMIN@HOST:PORT", help_heading = TRAFFIC)]
    pub pgbouncer: Vec<RawAddress>,
    /// PgBouncer's configuration on this machine, if it is not at the path that PgBouncer reports
    #[arg(long, value_name = "FILE", requires = "pgbouncer", conflicts_with = "switch_command", value_hint = ValueHint::FilePath, help_heading = TRAFFIC)]
    pub pgbouncer_file: Option<PathBuf>,
    /// A shell command that holds the application's requests, before its writes are stopped
    #[arg(long, value_name = "COMMAND", requires = "resume_command", help_heading = TRAFFIC)]
    pub pause_command: Option<String>,
    /// A shell command that tests the new database while the application still waits. If it fails, the old database stays in service
    #[arg(long, value_name = "COMMAND", help_heading = TRAFFIC)]
    pub check_command: Option<String>,
    /// A shell command that points the application at $NEW_HOST and $NEW_PORT, once the new database is open
    #[arg(long, value_name = "COMMAND", help_heading = TRAFFIC)]
    pub switch_command: Option<String>,
    /// A shell command that lets the requests go on, after the switch or after the cutover has given up
    #[arg(long, value_name = "COMMAND", help_heading = TRAFFIC)]
    pub resume_command: Option<String>,
}

const TRAFFIC: &str = "Carrying the traffic over";

fn read_pause(text: &str) -> Result<Duration, Fault> {
    let micros = parse_interval(text).and_then(|micros| u64::try_from(micros).ok());
    let pause = micros
        .map(Duration::from_micros)
        .filter(|pause| (1..=24 * 3600).contains(&pause.as_secs()));
    pause.ok_or_else(|| Fault::invalid("write a time between 1s and 24h"))
}

/// What names a standby and its collection.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("server").required(true).args(["to", "into_source"])))]
pub struct StandbyArgs {
    /// The database, by its name in the backup
    #[arg(index = 1, required = true)]
    database: Option<String>,
    /// The collection: a directory, or a URI. A cluster knows it
    #[arg(index = 2, value_name = "FROM COLLECTION", num_args = 0..=2, value_hint = ValueHint::AnyPath)]
    words: Vec<String>,
    /// The stores of a collection that has several, the default store first
    #[arg(long, value_name = "COLLECTION", value_hint = ValueHint::AnyPath)]
    from: Vec<CollectionArg>,
    /// The standby's server, without a cluster. A database in it is the standby's name
    #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
    to: Option<RawAddress>,
    /// The standby's name, if it is not that of the backup's database
    #[arg(long, value_name = "NAME")]
    new_db_name: Option<String>,
    /// The member of the backup, if it has several
    #[arg(long, value_name = "NAME[=MEMBER]")]
    only: Option<String>,
    #[command(flatten)]
    rights: OptionArgs<Rights>,
    #[command(flatten)]
    keys: KeyArgs,
    #[command(flatten)]
    one_shot: OneShotArgs,
    /// The registered source that has the standby
    #[arg(long, value_name = "SOURCE", help_heading = CLUSTER)]
    into_source: Option<String>,
    /// Print the job's id, and do not wait
    #[arg(long, conflicts_with = "to", help_heading = CLUSTER)]
    detach: bool,
}

impl StandbyArgs {
    /// Returns the arguments for one of the databases of `--all`. A typed database is then the first of the words.
    pub(crate) fn for_database(&self, old_name: &str, new_name: &str) -> Self {
        let mut own = self.clone();
        own.words
            .splice(..0, own.database.replace(old_name.to_owned()));
        own.new_db_name = Some(new_name.to_owned());
        own
    }

    /// Returns the restore that the standby is the beginning of.
    pub(crate) fn into_restore(self, as_of: Option<RestoreTime>) -> RestoreArgs {
        let mut options = OptionArgs::<RestoreOptions>::default();
        options.parsed.rights = self.rights.parsed;
        RestoreArgs {
            words: self.words,
            from: self.from,
            to: self.to,
            subdir: "LATEST".to_owned(),
            target: TargetArgs {
                database: self.database.into_iter().collect(),
                table: Vec::new(),
            },
            as_of,
            only: self.only.into_iter().collect(),
            new_db_name: self.new_db_name,
            options,
            keys: self.keys,
            one_shot: self.one_shot,
            into_source: self.into_source,
            detach: self.detach,
            ..RestoreArgs::default()
        }
    }
}
