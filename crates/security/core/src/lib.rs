//! Security logic: principals, authentication, authorization and quotas.
//!
//! This crate is pure: it uses no sockets, files, clocks or sources of randomness.

pub mod acl;
mod java_pattern;
mod kerberos_rules;
mod principal;
mod principal_rules;
pub mod quotas;
pub mod relay;
pub mod sasl;
pub mod token;

pub use kerberos_rules::KerberosNameRules;
pub use principal::Principal;
pub use principal_rules::PrincipalRules;
