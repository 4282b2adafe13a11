//! Reads length-prefixed frames (requests) from a connection, using memory only for bytes that have actually
//! arrived.
//!
//! All connections share one *memory budget* ([`RequestMemory`]), of which each frame holds a permit. The
//! length prefix is untrusted, so a client that announces 100 MB must also send them to use that much memory.
//! The bytes of a frame pass through up to three places:
//!
//! 1. Each read takes a large buffer from the pool, and returns it before the next wait. Complete frames are
//!    copied out of it.
//! 2. The start of an incomplete frame is kept in `head`, and is prepended to the next read.
//! 3. Once about [`SMALL_READ`] bytes of it have arrived, the frame gets its own buffer ([`PartialFrame`]).
//!    Later reads go directly into this buffer, which grows as bytes arrive.
//!
//! If the budget is exhausted, a connection may *borrow*: it reads one small frame's worth of bytes without a
//! permit, so that heartbeats still get through.
//!
//! The reader also measures how long the sender keeps this node waiting ([`Progress`]). A *fast* sender may
//! overtake slow ones in the wait for memory, and a *stalled* one is disconnected if others need its memory.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::sync::OwnedSemaphorePermit;

use crate::{
    memory::{RequestMemory, SMALL_READ},
    pool::{BufferPool, POOLED_MIN, PooledBuf},
    transport::Transport,
};

/// Maximum duration of a single wait for the rest of a frame, after which the connection's timer fires. If a
/// wait takes longer, this process itself was not running, so the excess does not count against the sender.
pub(crate) const SLOW_AFTER: Duration = Duration::from_secs(2);
/// A sender counts as fast until it has made this node wait this long in total. Frames of fast senders need
/// not queue behind slow uploads.
const FAST_MAX: Duration = Duration::from_millis(100);
/// Minimum bytes that count as progress, so that trickling single bytes does not.
const PROGRESS_MIN: usize = 4 << 10;
/// Waiting time without progress after which a sender is stalled.
const QUIET_MAX: Duration = Duration::from_secs(4);
/// Total waiting time after which a sender is stalled despite progress. This is the default request timeout
/// of Kafka's clients.
const WAITED_MAX: Duration = Duration::from_secs(30);
/// Minimum bytes per read outside the budget. The rest of a large frame stays in the kernel.
const FIRST_READ: usize = 1 << 10;

/// A complete frame, and its share of the memory budget until the frame is answered.
pub(crate) struct ReceivedFrame {
    pub(crate) frame: Bytes,
    pub(crate) permit: OwnedSemaphorePermit,
}

/// A partly received frame.
struct PartialFrame {
    buf: PooledBuf,
    filled: usize,
    len: usize,
    permit: OwnedSemaphorePermit,
}

/// Reads the frames of one connection, and keeps the bytes of an incomplete frame.
#[derive(Default)]
pub(crate) struct FrameReader {
    /// Received bytes that have no buffer in `partial` yet: an incomplete length prefix, or the start of a
    /// frame.
    head: Vec<u8>,
    /// Share of the memory budget for `head`, if `head` is long.
    head_permit: Option<OwnedSemaphorePermit>,
    partial: Option<Box<PartialFrame>>,
    progress: Progress,
}

/// Measures how long this node has waited for the sender of the current frame. Waits for memory do not count.
#[derive(Default)]
struct Progress {
    waited: Duration,
    /// Part of `waited` since the last progress.
    quiet: Duration,
    /// Bytes of the frame that had been read when progress was last made.
    read: usize,
}

impl Progress {
    /// Adds a wait that began when `read` bytes of the frame had been read.
    fn add_wait(&mut self, time: Duration, read: usize) {
        if read >= self.read + PROGRESS_MIN {
            self.read = read;
            self.quiet = Duration::ZERO;
        }
        let time = time.min(SLOW_AFTER);
        self.waited += time;
        self.quiet += time;
    }

    fn is_fast(&self) -> bool {
        self.waited <= FAST_MAX
    }

    /// True if the sender is stalled. `arrived` includes the bytes that wait in the kernel.
    fn is_stalled(&self, arrived: usize) -> bool {
        self.waited >= WAITED_MAX || (self.quiet >= QUIET_MAX && arrived < self.read + PROGRESS_MIN)
    }
}

/// Reason why a connection cannot continue.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrameError {
    #[error("closed by the peer")]
    Closed,
    #[error("invalid receive (size = {0} larger than or out of the limit of {1})")]
    Size(i64, usize),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl FrameReader {
    /// True between two frames.
    pub(crate) fn is_empty(&self) -> bool {
        self.head.is_empty() && self.partial.is_none()
    }

    /// Adds time that the connection waited for the rest of the current frame.
    pub(crate) fn record_wait(&mut self, time: Duration) {
        let read = self.partial.as_ref().map_or(0, |partial| partial.filled);
        self.progress.add_wait(time, read);
    }

    /// Returns the bytes of the budget that the current frame holds.
    pub(crate) fn reserved(&self) -> usize {
        let permit = self.partial.as_ref().map(|partial| &partial.permit).or(self.head_permit.as_ref());
        permit.map_or(0, OwnedSemaphorePermit::num_permits)
    }

    /// Returns the number of bytes that are worth waiting for before the next read, which is usually the rest
    /// of the current frame. If the socket's receive buffer has a fixed size, it is at most a quarter of
    /// that, so that the client can keep sending. After [`SLOW_AFTER`] of waiting, a single byte is enough.
    pub(crate) fn missing(&self, receive_buffer: Option<usize>) -> usize {
        if self.progress.waited >= SLOW_AFTER {
            return 1;
        }
        let missing = match (&self.partial, self.head.first_chunk::<4>()) {
            (Some(partial), _) => partial.len - partial.filled,
            (None, Some(prefix)) => {
                (u32::from_be_bytes(*prefix) as usize + 4).saturating_sub(self.head.len())
            }
            (None, None) => 1,
        };
        missing.min(receive_buffer.map_or(usize::MAX, |size| size / 4)).max(1)
    }

    /// True if the current frame holds memory, and its sender is stalled. `unread` is the number of bytes
    /// that arrived since the last read.
    pub(crate) fn is_stalled(&self, unread: usize) -> bool {
        let Some(partial) = &self.partial else { return false };
        let arrived = partial.filled + unread;
        arrived < partial.len && self.progress.is_stalled(arrived)
    }

    /// Reads the available bytes once, and appends the completed frames to `out`. If `may_borrow` is set,
    /// small frames are read outside the budget instead of waiting for memory. This method is cancel safe.
    pub(crate) async fn read(
        &mut self,
        transport: &Transport,
        memory: &RequestMemory,
        max: usize,
        may_borrow: bool,
        out: &mut VecDeque<ReceivedFrame>,
    ) -> Result<(), FrameError> {
        if let Some(partial) = &mut self.partial {
            partial.grow_if_full(transport, memory, self.progress.is_fast()).await;
            let end = partial.buf.capacity().min(partial.len);
            let n = read_some(transport, &mut partial.buf.as_mut()[partial.filled..end])?;
            partial.filled += n;
            if partial.filled == partial.len {
                let done = self.partial.take().expect("it was there");
                self.progress = Progress::default();
                out.push_back(ReceivedFrame { frame: done.buf.freeze(done.len), permit: done.permit });
            }
            return Ok(());
        }
        let announced = frame_len(&self.head, max)?;
        if let Some(len) = announced
            && self.needs_buffer(len, transport, memory)
        {
            self.begin_partial(len, transport, memory).await;
            return Ok(());
        }
        // The permit is held only during this call, so a connection that is waiting to be served holds almost
        // no memory.
        let mut permit = memory.reserve_read(may_borrow).await;
        let borrowed = || announced.map_or(0, |len| len + 4).clamp(FIRST_READ, SMALL_READ);
        let read_limit = permit.as_ref().map_or_else(borrowed, OwnedSemaphorePermit::num_permits);
        let mut buf = memory.pool.take(read_limit);
        let kept = self.head.len();
        buf.as_mut()[..kept].copy_from_slice(&self.head);
        let n = read_some(transport, &mut buf.as_mut()[kept..read_limit])?;
        self.head.clear();
        let mut data = &buf.as_ref()[..kept + n];
        while let Some(len) = frame_len(data, max)? {
            let Some(frame) = data.get(4..4 + len) else { break };
            let permit = match &mut permit {
                Some(permit) => permit.split(len).expect("the permit covers all frames of the read"),
                None => memory.empty_reservation(),
            };
            out.push_back(ReceivedFrame { frame: copy_out(frame, &memory.pool), permit });
            self.progress = Progress::default();
            data = &data[4 + len..];
        }
        if let Some(permit) = permit
            && data.len() >= SMALL_READ
        {
            return self.keep(data, transport, memory, max, permit);
        }
        self.head_permit = None;
        self.head = data.to_vec();
        Ok(())
    }

    /// True if enough of a large frame has arrived for it to get its own buffer and reservation.
    fn needs_buffer(&self, len: usize, transport: &Transport, memory: &RequestMemory) -> bool {
        let has_arrived =
            || self.head.len() >= FIRST_READ && self.head.len() + transport.unread() >= SMALL_READ;
        self.head.len() >= SMALL_READ || (len > POOLED_MIN && memory.is_scarce() && has_arrived())
    }

    /// Waits for memory, and moves `head` into the buffer of its frame of `len` bytes.
    async fn begin_partial(&mut self, len: usize, transport: &Transport, memory: &RequestMemory) {
        let data = &self.head[4..];
        let size = memory.buffer_size(transport.unread(), data.len(), len);
        let held = self.head_permit.get_or_insert_with(|| memory.empty_reservation());
        memory.extend(held, size, len, data, self.progress.is_fast()).await;
        let permit = self.head_permit.take().expect("it was just extended");
        self.partial = Some(Box::new(PartialFrame::begin(data, len, size, permit, memory)));
        self.head = Vec::new();
    }

    /// Stores the beginning of a frame, at least [`SMALL_READ`] bytes, until the rest arrives. `permit`
    /// covers the whole read.
    fn keep(
        &mut self,
        data: &[u8],
        transport: &Transport,
        memory: &RequestMemory,
        max: usize,
        mut permit: OwnedSemaphorePermit,
    ) -> Result<(), FrameError> {
        self.head_permit = None;
        let len = frame_len(data, max)?.expect("the prefix is complete");
        let size = memory.buffer_size(transport.unread(), data.len() - 4, len);
        let spare = permit.num_permits();
        if size <= spare {
            permit = permit.split(size).expect("the permit is large enough");
        } else if let Some(more) = memory.try_reserve(size - spare) {
            permit.merge(more);
        } else {
            // Copy the bytes, so that the read buffer is free while the next call waits for memory.
            self.head_permit = permit.split(data.len().min(spare));
            self.head = data.to_vec();
            return Ok(());
        }
        self.partial = Some(Box::new(PartialFrame::begin(&data[4..], len, size, permit, memory)));
        Ok(())
    }
}

/// Returns the length that the prefix of `data` announces, or `None` if the prefix is incomplete.
fn frame_len(data: &[u8], max: usize) -> Result<Option<usize>, FrameError> {
    let Some(prefix) = data.first_chunk::<4>() else { return Ok(None) };
    let announced = i32::from_be_bytes(*prefix);
    let len = usize::try_from(announced).ok().filter(|len| (1..=max).contains(len));
    len.map(Some).ok_or(FrameError::Size(announced.into(), max))
}

impl PartialFrame {
    fn begin(
        data: &[u8],
        len: usize,
        size: usize,
        permit: OwnedSemaphorePermit,
        memory: &RequestMemory,
    ) -> Self {
        let mut buf = memory.pool.take(size);
        buf.as_mut()[..data.len()].copy_from_slice(data);
        Self { buf, filled: data.len(), len, permit }
    }

    /// Replaces a full buffer by a larger one, waiting for memory if necessary.
    async fn grow_if_full(&mut self, transport: &Transport, memory: &RequestMemory, is_fast: bool) {
        if self.filled < self.buf.capacity() {
            return;
        }
        let size = memory.buffer_size(transport.unread(), self.filled, self.len);
        memory.extend(&mut self.permit, size, self.len, self.buf.as_ref(), is_fast).await;
        let mut larger = memory.pool.take(size);
        larger.as_mut()[..self.filled].copy_from_slice(&self.buf.as_ref()[..self.filled]);
        self.buf = larger;
    }
}

fn copy_out(frame: &[u8], pool: &Arc<BufferPool>) -> Bytes {
    if frame.len() < POOLED_MIN {
        return Bytes::copy_from_slice(frame);
    }
    let mut buf = pool.take(frame.len());
    buf.as_mut()[..frame.len()].copy_from_slice(frame);
    buf.freeze(frame.len())
}

fn read_some(transport: &Transport, buf: &mut [u8]) -> Result<usize, FrameError> {
    match transport.try_read(buf) {
        Ok(0) => Err(FrameError::Closed),
        Ok(n) => Ok(n),
        Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => Ok(0),
        Err(e) => Err(e.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second in which a sender of `rate` bytes per second counts as stalled.
    fn stalled_after(rate: usize) -> Option<usize> {
        let mut progress = Progress::default();
        (1..100).find(|second| {
            progress.add_wait(Duration::from_secs(1), 20_000 + (second - 1) * rate);
            progress.is_stalled(20_000 + second * rate)
        })
    }

    #[test]
    fn lets_a_slow_sender_go_on_until_clients_time_out() {
        assert_eq!([0, 1, 1000].map(stalled_after), [Some(4); 3]);
        assert_eq!([1100, 5000, 50_000].map(stalled_after), [Some(30); 3]);
    }

    #[test]
    fn does_not_count_a_pause_of_the_node_against_a_sender() {
        let mut progress = Progress::default();
        progress.add_wait(Duration::from_secs(60), 20_000);
        assert!(!progress.is_stalled(20_000));
    }
}
