//! SCRAM (RFC 5802, RFC 7677): the client proves that it knows the password without sending it.

mod credential;
mod messages;
mod server;
mod tokens;

pub use credential::{Credential, Hash, MAX_ITERATIONS, MIN_ITERATIONS, random_text};
pub(super) use messages::{ClientFinal, ClientFirst, ServerFirst};
pub(super) use server::Server;
pub use tokens::TokenCredentials;
