//! Converts between a stored value and its text. A server is only asked for the rarer types.

use bytes::BytesMut;
use holdfast_env::Env;
use holdfast_postgres_restore::set_path;
use holdfast_postgres_schema::globals::DatabaseFacts;
use holdfast_postgres_server::dsn::Dsn;
use holdfast_postgres_server::identifier::{literal, qualified, quote};
use holdfast_postgres_server::layout::{Column, Layout, Oid};
use holdfast_postgres_server::session::{Purpose, Session, is_undefined_function, sql_state};
use holdfast_postgres_server::text_form::{Scalar, show_bytes, show_value};
use holdfast_postgres_server::text_row::query_rows;
use holdfast_types::Fault;
use std::collections::BTreeSet;
use std::error::Error;
use tokio::sync::OnceCell;
use tokio_postgres::types::{FromSql, IsNull, ToSql, Type, to_sql_checked};

use crate::live_database::adopt_settings;

/// The number of characters of a value that are shown.
pub const MAX_SHOWN: usize = 500;

/// Cuts a long value, and marks that.
pub fn shorten(mut text: String) -> String {
    if let Some((end, _)) = text.char_indices().nth(MAX_SHOWN) {
        text.replace_range(end.., "…");
    }
    text
}

/// Whether equal values of a column may be stored differently, as `1.5` and `1.50` are.
pub(crate) fn has_spellings(column: &Column) -> bool {
    let is_loose = match Type::from_oid(column.type_oid.0) {
        Some(Type::NUMERIC | Type::BPCHAR) => column.typmod < 0,
        Some(Type::FLOAT4 | Type::FLOAT8 | Type::INTERVAL | Type::JSONB) | None => true,
        Some(_) => false,
    };
    is_loose || column.collation.is_some()
}

/// Pads the text of a `char(n)`, as the server does.
fn pad(column: &Column, text: &str) -> String {
    // The modifier includes the four bytes of a value's length.
    let width = usize::try_from(column.typmod - 4).ok();
    match width {
        Some(width) if column.type_oid.0 == Type::BPCHAR.oid() => format!("{text:width$}"),
        _ => text.to_owned(),
    }
}

/// A value of any type, in its binary form.
#[derive(Debug)]
struct Binary<'a>(&'a [u8]);

impl ToSql for Binary<'_> {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn Error + Sync + Send>> {
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

impl<'a> FromSql<'a> for Binary<'a> {
    fn from_sql(_: &Type, raw: &'a [u8]) -> Result<Self, Box<dyn Error + Sync + Send>> {
        Ok(Self(raw))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

/// Converts the values of one database.
pub(crate) struct ValueConverter<'a> {
    env: &'a Env,
    server: Option<Dsn>,
    session: OnceCell<Result<Session, Fault>>,
    facts: &'a DatabaseFacts,
    is_utf8: bool,
    /// The types of which a value was shown as bytes.
    unshown: BTreeSet<String>,
}

impl<'a> ValueConverter<'a> {
    pub(crate) fn new(env: &'a Env, server: Option<Dsn>, facts: &'a DatabaseFacts) -> Self {
        Self {
            env,
            server,
            session: OnceCell::new(),
            facts,
            is_utf8: facts.locale.encoding == "UTF8",
            unshown: BTreeSet::new(),
        }
    }

    async fn session(&self) -> Option<&Session> {
        let connect = async |dsn| {
            let session = Session::connect(self.env, dsn, Purpose::Data).await?;
            adopt_settings(&session, self.facts).await?;
            // The session is read-only, because the check of a domain may call any function.
            session
                .execute("SET default_transaction_read_only = on")
                .await?;
            Ok(session)
        };
        let server = self.server.as_ref()?;
        self.session
            .get_or_init(|| Box::pin(connect(server)))
            .await
            .as_ref()
            .ok()
    }

    /// Returns a value's text, or else its bytes.
    pub(crate) async fn show(&mut self, column: &Column, value: &[u8]) -> String {
        let text = match show_value(column.type_oid, value, self.is_utf8) {
            _ if column.as_text => Some(String::from_utf8_lossy(value).into_owned()),
            Some(text) => Some(text),
            None => self.ask_for_text(column, value).await,
        };
        if text.is_none() {
            self.unshown.insert(column.type_name.clone());
        }
        shorten(text.unwrap_or_else(|| show_bytes(value)))
    }

    async fn ask_for_text(&self, column: &Column, value: &[u8]) -> Option<String> {
        let sql = format!(
            "SELECT pg_catalog.convert_to(pg_catalog.format('%s', $1::{}), 'UTF8')",
            column.type_name
        );
        let row = self
            .session()
            .await?
            .query_one(&sql, &[&Binary(value)])
            .await
            .ok()?;
        String::from_utf8(row.try_get(0).ok()?).ok()
    }

    /// Returns the stored form of a key's value.
    ///
    /// # Errors
    /// `InvalidArgument` if the text is no such value, or if only a server could tell.
    pub(crate) async fn read(&self, column: &Column, text: &str) -> Result<Vec<u8>, Fault> {
        let invalid = |why: &str| {
            Fault::invalid(format!(
                "cannot read the value of column {} as {}: {why}",
                column.name, column.type_name
            ))
        };
        let text = &pad(column, text);
        let mut value = BytesMut::new();
        // The value is only trusted if it prints as the same text. Any other text may be a spelling that only
        // the server knows, or lack the column's scale.
        let is_canonical = |value: &[u8]| {
            show_value(column.type_oid, value, self.is_utf8).is_some_and(|shown| shown == *text)
        };
        let parsed = Scalar::of_type(column.type_oid).put(text.as_bytes(), &mut value);
        let is_parsed = parsed.is_some() && is_canonical(&value);
        let session = if is_parsed && column.typmod < 0 {
            None
        } else {
            self.session().await
        };
        match session {
            None if is_parsed => Ok(value.to_vec()),
            None => Err(invalid(
                "it is not written as PostgreSQL prints it, or its type takes a server",
            )
            .hint("name a server that has the type")),
            Some(session) => {
                let sql = format!(
                    "SELECT pg_catalog.convert_from($1, 'UTF8')::{}",
                    column.type_name
                );
                let row = session
                    .query_one(&sql, &[&text.as_bytes()])
                    .await
                    .map_err(|fault| invalid(&fault.message))?;
                Ok(row.get::<_, Binary<'_>>(0).0.to_vec())
            }
        }
    }

    /// Asks the live table how it spells the key that equals some values. Returns `None` if it has no
    /// such row, or cannot be asked.
    pub(crate) async fn respell(
        &self,
        layout: &Layout,
        values: &[&str],
        search_path: &str,
    ) -> Option<Vec<String>> {
        let session = self.session().await?;
        let names: Vec<_> = layout
            .key_columns()
            .map(|column| quote(&column.name))
            .collect();
        let texts: Vec<_> = names
            .iter()
            .map(|name| format!("pg_catalog.format('%s', {name})"))
            .collect();
        let conditions = names
            .iter()
            .zip(values)
            .map(|(name, value)| format!("{name} = {}", literal(value)));
        let begin = format!(
            "BEGIN; {} {}",
            session.wait_briefly(),
            set_path(search_path)
        );
        let sql = format!(
            "SELECT {} FROM ONLY {} WHERE {}",
            texts.join(", "),
            qualified(&layout.schema, &layout.name),
            conditions.collect::<Vec<_>>().join(" AND ")
        );
        session.execute(&begin).await.ok()?;
        let rows = query_rows(session, "cannot look up the key", &sql).await;
        session.execute("ROLLBACK").await.ok()?;
        let row = rows.ok()?.pop()?;
        Some((0..names.len()).map(|place| row.text(place)).collect())
    }

    /// Says which values were shown as bytes, and why.
    pub(crate) fn describe_unshown(&self) -> Option<String> {
        let why = match self.session.get() {
            None => "name a server that has the type".to_owned(),
            Some(Err(fault)) => fault.message.clone(),
            Some(Ok(_)) => "this one cannot read them".to_owned(),
        };
        let types = self
            .unshown
            .iter()
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(", ");
        (!types.is_empty()).then(|| format!("some values of type {types} are shown as bytes, because their text takes a server: {why}"))
    }
}

/// Returns an `int8` column of a temporary table.
pub fn number_column(name: &str) -> Column {
    Column {
        attnum: 0,
        name: name.to_owned(),
        type_oid: Oid(Type::INT8.oid()),
        typmod: -1,
        type_name: "bigint".to_owned(),
        collation: None,
        not_null: false,
        as_text: false,
    }
}

/// Ends the transaction in which stored rows failed to load. Returns why their table cannot be used, if
/// the server rejected a value.
///
/// # Errors
/// The fault itself, if it has another cause.
pub async fn describe_unreadable(session: &Session, fault: Fault) -> Result<String, Fault> {
    const DATA_EXCEPTION: &str = "22";
    match sql_state(&fault) {
        // A range can have bounds that the server cannot compare.
        Some(state) if state.starts_with(DATA_EXCEPTION) || is_undefined_function(&fault) => {
            session.execute("ROLLBACK").await?;
            Ok(format!(
                "the server does not accept one of its own values: SQLSTATE {state}"
            ))
        }
        _ => Err(fault),
    }
}
