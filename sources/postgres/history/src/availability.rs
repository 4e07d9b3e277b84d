//! The result of asking for rows that the chain may not have.

/// Rows that are missing or inexact concern only one table. The caller reports that table and goes on with the
/// others, whereas a `Fault` ends the whole request.
#[must_use]
pub enum Availability<T> {
    Available(T),
    /// The reason, worded to follow the table's name in a message.
    Unavailable(String),
}

impl<T> Availability<T> {
    /// Turns the reason into an error, for a caller that gives up on the table.
    pub fn require(self) -> Result<T, String> {
        match self {
            Self::Available(value) => Ok(value),
            Self::Unavailable(why) => Err(why),
        }
    }
}
