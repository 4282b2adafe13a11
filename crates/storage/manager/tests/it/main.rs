//! The integration tests of this crate. They are one program, because each program takes time to link.

mod aborted;
mod backlog;
mod beside;
mod cut_short;
mod damage;
mod deletion;
mod foreign_files;
mod gaps;
mod high_watermarks;
mod holes;
mod loss;
mod markers;
mod model;
mod other_rocksdb;
mod power_cut;
mod recovery;
mod remote;
mod rewrite;
#[path = "../../../../dev/xtask/tests/size/mod.rs"]
mod size;
mod support;
