//! Encodes the `pgoutput` messages that have no values.

use bytes::{BufMut, Bytes, BytesMut};

use super::Relation;
use crate::layout::{Oid, WalPosition};

pub fn begin(commit: WalPosition, time: i64, xid: u32) -> Bytes {
    let commit = commit.0.to_be_bytes();
    let time = time.to_be_bytes();
    [&b"B"[..], &commit, &time, &xid.to_be_bytes()]
        .concat()
        .into()
}

pub fn commit(commit: WalPosition, end: WalPosition, time: i64) -> Bytes {
    let commit = commit.0.to_be_bytes();
    let end = end.0.to_be_bytes();
    [&b"C\0"[..], &commit, &end, &time.to_be_bytes()]
        .concat()
        .into()
}

pub fn truncate(relation: Oid, restart_identity: bool) -> Bytes {
    let flags = [u8::from(restart_identity) << 1];
    [&b"T\0\0\0\x01"[..], &flags, &relation.0.to_be_bytes()]
        .concat()
        .into()
}

pub fn relation(relation: &Relation) -> Bytes {
    let put_name = |out: &mut BytesMut, name: &[u8]| {
        out.put_slice(name);
        out.put_u8(0);
    };
    let mut out = BytesMut::new();
    out.put_u8(b'R');
    out.put_u32(relation.oid.0);
    put_name(&mut out, &relation.schema);
    put_name(&mut out, &relation.name);
    out.put_u8(relation.identity);
    // A table has at most 1,600 columns.
    out.put_u16(u16::try_from(relation.columns.len()).unwrap_or(u16::MAX));
    for column in &relation.columns {
        out.put_u8(u8::from(column.is_key));
        put_name(&mut out, &column.name);
        out.put_u32(column.type_oid.0);
        out.put_i32(column.typmod);
    }
    out.freeze()
}
