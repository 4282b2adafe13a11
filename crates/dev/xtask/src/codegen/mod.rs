//! Generates modules of the codec from message schemas in Kafka's JSON format.
//!
//! Kafka's own schemas come from a directory outside of the repository, so only their generated Rust code is
//! committed. The schemas of Ottla's private APIs are in the repository. Their code goes to a directory of
//! its own, so that it can be regenerated and checked without Kafka's jars.
//!
//! - `schema` reads the schemas. `plan` decides what is generated from Kafka's, and `private` from Ottla's.
//! - `structs` generates the types, and `records` the enums of persisted records.
//! - `shapes` generates the tables with which the codec's `guard` module validates a message before decoding
//!   it, and `tables` the table of APIs.
//! - `errors` generates functions that list the error codes in a response.

mod errors;
mod names;
mod output;
mod plan;
mod private;
mod records;
mod schema;
mod shapes;
mod structs;
mod tables;

use std::path::Path;

use anyhow::Result;

use output::Output;
use schema::Schemas;

/// Generates the private APIs in `<codec>/src/private/generated`. If `kafka` names a directory with Kafka's
/// schemas, also generates `<codec>/src/generated`. With `check`, compares instead of writing.
///
/// # Errors
/// Returns an error if a schema is missing or invalid, rustfmt cannot be run, or `check` finds a difference.
pub fn run(kafka: Option<&Path>, codec: &Path, check: bool) -> Result<()> {
    let mut out = Output::new("the schemas in crates/protocol/codec/schemas");
    private::generate(&Schemas::load(&codec.join("schemas"))?, &mut out)?;
    out.finish(&codec.join("src/private/generated"), check)?;
    let Some(kafka) = kafka else { return Ok(()) };
    let mut out = Output::new("Kafka's message schemas");
    plan::generate(&Schemas::load(kafka)?, &mut out)?;
    out.finish(&codec.join("src/generated"), check)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_private_messages_match_their_schemas() {
        run(None, &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../protocol/codec"), true).unwrap();
    }
}
