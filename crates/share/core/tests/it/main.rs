//! The integration tests of this crate, in a single binary to save link time.

mod delivery_golden;
mod delivery_limits;
mod delivery_model;
mod delivery_properties;
mod fakes;
