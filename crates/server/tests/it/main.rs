//! The integration tests of this crate. They are one program, because each program takes time to link.

mod cluster;
mod command_line;
mod durability;
mod failover;
mod groups;
mod hostile;
mod image;
mod lifecycle;
mod log_dirs;
mod probes;
#[path = "../../../dev/xtask/tests/size/mod.rs"]
mod size;
mod support;
