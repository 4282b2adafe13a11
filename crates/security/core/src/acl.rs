//! Access control lists (KIP-11): which principal may perform which operation on which resource.

mod authorizer;
mod entry;
mod index;
mod operation;
mod range;
mod readiness;
mod resource;

pub use authorizer::{AuthorizationReason, AuthorizationResult, Authorizer, AuthorizerOptions};
pub use entry::java_address;
pub use operation::{Operation, Operations};
pub use range::AddressRange;
pub use readiness::AclReadiness;
pub use resource::{Resource, ResourceKind};
