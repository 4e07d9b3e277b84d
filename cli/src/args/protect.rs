//! Arguments of `protect`.

use clap::{Args, ValueHint};
use holdfast_client::setup;

use super::help::{ENCRYPTION, NEW_CLUSTER};
use super::{KeyArgs, RawAddress};

/// Arguments of `protect`.
#[derive(Debug, Args)]
pub struct ProtectArgs {
    /// The server, with a database if it is only one; and a directory or the URI of a store
    #[arg(value_name = "postgres://ROLE@HOST/DATABASE INTO COLLECTION", required = true, num_args = 2..=3, value_hint = ValueHint::AnyPath)]
    pub words: Vec<RawAddress>,
    /// The name of the source and its schedule. Default: that of the database, or of the host
    #[arg(long)]
    pub name: Option<String>,
    /// The most time whose changes may be lost; none takes only daily full backups
    #[arg(long, value_name = "TIME|none", default_value = setup::RECOVERY_POINT)]
    pub recovery_point: String,
    /// How long everything stays restorable. Monthly fulls stay for half a year
    #[arg(long, value_name = "AGE", default_value = setup::KEEP)]
    pub keep: String,
    /// When to test that the newest backup restores
    #[arg(long, value_name = "WHEN|never", default_value = setup::RESTORE_TEST)]
    pub prove: String,
    /// The registered source that gets the scratch databases of those tests
    #[arg(long, value_name = "SOURCE")]
    pub prove_into: Option<String>,
    /// Accept a collection that already has backups
    #[arg(long)]
    pub ignore_existing_backups: bool,
    /// Only check, and show the plan
    #[arg(long)]
    pub dry_run: bool,
    /// Ask nothing
    #[arg(long, short = 'y', conflicts_with = "dry_run")]
    pub yes: bool,
    /// Do not wait for the first backup and its restore test
    #[arg(long)]
    pub detach: bool,
    /// The directory of its configuration and state. Default: ~/.local/state/holdfast/cluster
    #[arg(long, value_name = "DIR", help_heading = NEW_CLUSTER, value_hint = ValueHint::DirPath)]
    pub data_dir: Option<String>,
    /// Its address. Default: 127.0.0.1:7420
    #[arg(long, value_name = "HOST:PORT", help_heading = NEW_CLUSTER)]
    pub listen: Option<String>,
    /// The address of its console
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7480", help_heading = NEW_CLUSTER)]
    pub http_addr: String,
    /// Do not encrypt. Without any key, a passphrase is made in ~/holdfast-NAME.passphrase
    #[arg(long, conflicts_with_all = ["passphrase", "passphrase_file", "kms", "kms_file"], help_heading = ENCRYPTION)]
    pub no_encryption: bool,
    #[command(flatten)]
    pub keys: KeyArgs,
}
