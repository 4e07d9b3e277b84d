//! Arguments of `refresh`.

use clap::{Args, ValueHint};
use holdfast_types::Fault;

use super::member::RawAddress;
use crate::text_file::{read_document, read_mask};

/// An option that is left out stays as it was, and an empty one is removed.
#[derive(Debug, Args)]
pub struct RefreshArgs {
    /// The protected source, or the number of its schedule
    pub schedule: String,
    /// The database to replace, with a role of its server that has CREATEDB
    #[arg(long, value_name = "postgres://ROLE@HOST/DATABASE")]
    pub to: Option<RawAddress>,
    /// Mask the rows by these rules; each column needs one, and an empty file gives a draft
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, value_parser = read_mask)]
    pub mask: Option<String>,
    /// When to refresh, such as '0 4 * * *'. Default: daily
    #[arg(long, value_name = "CRON")]
    pub recurring: Option<String>,
    /// Only this row and all that belongs to it, such as organizations=42; may be repeated
    #[arg(id = "for", long = "for", value_name = "TABLE=KEY")]
    pub customer: Vec<String>,
    /// With --for: add a link, as in audits.subject=users, or stop one; may be repeated
    #[arg(long = "link", value_name = "LINK")]
    pub links: Vec<String>,
    /// Always go on in spite of a shortfall, by the name that the refusal gives it
    #[arg(long, value_name = "NAME")]
    pub accept: Vec<String>,
    /// Leave the tables that match empty; they then need no rules
    #[arg(long, value_name = "PATTERN")]
    pub exclude_table_data: Vec<String>,
    /// Run this SQL in the copy, before that takes its name
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath, value_parser = read_sql)]
    pub run_sql: Option<String>,
    /// Give a value the same mask in each refresh
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub same_masks: Option<bool>,
    /// Stop refreshing; the database stays
    #[arg(long, conflicts_with_all = ["to", "mask", "recurring", "for", "links", "accept", "exclude_table_data", "run_sql", "same_masks"])]
    pub remove: bool,
}

fn read_sql(path: &str) -> Result<String, Fault> {
    if path.is_empty() {
        Ok(String::new())
    } else {
        read_document(path)
    }
}
