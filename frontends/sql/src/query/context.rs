//! What an expression can use besides its rows.

use holdfast_client::Zone;
use holdfast_types::Timestamp;

use crate::rows::Value;

/// The values that an expression can use besides its rows.
#[derive(Debug, Clone)]
pub(crate) struct EvalContext<'a> {
    /// The values of the statement's placeholders.
    pub(crate) parameters: &'a [Value],
    pub(crate) now: Timestamp,
    /// The session's time zone. Times without an offset are read in it, and all times are shown in
    /// it.
    pub(crate) zone: &'a Zone,
    pub(crate) user: &'a str,
    pub(crate) database: &'a str,
    pub(crate) version: &'a str,
}
