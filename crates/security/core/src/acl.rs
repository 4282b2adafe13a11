//! Access control lists (KIP-11): which principal may perform which operation on which resource.

mod authorizer;
mod completeness;
mod entry;
mod index;
mod operation;
mod range;
mod resource;

pub use authorizer::{Authorizer, AuthorizerOptions, Rule, Verdict};
pub use completeness::Completeness;
pub use entry::java_address;
pub use operation::{Operation, Operations};
pub use range::AddressRange;
pub use resource::{Resource, ResourceKind};
