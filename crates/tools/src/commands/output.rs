//! The output of a command: lines and tables for people, or JSON for scripts.

use std::fmt::Display;

use anyhow::{Error, Result, anyhow};
use comfy_table::{Table, presets::NOTHING};
use ottla_config::closest;
use ottla_diagnosis::text::quoted;
pub(super) use ottla_diagnosis::text::size;
use serde_json::{Value, json};

use super::escaped;
use crate::{Console, console};

/// Standard output: lines for people, or one JSON value for scripts.
pub(super) struct Output {
    pub console: Console,
    pub json: bool,
    /// The user's connection options, each after a space, which suggested commands must repeat.
    pub connection_arguments: String,
    /// The prefix of suggested `ottla cluster` commands, including the connection options.
    pub command_prefix: String,
}

impl Output {
    pub(super) fn new(json: bool, connection_arguments: String) -> Self {
        let command_prefix = format!("ottla cluster{connection_arguments}");
        Self { console: Console::default(), json, connection_arguments, command_prefix }
    }

    /// Prints a line of the result, unless `--json` is set. It is [`escaped`], because it can contain names
    /// that other clients have chosen.
    pub(super) fn line(&mut self, text: impl Display) {
        if !self.json {
            self.console.line(escaped(text.to_string().trim_end()));
        }
    }

    /// Prints a line without buffering. With `--json`, it goes to standard error.
    pub(super) fn line_now(&mut self, text: impl Display) {
        if self.json {
            return console::error(&escaped(format!("{text}\n")));
        }
        self.line(text);
        self.console.flush();
    }

    /// Prints a [`table`], unless `--json` is set.
    pub(super) fn table<const N: usize>(
        &mut self,
        headings: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) {
        self.line(table(&headings, rows.into_iter().map(Vec::from).collect()));
    }

    /// Prints objects as a [`table_of`] these fields after an empty line, unless there are none.
    pub(super) fn section(&mut self, fields: &[&str], objects: &[Value]) {
        if !objects.is_empty() {
            self.line(format_args!("\n{}", table_of(fields, objects)));
        }
    }

    /// Ends a command that lists objects, with a [`table_of`] these fields or with a JSON array.
    pub(super) fn list(&mut self, fields: &[&str], objects: Vec<Value>) -> Result<u8> {
        self.finish(table_of(fields, &objects), objects.into())
    }

    /// Ends a successful command, with a text or with JSON.
    pub(super) fn finish(&mut self, text: impl Display, object: Value) -> Result<u8> {
        self.line(text);
        self.print_json(|| object);
        Ok(0)
    }

    /// Ends a command that has `--dry-run`, and adds the field `applied` to its JSON object.
    pub(super) fn finish_change(&mut self, is_applied: bool, text: String, mut object: Value) -> Result<u8> {
        object["applied"] = is_applied.into();
        self.finish(if is_applied { &text } else { "This was a dry run, so nothing has changed." }, object)
    }

    /// Prints the result for `--json`.
    pub(super) fn print_json(&mut self, object: impl FnOnce() -> Value) {
        if self.json {
            self.console.line(format_args!("{:#}", object()));
        }
    }
}

/// Returns aligned columns without borders, so that `awk` and `grep` can read them. Control characters are
/// replaced, because clients choose many of the names that tables show.
pub(super) fn table(headings: &[&str], rows: Vec<Vec<String>>) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING).set_header(headings);
    for row in rows {
        table.add_row(row.iter().map(|cell| cell.replace(char::is_control, "?")));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

/// Returns a [`table`] with these fields of JSON objects, so that people and scripts get the same values.
/// The only nested objects may be those of [`partition_object`].
pub(super) fn table_of(fields: &[&str], objects: &[Value]) -> String {
    fn cell(value: &Value) -> String {
        match value {
            Value::Null => "-".into(),
            Value::String(text) => text.clone(),
            Value::Array(items) => Vec::from_iter(items.iter().map(cell)).join(","),
            Value::Object(at) => format!("{}-{}", cell(&at["topic"]), at["partition"]),
            other => other.to_string(),
        }
    }
    let heading = |field: &&str| field.replace("_count", "s").to_uppercase().replace('_', "-");
    let headings = Vec::from_iter(fields.iter().map(heading));
    let rows = objects.iter().map(|object| fields.iter().map(|field| cell(&object[field])).collect());
    table(&Vec::from_iter(headings.iter().map(String::as_str)), rows.collect())
}

/// Returns a partition as JSON.
pub(super) fn partition_object(topic: &str, index: i32) -> Value {
    json!({ "topic": topic, "partition": index })
}

/// Returns the error for a topic, group, user or profile that does not exist.
pub(super) fn unknown<'a>(noun: &str, name: &str, known: impl IntoIterator<Item = &'a str>) -> Error {
    let remedy = match closest(name, known) {
        Some(meant) => format!("Did you mean {}?", quoted(meant)),
        None => format!("`ottla {noun} list` shows all {noun}s"),
    };
    anyhow!("the {noun} {} does not exist. {remedy}", quoted(name))
}
