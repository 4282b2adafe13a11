//! Limits the kernel's socket buffers on a node with little memory.
//!
//! A cgroup counts these buffers. Each client that waits for memory fills its receive buffer, and each client
//! that stops reading fills its send buffer. Left to itself, the kernel lets both grow to megabytes. A
//! connection gets its sizes from the listener, because a later change would shrink a window that the client
//! already knows.

use std::io;

use rustix::net::sockopt;
use tokio::net::TcpListener;
use tracing::debug;

use crate::transport::set_option;

/// Sizes of receive buffers, in bytes of the kernel's memory. A connection may queue half as many unsent
/// bytes. Bytes in flight do not count, so the distance to a consumer does not limit its speed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crowding {
    /// Number of connections that get `first_bytes`.
    pub connections: usize,
    /// Size for each of the first connections.
    pub first_bytes: usize,
    /// Size for each further connection.
    pub further_bytes: usize,
}

impl Crowding {
    /// Sets the sizes for a listener's next connections, when `open` ones exist.
    pub(crate) fn apply(self, listener: &TcpListener, open: usize) {
        let bytes = if open < self.connections { self.first_bytes } else { self.further_bytes };
        if let Err(error) = set_sizes(listener, bytes / 2) {
            debug!("Cannot change the socket buffers of a listener: {error}");
        }
    }
}

fn set_sizes(listener: &TcpListener, bytes: usize) -> io::Result<()> {
    // The kernel doubles this value.
    sockopt::set_socket_recv_buffer_size(listener, bytes)?;
    let unsent = u32::try_from(bytes).map_err(io::Error::other)?;
    set_option(listener, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, &unsent.to_ne_bytes())
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;
    use crate::transport::unacknowledged_bytes;

    const CROWDING: Crowding = Crowding { connections: 2, first_bytes: 256 << 10, further_bytes: 32 << 10 };

    /// Returns both ends of a new connection, when `open` ones exist.
    async fn connect(listener: &TcpListener, open: usize) -> (TcpStream, TcpStream) {
        CROWDING.apply(listener, open);
        let client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
        (client, listener.accept().await.expect("accepted").0)
    }

    #[tokio::test]
    async fn gives_small_buffers_only_while_many_are_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("port 0 is always free");
        let mut sizes = Vec::new();
        for open in [1, 2, 3, 1] {
            let (_client, accepted) = connect(&listener, open).await;
            sizes.push(sockopt::socket_recv_buffer_size(&accepted).expect("a socket") >> 10);
        }
        assert_eq!(sizes, [256, 32, 32, 256]);
    }

    #[tokio::test]
    async fn queues_few_bytes_for_a_client_that_does_not_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("port 0 is always free");
        for (open, most) in [(1, 384 << 10), (2, 256 << 10)] {
            let (_client, accepted) = connect(&listener, open).await;
            accepted.writable().await.expect("open");
            while accepted.try_write(&vec![0; 1 << 20]).is_ok() {}
            let queued = unacknowledged_bytes(&accepted).expect("a socket");
            assert!(queued < most, "{queued} bytes with {open} connections");
        }
    }
}
