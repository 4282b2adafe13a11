//! The integration tests of this crate. They form a single binary to save link time.

mod compaction;
mod memory;
mod producers;
mod properties;
mod retention;
