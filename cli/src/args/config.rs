//! Arguments of the `config` commands.

use clap::{Subcommand, ValueHint};

/// The path at which packages install the configuration file.
const USUAL_FILE: &str = "/etc/holdfast/holdfast.toml";

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Read a file as `start --config` does, and report all errors in it without starting anything
    Check {
        /// The configuration file
        #[arg(default_value = USUAL_FILE, value_hint = ValueHint::FilePath)]
        file: String,
    },
}
