//! Rules of security: the identity of clients, how they prove it, what they may do, and how much.
//!
//! This crate is pure. It has no socket, file, clock or source of randomness.

pub mod acl;
mod java_pattern;
mod kerberos_rules;
mod principal;
mod principal_rules;
pub mod quotas;
pub mod relay;
pub mod sasl;
pub mod token;

pub use kerberos_rules::KerberosNames;
pub use principal::Principal;
pub use principal_rules::PrincipalRules;
