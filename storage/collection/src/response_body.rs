//! Receives the body of a store's response to a read.

use bytes::{Bytes, BytesMut};
use futures::TryStreamExt;
use holdfast_types::Fault;
use object_store::path::Path;
use object_store::{GetResult, GetResultPayload};

use crate::deadline::{CALL_DEADLINE, allow_unseen_transfer, within};

/// Collects the bytes of a response. Stops at most one chunk past `max_bytes`, in case a store sends
/// more than it should.
///
/// A file is read in one call. Its stream would deliver 8 KiB chunks through another thread, which
/// costs more than the read itself.
pub(crate) async fn received(result: GetResult, at: &Path, max_bytes: u64) -> Result<Bytes, Fault> {
    let claimed = result.range.end.saturating_sub(result.range.start);
    if claimed <= max_bytes && matches!(result.payload, GetResultPayload::File(..)) {
        let reading = async {
            allow_unseen_transfer(CALL_DEADLINE, claimed);
            result.bytes().await
        };
        return within(CALL_DEADLINE, "reading", at, reading).await;
    }
    let mut stream = result.into_stream();
    // Allocate the full size up front, to avoid reallocation and copying.
    let capacity = usize::try_from(claimed.min(max_bytes)).unwrap_or_default();
    let mut bytes = BytesMut::with_capacity(capacity);
    while let Some(chunk) = within(CALL_DEADLINE, "reading", at, stream.try_next()).await? {
        bytes.extend_from_slice(&chunk);
        if bytes.len() as u64 > max_bytes {
            break;
        }
    }
    Ok(bytes.freeze())
}
