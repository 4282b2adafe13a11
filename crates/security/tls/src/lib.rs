//! Key stores, trust stores, certificates and revocation lists. [`Settings`] builds rustls configurations
//! from their contents.
//!
//! | Module | Task |
//! |---|---|
//! | `stores` | reads keys and certificates in the PEM, PKCS12, JKS and JCEKS formats |
//! | `keys` | chooses one of this node's keys for a connection |
//! | `trust` | decides which peer certificates are accepted (ADR 0028) |
//! | `revocation` | reads revocation lists, and checks certificates against them |
//! | `algorithms` | verifies the signature algorithms that ring lacks |
//!
//! This crate is pure: it opens no files or connections.

mod algorithms;
mod certificate;
mod certificate_usage;
mod keys;
mod legacy_certificate;
mod revocation;
mod settings;
mod signed;
mod stores;
mod trust;

pub use certificate::{CertificateNames, is_ca};
pub use revocation::RevocationLists;
pub use settings::Settings;

/// A callback that reads the file at a path.
pub type ReadFile<'a> = &'a dyn Fn(&str) -> std::io::Result<Vec<u8>>;

/// An error in the TLS settings. The message names the setting or file, and says how to fix it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub String);

#[cfg(test)]
mod tests;
