//! The command line.

mod access;
mod backups;
mod bench;
mod calendar;
mod cert;
mod changes;
mod choice;
mod cluster_key;
mod collection;
mod config;
mod connection;
mod copy;
mod customer;
mod export;
mod help;
mod jobs;
mod keys;
mod member;
mod node;
mod notify;
mod options;
mod point;
mod protect;
mod refresh;
mod schedule;
mod short_help;
mod standby;
mod store;
mod times;
mod user;
mod words;

pub use access::{AuditArgs, CredentialArgs, LoginArgs, RoleCommand, StoreCommand, TokenCommand};
pub use backups::{
    BackupsArgs, BackupsCommand, CompactArgs, ExpireArgs, ListArgs, NamedChainArgs, RemoveArgs,
    ReportArgs, VerifyArgs,
};
pub use bench::{BenchCommand, FollowBenchArgs, LargeBenchArgs, StandbyBenchArgs};
pub use calendar::CalendarArgs;
pub use cert::{CertCommand, IssueArgs};
pub use changes::{ChangesArgs, ScopeArgs, UndoArgs};
pub use choice::CollectionChoice;
pub use cluster_key::{ClusterKeyArgs, ClusterKeyCommand};
pub use collection::CollectionArg;
pub(crate) use collection::is_directory_of_backups;
pub use config::ConfigCommand;
pub use connection::{ConnectionArgs, ConnectionCommand};
pub use copy::{CopyArgs, ScheduleCopyArgs};
pub use customer::{CustomerArgs, LinkFileArgs};
pub use export::{
    ExportArgs, ExportFormat, OpenArgs, QueryArgs, QueryFormat, StateArgs, TableChoice,
};
pub use jobs::{
    AppendTo, BackupArgs, DEFAULT_STREAMS, JobCommand, OneShotArgs, RestoreArgs, TargetArgs,
};
pub use keys::{ChainArgs, KeyArgs, KeysCommand, NewKeyArgs};
pub use member::{MemberAddress, ONLY_MEMBER, RawAddress, ReplicaChoice};
pub(crate) use node::DEFAULT_COORDINATOR;
pub use node::{
    DemoArgs, HealthArgs, HoldCommand, InitArgs, LimitArgs, MemberArg, MemberCommand, MvccCommand,
    NodeRole, SettingCommand, SourceArgs, SourceCommand, StartArgs, WorkerCommand,
};
pub use notify::{ChannelArgs, NotifyCommand};
pub use point::{CreatePointArgs, PointCommand};
pub use protect::{ApplyArgs, ProtectArgs, UnprotectArgs};
pub use refresh::RefreshArgs;
pub use schedule::{AlterScheduleArgs, CreateScheduleArgs, ScheduleCommand};
pub(crate) use short_help::write_short_help;
pub use standby::{CutoverArgs, StandbyArgs, StandbyCommand};
pub use store::StoreArgs;
pub use times::RestoreTime;
pub use user::{UserArgs, UserCommand};
pub(crate) use words::read_backup;
pub use words::{RestoreOperands, StoreUris, first_and_others, read_collection, stores};

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use std::ffi::OsString;

/// Backs up PostgreSQL servers and restores them, alone or with a cluster
#[derive(Debug, Parser)]
#[command(name = "holdfast", version, propagate_version = true, after_help = help::EXIT_CODES)]
pub struct Cli {
    #[command(flatten)]
    pub globals: GlobalArgs,
    #[command(subcommand)]
    pub command: Command,
}

impl Cli {
    /// Parses a command line that begins with the program name.
    pub fn read(
        arguments: impl IntoIterator<Item: Into<OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        let mut matches = command().try_get_matches_from(arguments)?;
        Self::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command()))
    }
}

#[derive(Debug, Args)]
pub struct GlobalArgs {
    /// Coordinators to try in turn. Default: 127.0.0.1:7420
    #[arg(
        long,
        global = true,
        env = "HOLDFAST_COORDINATOR",
        value_name = "HOST:PORT",
        value_delimiter = ','
    )]
    pub coordinator: Vec<String>,

    /// Print JSON; one line per update when watching
    #[arg(long, global = true)]
    pub json: bool,

    #[command(flatten)]
    pub credentials: CredentialArgs,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Protect a server for good: schedule, encryption, tests, console
    #[command(override_usage = help::PROTECT_USAGE, after_help = help::PROTECT)]
    Protect(Box<ProtectArgs>),
    /// Stop protecting a server, and clean it up; the backups stay
    #[command(after_help = help::UNPROTECT)]
    Unprotect(UnprotectArgs),
    /// Make the cluster match a file that declares a fleet
    #[command(after_help = help::APPLY)]
    Apply(ApplyArgs),
    /// Print the cluster's servers, schedules and users as a file for `apply`
    #[command(after_help = help::FLEET)]
    Fleet,
    /// Back up a PostgreSQL server, or a registered source
    #[command(after_help = help::BACKUP)]
    Backup(BackupArgs),
    /// Restore a server, a database, tables, a customer or a masked copy
    #[command(after_help = help::RESTORE)]
    Restore(RestoreArgs),
    /// Replace staging with a masked copy, now and every night
    #[command(after_help = help::REFRESH)]
    Refresh(Box<RefreshArgs>),
    /// List transactions, or the versions of a row
    #[command(after_help = help::CHANGES)]
    Changes(Box<ChangesArgs>),
    /// Undo a transaction, a period or a customer's loss, in place
    #[command(after_help = help::UNDO)]
    Undo(Box<UndoArgs>),
    /// Run a statement on a backup
    #[command(after_help = help::QUERY)]
    Query(Box<QueryArgs>),
    /// Open a backup in psql, or for any client
    #[command(after_help = help::OPEN)]
    Open(Box<OpenArgs>),
    /// Write a backup as an archive for pg_restore, as SQL, or as CSV
    #[command(after_help = help::EXPORT)]
    Export(Box<ExportArgs>),
    /// Copy backups into a second collection
    #[command(after_help = help::COPY)]
    Copy(CopyArgs),
    /// Inspect the backups in a collection, and remove old ones
    #[command(arg_required_else_help = true, after_help = help::BACKUPS)]
    Backups(BackupsArgs),
    /// List the backups in a collection
    #[command(hide = true, aliases = ["list", "ls"])]
    Snapshots(ListArgs),
    /// Read every object of all backups and compare it with its digest
    #[command(alias = "check", after_help = help::VERIFY)]
    Verify(VerifyArgs),
    /// Keep a restored database current, and promote it in seconds
    #[command(subcommand, after_help = help::STANDBY)]
    Standby(Box<StandbyCommand>),
    /// Name the present state of a followed server, to restore it later
    #[command(subcommand, after_help = help::POINT)]
    Point(PointCommand),
    /// Manage the keys of an encrypted chain
    #[command(subcommand, after_help = help::KEYS)]
    Keys(KeysCommand),
    /// Run a coordinator, a worker, or both
    #[command(after_help = help::START_PROCESS)]
    Start(StartArgs),
    /// Check the configuration file of `start`
    #[command(subcommand, after_help = help::CONFIG)]
    Config(ConfigCommand),
    /// Initialise new coordinators, or create a cluster key
    Init(InitArgs),
    /// Create and list certificates
    #[command(subcommand, after_help = help::CERT)]
    Cert(CertCommand),
    /// Show the cluster, and up to when each source is protected
    Status,
    /// Show problems that need attention, and their remedies
    #[command(after_help = help::HEALTH)]
    Health(HealthArgs),
    /// Send problems to webhooks, chats, Alertmanager and mail
    #[command(subcommand, after_help = help::NOTIFY)]
    Notify(NotifyCommand),
    /// Register the databases to protect
    #[command(subcommand, after_help = help::SOURCE)]
    Source(SourceCommand),
    /// Manage recurring backups
    #[command(subcommand, after_help = help::SCHEDULE)]
    Schedule(ScheduleCommand),
    /// Inspect and control jobs
    #[command(subcommand, after_help = help::JOB)]
    Job(JobCommand),
    /// Manage the holds that retain history on sources
    #[command(subcommand, after_help = help::HOLD)]
    Hold(HoldCommand),
    /// Manage external connections (stored URIs of stores)
    #[command(subcommand)]
    Connection(ConnectionCommand),
    /// Log in with a password, and keep a token in a profile
    #[command(after_help = help::LOGIN)]
    Login(LoginArgs),
    /// Revoke the profile's token, and remove the profile
    Logout,
    /// Show the identity that you are authenticated as, and your roles
    #[command(after_help = help::LOGIN)]
    Whoami,
    /// Grant, revoke and list the roles of users
    #[command(subcommand, after_help = help::ROLE)]
    Role(RoleCommand),
    /// Manage tokens for programs
    #[command(subcommand, after_help = help::TOKEN)]
    Token(TokenCommand),
    /// Manage the stores and KMS keys that users may name
    #[command(subcommand, after_help = help::STORE)]
    Store(StoreCommand),
    /// Show who did what
    #[command(after_help = help::AUDIT)]
    Audit(AuditArgs),
    /// Add, change and remove users
    #[command(subcommand)]
    User(UserCommand),
    /// Add, remove and list coordinators
    #[command(subcommand)]
    Member(MemberCommand),
    /// List workers, and remove missing ones
    #[command(subcommand)]
    Worker(WorkerCommand),
    /// Change the cluster key while the cluster runs
    ClusterKey(ClusterKeyArgs),
    /// Show and change cluster settings
    #[command(subcommand)]
    Setting(SettingCommand),
    /// Run SQL statements, as psql would on a coordinator
    Sql {
        /// The statements to run; read from stdin if omitted
        #[arg(value_name = "STATEMENTS", conflicts_with = "execute")]
        statements: Option<String>,
        /// The statements to run; may be repeated
        #[arg(
            short = 'e',
            long = "execute",
            short_alias = 'c',
            alias = "command",
            value_name = "STATEMENTS"
        )]
        execute: Vec<String>,
        /// The default source for statements that do not name one
        #[arg(long, value_name = "NAME", default_value = "")]
        source: String,
    },
    /// Watch a cluster back up, lose processes, resume and restore
    Demo(DemoArgs),
    /// Serve and use members of the embedded store
    #[command(subcommand)]
    Mvcc(MvccCommand),
    /// Run the simulator, holdfast-sim, from this binary's directory
    Sim {
        /// Arguments passed unchanged to holdfast-sim
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
    /// Run benchmarks on this machine
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Print a completion script for a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory
    Man {
        /// The output directory; created if it does not exist
        #[arg(value_hint = clap::ValueHint::DirPath)]
        directory: String,
    },
    /// Print the version
    Version,
}

/// Returns the command line definition, with the custom help template.
pub fn command() -> clap::Command {
    let command = Cli::command();
    let template = help::template(&command);
    command.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use clap::error::ErrorKind;

    fn parse(line: &str) -> Result<Cli, clap::Error> {
        Cli::try_parse_from(line.split_whitespace())
    }

    fn accepted(line: &str) -> Command {
        parse(line)
            .unwrap_or_else(|error| panic!("{line}: {error}"))
            .command
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_is_understood() {
        for line in [
            "holdfast start --single --data-dir d --mvcc bank=d/bank",
            "holdfast start --role coordinator --node-id 1 --data-dir d --key-file k --locality region=eu,zone=b",
            "holdfast start --role worker --worker-id w1 --join a:1,b:2 --key-file k --slots 2",
            "holdfast start --config f",
            "holdfast config check",
            "holdfast config check f --json",
            "holdfast init --members 1=a:1,2=b:1",
            "holdfast start --single --data-dir d --sql-addr 127.0.0.1:26257 --sql-trust-loopback",
            "holdfast start --single --data-dir d --sql-addr 0.0.0.0:26257 --sql-cert c.pem --sql-key k.pem",
            "holdfast start --single --data-dir d --sql-addr 0.0.0.0:26257 --sql-allow-plaintext",
            "holdfast user add ann",
            "holdfast user add ann --password-file -",
            "holdfast user password ann --password-file p",
            "holdfast user remove ann",
            "holdfast user list --json",
            "holdfast sql --source bank -e SHOW",
            "holdfast init --key-file k",
            "holdfast start --single --data-dir d --secure --certs-dir c",
            "holdfast mvcc serve --data-dir d --key-file k --certs-dir c",
            "holdfast bench tls --size-mib 8 --spans 100 --rounds 1",
            "holdfast init --secure --key-file k --members 1=a:1",
            "holdfast start --single --data-dir d --secure=false",
            "holdfast job list --certs-dir c --user ann",
            "holdfast start --single --data-dir d --audit-log -",
            "holdfast token show ci",
            "holdfast role show",
            "holdfast audit list",
            "holdfast status --json",
            "holdfast health --json --max-age 36h",
            "holdfast health --nagios",
            "holdfast worker list",
            "holdfast worker remove eu-1",
            "holdfast worker show eu-1",
            "holdfast schedule add bank INTO file:///b --recurring @hourly --full-backup @daily --label nightly --if-not-exists --first-run now",
            "holdfast schedule add bank --into file:///b --recurring @daily --full-backup ALWAYS --on-execution-failure pause --on-previous-running skip",
            "holdfast schedule update 7 --recurring @daily --into file:///c --revision-history true",
            "holdfast schedule update nightly --give-up-after 2h",
            "holdfast schedule run 7",
            "holdfast schedule run nightly",
            "holdfast job list --schedule 7 --schedule nightly",
            "holdfast backup bank INTO file:///b --give-up-after 90min",
            "holdfast --coordinator a:1,b:2 source add bank --member m1=a:1@region=eu,zone=b --member m2=b:1",
            "holdfast source add shop --member m1=postgres://u:p@h:1/d?sslmode=require@region=eu",
            "holdfast source update shop --member m1=postgres://u@h:1/d --clear-passwords",
            "holdfast source add shop --member m1=postgres://u@h:1/d --streams 2 --max-rate-mib 10 --wal-budget-gib 4",
            "holdfast source update shop --member m1=postgres://u@h:1/d --max-rate-mib 0",
            "holdfast start --role worker --worker-id w1 --join a:1 --key-file k --pg-tools /opt/pg/bin",
            "holdfast restore FROM file:///b --table a.s.t --skip-missing-foreign-keys --no-grants",
            "holdfast restore FROM file:///b --to postgres://u@h/d --database a --pg-tools /opt/pg/bin",
            "holdfast source check shop --member m1",
            "holdfast hold list",
            "holdfast connection add vault --as s3://b/x?AUTH=implicit",
            "holdfast connection update vault --uri-file f",
            "holdfast connection show vault",
            "holdfast connection check vault --transfer-mib 1",
            "holdfast connection remove vault",
            "holdfast backup shop --into memory://a?HOLDFAST_LOCALITY=default --into memory://b?HOLDFAST_LOCALITY=region%3Deu",
            "holdfast restore --from memory://a --from memory://b",
            "holdfast verify --from memory://a --from memory://b",
            "holdfast backups residency memory://a memory://b --local",
            "holdfast backups show memory://a --also memory://b",
            "holdfast start --single --data-dir d --external-io-dir x --store-limit s3:write=10MiB --store-ca f --external-io-disable-http",
            "holdfast hold remove 7",
            "holdfast hold remove 7 --force",
            "holdfast restore FROM file:///b --table a.s.t --into-db d --into-schema s --new-table-name u --schema-only --only m1=m2",
            "holdfast source list",
            "holdfast source remove bank",
            "holdfast backup bank --into file:///b --append --as-of -10s --revision-history --detach",
            "holdfast backup bank --into file:///b --append=2026/11/23-190800.00 --table app.t --request-key k",
            "holdfast restore --from file:///b --subdir LATEST --database a --new-db-name b --as-of -1m",
            "holdfast backup bank INTO file:///b",
            "holdfast backup shop INTO file:///b --no-chain",
            "holdfast backup --source postgres://u:p@h/d INTO file:///b --start-chain --state-dir s --streams 8",
            "holdfast restore FROM file:///b --to postgres://u@h/d --database a --new-db-name b",
            "holdfast restore --local --from file:///b --member m1=a:1@region=eu --member m2=b:2",
            "holdfast verify --local --from file:///b",
            "holdfast verify /b --layer-end 2026-11-24T02:00:00Z",
            "holdfast backups list file:///b --local",
            "holdfast backups show file:///b 2026/11/23-190800.00 --check-files",
            "holdfast backups expire file:///b --older-than 30d --keep-fulls 8 --dry-run",
            "holdfast backups expire file:///b --also file:///c --keep-fulls 1 --detach --request-key k",
            "holdfast backups expire /b --older-than 2026-11-24",
            "holdfast backup bank INTO file:///b --passphrase-file p --kms aws:///k?REGION=r --kms-file k --kdf pbkdf2-sha256",
            "holdfast restore FROM file:///b --passphrase",
            "holdfast verify --from file:///b --kms vault://h/transit/k?AUTH=implicit",
            "holdfast backups show file:///b --passphrase-file -",
            "holdfast keys show file:///b",
            "holdfast keys add file:///b 2026/11/23-190800.00 --kms k --new-kms l --new-passphrase-file p --new-kdf argon2id --local",
            "holdfast keys remove file:///b --id 01020304 --kms k",
            "holdfast job list --all --state running",
            "holdfast job show 1",
            "holdfast job watch 1",
            "holdfast job pause 1 --reason night --wait",
            "holdfast job resume 1",
            "holdfast job cancel 1",
            "holdfast member list",
            "holdfast member add 4=d:1 --replace 2",
            "holdfast member remove 2",
            "holdfast member remove 2 --force",
            "holdfast setting set lease_ttl_ms 5000",
            "holdfast setting list",
            "holdfast mvcc serve --data-dir d --listen 127.0.0.1:0",
            "holdfast mvcc put app.t k v --member a:1",
            "holdfast mvcc scan app.t --as-of -5s",
            "holdfast demo --processes",
            "holdfast sim run --seed 42",
            "holdfast bench copy",
            "holdfast bench follow --server postgres://h/d --seconds 60",
            "holdfast bench kills --rounds 3 --size-mib 64",
            "holdfast bench memory --sizes-mib 64,256 --slots 2",
            "holdfast bench spans --spans 1000 --coordinators 3",
            "holdfast version --json",
            "holdfast completions bash",
            "holdfast man share/man/man1",
            "holdfast backup postgres://postgres@localhost/shop INTO /backups/shop",
            "holdfast backup postgres://postgres@localhost/shop ./shop --streams 2",
            "holdfast backup --streams 2 postgres://h/shop --table orders INTO ./shop",
            "holdfast backup postgres://h/shop -t orders -T log -j 8 to ./shop",
            "holdfast backup from postgres://h/shop to ./shop --start-chain",
            "holdfast restore /backups/shop --to postgres://postgres@localhost/copy",
            "holdfast restore -d postgres://h/copy /backups/shop",
            "holdfast restore shop from /backups/all to postgres://h/copy",
            "holdfast verify /backups/shop",
            "holdfast check FROM /backups/shop --local",
            "holdfast backups /backups/shop",
            "holdfast backups --json list /backups/shop",
            "holdfast backups ls /backups/shop",
            "holdfast backups forget /backups/shop --keep-last 3",
            "holdfast snapshots /backups/shop",
            "holdfast ls /backups/shop --ids",
            "holdfast keys list /backups/shop",
            "holdfast init /backups/shop",
            "holdfast source ls",
            "holdfast source show shop",
            "holdfast source add shop postgres://u@h/d@region=eu",
            "holdfast source rm shop",
            "holdfast connection list",
            "holdfast connection add vault s3://b/x?AUTH=implicit",
            "holdfast connection show",
            "holdfast user show ann",
            "holdfast hold show 7",
            "holdfast schedule show",
            "holdfast job show",
            "holdfast member show 1",
            "holdfast setting get lease_ttl_ms",
            "holdfast sql -c SHOW",
            "holdfast sql SHOW",
        ] {
            accepted(line);
        }
    }

    #[test]
    fn contradictions_are_refused() {
        for line in [
            "holdfast backup bank --into file:///b --full --append",
            "holdfast backup bank --into file:///b --database a --table a.t",
            "holdfast backup bank INTO file:///b too much",
            "holdfast restore --local --from file:///b",
            "holdfast restore --from file:///b --member m=a:1",
            "holdfast restore --from file:///b --database a --into-db x",
            "holdfast start --single --role worker --data-dir d",
            "holdfast source add bank",
            "holdfast connection add vault",
            "holdfast user add",
            "holdfast token add",
            "holdfast token add --role boss",
            "holdfast token add --role viewer --expires 0d",
            "holdfast role grant ann operator",
            "holdfast audit --since soon",
            "holdfast start --single --data-dir d --sql-addr a:1 --sql-cert c.pem",
            "holdfast start --single --data-dir d --sql-addr a:1 --sql-key k.pem",
            "holdfast start --single --data-dir d --sql-cert c.pem --sql-key k.pem",
            "holdfast start --single --data-dir d --sql-allow-plaintext",
            "holdfast start --single --data-dir d --store-limit s3:write=0",
            "holdfast verify",
            "holdfast backup --source postgres://u@h/d INTO file:///b --detach",
            "holdfast backup bank --into file:///b --no-chain --append",
            "holdfast restore FROM file:///b --to postgres://u@h/d --into-source s",
            "holdfast member add d:1",
            "holdfast health --max-age 12m",
            "holdfast source add bank a:1 --member m=a:1",
            "holdfast connection add vault s3://b --as s3://b",
            "holdfast init /backups/shop --key-file k",
            "holdfast setting set lease_ttl_ms soon",
            "holdfast job pause",
            "holdfast backup bank INTO file:///b --passphrase --passphrase-file p",
            "holdfast backup bank INTO file:///b --kdf md5",
            "holdfast keys remove file:///b --kms k",
            "holdfast backups expire file:///b",
            "holdfast backups expire file:///b --keep-fulls 0",
            "holdfast backups expire --older-than 30d",
            "holdfast backups expire file:///b --older-than 30d --dry-run --detach",
            "holdfast backups expire file:///b --older-than 12m",
            "holdfast restore /b --as-of 22.12.2026",
            "holdfast verify /b --layer-end soon",
            "holdfast config check f g",
        ] {
            let error = parse(line).expect_err(line);
            assert_ne!(error.kind(), ErrorKind::DisplayHelp, "{line}");
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn one_word_adds_changes_and_removes() {
        let root = Cli::command();
        // The embedded store speaks SQL's words, and a role is granted and revoked.
        let groups = root.get_subcommands();
        for group in groups.filter(|group| !["mvcc", "role", "store"].contains(&group.get_name())) {
            for verb in group.get_subcommands() {
                let name = verb.get_name();
                let is_other_word = ["create", "alter", "drop", "revoke"].contains(&name);
                assert!(!is_other_word, "{} {name}", group.get_name());
            }
        }
    }

    #[test]
    fn a_collection_alone_is_listed() {
        let command = |line: &str| match accepted(line) {
            Command::Backups(backups) => backups,
            other => panic!("{other:?}"),
        };
        let list = command("holdfast backups /backups/shop");
        assert!(list.command.is_none() && list.collection.is_some());
        let list = command("holdfast backups list /backups/shop");
        assert!(matches!(list.command, Some(BackupsCommand::List(_))));
        assert!(list.collection.is_none());
    }

    #[test]
    fn append_says_which_full() {
        let append = |line: &str| match accepted(line) {
            Command::Backup(backup) => backup.append,
            other => panic!("{other:?}"),
        };
        assert_eq!(append("holdfast backup b --into u"), None);
        assert_eq!(
            append("holdfast backup b --into u --append"),
            Some(AppendTo::Latest)
        );
        assert_eq!(
            append("holdfast backup b --into u --append=2026/01/02-030405.06"),
            Some(AppendTo::Subdir("2026/01/02-030405.06".into()))
        );
    }
}
