//! Keeps the kernel's receive buffers small while a node with little memory has many connections.
//!
//! A cgroup counts these buffers, and each client that waits for memory fills its own. A connection gets its
//! size from the listener. A later change would shrink a window that the client already knows.

use std::io;

use rustix::net::sockopt;
use tokio::net::TcpListener;
use tracing::debug;

use crate::transport::set_option;

/// Socket option that tells which buffers have a fixed size (Linux 5.14).
const SO_BUF_LOCK: libc::c_int = 72;

/// A fixed receive buffer for further connections, while many are open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Crowding {
    /// Number of connections whose buffers the kernel may choose.
    pub connections: usize,
    /// Size of the buffer of each further connection, in bytes of the kernel's memory.
    pub receive_bytes: usize,
}

/// The receive buffer that a listener passes on.
#[derive(Default)]
pub(crate) struct ReceiveBuffers {
    /// The kernel's own size in bytes, while the listener has the fixed one.
    replaced: Option<usize>,
}

impl ReceiveBuffers {
    /// Sets the size for the next connections, when `open` ones exist.
    pub(crate) fn adjust(&mut self, listener: &TcpListener, crowding: Crowding, open: usize) {
        let changed = match self.replaced {
            None if open >= crowding.connections => self.fix(listener, crowding.receive_bytes),
            Some(bytes) if open < crowding.connections => self.restore(listener, bytes),
            _ => Ok(()),
        };
        if let Err(error) = changed {
            debug!("Cannot change the receive buffer of a listener: {error}");
        }
    }

    fn fix(&mut self, listener: &TcpListener, bytes: usize) -> io::Result<()> {
        self.replaced = Some(sockopt::socket_recv_buffer_size(listener)?);
        set_size(listener, bytes)
    }

    /// An older kernel keeps the size fixed. It is then about Kafka's default.
    fn restore(&mut self, listener: &TcpListener, bytes: usize) -> io::Result<()> {
        self.replaced = None;
        set_size(listener, bytes)?;
        set_option(listener, libc::SOL_SOCKET, SO_BUF_LOCK, &0_u32.to_ne_bytes())
    }
}

fn set_size(listener: &TcpListener, bytes: usize) -> io::Result<()> {
    // The kernel doubles the value.
    Ok(sockopt::set_socket_recv_buffer_size(listener, bytes / 2)?)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn gives_small_buffers_only_while_many_are_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("port 0 is always free");
        let mut buffers = ReceiveBuffers::default();
        let mut sizes = Vec::new();
        for open in [1, 2, 3, 1] {
            buffers.adjust(&listener, Crowding { connections: 2, receive_bytes: 32 << 10 }, open);
            let _client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("connected");
            let (accepted, _) = listener.accept().await.expect("accepted");
            sizes.push(sockopt::socket_recv_buffer_size(&accepted).expect("a socket"));
        }
        assert_eq!(sizes[1..3], [32 << 10; 2]);
        assert!(sizes[0] > 32 << 10 && sizes[3] > 32 << 10, "{sizes:?}");
    }
}
