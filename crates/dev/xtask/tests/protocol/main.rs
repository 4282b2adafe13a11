//! Tests of the generated messages and records in `ottla-codec`. They instantiate every encoder and
//! decoder. That crate's tests are optimised, so they would take two minutes to compile there.

mod malformed;
mod records;
mod round_trip;
#[path = "../../../../protocol/codec/tests/support/mod.rs"]
mod support;
