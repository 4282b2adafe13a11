//! Parsed schemas of all formats, and their cache.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Deref,
    sync::Arc,
};

use ottla_avro::Avro;
use ottla_json_schema::JsonSchema;
use ottla_protobuf::Protobuf;
use ottla_schema_format::{Comparison, Form, Invalid, Policy, Schema, SchemaReference, limits::count_steps};
use parking_lot::Mutex;

use crate::{
    Settings,
    content::{AVRO, JSON, PROTOBUF, SchemaContent},
    parse_limit::{ParseLimit, ParsePermit},
};

/// Estimated bytes of memory that a parsed schema uses per byte of source text.
const BYTES_PER_BYTE: usize = 32;
/// Estimated memory of a small parsed schema.
const BASE_BYTES: usize = 16 << 10;

/// A schema together with everything it references. Equal sources parse to equal schemas.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) content: Arc<SchemaContent>,
    /// The direct and indirect references with their names, each listed after its own dependencies.
    pub(crate) references: Vec<(String, Arc<SchemaContent>)>,
}

impl Source {
    /// Returns the total size of the schema and its references.
    pub(crate) fn bytes(&self) -> usize {
        self.content.bytes() + self.references.iter().map(|(_, content)| content.bytes()).sum::<usize>()
    }

    pub(crate) fn parse(&self) -> Result<ParsedSchema, Invalid> {
        let references = self.references.iter().map(|(name, it)| SchemaReference { name, text: &it.text });
        let parsed =
            ParsedSchema::new(&self.content.format, &self.content.text, &Vec::from_iter(references))?;
        // A cached schema also keeps its metadata and rules in memory.
        Ok(ParsedSchema { source_bytes: self.bytes(), ..parsed })
    }
}

enum AnySchema {
    Avro(Box<Avro>),
    Json(Box<JsonSchema>),
    Protobuf(Box<Protobuf>),
}

/// A parsed schema of any format.
pub struct ParsedSchema {
    schema: AnySchema,
    pub(crate) source_bytes: usize,
    /// The steps that the parse has taken.
    pub(crate) steps: usize,
}

impl Deref for ParsedSchema {
    type Target = dyn Schema;

    fn deref(&self) -> &Self::Target {
        match &self.schema {
            AnySchema::Avro(schema) => &**schema,
            AnySchema::Json(schema) => &**schema,
            AnySchema::Protobuf(schema) => &**schema,
        }
    }
}

impl ParsedSchema {
    /// Parses a schema of this `schemaType`.
    ///
    /// # Errors
    /// The format is unknown, or [`Schema::parse`] fails.
    pub fn new(format: &str, text: &str, references: &[SchemaReference<'_>]) -> Result<Self, Invalid> {
        let (schema, steps) = count_steps(|| match format {
            AVRO => Avro::parse(text, references).map(|it| AnySchema::Avro(Box::new(it))),
            JSON => JsonSchema::parse(text, references).map(|it| AnySchema::Json(Box::new(it))),
            PROTOBUF => Protobuf::parse(text, references).map(|it| AnySchema::Protobuf(Box::new(it))),
            other => Err(Invalid(format!("The schemaType '{other:.100}' is not known."))),
        });
        let source_bytes = text.len() + references.iter().map(|it| it.text.len()).sum::<usize>();
        Ok(Self { schema: schema?, source_bytes, steps })
    }

    /// Checks the rules that `validateNewSchemas` selects. Only Avro has any.
    pub(crate) fn check_new(&self) -> Result<(), Invalid> {
        if let AnySchema::Avro(schema) = &self.schema { schema.check_new() } else { Ok(()) }
    }

    /// Returns the texts by which a lookup compares this schema with others. The first is its own meaning.
    pub(crate) fn meanings(&self, sender_normalizes: bool) -> Vec<String> {
        match &self.schema {
            AnySchema::Avro(schema) => vec![schema.meaning()],
            AnySchema::Json(schema) => vec![schema.print(Form::Normalized)],
            AnySchema::Protobuf(schema) => schema.meanings(sender_normalizes),
        }
    }

    /// True if the message indexes in the sender's records may not be those of the normalized form.
    pub(crate) fn has_shifted_indexes(&self, sender_normalizes: bool) -> bool {
        matches!(&self.schema, AnySchema::Protobuf(it) if it.has_shifted_indexes(sender_normalizes))
    }

    /// Tells whether this schema can read the data of `writer`.
    pub(crate) fn can_read(&self, writer: &Self, policy: Policy) -> Comparison {
        match (&self.schema, &writer.schema) {
            (AnySchema::Avro(reader), AnySchema::Avro(writer)) => reader.can_read(writer, policy),
            (AnySchema::Json(reader), AnySchema::Json(writer)) => reader.can_read(writer, policy),
            (AnySchema::Protobuf(reader), AnySchema::Protobuf(writer)) => reader.can_read(writer, policy),
            _ => Comparison {
                problems: vec!["The schemaType differs. Only the level NONE allows that.".into()],
                warnings: Vec::new(),
            },
        }
    }

    /// Returns the estimated memory use in bytes.
    pub fn bytes(&self) -> usize {
        let compiled = if let AnySchema::Json(schema) = &self.schema { schema.compiled_bytes() } else { 0 };
        BASE_BYTES + BYTES_PER_BYTE * self.source_bytes + compiled
    }
}

/// A FIFO cache of parsed schemas. Entries never become stale, because the key is the complete source.
pub(crate) struct Cache {
    pub(crate) limit: ParseLimit,
    max_bytes: usize,
    entries: Mutex<Entries>,
}

#[derive(Default)]
struct Entries {
    parsed: BTreeMap<Arc<Source>, Arc<ParsedSchema>>,
    oldest_first: VecDeque<Arc<Source>>,
    bytes: usize,
}

impl Cache {
    pub(crate) fn new(settings: &Settings) -> Self {
        let limit = ParseLimit::new(settings.max_state_bytes);
        Self { limit, max_bytes: settings.max_cache_bytes, entries: Mutex::default() }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.lock().bytes
    }

    /// Returns the parsed schema, if the cache has it.
    pub(crate) fn get(&self, source: &Source) -> Option<Arc<ParsedSchema>> {
        self.entries.lock().parsed.get(source).cloned()
    }

    /// Returns the cached schema, or parses and caches it. The cache is not locked while parsing.
    pub(crate) fn parse<'a>(
        &'a self,
        source: Source,
        permit: &ParsePermit<'a>,
    ) -> Result<Arc<ParsedSchema>, Invalid> {
        if let Some(parsed) = self.get(&source) {
            return Ok(parsed);
        }
        let parsed = Arc::new(self.limit.parse(&source, permit)?);
        let source = Arc::new(source);
        let mut entries = self.entries.lock();
        if parsed.bytes() <= self.max_bytes && entries.parsed.insert(source.clone(), parsed.clone()).is_none()
        {
            entries.oldest_first.push_back(source);
            entries.bytes += parsed.bytes();
        }
        while entries.bytes > self.max_bytes
            && let Some(oldest) = entries.oldest_first.pop_front()
        {
            entries.bytes -= entries.parsed.remove(&oldest).map_or(0, |dropped| dropped.bytes());
        }
        Ok(parsed)
    }
}
