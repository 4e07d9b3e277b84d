//! Serde helpers for a field that is added to a stored record.
//!
//! ```
//! # use holdfast_types::added;
//! # #[derive(serde::Serialize, serde::Deserialize)]
//! # struct Record {
//! #[serde(default, with = "added", skip_serializing_if = "added::is_default")]
//! description: String,
//! # }
//! ```
//!
//! With its default value the field is left out, so the record keeps its old bytes. Any other value
//! needs an encoding that names its fields. Serde calls such an encoding human-readable.

use serde::ser::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Whether the field can be left out.
pub fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes the field.
///
/// # Errors
/// Fails in a positional encoding, which has no place for the field.
pub fn serialize<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    if !serializer.is_human_readable() {
        return Err(S::Error::custom("an added field needs a tagged encoding"));
    }
    value.serialize(serializer)
}

/// Reads the field. In a positional encoding it consumes nothing and returns the default.
///
/// # Errors
/// Those of the deserializer.
pub fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Deserialize<'de> + Default,
    D: Deserializer<'de>,
{
    if deserializer.is_human_readable() {
        T::deserialize(deserializer)
    } else {
        Ok(T::default())
    }
}
