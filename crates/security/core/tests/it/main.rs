//! The integration tests of this crate, combined into one binary to save link time.

mod acls;
mod golden;
#[path = "../../../../dev/xtask/tests/size/mod.rs"]
mod size;
