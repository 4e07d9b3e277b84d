//! The names by which a source knows the objects of its complete points. No file list has these
//! objects, so a name contains all that a reader needs to find and check the object.

use holdfast_types::{ByteCount, Fault, ObjectRef, RelationId, RowCount};

pub(crate) fn encode_name(database: RelationId, object: &ObjectRef) -> String {
    let length = object.length.0;
    let digest = object.digest;
    format!("{}/{}/{length}/{digest}", database.0, object.name)
}

pub(crate) fn decode_name(text: &str) -> Result<(RelationId, ObjectRef), Fault> {
    let decode = || {
        let parts: Vec<&str> = text.split('/').collect();
        let [database, name, length, digest] = parts.try_into().ok()?;
        let object = ObjectRef {
            name: name.to_owned(),
            length: ByteCount(length.parse().ok()?),
            digest: digest.parse().ok()?,
            rows: RowCount(0),
            logical: ByteCount(0),
        };
        Some((RelationId(database.parse().ok()?), object))
    };
    decode().ok_or_else(|| Fault::corrupted("a complete point names a foreign object"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_name_stays_readable() {
        let name = format!("21474836480/7-1-2-3.hfc/300/{}", "ab".repeat(32));
        let (database, object) = decode_name(&name).expect("a name");
        assert_eq!((database.0, object.length.0), (5 << 32, 300));
        assert_eq!(encode_name(database, &object), name);
        assert!(decode_name("7-1-2-3.hfc").is_err());
    }
}
