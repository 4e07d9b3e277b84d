//! The JSON of catalog files and the objects that they name. Errors never quote the content.

use bytes::Bytes;
use holdfast_types::Fault;
use serde::de::{DeserializeOwned, Error, IgnoredAny, MapAccess, Visitor};
use serde::{Deserializer, Serialize};
use std::fmt;

/// Encodes a value as JSON.
pub fn to_json(value: &impl Serialize) -> Result<Bytes, Fault> {
    match serde_json::to_vec(value) {
        Ok(bytes) => Ok(bytes.into()),
        Err(_) => Err(Fault::internal("a catalog cannot be encoded as JSON")),
    }
}

/// Decodes a value from JSON.
pub fn from_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Fault> {
    serde_json::from_slice(bytes).map_err(|error| unreadable(&error))
}

/// Decodes one field of a JSON object, without reading what follows it.
pub(crate) fn field<T: DeserializeOwned>(bytes: &[u8], name: &'static str) -> Result<T, Fault> {
    let mut search = FieldSearch { name, found: None };
    // The search stops in the middle of the object, which the parser reports as an error. The value
    // is therefore returned in `search`, and not through the parser.
    let parsed = serde_json::Deserializer::from_slice(bytes).deserialize_map(&mut search);
    search
        .found
        .ok_or_else(|| unreadable(&parsed.err().unwrap_or_else(|| Error::missing_field(name))))
}

/// Visits an object up to the field with this name.
struct FieldSearch<T> {
    name: &'static str,
    found: Option<T>,
}

impl<'de, T: DeserializeOwned> Visitor<'de> for &mut FieldSearch<T> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        while let Some(key) = object.next_key::<String>()? {
            if key == self.name {
                self.found = Some(object.next_value()?);
                break;
            }
            object.next_value::<IgnoredAny>()?;
        }
        Ok(())
    }
}

fn unreadable(error: &serde_json::Error) -> Fault {
    let line = error.line();
    let column = error.column();
    Fault::corrupted(format!(
        "a catalog cannot be read: line {line}, column {column}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::ErrorCode;

    #[test]
    fn a_field_is_found_at_the_top_level_only() {
        let id = |text: &str| field::<u32>(text.as_bytes(), "id").map_err(|fault| fault.code);
        assert_eq!(id(r#"{"id":1}"#), Ok(1));
        assert_eq!(id(r#"{"a": {"id": 1}, "b": "id", "id": 2, unread"#), Ok(2));
        for bad in ["", "[1]", "{}", r#"{"a":{"id":1}}"#, r#"{"id":"1"}"#] {
            assert_eq!(id(bad), Err(ErrorCode::Corrupted), "{bad}");
        }
    }
}
