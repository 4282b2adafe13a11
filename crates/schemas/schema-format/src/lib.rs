//! The interface between the schema registry and its formats: Avro, Protobuf and JSON Schema.
//!
//! Schemas and payloads are hostile input. No function of a [`Schema`] panics, opens a file or a connection,
//! or exceeds the [`limits`].

pub mod envelope;
pub mod json;
pub mod limits;

/// A schema, a payload or a value is not acceptable. The text names the place and the rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(pub String);

/// A schema that another one uses.
#[derive(Clone, Copy, Debug)]
pub struct Referenced<'a> {
    /// The name under which it is used: a type in Avro, a file in Protobuf, an address in JSON Schema.
    pub name: &'a str,
    /// Its stored text.
    pub text: &'a str,
}

/// The ways to print a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The text that a registration stores. It has no comments, and fixed white space.
    Stored,
    /// The text for `normalize=true`. It also has a fixed order, wherever the order means nothing.
    Normalized,
    /// The text for `format=serialized`: Protobuf's descriptor in base64. Other formats print `Stored`.
    Serialized,
    /// The text for `format=resolved`: an Avro schema with its references. Other formats print `Stored`.
    Resolved,
}

/// The setting `compatibilityPolicy`. Only JSON Schema depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Old data may have any property that its schema allows.
    #[default]
    Strict,
    /// Old data is taken to have only the properties that its schema names.
    Lenient,
}

/// The result of a comparison. Each entry is a sentence that names the field and the rule.
///
/// The sentences say "the reader's schema" and "the writer's schema", because either can be the new one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Comparison {
    /// The reasons why the reader cannot read the writer's data. Empty if the schemas are compatible.
    pub problems: Vec<String>,
    /// Accepted changes that alter the meaning of values, such as another scale of a decimal.
    pub warnings: Vec<String>,
}

/// A parsed schema with all its references.
///
/// `message` selects one of Protobuf's messages by its indexes, as records do: `[1, 0]` is the first message
/// within the second one. Other formats ignore it.
pub trait Schema: Send + Sync + Sized {
    /// Parses a schema. `references` has direct and indirect ones, each once and after those that it uses.
    ///
    /// # Errors
    /// The text or a reference is no valid schema, a reference is missing, or a limit is exceeded.
    fn parse(text: &str, references: &[Referenced<'_>]) -> Result<Self, Invalid>;

    /// Returns a text that parses to the same schema.
    fn print(&self, form: Form) -> String;

    /// Tells whether this schema can read the data of `writer`. Too much work counts as a problem.
    fn reads(&self, writer: &Self, policy: Policy) -> Comparison;

    /// Returns the name that `RecordNameStrategy` takes as the subject, if the schema has one.
    fn record_name(&self, message: &[usize]) -> Option<String>;

    /// Checks a payload, which begins after the id and the message's indexes.
    ///
    /// # Errors
    /// The payload does not fit the schema, has bytes after its end, or exceeds a limit.
    fn check(&self, message: &[usize], payload: &[u8]) -> Result<(), Invalid>;

    /// Returns a payload as JSON. Memory stays within a small multiple of `max_bytes` and of the payload.
    ///
    /// # Errors
    /// The payload fails [`check`](Self::check), or its JSON is longer than `max_bytes`.
    fn decode(&self, message: &[usize], payload: &[u8], max_bytes: usize) -> Result<String, Invalid>;

    /// Returns the payload for JSON in the form of [`decode`](Self::decode).
    ///
    /// # Errors
    /// The text is no JSON, or does not fit the schema.
    fn encode(&self, message: &[usize], json: &str) -> Result<Vec<u8>, Invalid>;
}
