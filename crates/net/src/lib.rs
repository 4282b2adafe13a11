//! Listeners and connections: moves frames with a length prefix between sockets and a service, with
//! back-pressure.
//!
//! The listening side does not know which APIs exist. It checks a frame's length before it reserves memory,
//! and passes each frame to a [`FrameService`]. Many requests of one connection can be in flight. Answers are
//! sent in the order of the requests. A request can make the next one wait for its answer ([`Next`]). An idle
//! connection owns no buffer.
//!
//! [`peer`] sends requests to other nodes. [`signing_keys`] and [`kerberos`] serve SASL.

mod accept_rate;
mod admission;
pub mod blocking;
mod connection;
mod end;
mod frame;
mod frame_reader;
pub mod kerberos;
mod listener;
mod memory;
mod outbox;
mod pacing;
pub mod peer;
mod pool;
mod provider;
mod server;
mod service;
mod shared;
mod tls;
mod transport;
mod web;

pub use accept_rate::AcceptRates;
pub use admission::{Admission, ConnectionCount, ConnectionLimits};
pub use frame::{Frame, Part};
pub use listener::{Bound, ListenError, Listener, bind};
pub use ottla_config::SecurityProtocol;
pub use pool::BufferPool;
pub use provider::signing_keys;
pub use server::Server;
pub use service::{ConnectionInfo, FrameService, Limits, Next, Outcome};

#[cfg(any(test, feature = "conversation"))]
pub use tls::conversation;
pub use tls::{Tls, TlsError};

#[cfg(test)]
mod attack_tests;
#[cfg(test)]
mod held_tests;
#[cfg(test)]
mod pause_tests;
#[cfg(test)]
mod tests;
