//! Statements about notification channels.

use super::{ParseResult, Parser};
use crate::syntax::ast::{CreateChannel, Statement};
use crate::syntax::options;

const NAME: &str = "the name of a channel";

impl Parser<'_> {
    /// Parses the rest of `CREATE [OR REPLACE] NOTIFICATION CHANNEL`.
    pub(super) fn create_channel(&mut self, or_replace: bool) -> ParseResult<Statement> {
        let name = self.name(NAME)?;
        self.expect("AS")?;
        Ok(Statement::CreateChannel(CreateChannel {
            or_replace,
            name,
            url: self.text("a URL")?,
            options: self.with_options(&options::CHANNEL)?,
        }))
    }

    /// Parses the rest of `DROP NOTIFICATION CHANNEL`.
    pub(super) fn drop_channel(&mut self) -> ParseResult<Statement> {
        let if_exists = self.phrase("IF", "EXISTS")?;
        let name = self.name(NAME)?;
        Ok(Statement::DropChannel { name, if_exists })
    }

    /// Parses the rest of a TEST statement.
    pub(super) fn test_channel(&mut self) -> ParseResult<Statement> {
        self.expect("NOTIFICATION CHANNEL")?;
        self.name(NAME).map(Statement::TestChannel)
    }
}
