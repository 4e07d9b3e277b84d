//! Blocks of rows and chunks of large objects on their way to a scratch database.
//!
//! A frame has three numbers (u64 BE), the first of which is the length of the bytes that follow. The
//! others are the number of rows and zero, or a large object's OID and the offset in it.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_postgres_restore::RowBlock;
use holdfast_postgres_schema::large_objects::LargeObjectChunk;
use holdfast_postgres_server::layout::Oid;
use holdfast_types::Fault;

use crate::Pieces;

const HEADER_BYTES: usize = 24;

fn write(bytes: &[u8], number: u64, offset: u64) -> Bytes {
    let mut frame = BytesMut::with_capacity(HEADER_BYTES + bytes.len());
    frame.put_u64(bytes.len() as u64);
    frame.put_u64(number);
    frame.put_u64(offset);
    frame.put_slice(bytes);
    frame.freeze()
}

pub(crate) fn of_rows(block: &RowBlock) -> Bytes {
    write(&block.bytes, block.rows, 0)
}

pub(crate) fn of_chunk(chunk: &LargeObjectChunk) -> Bytes {
    write(&chunk.bytes, chunk.oid.0.into(), chunk.offset)
}

fn take(buffer: &mut BytesMut) -> Option<(Bytes, u64, u64)> {
    let mut header = buffer.get(..HEADER_BYTES)?;
    let length = usize::try_from(header.get_u64()).ok()?;
    let number = header.get_u64();
    let offset = header.get_u64();
    if buffer.len() - HEADER_BYTES < length {
        return None;
    }
    buffer.advance(HEADER_BYTES);
    Some((buffer.split_to(length).freeze(), number, offset))
}

fn read(pieces: Pieces<'_>) -> BoxStream<'_, Result<(Bytes, u64, u64), Fault>> {
    let frames = stream::try_unfold(
        (pieces, BytesMut::new()),
        |(mut pieces, mut buffer)| async move {
            loop {
                if let Some(frame) = take(&mut buffer) {
                    return Ok(Some((frame, (pieces, buffer))));
                }
                match pieces.try_next().await? {
                    Some(piece) => buffer.extend_from_slice(&piece.data),
                    None if buffer.is_empty() => return Ok(None),
                    None => {
                        return Err(Fault::corrupted("the export ends in the middle of a block"));
                    }
                }
            }
        },
    );
    frames.boxed()
}

pub(crate) fn read_rows(pieces: Pieces<'_>) -> BoxStream<'_, Result<RowBlock, Fault>> {
    read(pieces)
        .map_ok(|(bytes, rows, _)| RowBlock { bytes, rows })
        .boxed()
}

pub(crate) fn read_chunks(pieces: Pieces<'_>) -> BoxStream<'_, Result<LargeObjectChunk, Fault>> {
    read(pieces)
        .map_ok(|(bytes, oid, offset)| LargeObjectChunk {
            oid: Oid(oid as u32),
            offset,
            bytes,
        })
        .boxed()
}
