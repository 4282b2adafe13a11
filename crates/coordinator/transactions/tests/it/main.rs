//! The integration tests of this crate, in a single binary to save link time.

mod durable;
mod golden;
mod properties;
mod runner;
