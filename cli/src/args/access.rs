//! Arguments about logins, roles, tokens, allowed stores and the audit log.

use clap::{Args, Subcommand};
use holdfast_types::{Millis, Role, Secret, SourceName};
use std::convert::Infallible;

use super::collection::CollectionArg;
use super::times;

/// How a command proves who it is. Every command takes these options, so only the help of `login`
/// and `whoami` describes them. `crate::credentials` reads their environment variables.
#[derive(Debug, Clone, Default, Args)]
pub struct CredentialArgs {
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub key_file: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "DIR")]
    pub certs_dir: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub ca_file: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "NAME")]
    pub user: Option<String>,
    #[arg(long, global = true, hide = true, value_name = "TOKEN", value_parser = secret)]
    pub token: Option<Secret>,
    #[arg(long, global = true, hide = true, value_name = "FILE")]
    pub token_file: Option<String>,
}

fn secret(text: &str) -> Result<Secret, Infallible> {
    Ok(Secret::new(text))
}

#[derive(Debug, Args)]
pub struct LoginArgs {
    /// The user. Default: --user or HOLDFAST_USER
    #[arg(value_name = "USER")]
    pub name: Option<String>,
    /// A file whose first line is the password; `-` reads standard input. Asked for if left out
    #[arg(long, value_name = "FILE", env = "HOLDFAST_PASSWORD_FILE")]
    pub password_file: Option<String>,
    /// Trust the cluster's certificate authority if it has this fingerprint
    #[arg(long, value_name = "SHA256")]
    pub ca_fingerprint: Option<String>,
    /// How long the login lasts, at most 30d
    #[arg(long, value_name = "AGE", value_parser = times::age, default_value = "12h")]
    pub expires: Millis,
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Add a token, and print its secret once
    Add {
        /// Its name; generated if left out
        name: Option<String>,
        /// viewer, operator, restorer, promoter or admin; may be repeated
        #[arg(long, required = true, value_name = "ROLE", value_delimiter = ',')]
        role: Vec<Role>,
        /// Limit the roles to this source; may be repeated
        #[arg(long, value_name = "NAME")]
        source: Vec<SourceName>,
        /// Its lifetime (90d, 36h, 30min)
        #[arg(long, value_name = "AGE", value_parser = times::age, default_value = "90d")]
        expires: Millis,
    },
    /// List all tokens, or one, without secrets
    #[command(visible_alias = "show", alias = "ls")]
    List {
        /// The token's name
        name: Option<String>,
    },
    /// Remove a token; it stops working at once
    #[command(alias = "rm")]
    Remove {
        /// The token's name
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
    },
}

#[derive(Debug, Args)]
pub struct RoleArgs {
    /// viewer, operator, restorer, promoter or admin
    pub role: Role,
    /// The user
    #[arg(value_name = "USER")]
    pub name: String,
    /// Only on this source; on the whole cluster if left out
    #[arg(long, value_name = "NAME")]
    pub source: Option<SourceName>,
}

#[derive(Debug, Subcommand)]
pub enum RoleCommand {
    /// Give a user a role
    Grant(RoleArgs),
    /// Take a role from a user; open sessions lose it too
    Revoke(RoleArgs),
    /// List the roles of all users, or of one
    #[command(visible_alias = "show", alias = "ls")]
    List {
        /// The user
        #[arg(value_name = "USER")]
        name: Option<String>,
    },
}

#[derive(Debug, Args)]
pub struct AllowedStoreArgs {
    /// external://NAME, or a URI without credentials; it covers everything below its path
    pub prefix: CollectionArg,
    /// Only for roles that cover this source
    #[arg(long, value_name = "NAME")]
    pub source: Option<SourceName>,
}

#[derive(Debug, Subcommand)]
pub enum StoreCommand {
    /// Let users who are not admins name a store or a KMS key
    Allow(AllowedStoreArgs),
    /// Remove an allowed store or KMS key; running jobs and existing schedules continue
    Disallow(AllowedStoreArgs),
    /// List all allowed stores
    #[command(visible_alias = "show", alias = "ls")]
    List,
}

#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Other commands have these words, so they are accepted here too.
    #[arg(hide = true, value_parser = ["list", "ls", "show"])]
    _verb: Option<String>,
    /// Only entries of this caller: a user, root or token:NAME
    #[arg(long, value_name = "NAME")]
    pub by: Option<String>,
    /// Only this action, such as SubmitRestore
    #[arg(long, value_name = "ACTION")]
    pub action: Option<String>,
    /// Only this result
    #[arg(long, value_parser = ["ok", "failed", "denied", "unauthenticated"])]
    pub result: Option<String>,
    /// Only entries about this source
    #[arg(long, value_name = "NAME")]
    pub source: Option<SourceName>,
    /// Only entries since this time, or of this age (36h, 2026-11-24)
    #[arg(long, value_name = "TIME", value_parser = times::since)]
    pub since: Option<String>,
    /// The maximum number of entries to show, newest first
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    pub limit: u64,
}
