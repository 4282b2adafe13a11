//! Key stores, certificates, trust and revocation lists. [`Settings`] turns their bytes into configurations
//! of rustls.
//!
//! | Module | Task |
//! |---|---|
//! | `stores` | reads keys and certificates in the formats PEM, PKCS12, JKS and JCEKS |
//! | `keys` | chooses one of this node's keys for a connection |
//! | `trust` | decides which certificates of others are accepted (ADR 0028) |
//! | `revocation` | reads revocation lists, and finds certificates in them |
//! | `algorithms` | verifies the signatures that ring lacks |
//!
//! This crate is pure. It opens no file and no connection.

mod algorithms;
mod certificate;
mod certificate_usage;
mod keys;
mod old_certificate;
mod revocation;
mod settings;
mod signed;
mod stores;
mod trust;

pub use certificate::{CertificateNames, is_ca};
pub use revocation::RevocationLists;
pub use settings::Settings;

/// Returns the bytes of the file with this path.
pub type Files<'a> = &'a dyn Fn(&str) -> std::io::Result<Vec<u8>>;

/// Description of unusable TLS settings, with the key or file, and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SettingsError(pub String);

#[cfg(test)]
mod tests;
