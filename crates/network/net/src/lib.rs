//! Listeners and connections. Moves length-prefixed frames between sockets and a service, with backpressure.
//!
//! The server side knows nothing about individual APIs. It checks a frame's length before it reserves memory,
//! and passes each frame to a [`FrameService`]. A connection can have many requests in flight, and their
//! responses are sent in request order. A request can make the next one wait for its response
//! ([`NextRequest`]). An idle connection owns no buffer.
//!
//! [`peer`] sends requests to other nodes. [`Tls`] holds the current keys and certificates of a listener.

mod accept_rate;
mod admission;
mod any_session;
pub mod blocking;
mod close_reason;
mod connection;
pub mod disk_writers;
mod frame;
mod frame_reader;
mod listener;
mod memory;
mod outbox;
mod pacing;
pub mod peer;
mod pool;
mod response_memory;
mod server;
mod service;
mod shared;
mod socket_buffers;
mod tls;
mod transport;

pub use accept_rate::AcceptRates;
pub use admission::{Admission, ConnectionCount, ConnectionLimits};
pub use frame::{Frame, FramePart};
pub use listener::{BoundListener, ListenError, Listener, bind, reset_own_connection};
pub use ottla_config::SecurityProtocol;
pub use pool::BufferPool;
pub use server::Server;
pub use service::{CallOutcome, ConnectionInfo, FrameService, Limits, NextRequest, SendMeter, WorkClass};
pub use socket_buffers::SocketBufferLimits;

#[cfg(any(test, feature = "conversation"))]
pub use tls::conversation;
pub use tls::{Tls, TlsError, read_file};

#[cfg(test)]
mod attack_tests;
#[cfg(test)]
mod held_tests;
#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod work_tests;
