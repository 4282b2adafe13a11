//! Tests of this crate through the `Schema` trait that all formats share.

mod compatibility;
mod generated;
mod hostile;
mod payloads;
mod properties;
mod random;
mod schemas;
#[path = "../../../dev/xtask/tests/size/mod.rs"]
mod size;

use ottla_schema_format::{Comparison, Policy, Schema};
use serde_json::Value;

use crate::JsonSchema;

const DRAFT_4: &str = "'$schema':'http://json-schema.org/draft-04/schema#'";
const DRAFT_2019: &str = "'$schema':'https://json-schema.org/draft/2019-09/schema'";
const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

/// Returns JSON for a text with single quotes, in which `D4`, `D19` and `D20` stand for a `$schema`.
fn json(text: &str) -> String {
    text.replace("D4", DRAFT_4).replace("D19", DRAFT_2019).replace("D20", DRAFT_2020).replace('\'', "\"")
}

fn schema(text: &str) -> JsonSchema {
    JsonSchema::parse(&json(text), &[]).unwrap_or_else(|error| panic!("{text:.300}: {error}"))
}

fn refusal(text: &str) -> String {
    JsonSchema::parse(&json(text), &[]).map(drop).expect_err(text).0
}

fn check(schema: &JsonSchema, payload: &str) -> Result<(), String> {
    schema.check(&[], json(payload).as_bytes()).map_err(|error| error.0)
}

/// Compares as the level BACKWARD does.
fn change(old: &str, new: &str, policy: Policy) -> Comparison {
    schema(new).can_read(&schema(old), policy)
}

/// Returns the texts for 0 to `count`, with commas between them.
fn list(count: usize, each: impl Fn(usize) -> String) -> String {
    (0..count).map(each).collect::<Vec<_>>().join(",")
}

/// An independent validator (the `boon` crate), applied to the schema's original text. It shares no code with
/// this crate.
struct Oracle(boon::Schemas, boon::SchemaIndex);

impl Oracle {
    /// For this host, boon skips the meta-schema, which is slow.
    const QUICK: &str = "https://json-schema.org/oracle";

    fn new(address: &str, text: &str) -> Option<Self> {
        let mut compiler = boon::Compiler::new();
        compiler.set_default_draft(boon::Draft::V7);
        compiler.add_resource(address, serde_json::from_str(text).unwrap()).unwrap();
        let mut schemas = boon::Schemas::new();
        let root = compiler.compile(address, &mut schemas).ok()?;
        Some(Self(schemas, root))
    }

    fn accepts(&self, value: &Value) -> bool {
        self.0.validate(value, self.1).is_ok()
    }
}
