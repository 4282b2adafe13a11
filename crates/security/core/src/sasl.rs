//! SASL: how clients and nodes authenticate.
//!
//! - [`Authentication`] is the server's state of one connection: handshake, tokens, and authentication again
//!   (KIP-43, KIP-152, KIP-368).
//! - [`Client`] authenticates this node to another one.
//! - [`scram`] has the credentials of SCRAM.
//! - [`KeySet`] has the keys that sign OAuth tokens, and [`Kerberos`] is the system's library for tickets.
//!
//! Bytes go in and bytes come out. Callers pass the time and random numbers.

mod authentication;
mod bearer;
mod client;
mod exchange;
mod gssapi;
mod jwt;
mod plain;
pub mod scram;

pub use authentication::{Accepted, Authentication, Failure, Stage};
pub use client::Client;
pub use exchange::Surroundings;
pub use gssapi::{Kerberos, SecurityContext};
pub use jwt::{KeySet, KeySets, TokenError, expiry as token_expiry, token_in_response, unsigned_token};

/// Random bytes for one step of a conversation.
pub type Random = [u8; 32];
