//! Checks payloads with boon.

use boon::{Compiler, Draft, ErrorKind, SchemaIndex, Schemas, SchemeUrlLoader, ValidationError};
use ottla_schema_format::Invalid;
use serde_json::Value;

use crate::{flat, graph::Graph, memory::Memory, multiple, value::shown, work};

/// Maximum number of subschemas for boon, whose time to compile grows with their square. With more, each
/// payload is refused.
const MAX_SUBSCHEMAS: usize = 5_000;
/// Maximum segments of paths in boon's errors. If a payload could cause more, its refusal names no place.
const MAX_SEGMENTS: usize = 200_000;
/// The address of the flat schema. For this host, boon does not load and apply the meta-schemas.
const ADDRESS: &str = "https://json-schema.org/flat";

pub(crate) struct Checker {
    schemas: Schemas,
    root: SchemaIndex,
    /// The root within `not`. There, boon stops early and collects no paths.
    opposite: SchemaIndex,
}

impl Checker {
    pub(crate) fn new(graph: &Graph) -> Result<Self, Invalid> {
        let (schema, subschemas) = flat::schema(graph);
        if subschemas > MAX_SUBSCHEMAS {
            return Err(Invalid(format!(
                "Payloads cannot be checked against a schema with more than {MAX_SUBSCHEMAS} subschemas."
            )));
        }
        let mut compiler = Compiler::new();
        // The default loader reads files. This one knows no scheme.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        compiler.set_default_draft(Draft::V2020_12);
        compiler.enable_format_assertions();
        multiple::FORMATS.iter().for_each(|(_, format)| compiler.register_format(*format));
        let failed = |error: boon::CompileError| {
            Invalid(format!("Payloads cannot be checked against this schema: {}.", shown(&error.to_string())))
        };
        let mut schemas = Schemas::new();
        compiler.add_resource(ADDRESS, schema).map_err(failed)?;
        let opposite = compiler.compile(ADDRESS, &mut schemas).map_err(failed)?;
        let root = compiler.compile(&format!("{ADDRESS}#/not"), &mut schemas).map_err(failed)?;
        Ok(Self { schemas, root, opposite })
    }

    /// Checks a payload whose text has `bytes` bytes.
    pub(crate) fn check(
        &self,
        graph: &Graph,
        payload: &Value,
        bytes: usize,
        memory: &mut Memory,
    ) -> Result<(), Invalid> {
        let segments = work::count(graph, payload, bytes, memory)?;
        if self.schemas.validate(payload, self.opposite).is_err() {
            return Ok(());
        }
        if segments <= MAX_SEGMENTS {
            memory.reserve(segments * size_of::<boon::InstanceToken<'_>>());
            self.schemas.validate(payload, self.root).map_err(|error| explain(&error))?;
        }
        Err(Invalid("The payload does not fit the schema. It is too large to search for the place.".into()))
    }
}

/// Names the first cause. Among branches, it prefers one that has the value's type.
fn explain(mut error: &ValidationError<'_, '_>) -> Invalid {
    while let Some(first) = error.causes.first() {
        error = match error.kind {
            ErrorKind::AnyOf | ErrorKind::OneOf(_) => {
                let depth = error.instance_location.tokens.len();
                error.causes.iter().find(|cause| !is_other_type(cause, depth)).unwrap_or(first)
            }
            ErrorKind::PropertyName { .. } | ErrorKind::Contains | ErrorKind::MinContains { .. } => break,
            _ => first,
        };
    }
    let rule = match &error.kind {
        ErrorKind::FalseSchema => "the schema allows no value here".to_owned(),
        ErrorKind::Not => "the value fits the schema in \"not\"".to_owned(),
        ErrorKind::Format { got, want, .. } => format!("{got} is no multiple of {want}"),
        other => shown(&other.to_string()),
    };
    let path = shown(&error.instance_location.to_string());
    let place = if path.is_empty() { "its top level" } else { &path };
    Invalid(format!("The payload does not fit the schema at {place}: {rule}."))
}

fn is_other_type(error: &ValidationError<'_, '_>, depth: usize) -> bool {
    match (&error.kind, &error.causes[..]) {
        (ErrorKind::Reference { .. }, [cause]) => is_other_type(cause, depth),
        (kind, _) => matches!(kind, ErrorKind::Type { .. }) && error.instance_location.tokens.len() == depth,
    }
}
