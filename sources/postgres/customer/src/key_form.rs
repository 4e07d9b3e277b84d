//! Gives the values of keys a form in which equal values have equal bytes, whatever their columns' types.
//!
//! The form is text wherever a user may type the value. So 42 is the same as an `integer`, as a `bigint`, in a text
//! column of a polymorphic reference, and on a command line.

use holdfast_postgres_schema::definition::{TypeDefinition, take_type_name};
use holdfast_postgres_schema::{Archive, Clause, Entry, Kind};
use holdfast_postgres_server::layout::{Column, Oid};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use tokio_postgres::types::Type;
use uuid::Uuid;

/// The bytes of a key. A UUID and its length need no allocation.
pub(crate) type KeyBytes = SmallVec<u8, 40>;

/// How a column's values are compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyForm {
    Integer,
    Numeric,
    Uuid,
    Text,
    /// Text whose trailing spaces do not count.
    Padded,
    /// Text whose case does not count.
    Folded,
    /// A type whose equal values have equal bytes.
    Bytes(Oid),
    /// Equal values may differ in their bytes.
    Unsupported,
}

/// The types and collations that a database has defined.
pub(crate) struct UserTypes<'a> {
    by_name: BTreeMap<String, &'a Entry>,
    loose_collations: BTreeSet<String>,
}

impl<'a> UserTypes<'a> {
    pub(crate) fn new(archive: &'a Archive) -> Self {
        let name = |entry: &Entry| {
            format!(
                "{}.{}",
                entry.schema.as_deref().unwrap_or_default(),
                entry.name
            )
        };
        let entries = || archive.entries.iter();
        let types = entries().filter(|entry| entry.kind() == Kind::Type);
        let is_loose = |entry: &&Entry| {
            entry.label == "COLLATION" && entry.has_clause(Clause::Nondeterministic)
        };
        Self {
            by_name: types.map(|entry| (name(entry), entry)).collect(),
            loose_collations: entries().filter(is_loose).map(name).collect(),
        }
    }

    pub(crate) fn find_form(&self, column: &Column) -> KeyForm {
        let collation = column.collation.as_deref().map(take_type_name);
        if collation.is_some_and(|name| self.loose_collations.contains(&name)) {
            return KeyForm::Unsupported;
        }
        KeyForm::of_built_in(column)
            .unwrap_or_else(|| self.find_named(&column.type_name, column.type_oid))
    }

    /// Returns the form of the type whose name begins a text.
    fn find_named(&self, text: &str, oid: Oid) -> KeyForm {
        let name = take_type_name(text);
        if let Some(entry) = self.by_name.get(&name) {
            return match entry.read_type() {
                Some(TypeDefinition::Domain(base)) => self.find_named(base, oid),
                Some(TypeDefinition::Enum(_)) => KeyForm::Text,
                Some(TypeDefinition::Composite(_)) | None => KeyForm::Unsupported,
            };
        }
        match name.as_str() {
            "smallint" | "integer" | "bigint" => KeyForm::Integer,
            "numeric" => KeyForm::Numeric,
            "uuid" => KeyForm::Uuid,
            "character" if !text.starts_with("character varying") => KeyForm::Padded,
            "text" | "character" => KeyForm::Text,
            name if name.ends_with(".citext") => KeyForm::Folded,
            name if name.ends_with("[]") => KeyForm::Unsupported,
            _ => KeyForm::Bytes(oid),
        }
    }
}

impl KeyForm {
    /// Returns `None` for a type that a database has defined itself.
    pub(crate) fn of_built_in(column: &Column) -> Option<Self> {
        if column.as_text {
            return Some(Self::Text);
        }
        Some(match Type::from_oid(column.type_oid.0)? {
            Type::INT2 | Type::INT4 | Type::INT8 => Self::Integer,
            Type::NUMERIC => Self::Numeric,
            Type::UUID => Self::Uuid,
            Type::TEXT | Type::VARCHAR | Type::NAME => Self::Text,
            Type::BPCHAR => Self::Padded,
            Type::BOOL
            | Type::BYTEA
            | Type::CHAR
            | Type::DATE
            | Type::INET
            | Type::MACADDR
            | Type::OID
            | Type::TIME
            | Type::TIMESTAMP
            | Type::TIMESTAMPTZ => Self::Bytes(column.type_oid),
            _ => Self::Unsupported,
        })
    }

    pub(crate) fn is_text(self) -> bool {
        matches!(self, Self::Text | Self::Padded | Self::Folded)
    }

    pub(crate) fn is_number(self) -> bool {
        matches!(self, Self::Integer | Self::Numeric)
    }

    /// A flag or a time does not.
    pub(crate) fn may_hold_secret(self) -> bool {
        !matches!(self, Self::Bytes(oid) if oid.0 != Type::BYTEA.oid())
    }

    /// Whether a foreign key could join two columns of these forms.
    pub(crate) fn is_like(self, other: Self) -> bool {
        self == other && self != Self::Unsupported
            || self.is_text() && other.is_text()
            || self.is_number() && other.is_number()
    }

    /// Whether the values can name those of a parent, perhaps as their text.
    pub(crate) fn can_name(self, parent: Self) -> bool {
        let is_typed = |form: Self| !matches!(form, Self::Bytes(_) | Self::Unsupported);
        self.is_like(parent) || is_typed(self) && is_typed(parent)
    }

    /// Appends a stored value, as it is compared with the values of `parent`.
    pub(crate) fn write(self, value: &[u8], parent: Self, key: &mut KeyBytes) {
        match self {
            Self::Integer => {
                let sign = if value.first() < Some(&0x80) { 0 } else { -1 };
                let number = value
                    .iter()
                    .fold(sign, |high: i64, byte| high << 8 | i64::from(*byte));
                // Writing to a vector cannot fail.
                drop(write!(key, "{number}"));
            }
            Self::Numeric => write_numeric(value, key),
            Self::Uuid => write_uuid(value, key),
            Self::Text | Self::Padded | Self::Folded => {
                let is_padded = self == Self::Padded || parent == Self::Padded;
                let text = if is_padded {
                    value.trim_ascii_end()
                } else {
                    value
                };
                match (parent, str::from_utf8(text)) {
                    (Self::Folded | Self::Uuid, Ok(text)) => {
                        key.extend(text.to_lowercase().bytes())
                    }
                    (Self::Folded, Err(_)) => key.extend(text.to_ascii_lowercase()),
                    _ => key.extend(text),
                }
            }
            Self::Bytes(_) | Self::Unsupported => key.extend(value),
        }
    }

    /// Converts a value that the user has typed. Returns `None` if it is none of this form.
    pub(crate) fn read(self, text: &str) -> Option<Vec<u8>> {
        let mut key = KeyBytes::new();
        match self {
            Self::Integer | Self::Numeric => {
                key.extend(text.parse::<i128>().ok()?.to_string().bytes())
            }
            Self::Uuid => write_uuid(&parse_uuid(text)?, &mut key),
            Self::Text | Self::Padded | Self::Folded => self.write(text.as_bytes(), self, &mut key),
            Self::Bytes(_) | Self::Unsupported => return None,
        }
        Some(key.into_vec())
    }
}

/// Converts a part of a key to the bytes that a column stores. Returns `None` if those are not certain.
pub(crate) fn to_stored(part: &[u8], column: &Column) -> Option<Vec<u8>> {
    let text = || str::from_utf8(part).ok();
    // A part that is no value of the type gets bytes that no row has.
    Some(match KeyForm::of_built_in(column)? {
        KeyForm::Integer => {
            let number = text().and_then(|text| text.parse::<i64>().ok());
            let skipped = match Type::from_oid(column.type_oid.0)? {
                Type::INT2 => 6,
                Type::INT4 => 4,
                _ => 0,
            };
            number.map_or_else(Vec::new, |number| number.to_be_bytes()[skipped..].to_vec())
        }
        KeyForm::Uuid => text().and_then(parse_uuid).map_or_else(Vec::new, Vec::from),
        KeyForm::Text | KeyForm::Bytes(_) => part.to_vec(),
        KeyForm::Numeric | KeyForm::Padded | KeyForm::Folded | KeyForm::Unsupported => return None,
    })
}

fn parse_uuid(text: &str) -> Option<[u8; 16]> {
    let digits = text.replace(['-', '{', '}'], "");
    let number = u128::from_str_radix(&digits, 16).ok()?;
    (digits.len() == 32).then(|| number.to_be_bytes())
}

fn write_uuid(value: &[u8], key: &mut KeyBytes) {
    let uuid = Uuid::from_slice(value).unwrap_or_default().hyphenated();
    key.extend(uuid.encode_lower(&mut Uuid::encode_buffer()).as_bytes());
}

/// Writes a `numeric` without its scale, so that 7.00 equals 7. Its digits have the base 10,000.
fn write_numeric(value: &[u8], key: &mut KeyBytes) {
    let words: Vec<i16> = value
        .as_chunks()
        .0
        .iter()
        .copied()
        .map(i16::from_be_bytes)
        .collect();
    let [_count, weight, sign @ (0 | 0x4000), _scale, ref digits @ ..] = words[..] else {
        // It is not a number, or infinite.
        return key.extend(value);
    };
    let whole_digits = usize::try_from(i32::from(weight) + 1).unwrap_or_default();
    let mut text = String::from(if sign == 0 { "" } else { "-" });
    text += &digits.first().map_or("0".to_owned(), i16::to_string);
    for place in 1..digits.len().max(whole_digits) {
        text += &format!("{:04}", digits.get(place).unwrap_or(&0));
    }
    if digits.len() > whole_digits {
        text += &format!("w{weight}");
    }
    key.extend(text.bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(form: KeyForm, value: &[u8], parent: KeyForm) -> Vec<u8> {
        let mut key = KeyBytes::new();
        form.write(value, parent, &mut key);
        key.into_vec()
    }

    #[test]
    fn a_number_is_the_same_in_every_type() {
        let numeric = |words: &[i16]| {
            words
                .iter()
                .flat_map(|word| word.to_be_bytes())
                .collect::<Vec<_>>()
        };
        let typed = KeyForm::Integer.read("-020000").expect("a number");
        for (form, value) in [
            (KeyForm::Integer, (-20_000_i16).to_be_bytes().to_vec()),
            (KeyForm::Integer, (-20_000_i64).to_be_bytes().to_vec()),
            (KeyForm::Numeric, numeric(&[1, 1, 0x4000, 2, 2])),
            (KeyForm::Padded, b"-20000  ".to_vec()),
        ] {
            assert_eq!(write(form, &value, KeyForm::Integer), typed, "{form:?}");
        }
        let fraction = numeric(&[2, 0, 0, 4, 2, 1]);
        assert_ne!(
            write(KeyForm::Numeric, &fraction, KeyForm::Numeric),
            b"20001"
        );
    }

    #[test]
    fn case_counts_only_where_the_parent_says_so() {
        let uuid = "A0EEBC99-9C0B-4EF8-BB6D-6BB9BD380A11";
        let stored = write(
            KeyForm::Uuid,
            &parse_uuid(uuid).expect("a UUID"),
            KeyForm::Uuid,
        );
        assert_eq!(write(KeyForm::Text, uuid.as_bytes(), KeyForm::Uuid), stored);
        assert_eq!(KeyForm::Uuid.read(&uuid.replace('-', "")), Some(stored));
        assert_eq!(
            write(KeyForm::Text, "ÄCME".as_bytes(), KeyForm::Folded),
            "äcme".as_bytes()
        );
        assert_eq!(write(KeyForm::Folded, b"ACME", KeyForm::Text), b"ACME");
    }
}
