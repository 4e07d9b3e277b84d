//! Arguments about users.

use clap::{Args, Subcommand};

/// Whose password, and where it is.
#[derive(Debug, Clone, Args)]
pub(crate) struct UserArgs {
    /// The user's name, as clients write it: lower case and upper case differ
    pub(crate) name: String,
    /// A file whose first line is the password; `-` reads it from standard input. Asked for on the terminal if left out
    #[arg(long, value_name = "FILE")]
    pub(crate) password_file: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Make a user; `holdfast role grant` gives it rights
    #[command(alias = "create")]
    Add(UserArgs),
    /// Give a user another password, which ends the user's logins and sessions
    Password(UserArgs),
    /// Forget a user, which ends the user's logins and sessions
    #[command(aliases = ["rm", "remove", "delete"])]
    Drop {
        /// The user's name
        name: String,
    },
    /// All users
    #[command(alias = "ls")]
    List,
    /// One user, or all
    Show {
        /// The user's name
        name: Option<String>,
    },
}
