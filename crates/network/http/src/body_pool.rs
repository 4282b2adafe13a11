//! Limits the memory of large request and response bodies, without letting slow clients block the others.
//!
//! A body holds a [`Reservation`] for as long as its client takes to send or read it. While the pool has
//! room, a client may be as slow as the connection's timeouts allow. Once another request has to wait, the
//! pool aborts *transfers* that have stalled or lasted too long, and frees their memory at once. Requests
//! wait in a queue for their address, so that a client with many connections delays mainly itself.

use std::{
    io,
    sync::{Arc, Weak},
    task::Poll,
    time::Duration,
};

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _};
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::{RemoteClient, queues::ClientQueues};

/// A body up to this size needs no reservation, because the connection limit already accounts for it. A
/// larger response is passed to its connection in chunks of this size.
pub const SMALL_BODY_BYTES: usize = 32 << 10;
/// How long a transfer may make no progress while other requests wait.
const MAX_STALL: Duration = Duration::from_secs(2);
/// How long a transfer may last while other requests wait. Otherwise a client could keep its memory by
/// sending or reading a few bytes at a time.
const MAX_TRANSFER: Duration = Duration::from_secs(5);
/// How long a request waits for a reservation before it is refused.
const MAX_WAIT: Duration = Duration::from_secs(8);
/// How often a waiting request looks for transfers to abort.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A pool from which bodies reserve their memory. Its owner chooses the unit, which is usually the byte.
pub struct BodyPool {
    limit: usize,
    /// The sum of all reservations. Waiting requests watch it.
    used: watch::Sender<usize>,
    queues: ClientQueues,
    /// Serves the heads of the queues in order, so that small reservations cannot starve a large one.
    turn: tokio::sync::Mutex<()>,
    /// Oldest first. Their number is bounded by the connection limit.
    transfers: Mutex<Vec<Weak<dyn Abortable>>>,
}

/// A part of a [`BodyPool`], which is released when this value is dropped.
pub struct Reservation {
    amount: usize,
    used: watch::Sender<usize>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.used.send_modify(|used| *used -= self.amount);
    }
}

/// The reason why a request body was not received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadError {
    /// The body exceeds its limit, or the connection has failed.
    TooLarge,
    /// The body has not arrived in time.
    TooSlow,
    /// Other requests have used all memory for too long.
    Busy,
}

/// A body that is being sent or received.
struct Transfer<T> {
    content: T,
    reservation: Reservation,
    /// The start of the transfer, postponed by the time for which the client has waited for the node.
    started: Instant,
    last_progress: Instant,
    /// True while the client waits for the next chunk, which is not its fault.
    awaits_node: bool,
}

/// Holds a transfer until it is aborted.
type TransferSlot<T> = Mutex<Option<Transfer<T>>>;

trait Abortable: Send + Sync {
    /// Drops the content and the reservation if the client is too slow. True if it was.
    fn abort_if_slow(&self) -> bool;
}

impl<T: Send> Abortable for TransferSlot<T> {
    fn abort_if_slow(&self) -> bool {
        let is_slow = |it: &mut Transfer<T>| {
            !it.awaits_node
                && (it.last_progress.elapsed() >= MAX_STALL || it.started.elapsed() >= MAX_TRANSFER)
        };
        self.lock().take_if(is_slow).is_some()
    }
}

impl BodyPool {
    /// Creates a pool of this size.
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            used: watch::Sender::new(0),
            queues: ClientQueues::default(),
            turn: tokio::sync::Mutex::default(),
            transfers: Mutex::default(),
        }
    }

    /// Returns the size of the pool.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Returns the sum of all reservations.
    pub fn used(&self) -> usize {
        *self.used.borrow()
    }

    /// Waits until `amount`, or at most the whole pool, can be reserved. Returns `None` if that takes too
    /// long. The caller must hold no other reservation of this pool, because it could wait for itself.
    pub async fn reserve(&self, client: &RemoteClient, amount: usize) -> Option<Reservation> {
        let amount = amount.min(self.limit);
        let reserve = async {
            let _first_in_line = self.queues.enter(client, None).await;
            let _turn = self.turn.lock().await;
            self.make_room(amount).await;
            self.reserve_now(amount)
        };
        timeout(MAX_WAIT, reserve).await.ok()
    }

    /// Reserves `amount` even if that exceeds the limit, for a body that is already in memory.
    pub fn reserve_now(&self, amount: usize) -> Reservation {
        self.used.send_modify(|used| *used += amount);
        Reservation { amount, used: self.used.clone() }
    }

    /// Waits until `amount` is free, and aborts slow transfers if necessary.
    pub async fn make_room(&self, amount: usize) {
        let mut used = self.used.subscribe();
        while *used.borrow_and_update() + amount > self.limit {
            let has_aborted =
                self.transfers.lock().iter().filter_map(Weak::upgrade).any(|it| it.abort_if_slow());
            if !has_aborted {
                let _ = timeout(CHECK_INTERVAL, used.changed()).await;
            }
        }
    }

    fn begin<T: Send + 'static>(&self, content: T, reservation: Reservation) -> Arc<TransferSlot<T>> {
        let now = Instant::now();
        let transfer =
            Transfer { content, reservation, started: now, last_progress: now, awaits_node: false };
        let slot = Arc::new(Mutex::new(Some(transfer)));
        let abortable: Arc<dyn Abortable> = slot.clone();
        let mut transfers = self.transfers.lock();
        transfers.retain(|it| it.strong_count() > 0);
        transfers.push(Arc::downgrade(&abortable));
        slot
    }

    /// Returns a response body that keeps its reservation until it is sent or aborted. The caller sets
    /// `Content-Length`.
    pub fn send(&self, mut bytes: Vec<u8>, reservation: Reservation) -> Body {
        bytes.shrink_to_fit();
        // The chunks are copies, because a slice in the connection's queue would keep the whole body alive.
        let chunks = (0..bytes.len())
            .step_by(SMALL_BODY_BYTES)
            .map(move |at| Bytes::copy_from_slice(&bytes[at..bytes.len().min(at + SMALL_BODY_BYTES)]));
        self.send_chunks(stream::iter(chunks).boxed(), reservation)
    }

    /// Same as [`send`](Self::send), for a body that is still being produced.
    pub fn send_chunks(&self, chunks: BoxStream<'static, Bytes>, reservation: Reservation) -> Body {
        let slot = self.begin(chunks, reservation);
        Body::from_stream(stream::poll_fn(move |context| match &mut *slot.lock() {
            Some(transfer) => {
                if transfer.awaits_node {
                    transfer.started += transfer.last_progress.elapsed();
                }
                transfer.last_progress = Instant::now();
                let chunk = transfer.content.poll_next_unpin(context);
                transfer.awaits_node = chunk.is_pending();
                chunk.map(|chunk| chunk.map(Ok))
            }
            None => Poll::Ready(Some(Err(io::Error::other("the client reads too slowly")))),
        }))
    }

    /// Reads a request body of at most `max_bytes`. A large one comes with a reservation, whose amount `cost`
    /// computes from the announced length. It is made only after the first [`SMALL_BODY_BYTES`] have arrived,
    /// so that a client that sends nothing holds nothing. `patience` limits the time for those bytes, and
    /// again for the rest.
    ///
    /// # Errors
    /// The reason why the body was not received.
    pub async fn receive(
        &self,
        client: &RemoteClient,
        body: Body,
        max_bytes: usize,
        patience: Duration,
        cost: impl FnOnce(usize) -> usize,
    ) -> Result<(Vec<u8>, Option<Reservation>), UploadError> {
        let length = body.size_hint().upper().map_or(max_bytes, |bytes| max_bytes.min(bytes as usize));
        let mut chunks = body.into_data_stream();
        let mut bytes = Vec::new();
        let read_start = async {
            while bytes.len() <= SMALL_BODY_BYTES
                && let Some(chunk) = next_chunk(&mut chunks, length - bytes.len()).await?
            {
                bytes.extend_from_slice(&chunk);
            }
            Ok(())
        };
        timeout(patience, read_start).await.unwrap_or(Err(UploadError::TooSlow))?;
        if bytes.len() <= SMALL_BODY_BYTES {
            return Ok((bytes, None));
        }
        let reservation = self.reserve(client, cost(length)).await.ok_or(UploadError::Busy)?;
        let missing = length - bytes.len();
        bytes.reserve_exact(missing);
        let slot = self.begin(bytes, reservation);
        timeout(patience, read_rest(chunks, missing, &slot)).await.unwrap_or(Err(UploadError::TooSlow))?;
        let transfer = slot.lock().take().ok_or(UploadError::TooSlow)?;
        Ok((transfer.content, Some(transfer.reservation)))
    }
}

/// Returns the next chunk of a request body, which may have at most `max_bytes`.
async fn next_chunk(chunks: &mut BodyDataStream, max_bytes: usize) -> Result<Option<Bytes>, UploadError> {
    match chunks.next().await {
        Some(Ok(chunk)) if chunk.len() <= max_bytes => Ok(Some(chunk)),
        Some(_) => Err(UploadError::TooLarge),
        None => Ok(None),
    }
}

/// Appends at most `missing` further bytes to a transfer.
async fn read_rest(
    mut chunks: BodyDataStream,
    mut missing: usize,
    slot: &TransferSlot<Vec<u8>>,
) -> Result<(), UploadError> {
    while let Some(chunk) = next_chunk(&mut chunks, missing).await? {
        missing -= chunk.len();
        let mut slot = slot.lock();
        let transfer = slot.as_mut().ok_or(UploadError::TooSlow)?;
        transfer.content.extend_from_slice(&chunk);
        transfer.last_progress = Instant::now();
    }
    Ok(())
}

#[cfg(test)]
mod tests;
