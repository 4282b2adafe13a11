//! Generates modules of the protocol crate from Kafka's message schemas.
//!
//! The schemas are Kafka's own JSON files, from a directory outside of the repository. Only the generated
//! Rust code is committed.
//!
//! - `schema` reads the schemas, and `plan` chooses the output for each.
//! - `structs` writes the types, and `records` the enums of persisted records.
//! - `shapes` writes the tables of the guard, and `tables` the table of APIs.
//! - `errors` writes functions that list the error codes in a response.

mod errors;
mod names;
mod output;
mod plan;
mod records;
mod schema;
mod shapes;
mod structs;
mod tables;

use std::path::Path;

use anyhow::Result;

/// Generates all files below `<protocol>/src/generated`. With `check`, compares instead of writing.
///
/// # Errors
/// Returns an error if a schema is missing or invalid, rustfmt cannot be run, or `check` finds a difference.
pub fn run(schemas: &Path, protocol: &Path, check: bool) -> Result<()> {
    let schemas = schema::Schemas::load(schemas)?;
    let mut out = output::Output::default();
    plan::generate(&schemas, &mut out)?;
    out.finish(&protocol.join("src/generated"), check)
}
