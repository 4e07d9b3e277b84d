//! Sends the requests of a store, and reports the progress of their bodies.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use holdfast_env::Clock;
use http_body_util::BodyExt;
use object_store::client::{
    HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody, HttpService,
};
use std::sync::Arc;
use std::time::Duration;
use url::Url;

use crate::progress::{SLOWEST_RATE, TransferProgress};

/// The bytes that the connection takes at once. A body of this size reports no progress.
const PIECE_BYTES: usize = 128 << 10;

/// The most bytes that the buffers between this process and a store are assumed to hold.
const BUFFERED_BYTES: u64 = 8 << 20;

/// The factor by which a line may become slower while its buffers drain.
const SLOWDOWN: u64 = 4;

/// Sends a request to `url`, which must be the request's own.
pub(crate) async fn send(
    client: &reqwest::Client,
    clock: &Arc<dyn Clock>,
    url: Url,
    request: HttpRequest,
) -> Result<HttpResponse, HttpError> {
    let response = if request.body().content_length() > PIECE_BYTES {
        upload(client, Arc::clone(clock), url, request).await?
    } else {
        client.call(request).await?
    };
    Ok(response.map(watch_download))
}

async fn upload(
    client: &reqwest::Client,
    clock: Arc<dyn Clock>,
    url: Url,
    request: HttpRequest,
) -> Result<HttpResponse, HttpError> {
    let (parts, body) = request.into_parts();
    let length = body.content_length();
    let chunks: Vec<Bytes> = body.into_data_stream().try_collect().await?;
    let pieces: Vec<Bytes> = chunks.iter().flat_map(split_chunk).collect();
    let progress = TransferProgress::current();
    let began = clock.monotonic();
    let mut taken = 0;
    let pieces = stream::iter(pieces).map(move |piece| {
        taken += piece.len() as u64;
        let elapsed = clock.monotonic().saturating_sub(began);
        progress.expect_silence(estimate_drain(taken, elapsed));
        Ok::<_, HttpError>(piece)
    });
    let mut request = reqwest::Request::new(parts.method, url);
    *request.headers_mut() = parts.headers;
    request
        .headers_mut()
        .insert(http::header::CONTENT_LENGTH, length.into());
    *request.body_mut() = Some(reqwest::Body::wrap_stream(pieces));
    let response = client.execute(request).await.map_err(convert_error)?;
    let response = http::Response::<reqwest::Body>::from(response);
    Ok(response.map(|body| HttpResponseBody::new(body.map_err(convert_error))))
}

fn split_chunk(chunk: &Bytes) -> Vec<Bytes> {
    let pieces = chunk.chunks(PIECE_BYTES);
    pieces.map(|piece| chunk.slice_ref(piece)).collect()
}

/// Returns how long the buffers may need to drain, after a connection has taken `taken` bytes in
/// `elapsed`. Only the operating system sees that progress, and it ends a connection that has none.
fn estimate_drain(taken: u64, elapsed: Duration) -> Duration {
    let buffered = taken.min(BUFFERED_BYTES);
    let proven_rate = (taken - buffered) / elapsed.as_secs().max(1);
    Duration::from_secs(buffered / (proven_rate / SLOWDOWN).max(SLOWEST_RATE))
}

fn watch_download(body: HttpResponseBody) -> HttpResponseBody {
    let progress = TransferProgress::current();
    let mut is_first = true;
    HttpResponseBody::new(body.map_frame(move |frame| {
        // A short answer may be an error, and repeated errors are no progress.
        if !std::mem::take(&mut is_first) {
            progress.report_move();
        }
        frame
    }))
}

/// Tells `object_store` whether the request may have arrived.
fn convert_error(error: reqwest::Error) -> HttpError {
    let kind = if error.is_connect() {
        HttpErrorKind::Connect
    } else {
        HttpErrorKind::Interrupted
    };
    HttpError::new(kind, error.without_url())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_get_time_to_drain_unless_the_line_has_proved_fast() {
        let drain = |mebibytes: u64, seconds| {
            estimate_drain(mebibytes << 20, Duration::from_secs(seconds)).as_secs()
        };
        assert_eq!(drain(1, 0), 64);
        assert_eq!(drain(64, 2000), 512);
        assert_eq!(drain(64, 56), 32);
        assert_eq!(drain(64, 1), 0);
    }
}
