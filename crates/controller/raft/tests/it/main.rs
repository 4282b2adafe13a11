//! The integration tests of this crate. They form a single binary, because each test binary takes time to
//! link.

mod audit;
mod corrupt_snapshots;
mod flipped_bits;
mod logs;
mod members;
mod network;
mod on_disk;
mod quorum;
mod rejoin;
mod single_voter;
#[path = "../../../../dev/xtask/tests/size/mod.rs"]
mod size;
mod support;
mod switch;
mod world;
