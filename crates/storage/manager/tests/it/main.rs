//! The integration tests of this crate. They are one program, because each program takes time to link.

mod aborted;
mod backlog;
mod concurrent_reads;
mod corruption;
mod deletion;
mod failed_truncation;
mod foreign_files;
mod gaps;
mod high_watermarks;
mod journal;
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
mod torn_pages;
