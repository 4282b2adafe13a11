//! The integration tests of this crate. They are one program, because each program takes time to link.

mod malformed;
mod records;
mod round_trip;
mod support;
