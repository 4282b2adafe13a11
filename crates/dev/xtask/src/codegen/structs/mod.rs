//! Generates the types: structures with defaults, and functions that read and write them.

mod read;
mod scope;
mod write;

use std::fmt::Write as _;

use anyhow::{Context, Result};

use super::names::{Versions, field as field_name, snake};
use super::output::Output;
use super::schema::{Field, Message, Struct};
use scope::{Scope, floats, rust_type};

/// Generates a module per message below `directory`. Returns the lines that declare and export them.
pub(crate) fn modules(out: &mut Output, directory: &str, messages: &[&Message]) -> Result<String> {
    let mut lines = String::new();
    for message in messages {
        let name = snake(&message.name);
        writeln!(lines, "pub mod {name};\npub use {name}::{};\n", message.name)?;
        let body = module(message).with_context(|| format!("in {}", message.name))?;
        out.file(format!("{directory}/{name}.rs"), &about(message), &body);
    }
    Ok(lines)
}

/// Returns the first line of a module's documentation.
fn about(message: &Message) -> String {
    let key = message.api_key.map(|key| format!(" (key {key})")).unwrap_or_default();
    format!("{}{key}, versions {}.", message.name, message.versions.show())
}

/// Returns the module of a message.
fn module(message: &Message) -> Result<String> {
    let mut body = String::new();
    for nested in &message.structs {
        let Struct { name, versions, fields } = nested;
        structure(&mut body, &Scope { message, name, versions: *versions, fields })?;
    }
    let root = Scope { message, name: &message.name, versions: message.versions, fields: &message.fields };
    structure(&mut body, &root)?;
    body.push_str(&traits(message));
    Ok(format!("{}\n{body}", uses(&body)))
}

/// Returns the imports that `body` needs.
fn uses(body: &str) -> String {
    let has = |name: &str| body.contains(name);
    let mut out = String::new();
    if has("BTreeMap") {
        out.push_str("use std::collections::BTreeMap;\n\n");
    }
    out.push_str("use anyhow::Result;\n");
    if has(" Bytes") || has("<Bytes>") {
        out.push_str("use bytes::Bytes;\n");
    }
    out.push_str("use kafka_protocol::protocol::buf::ByteBuf;\n");
    if has("StrBytes") {
        out.push_str("use kafka_protocol::protocol::StrBytes;\n");
    }
    if has(": Uuid") || has("<Uuid>") {
        out.push_str("use uuid::Uuid;\n");
    }
    if has(": SecretBytes") {
        out.push_str("\nuse crate::messages::SecretBytes;");
    }
    out.push_str("\nuse crate::wire::{self, Sink, Wire};\n");
    out
}

/// Returns the trait implementations that only requests, responses and persisted records have.
fn traits(message: &Message) -> String {
    let Message { name, api_key, .. } = message;
    let first = super::tables::first(message.flexible);
    match (message.kind.as_str(), api_key) {
        ("request", Some(key)) => {
            let response = name.replace("Request", "Response");
            format!("wire::request!({name}, {key}, {response}, {first});\n")
        }
        ("response", Some(key)) => format!("wire::response!({name}, {key}, {first});\n"),
        ("coordinator-key", Some(key)) => format!("crate::persisted::versioned::key!({name}, {key});\n"),
        ("coordinator-value", _) => format!("crate::persisted::versioned::value!({name});\n"),
        _ => String::new(),
    }
}

fn structure(out: &mut String, scope: &Scope<'_>) -> Result<()> {
    let name = scope.name;
    writeln!(out, "wire::structure! {{\n    /// `{name}`, in versions {}.", scope.versions.show())?;
    if !floats(scope.message) {
        writeln!(out, "    #[derive(Eq)]")?;
    }
    let tags = if scope.message.flexible.is_empty() { "" } else { " + unknown_tagged_fields" };
    writeln!(out, "    {name}{tags} {{")?;
    for field in scope.fields {
        document(out, scope, field)?;
        let name = field_name(&field.name);
        let kind = rust_type(field);
        let default = scope.default(field)?;
        writeln!(out, "        {name} / with_{}: {kind} = {default};", name.trim_start_matches('_'))?;
    }
    writeln!(out, "    }}\n}}\n")?;
    let Versions { from, to } = scope.versions;
    writeln!(out, "impl Wire for {name} {{\nconst MIN: i16 = {from};\nconst MAX: i16 = {to};\n")?;
    write::write(out, scope)?;
    read::read(out, scope)?;
    writeln!(out, "}}\n")?;
    Ok(())
}

fn document(out: &mut String, scope: &Scope<'_>, field: &Field) -> Result<()> {
    let about = field.about.replace('[', "\\[").replace(']', "\\]").replace('<', "\\<");
    if about.is_empty() {
        writeln!(out, "        /// Kafka's `{}`.", field.name)?;
    } else {
        writeln!(out, "        /// {about}")?;
    }
    let mut notes = Vec::new();
    if !field.versions.covers(scope.versions) {
        notes.push(format!("Versions {}.", field.versions.show()));
    }
    if !field.nullable.is_empty() {
        let all = field.nullable.covers(field.versions);
        notes.push(if all {
            "May be null.".to_owned()
        } else {
            format!("May be null in versions {}.", field.nullable.show())
        });
    }
    if let Some((tag, tagged)) = field.tag {
        notes.push(if tagged.covers(field.versions) {
            format!("Tag {tag}.")
        } else {
            format!("Tag {tag} in versions {}.", tagged.show())
        });
    }
    if !notes.is_empty() {
        writeln!(out, "        ///\n        /// {}", notes.join(" "))?;
    }
    Ok(())
}
