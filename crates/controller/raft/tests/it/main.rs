//! The integration tests of this crate. They are one program, because each program takes time to link.

mod alone;
mod audit;
mod damaged_snapshots;
mod flipped_bits;
mod members;
mod network;
mod on_disk;
mod quorum;
mod rejoin;
mod support;
mod world;
