//! Detects a stalled request or response by tracking the progress of its body.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use object_store::client::{HttpError, HttpErrorKind, HttpResponse, HttpResponseBody};
use parking_lot::Mutex;
use reqwest::{Body, Client, Request, header::CONTENT_LENGTH};
use tokio::time::{self, Instant};

use super::LARGE_BYTES;

/// Size in bytes of the pieces in which a request body is sent. Each piece that the connection accepts counts
/// as progress.
const PIECE_BYTES: usize = 64 << 10;

/// No bytes were transferred for this duration.
#[derive(Debug, thiserror::Error)]
#[error("no progress for {} ms", .0.as_millis())]
pub(crate) struct Stalled(pub(crate) Duration);

/// Returns an error that the library retries. All our requests are safe to retry, even if the store has
/// already received them.
fn retriable(error: reqwest::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error.without_url())
}

/// Sends a request with the body `bytes`. Fails if the request or the response, including its body, makes no
/// progress for `timeout`.
pub(super) async fn exchange(
    client: &Client,
    mut request: Request,
    bytes: Bytes,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
    // If the request stalls, the library retries the kind `Request`, but not `Unknown`. Large writes are
    // retried by `Store::write` instead.
    let kind = if bytes.len() < LARGE_BYTES { HttpErrorKind::Request } else { HttpErrorKind::Unknown };
    let deadline = Arc::new(Mutex::new(Instant::now() + timeout));
    let body = if bytes.len() > PIECE_BYTES {
        request.headers_mut().insert(CONTENT_LENGTH, bytes.len().into());
        in_pieces(bytes, Arc::clone(&deadline), timeout)
    } else {
        bytes.into()
    };
    *request.body_mut() = Some(body);
    let mut response = pin!(client.execute(request));
    loop {
        let until = *deadline.lock();
        if let Ok(response) = time::timeout_at(until, &mut response).await {
            let response = http::Response::<Body>::from(response.map_err(retriable)?);
            return Ok(response.map(|body| with_stall_timeout(body, timeout)));
        }
        // Each piece that is sent extends the deadline, so an unchanged deadline means a stall.
        if *deadline.lock() == until {
            return Err(HttpError::new(kind, Stalled(timeout)));
        }
    }
}

/// Returns a body that extends the deadline whenever the connection accepts a piece.
fn in_pieces(mut bytes: Bytes, deadline: Arc<Mutex<Instant>>, timeout: Duration) -> Body {
    let began = Instant::now();
    let pieces = (0..bytes.len().div_ceil(PIECE_BYTES)).map(move |_| {
        let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
        // After the last piece, socket buffers can still hold megabytes. We cannot see them drain, which
        // happens as slowly as for the earlier bytes, so allow as much extra time as the body has taken so
        // far.
        let drain_time = if bytes.is_empty() { began.elapsed() } else { Duration::ZERO };
        *deadline.lock() = Instant::now() + timeout + drain_time;
        Ok::<_, Infallible>(piece)
    });
    Body::wrap_stream(stream::iter(pieces))
}

/// Returns a response body that fails when it stalls. The library then requests the remainder of the object.
fn with_stall_timeout(body: Body, timeout: Duration) -> HttpResponseBody {
    let frames = stream::try_unfold(body, move |mut body| async move {
        match time::timeout(timeout, body.frame()).await {
            Ok(frame) => Ok(frame.transpose().map_err(retriable)?.map(|frame| (frame, body))),
            Err(_) => Err(HttpError::new(HttpErrorKind::Timeout, Stalled(timeout))),
        }
    });
    HttpResponseBody::new(StreamBody::new(frames))
}
