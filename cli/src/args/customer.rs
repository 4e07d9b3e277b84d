//! The options that name one customer.

use clap::{Args, ValueHint};

/// A row, with everything that belongs to it.
#[derive(Debug, Default, Args)]
pub struct CustomerArgs {
    /// Only this row and all that belongs to it, such as organizations=42; may be repeated
    #[arg(id = "for", long = "for", value_name = "TABLE=KEY")]
    pub rows: Vec<String>,
    /// With --for: add a link, as in audits.subject=users, or stop one, as in comments.author_id=; may be repeated
    #[arg(long = "link", value_name = "LINK", requires = "for")]
    pub links: Vec<String>,
    #[command(flatten)]
    pub link_files: LinkFileArgs,
}

/// Links that are kept in files.
#[derive(Debug, Default, Args)]
pub struct LinkFileArgs {
    /// With --for: read links from a file, one on each line; may be repeated
    #[arg(long, value_name = "FILE", requires = "for", value_hint = ValueHint::FilePath)]
    pub link_file: Vec<String>,
}
