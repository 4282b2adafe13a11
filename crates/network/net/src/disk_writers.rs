//! Tracks which connections are in the middle of a disk write (docs/adr/0027).
//!
//! If the disk hangs, the task of such a connection is blocked and cannot send a response. Another thread
//! then closes the connection, so that the client retries its requests immediately.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use rustix::net::{Shutdown, shutdown};
use tokio::net::TcpStream;

/// The write that a thread is doing for a connection.
struct Write {
    disk: usize,
    socket: Arc<TcpStream>,
}

type Slot = Mutex<Option<Write>>;

/// One slot for each thread that has written. The slots are per thread, so that writes do not contend for a
/// lock.
static SLOTS: Mutex<Vec<Weak<Slot>>> = Mutex::new(Vec::new());

thread_local! {
    static SLOT: Arc<Slot> = new_slot();
}

tokio::task_local! {
    /// The socket of the connection that this task serves.
    pub(crate) static SOCKET: Arc<TcpStream>;
}

fn new_slot() -> Arc<Slot> {
    let slot = Arc::default();
    let mut slots = SLOTS.lock();
    slots.retain(|slot| slot.strong_count() > 0);
    slots.push(Arc::downgrade(&slot));
    slot
}

fn replace(write: Option<Write>) -> Option<Write> {
    SLOT.with(|slot| std::mem::replace(&mut *slot.lock(), write))
}

/// Runs `work`, which writes to a disk. `disk` is any number that identifies the log in this process.
pub fn writing_to<R>(disk: usize, work: impl FnOnce() -> R) -> R {
    let Ok(socket) = SOCKET.try_get() else { return work() };
    let outer = replace(Some(Write { disk, socket }));
    let result = work();
    replace(outer);
    result
}

/// Closes the connections that are [writing to](writing_to) a disk. Their tasks end after these writes.
pub fn disconnect(disk: usize) {
    for slot in SLOTS.lock().iter().filter_map(Weak::upgrade) {
        if let Some(write) = slot.lock().take_if(|write| write.disk == disk) {
            // This fails if the client has already disconnected.
            let _ = shutdown(&write.socket, Shutdown::Both);
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::net::{SendFlags, send};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn closes_connection_only_when_it_writes_to_that_disk() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bound");
        let socket = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        let survives = |disk| {
            disconnect(disk);
            send(SOCKET.get(), b"x", SendFlags::NOSIGNAL).is_ok()
        };
        SOCKET.sync_scope(Arc::new(socket), || {
            assert!(writing_to(1, || survives(2)));
            assert!(survives(1), "the write has ended");
            assert!(!writing_to(1, || survives(1)));
        });
    }
}
