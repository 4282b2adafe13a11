//! SASL: how clients and nodes authenticate.
//!
//! - [`Authentication`] is the server-side state of one connection: handshake, token exchange and
//!   re-authentication (KIP-43, KIP-152, KIP-368).
//! - [`Client`] authenticates this node to another one.
//! - [`scram`] contains the SCRAM credentials.
//! - [`KeySet`] holds the keys that verify OAuth tokens, and [`Kerberos`] abstracts the system's Kerberos
//!   library.
//!
//! This module does no I/O: it consumes and produces bytes, and callers supply the time and the random
//! numbers.

mod authentication;
mod bearer;
mod client;
mod exchange;
mod gssapi;
mod jwt;
mod plain;
pub mod scram;

pub use authentication::{Authentication, AuthenticationFailure, Stage, TokenResponse};
pub use client::Client;
pub use exchange::SaslContext;
pub use gssapi::{Kerberos, SecurityContext};
pub use jwt::{KeySet, KeySets, TokenError, expiry as token_expiry, token_in_response, unsigned_token};

/// Random bytes for one step of an exchange.
pub type Random = [u8; 32];
