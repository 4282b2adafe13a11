//! The integration tests of this crate. They are one program, because each program takes time to link.

mod cases;
mod controller;
mod factor;
mod failures;
mod hostile;
mod oracle;
mod properties;
mod random;
mod scripts;
#[path = "../../../../dev/xtask/tests/size/mod.rs"]
mod size;
mod world;
