//! The integration tests of this crate. They are one program, because each program takes time to link.

mod acls;
mod golden;
#[path = "../../../../dev/xtask/tests/size/mod.rs"]
mod size;
