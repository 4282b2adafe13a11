//! Generates tables that describe the wire format of every request and response in every version. The codec's
//! `guard` module uses them to validate a message before decoding it.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::names::{Versions, screaming, snake};
use super::output::Output;
use super::schema::{Field, Message, Type};
use super::tables::first;

/// Generates the formats of Kafka's APIs, and two functions that find the format of any API by its key.
pub(crate) fn generate(
    requests: &BTreeMap<i16, &Message>,
    responses: &BTreeMap<i16, &Message>,
    out: &mut Output,
) -> Result<()> {
    let lookup = apis(requests, responses, "crate::private::generated::shapes::both(key)", out)?;
    let body = format!(
        "{lookup}\nmod records;\npub(crate) use records::record;\n\n\
         /// Returns the format of a request.\n\
         pub(crate) fn request(key: i16) -> Option<&'static MessageShape> {{\nboth(key).map(|both| both.0)\n}}\n\n\
         /// Returns the format of a response.\n\
         pub(crate) fn response(key: i16) -> Option<&'static MessageShape> {{\nboth(key).map(|both| both.1)\n}}\n"
    );
    out.file("shapes/mod.rs", "The formats of all requests and responses.", &body);
    Ok(())
}

/// Generates one module per API. Returns their declarations and a function `both`, which finds the formats by
/// key and evaluates the expression `otherwise` for other keys.
pub(crate) fn apis(
    requests: &BTreeMap<i16, &Message>,
    responses: &BTreeMap<i16, &Message>,
    otherwise: &str,
    out: &mut Output,
) -> Result<String> {
    let mut modules = String::new();
    let mut rows = String::new();
    for (key, request) in requests {
        let response = responses.get(key).with_context(|| format!("no response of key {key}"))?;
        let name = request.name.strip_suffix("Request").context("the name does not end in Request")?;
        let module = snake(name);
        let mut body = String::from(
            "use crate::guard::FieldType::*;\nuse crate::guard::{Field, MessageShape, Shape};\n\n",
        );
        message(&mut body, "REQUEST", request, Labels::None)?;
        message(&mut body, "RESPONSE", response, Labels::None)?;
        out.file(format!("shapes/{module}.rs"), &format!("The formats of {name}."), &body);
        writeln!(modules, "mod {module};")?;
        writeln!(rows, "{key} => Some((&{module}::REQUEST, &{module}::RESPONSE)),")?;
    }
    Ok(format!(
        "use crate::guard::MessageShape;\n\n{modules}\n\
         /// Returns the formats of the request and the response of an API.\n\
         pub(crate) fn both(key: i16) -> Option<(&'static MessageShape, &'static MessageShape)> {{\n\
         match key {{\n{rows}_ => {otherwise},\n}}\n}}\n"
    ))
}

/// Generates the formats of persisted records, with the names and types that their fields have in JSON.
/// Records need no validation by the guard, because their generated decoders do not trust any length.
pub(crate) fn records(messages: &[&Message], out: &mut Output) -> Result<()> {
    let mut body = String::from(
        "use crate::guard::FieldType::*;\nuse crate::guard::Shape;\nuse crate::persisted::json::ScalarType::*;\n\
         use crate::persisted::json::{Label, MessageShape, named};\n\n",
    );
    let mut rows = String::new();
    for one in messages {
        let prefix = screaming(&one.name);
        message(&mut body, &prefix, one, Labels::Json)?;
        writeln!(rows, "\"{}\" => Some(&{prefix}),", one.name)?;
    }
    write!(
        body,
        "/// The shape of a persisted record.\n\
         pub(crate) fn record(name: &str) -> Option<&'static MessageShape> {{\nmatch name {{\n{rows}_ => None,\n}}\n}}\n"
    )?;
    out.file("shapes/records.rs", "The formats of persisted records.", &body);
    Ok(())
}

/// Whether the fields in a table are labeled with their JSON names and types.
#[derive(Clone, Copy)]
enum Labels {
    None,
    Json,
}

fn message(body: &mut String, prefix: &str, message: &Message, labels: Labels) -> Result<()> {
    let Versions { from, to } = message.versions;
    writeln!(
        body,
        "/// {}\npub(super) static {prefix}: MessageShape = MessageShape {{ min: {from}, max: {to}, flexible: {}, root: &{prefix}_ROOT }};",
        message.name,
        first(message.flexible),
    )?;
    shape(body, prefix, "ROOT", &message.fields, labels)?;
    for nested in &message.structs {
        shape(body, prefix, &screaming(&nested.name), &nested.fields, labels)?;
    }
    body.push('\n');
    Ok(())
}

fn shape(body: &mut String, prefix: &str, name: &str, fields: &[Field], labels: Labels) -> Result<()> {
    let label = match labels {
        Labels::None => "",
        Labels::Json => "<Label>",
    };
    writeln!(body, "static {prefix}_{name}: Shape{label} = Shape(&[")?;
    for field in fields {
        let Versions { from, to } = field.versions;
        let kind = kind(prefix, &field.ty);
        match labels {
            Labels::None => write!(body, "Field::new({kind}, {from}, {to})")?,
            Labels::Json => {
                let name = lower_first(&field.name);
                let meaning = meaning(&field.ty);
                write!(body, "named(\"{name}\", {meaning}, {kind}, {from}, {to})")?;
            }
        }
        if !field.nullable.is_empty() {
            write!(body, ".nullable({}, {})", field.nullable.from, field.nullable.to)?;
        }
        if let Some((tag, tagged)) = field.tag {
            write!(body, ".tagged({tag}, {})", tagged.from)?;
        }
        match labels {
            Labels::None => writeln!(body, ", // {}", field.name)?,
            Labels::Json => writeln!(body, ",")?,
        }
    }
    writeln!(body, "]);")?;
    Ok(())
}

fn kind(prefix: &str, ty: &Type) -> String {
    match ty {
        Type::Scalar(_, size) => format!("Fixed({size})"),
        Type::String => "String".to_owned(),
        Type::Bytes => "Bytes".to_owned(),
        Type::Struct(name) => format!("Struct(&{prefix}_{})", screaming(name)),
        Type::Array(element) => format!("Array(&{})", kind(prefix, element)),
    }
}

/// Returns a field's name in JSON, which is its name in the schema with a lowercase first letter.
fn lower_first(name: &str) -> String {
    let mut chars = name.chars();
    chars.next().map(|first| first.to_lowercase().chain(chars).collect()).unwrap_or_default()
}

/// Returns the `ScalarType` variant that says how to interpret a field's bytes, or the elements of an array.
fn meaning(ty: &Type) -> &'static str {
    match ty {
        Type::Scalar("bool", _) => "Bool",
        Type::Scalar("f64", _) => "Float",
        Type::Scalar("Uuid", _) => "Id",
        Type::Scalar("u16" | "u32", _) => "Unsigned",
        Type::Scalar(..) => "Signed",
        Type::Array(element) => meaning(element),
        Type::String | Type::Bytes | Type::Struct(_) => "Other",
    }
}
