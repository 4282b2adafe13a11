//! The integration tests of this crate, combined into one binary to save link time.

mod describe;
mod validation;
