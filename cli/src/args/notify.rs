//! Arguments of the commands for notification channels.

use clap::{Args, Subcommand, ValueHint};

#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Add a channel, or replace one
    Add(Box<ChannelArgs>),
    /// List the channels without their secrets, and the open notifications
    #[command(aliases = ["ls", "show"])]
    List,
    /// Send a test message to a channel
    Test {
        /// The channel's name
        name: String,
    },
    /// Remove a channel, and discard its undelivered messages
    #[command(alias = "rm")]
    Remove {
        /// The channel's name
        name: String,
    },
}

/// A channel's definition.
#[derive(Debug, Args)]
pub struct ChannelArgs {
    /// The channel's name
    pub name: String,
    /// webhook, slack, alertmanager, mail, or heartbeat: a GET each minute while all is protected
    pub kind: String,
    /// The receiver; for mail, smtp:// (STARTTLS), smtps:// or smtp+plain://. Other users of this
    /// machine can see this argument
    #[arg(required_unless_present = "url_file", value_hint = ValueHint::Url)]
    pub url: Option<String>,
    /// A file that contains the URL
    #[arg(long, value_name = "FILE", conflicts_with = "url", value_hint = ValueHint::FilePath)]
    pub url_file: Option<String>,
    /// A file with the webhook's signing secret or the SMTP password; - for standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub secret_file: Option<String>,
    /// The sender of mail
    #[arg(long, value_name = "ADDRESS")]
    pub from: Option<String>,
    /// A recipient of mail; may be repeated
    #[arg(long, value_name = "ADDRESS")]
    pub to: Vec<String>,
    /// A file with the receiver's certificate authority, if the system does not trust it
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub receiver_ca: Option<String>,
    /// Send only the problems of this source
    #[arg(long, value_name = "NAME")]
    pub source: Option<String>,
    /// Replace the channel of this name, and keep its undelivered messages
    #[arg(long)]
    pub replace: bool,
}
