//! The integration tests of this crate. They are one program, because each program takes time to link.

mod backlog;
mod cluster;
mod compaction;
mod dirs;
mod manager;
mod producers;
mod proposals;
mod replication;
mod retention;
#[path = "../../../../dev/xtask/tests/size/mod.rs"]
mod size;
mod strays;
mod support;
mod transactions;
mod waiting;
