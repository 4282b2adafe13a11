//! The integration tests of this crate. They form a single binary to save link time.

mod golden;
mod hostile;
