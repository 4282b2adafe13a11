//! Tests of the generated messages and records in `ottla-codec`. They live here because they instantiate
//! every encoder and decoder, which would take two minutes to compile in that crate, whose tests are built
//! with optimizations.

mod malformed;
mod records;
mod round_trip;
#[path = "../../../../protocol/codec/tests/support/mod.rs"]
mod support;
