//! Arguments about users.

use clap::{Args, Subcommand};

/// A user, and where to read the password from.
#[derive(Debug, Clone, Args)]
pub struct UserArgs {
    /// The user's name, as clients send it; case-sensitive
    pub name: String,
    /// A file whose first line is the password; `-` reads it from standard input. If omitted, you
    /// are prompted on the terminal
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<String>,
    /// Give the user no password; the user logs in with a client certificate
    #[arg(long, conflicts_with = "password_file")]
    pub no_password: bool,
}

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user; `holdfast role grant` gives it rights
    Add(UserArgs),
    /// Change a user's password, which ends the user's logins and sessions
    Password(UserArgs),
    /// Remove a user, which ends the user's logins and sessions
    #[command(alias = "rm")]
    Remove {
        /// The user's name
        name: String,
    },
    /// List all users
    #[command(alias = "ls")]
    List,
    /// Show one user, or all
    Show {
        /// The user's name
        name: Option<String>,
    },
}
