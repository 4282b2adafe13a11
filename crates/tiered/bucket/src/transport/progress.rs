//! Watches the bytes of one request and of its response.

use std::{convert::Infallible, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::stream;
use http_body_util::{BodyExt, StreamBody};
use object_store::client::{HttpError, HttpErrorKind, HttpResponse, HttpResponseBody};
use parking_lot::Mutex;
use reqwest::{Body, Client, Request, header::CONTENT_LENGTH};
use tokio::time::{self, Instant};

use super::LARGE_BYTES;

/// Size of a piece of a request's body in bytes. Each piece that the connection takes is progress.
const PIECE_BYTES: usize = 64 << 10;

/// No byte has moved for this time.
#[derive(Debug, thiserror::Error)]
#[error("no progress for {} ms", .0.as_millis())]
pub(crate) struct Stalled(pub(crate) Duration);

/// Lets the library repeat the request. That is safe for all our requests, also if the store has got them.
fn passing(error: reqwest::Error) -> HttpError {
    HttpError::new(HttpErrorKind::Request, error.without_url())
}

/// Sends a request with the body `bytes`. Fails if no byte moves for `timeout`, also in the response's body.
pub(super) async fn exchange(
    client: &Client,
    mut request: Request,
    bytes: Bytes,
    timeout: Duration,
) -> Result<HttpResponse, HttpError> {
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
            let response = http::Response::<Body>::from(response.map_err(passing)?);
            return Ok(response.map(|body| watched(body, timeout)));
        }
        if *deadline.lock() == until {
            return Err(HttpError::new(kind, Stalled(timeout)));
        }
    }
}

/// Returns a body that moves the deadline with each piece.
fn in_pieces(mut bytes: Bytes, deadline: Arc<Mutex<Instant>>, timeout: Duration) -> Body {
    let began = Instant::now();
    let pieces = (0..bytes.len().div_ceil(PIECE_BYTES)).map(move |_| {
        let piece = bytes.split_to(bytes.len().min(PIECE_BYTES));
        // Sockets can hold megabytes. Those leave unseen, and as slowly as the earlier bytes.
        let unseen = if bytes.is_empty() { began.elapsed() } else { Duration::ZERO };
        *deadline.lock() = Instant::now() + timeout + unseen;
        Ok::<_, Infallible>(piece)
    });
    Body::wrap_stream(stream::iter(pieces))
}

/// Returns a body that fails when it stalls. The library then asks for the rest of the object.
fn watched(body: Body, timeout: Duration) -> HttpResponseBody {
    let frames = stream::try_unfold(body, move |mut body| async move {
        match time::timeout(timeout, body.frame()).await {
            Ok(frame) => Ok(frame.transpose().map_err(passing)?.map(|frame| (frame, body))),
            Err(_) => Err(HttpError::new(HttpErrorKind::Timeout, Stalled(timeout))),
        }
    });
    HttpResponseBody::new(StreamBody::new(frames))
}
