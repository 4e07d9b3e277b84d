//! The lines that PostgreSQL's `test_decoding` plugin prints, in the database's encoding.
//!
//! ```text
//! BEGIN 731
//! table public.t: UPDATE: old-key: id[integer]:1 new-tuple: id[integer]:2 note[text]:'it''s'
//! COMMIT 731 (at 2026-01-02 03:04:05.678+00)
//! ```
//!
//! Each line arrives as a message of its own, so no value can pass for another line. In a server's
//! encoding, no byte of another character looks like ASCII.

use holdfast_types::Fault;
use memchr::memchr;
use std::borrow::Cow;

/// One line. Names are quoted as in SQL.
#[cfg_attr(test, derive(Debug, PartialEq))]
pub enum Line<'a> {
    Begin,
    Commit {
        xid: u32,
        time: &'a [u8],
    },
    Change(PrintedChange<'a>),
    Truncate {
        tables: Vec<PrintedName<'a>>,
        restart_identity: bool,
    },
    /// The output of `pg_logical_emit_message`, from its prefix on.
    Message(&'a [u8]),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrintedName<'a> {
    pub schema: &'a [u8],
    pub name: &'a [u8],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineAction {
    Insert,
    Update,
    Delete,
}

/// A change to one row.
#[cfg_attr(test, derive(Debug, PartialEq))]
pub struct PrintedChange<'a> {
    pub table: PrintedName<'a>,
    pub action: LineAction,
    /// All columns of the new row. For a deletion, those of the replica identity that are not null.
    pub fields: Vec<PrintedField<'a>>,
    /// Likewise for an update, if the replica identity has changed or is `FULL`.
    pub old: Option<Vec<PrintedField<'a>>>,
}

#[cfg_attr(test, derive(Debug, PartialEq))]
pub struct PrintedField<'a> {
    pub name: &'a [u8],
    pub type_name: &'a [u8],
    pub value: PrintedValue<'a>,
}

#[cfg_attr(test, derive(Debug, PartialEq))]
pub enum PrintedValue<'a> {
    Null,
    /// A TOAST value that the update has kept.
    Unchanged,
    Text(Cow<'a, [u8]>),
}

/// Parses a line.
///
/// # Errors
/// `Corrupted` if it is malformed. The error never contains a value.
pub fn parse(line: &[u8]) -> Result<Line<'_>, Fault> {
    LineRest(line)
        .line()
        .ok_or_else(|| Fault::corrupted("test_decoding printed a malformed line"))
}

/// Returns the name that an identifier stands for.
pub fn unquote(identifier: &[u8]) -> Cow<'_, [u8]> {
    match identifier {
        [b'"', inner @ .., b'"'] => undouble(inner, b'"'),
        plain => Cow::Borrowed(plain),
    }
}

fn undouble(text: &[u8], quote: u8) -> Cow<'_, [u8]> {
    if memchr(quote, text).is_none() {
        return Cow::Borrowed(text);
    }
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some(place) = memchr(quote, rest) {
        plain.extend_from_slice(&rest[..=place]);
        rest = rest.get(place + 2..).unwrap_or_default();
    }
    plain.extend_from_slice(rest);
    Cow::Owned(plain)
}

/// The rest of a line.
struct LineRest<'a>(&'a [u8]);

impl<'a> LineRest<'a> {
    fn line(mut self) -> Option<Line<'a>> {
        if self.skip(b"table ") {
            return self.change();
        }
        if self.skip(b"COMMIT ") {
            let xid = str::from_utf8(self.take_until(|byte| byte == b' ')).ok()?;
            return Some(Line::Commit {
                xid: xid.parse().ok()?,
                time: self.0.strip_prefix(b" (at ")?.strip_suffix(b")")?,
            });
        }
        if self.skip(b"message: transactional: ") {
            return Some(Line::Message(self.0.get(1..)?.strip_prefix(b" prefix: ")?));
        }
        self.skip(b"BEGIN ").then_some(Line::Begin)
    }

    fn change(mut self) -> Option<Line<'a>> {
        let table = self.table()?;
        let action = if self.skip(b": INSERT:") {
            LineAction::Insert
        } else if self.skip(b": UPDATE:") {
            LineAction::Update
        } else if self.skip(b": DELETE:") {
            LineAction::Delete
        } else {
            return self.truncation(table);
        };
        let mut old = None;
        if self.skip(b" old-key:") {
            old = Some(self.fields(b" new-tuple:")?);
        }
        let fields = self.fields(b" (no-tuple-data)")?;
        self.0.is_empty().then_some(Line::Change(PrintedChange {
            table,
            action,
            fields,
            old,
        }))
    }

    fn truncation(mut self, first: PrintedName<'a>) -> Option<Line<'a>> {
        let mut tables = vec![first];
        while self.skip(b", ") {
            tables.push(self.table()?);
        }
        self.skip(b": TRUNCATE:").then(|| Line::Truncate {
            tables,
            restart_identity: self.skip(b" restart_seqs"),
        })
    }

    fn table(&mut self) -> Option<PrintedName<'a>> {
        let schema = self.identifier()?;
        self.skip(b".").then_some(())?;
        let name = self.identifier()?;
        Some(PrintedName { schema, name })
    }

    /// Reads fields up to `end` or the end of the line.
    fn fields(&mut self, end: &[u8]) -> Option<Vec<PrintedField<'a>>> {
        let mut fields = Vec::with_capacity(16);
        while !self.skip(end) && self.skip(b" ") {
            fields.push(PrintedField {
                name: self.identifier()?,
                type_name: self.type_name()?,
                value: self.value()?,
            });
        }
        Some(fields)
    }

    fn identifier(&mut self) -> Option<&'a [u8]> {
        if self.0.first() == Some(&b'"') {
            return self.quoted(b'"');
        }
        let plain = self.take_until(|byte| !byte.is_ascii_alphanumeric() && byte != b'_');
        (!plain.is_empty()).then_some(plain)
    }

    /// Reads `[type]:`. Outside quotes, the type has no colon.
    fn type_name(&mut self) -> Option<&'a [u8]> {
        let mut is_quoted = false;
        let bracketed = self.take_until(|byte| {
            is_quoted ^= byte == b'"';
            byte == b':' && !is_quoted
        });
        self.skip(b":").then_some(())?;
        bracketed.strip_prefix(b"[")?.strip_suffix(b"]")
    }

    fn value(&mut self) -> Option<PrintedValue<'a>> {
        if self.skip(b"B") || self.0.first() == Some(&b'\'') {
            let quoted = self.quoted(b'\'')?;
            let inner = quoted.get(1..quoted.len() - 1)?;
            return Some(PrintedValue::Text(undouble(inner, b'\'')));
        }
        Some(match self.take_until(|byte| byte == b' ') {
            b"null" => PrintedValue::Null,
            b"unchanged-toast-datum" => PrintedValue::Unchanged,
            plain => PrintedValue::Text(Cow::Borrowed(plain)),
        })
    }

    /// Reads text with its quotes, in which they are doubled.
    fn quoted(&mut self, quote: u8) -> Option<&'a [u8]> {
        let mut end = 0;
        while self.0.get(end) == Some(&quote) {
            end += memchr(quote, &self.0[end + 1..])? + 2;
        }
        self.0.split_off(..end).filter(|quoted| !quoted.is_empty())
    }

    fn take_until(&mut self, mut is_end: impl FnMut(u8) -> bool) -> &'a [u8] {
        let end = self.0.iter().position(|byte| is_end(*byte));
        let (taken, rest) = self.0.split_at(end.unwrap_or(self.0.len()));
        self.0 = rest;
        taken
    }

    fn skip(&mut self, start: &[u8]) -> bool {
        let rest = self.0.strip_prefix(start);
        self.0 = rest.unwrap_or(self.0);
        rest.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const TABLE: PrintedName<'_> = PrintedName {
        schema: b"public",
        name: b"t",
    };

    fn field<'a>(name: &'a str, type_name: &'a str, value: PrintedValue<'a>) -> PrintedField<'a> {
        PrintedField {
            name: name.as_bytes(),
            type_name: type_name.as_bytes(),
            value,
        }
    }

    fn text(value: &str) -> PrintedValue<'_> {
        PrintedValue::Text(value.as_bytes().into())
    }

    #[test]
    fn an_update_has_its_old_key_and_every_kind_of_value() {
        let line = b"table public.t: UPDATE: old-key: id[integer]:1 new-tuple: id[integer]:-2 \
            a[text]:'null' b[text]:null c[text[]]:unchanged-toast-datum d[bit varying]:B'01'";
        let expected = PrintedChange {
            table: TABLE,
            action: LineAction::Update,
            fields: vec![
                field("id", "integer", text("-2")),
                field("a", "text", text("null")),
                field("b", "text", PrintedValue::Null),
                field("c", "text[]", PrintedValue::Unchanged),
                field("d", "bit varying", text("01")),
            ],
            old: Some(vec![field("id", "integer", text("1"))]),
        };
        assert_eq!(parse(line), Ok(Line::Change(expected)));
    }

    #[test]
    fn a_deletion_without_a_replica_identity_has_no_fields() {
        let parsed = parse(b"table public.t: DELETE: (no-tuple-data)");
        assert!(matches!(parsed, Ok(Line::Change(change)) if change.fields.is_empty()));
    }

    #[test]
    fn a_truncation_lists_its_tables() {
        let expected = Line::Truncate {
            tables: vec![TABLE, TABLE],
            restart_identity: true,
        };
        let line = b"table public.t, public.t: TRUNCATE: restart_seqs cascade";
        assert_eq!(parse(line), Ok(expected));
    }

    /// Text that is made of the grammar's own pieces.
    const HOSTILE: &str = r#"("|'|\]:| |\.|, |: INSERT:| new-tuple:|null|\[|\n|é)+"#;

    proptest! {
        #[test]
        fn hostile_names_and_values_stay_text(name in HOSTILE, value in HOSTILE) {
            let quoted = format!("\"{}\"", name.replace('"', "\"\""));
            let field_text = format!("{quoted}[{quoted}]:'{}'", value.replace('\'', "''"));
            let line = format!("table {quoted}.{quoted}: INSERT: {field_text} {field_text}");
            let Ok(Line::Change(change)) = parse(line.as_bytes()) else {
                panic!("not a change: {line}");
            };
            prop_assert_eq!(unquote(change.table.name), name.as_bytes());
            let expected = || field(&quoted, &quoted, text(&value));
            prop_assert_eq!(change.fields, [expected(), expected()]);
        }

        #[test]
        fn no_line_causes_a_panic(rest in HOSTILE) {
            for start in ["table ", "table a.b: UPDATE: ", "table a.b: DELETE: c[d]:", "COMMIT 1"] {
                let _ = parse(format!("{start}{rest}").as_bytes());
            }
        }
    }
}
