//! Makes the empty value of a type that needs something of the real one for that, such as the type of its elements.

use bytes::{Buf, BufMut};

use super::copy_header;
use crate::column_type::{ColumnType, ValueType};

/// The flag with which PostGIS announces a reference system.
const HAS_SRID: u32 = 0x2000_0000;
const POINT: u32 = 1;

/// Returns `None` if the value is malformed.
pub(crate) fn write_empty(own: &ColumnType, mut value: &[u8], out: &mut Vec<u8>) -> Option<()> {
    match own.value {
        _ if own.is_array => {
            out.put_u64(0);
            out.extend(value.get(8..12)?);
        }
        ValueType::Coordinates { header } => {
            let coordinates = copy_header(value, header, out)?;
            out.put_bytes(0, coordinates.len());
        }
        // A point becomes the origin, and any other shape has no parts.
        ValueType::Geometry => {
            let mut bytes = value.get(1..5)?;
            let kind = if value[0] == 0 {
                bytes.get_u32()
            } else {
                bytes.get_u32_le()
            };
            let rest = copy_header(value, if kind & HAS_SRID == 0 { 5 } else { 9 }, out)?;
            out.put_bytes(0, if kind & 0xff == POINT { rest.len() } else { 4 });
        }
        // Each field has its type, and becomes null.
        ValueType::Composite => {
            out.put_i32(value.try_get_i32().ok()?);
            while let Ok(field_type) = value.try_get_u32() {
                let length = usize::try_from(value.try_get_i32().ok()?).unwrap_or(0);
                value.split_off(..length)?;
                out.put_u32(field_type);
                out.put_i32(-1);
            }
        }
        _ => return None,
    }
    Some(())
}
