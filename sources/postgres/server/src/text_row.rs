//! Catalog query results as text. This needs one round trip and no prepared statement, and works
//! alike in every version.

use crate::backslashes;
use crate::layout::Oid;
use crate::session::{STATEMENT_DEADLINE, Session};
use holdfast_types::Fault;
use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio_postgres::SimpleQueryMessage;

/// The deadline for a restore statement, long enough to index a table of several terabytes.
pub const LONG_DEADLINE: Duration = Duration::from_secs(7 * 24 * 3600);

/// Selects a column of a result, by its name or by its position.
pub trait ColumnKey: Copy + Display {
    /// Returns the column's position among the `names` of the result.
    fn find_position(self, names: &[String]) -> usize;
}

impl ColumnKey for usize {
    fn find_position(self, _: &[String]) -> usize {
        self
    }
}

impl ColumnKey for &str {
    /// A misspelt name is a bug of the caller. Reading such a column as null could give a wrong backup, so this panics,
    /// as `tokio_postgres::Row::get` does.
    fn find_position(self, names: &[String]) -> usize {
        let position = names.iter().position(|name| name == self);
        position.unwrap_or_else(|| panic!("a query has no column {self}, but only {names:?}"))
    }
}

/// One row of a query's result, as text.
#[derive(Debug)]
pub struct TextRow {
    names: Arc<[String]>,
    cells: Vec<Option<String>>,
}

impl TextRow {
    /// Returns a nullable cell.
    pub fn maybe(&self, column: impl ColumnKey) -> Option<&str> {
        self.cells
            .get(column.find_position(&self.names))
            .and_then(Option::as_deref)
    }

    /// Returns a cell. Null reads as an empty string.
    pub fn text(&self, column: impl ColumnKey) -> String {
        self.maybe(column).unwrap_or_default().to_owned()
    }

    /// Returns a boolean cell. Null reads as false.
    pub fn flag(&self, column: impl ColumnKey) -> bool {
        self.maybe(column) == Some("t")
    }

    /// Parses a cell as a number.
    pub fn number<T: FromStr>(&self, column: impl ColumnKey) -> Result<T, Fault> {
        self.maybe(column)
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| {
                Fault::internal(format!("the query result has no number in column {column}"))
            })
    }

    /// Parses a cell as an OID.
    pub fn oid(&self, column: impl ColumnKey) -> Result<Oid, Fault> {
        self.number(column).map(Oid)
    }

    /// Parses a list of strings produced by `array_to_json` or `json_agg`.
    pub fn list(&self, column: impl ColumnKey) -> Result<Vec<String>, Fault> {
        match self.maybe(column) {
            None => Ok(Vec::new()),
            Some(text) => parse_list(text).ok_or_else(|| {
                Fault::internal(format!("the query result has no list in column {column}"))
            }),
        }
    }
}

/// Runs a query and returns all its rows. Meant for catalog queries, because the result is held in
/// memory.
///
/// # Errors
/// Any server error, prefixed with `context`.
pub async fn query_rows(
    session: &Session,
    context: &str,
    sql: &str,
) -> Result<Vec<TextRow>, Fault> {
    ask_within(STATEMENT_DEADLINE, session, context, sql).await
}

/// Like [`query_rows`], for a query that may take longer.
///
/// # Errors
/// As [`query_rows`].
pub async fn ask_within(
    deadline: Duration,
    session: &Session,
    context: &str,
    sql: &str,
) -> Result<Vec<TextRow>, Fault> {
    let sql = as_sent(session, sql);
    let messages = session
        .within(deadline, session.client().simple_query(&sql))
        .await
        .map_err(|fault| fault.context(context))?;
    let mut rows = Vec::new();
    let mut names: Arc<[String]> = Arc::default();
    for message in messages {
        match message {
            SimpleQueryMessage::RowDescription(columns) => {
                names = columns
                    .iter()
                    .map(|column| column.name().to_owned())
                    .collect();
            }
            SimpleQueryMessage::Row(row) => {
                let cell = |column| row.try_get(column).ok().flatten().map(str::to_owned);
                rows.push(TextRow {
                    names: Arc::clone(&names),
                    cells: (0..row.len()).map(cell).collect(),
                });
            }
            _ => {}
        }
    }
    Ok(rows)
}

/// Runs statements and discards their rows. They may take long, for example to build an index or
/// validate a foreign key.
///
/// # Errors
/// Any server error, prefixed with `context`.
pub async fn run(session: &Session, context: &str, sql: &str) -> Result<(), Fault> {
    session
        .execute_within(LONG_DEADLINE, &as_sent(session, sql))
        .await
        .map_err(|fault| fault.context(context))
}

/// Like [`run`], but the session stays usable after an error even if it is
/// [enclosed](Session::enclose) in a transaction.
///
/// # Errors
/// As [`run`].
pub async fn run_alone(session: &Session, context: &str, sql: &str) -> Result<(), Fault> {
    if !session.is_enclosed() {
        return run(session, context, sql).await;
    }
    run(session, context, "SAVEPOINT alone").await?;
    let outcome = run(session, context, sql).await;
    if outcome.is_err() {
        run(session, context, "ROLLBACK TO SAVEPOINT alone").await?;
    }
    run(session, context, "RELEASE SAVEPOINT alone").await?;
    outcome
}

fn as_sent<'a>(session: &Session, sql: &'a str) -> Cow<'a, str> {
    if session.escapes_literals {
        Cow::Owned(backslashes::to_escaped(sql))
    } else {
        Cow::Borrowed(sql)
    }
}

/// Parses a JSON array of strings, as PostgreSQL writes it.
fn parse_list(text: &str) -> Option<Vec<String>> {
    let mut letters = text.trim().strip_prefix('[')?.strip_suffix(']')?.chars();
    let mut list = Vec::new();
    while let Some(letter) = letters.next() {
        match letter {
            ',' | ' ' | '\n' => {}
            '"' => list.push(parse_string(&mut letters)?),
            _ => return None,
        }
    }
    Some(list)
}

fn parse_string(letters: &mut std::str::Chars<'_>) -> Option<String> {
    let mut text = String::new();
    loop {
        match letters.next()? {
            '"' => return Some(text),
            '\\' => text.push(match letters.next()? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                'b' => '\u{8}',
                'f' => '\u{c}',
                'u' => {
                    let digits: String = letters.by_ref().take(4).collect();
                    char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
                }
                other => other,
            }),
            other => text.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_keep_every_letter() {
        assert_eq!(
            parse_list(r#"["a","b\"c, d","é\n\u0001]",""]"#),
            Some(vec![
                "a".to_owned(),
                "b\"c, d".to_owned(),
                "é\n\u{1}]".to_owned(),
                String::new()
            ])
        );
        assert_eq!(parse_list("[]"), Some(Vec::new()));
        assert_eq!(parse_list(r#"["a"#), None);
        assert_eq!(parse_list("[null]"), None);
    }
}
