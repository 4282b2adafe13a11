//! The integration tests of this crate. They form a single binary to save link time.

mod cluster;
mod deposed;
mod golden;
mod loading;
mod replay;
mod runner;
