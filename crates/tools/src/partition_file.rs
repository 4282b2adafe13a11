//! Parses the JSON files in which tools are given a list of partitions, such as `{"version": 1, "partitions":
//! [{"topic": "a", "partition": 0}]}`.

use std::{collections::BTreeMap, fs};

use ottla_types::{NodeId, SharedSort as _, TopicPartition};
use serde_json::{Map, Value};

use crate::{
    Exception, Result,
    exception::{Class, failed},
    java,
};

/// Java exception class for invalid file contents.
const OPERATION: &str = "org.apache.kafka.tools.AdminOperationException";
/// Java exception class for missing fields and wrong types.
const MAPPING: &str = "com.fasterxml.jackson.databind.JsonMappingException";

fn operation_error(text: impl Into<String>) -> Exception {
    Exception::new(OPERATION, text)
}

fn read(file: &str) -> Result<String> {
    fs::read_to_string(file).map_err(|error| {
        let cause = match error.kind() {
            std::io::ErrorKind::NotFound => Exception::of(Class::NoSuchFile, file),
            _ => Exception::new("java.nio.file.FileSystemException", format!("{file}: {error}")),
        };
        Exception::new("java.io.IOException", format!("Unable to read file {file}")).caused_by(cause)
    })
}

/// Reads the partitions of a file with their offsets.
///
/// # Errors
/// The file cannot be read, is malformed, or has a partition twice.
pub(crate) fn offsets(file: &str) -> Result<BTreeMap<TopicPartition, i64>> {
    parse_offsets(&read(file)?)
}

/// Parses a JSON object whose version is 1 or missing.
fn versioned(text: &str) -> Result<Map<String, Value>> {
    let file = match serde_json::from_str(text)
        .map_err(|_| operation_error("The input string is not a valid JSON"))?
    {
        Value::Object(file) => file,
        other => return Err(malformed(&other, "object")),
    };
    match file.get("version").filter(|version| version.as_i64() != Some(1)) {
        Some(version) => Err(operation_error(format!("Not supported version field value {version}"))),
        None => Ok(file),
    }
}

fn parse_offsets(text: &str) -> Result<BTreeMap<TopicPartition, i64>> {
    let file = versioned(text)?;
    let list = file.get("partitions").ok_or_else(|| operation_error("Missing partitions field"))?;
    let mut offsets = BTreeMap::new();
    let mut duplicates = Vec::new();
    for (at, entry) in partitions(list)? {
        if offsets.insert(at.clone(), number(entry, "offset")?).is_some() {
            duplicates.push(at);
        }
    }
    if duplicates.is_empty() {
        return Ok(offsets);
    }
    let duplicates = java::join(java::partition_order(duplicates, |at| at), ",");
    Err(failed(format!("Offset json file contains duplicate topic partitions: {duplicates}")))
}

/// Reads the partitions of a file for leader elections.
///
/// # Errors
/// The file cannot be read, is malformed, or has a partition twice.
pub(crate) fn elections(file: &str) -> Result<Vec<TopicPartition>> {
    parse_elections(&read(file).map_err(Exception::wrap_in_runtime_exception)?)
}

fn parse_elections(text: &str) -> Result<Vec<TopicPartition>> {
    let file: Value =
        serde_json::from_str(text).map_err(|_| operation_error("Replica election data is empty"))?;
    let list = file
        .get("partitions")
        .ok_or_else(|| operation_error("Replica election data is missing \"partitions\" field"))?;
    let mut sorted: Vec<_> = partitions(list)?.into_iter().map(|(at, _)| at).collect();
    sorted.shared_sort_by(Ord::cmp);
    let duplicates: Vec<_> =
        sorted.windows(2).filter(|two| two[0] == two[1]).map(|two| two[0].clone()).collect();
    if duplicates.is_empty() {
        return Ok(sorted);
    }
    let duplicates = java::join(java::partition_order(duplicates, |at| at), ", ");
    Err(operation_error(format!("Replica election data contains duplicate partitions: [{duplicates}]")))
}

/// The target replica assignment of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TargetAssignment {
    /// The partition.
    pub partition: TopicPartition,
    /// Brokers of the replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// Log directories of the replicas, if the file names any. Their number may differ from the number of
    /// replicas.
    pub log_dirs: Option<Vec<String>>,
}

/// Reads the partitions of a reassignment file, in the order of the file.
///
/// # Errors
/// The file cannot be read, or is malformed.
pub(crate) fn targets(file: &str) -> Result<Vec<TargetAssignment>> {
    parse_targets(&read(file)?)
}

fn parse_targets(text: &str) -> Result<Vec<TargetAssignment>> {
    let file = versioned(text)?;
    let Some(list) = file.get("partitions") else { return Ok(Vec::new()) };
    let mut targets = Vec::new();
    for (at, entry) in partitions(list)? {
        let replicas = each(field(entry, "replicas")?, integer)?;
        let log_dirs = entry.get("log_dirs").map(|dirs| each(dirs, string)).transpose()?;
        targets.push(TargetAssignment { partition: at, replicas, log_dirs });
    }
    Ok(targets)
}

/// Reads the topic names from a file such as `{"topics": [{"topic": "a"}]}`.
///
/// # Errors
/// The file cannot be read, or is malformed.
pub(crate) fn topics(file: &str) -> Result<Vec<String>> {
    let file = versioned(&read(file)?)?;
    let Some(list) = file.get("topics") else { return Ok(Vec::new()) };
    each(list, |value| string(field(object(value)?, "topic")?))
}

/// A partition, with the JSON object that names it.
type Entry<'a> = (TopicPartition, &'a Map<String, Value>);

fn partitions(list: &Value) -> Result<Vec<Entry<'_>>> {
    each(list, |value| {
        let entry = object(value)?;
        let topic = string(field(entry, "topic")?)?;
        Ok((TopicPartition::new(topic, integer(field(entry, "partition")?)?), entry))
    })
}

fn malformed(value: &Value, expected: &str) -> Exception {
    Exception::new(MAPPING, format!("Expected JSON {expected}, received {value}"))
}

/// Converts each element of an array.
fn each<'a, T>(list: &'a Value, convert: impl Fn(&'a Value) -> Result<T>) -> Result<Vec<T>> {
    list.as_array().ok_or_else(|| malformed(list, "array"))?.iter().map(convert).collect()
}

fn object(value: &Value) -> Result<&Map<String, Value>> {
    value.as_object().ok_or_else(|| malformed(value, "object"))
}

fn string(value: &Value) -> Result<String> {
    value.as_str().map(str::to_owned).ok_or_else(|| malformed(value, "string"))
}

fn integer(value: &Value) -> Result<i32> {
    value.as_i64().and_then(|number| number.try_into().ok()).ok_or_else(|| malformed(value, "integer"))
}

fn field<'a>(entry: &'a Map<String, Value>, name: &str) -> Result<&'a Value> {
    entry.get(name).ok_or_else(|| Exception::new(MAPPING, format!("No such field exists: `{name}`")))
}

fn number(entry: &Map<String, Value>, name: &str) -> Result<i64> {
    let value = field(entry, name)?;
    value.as_i64().ok_or_else(|| Exception::new(MAPPING, format!("Expected `Long` value, received {value}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_offsets_of_partitions() {
        let text = r#"{"partitions": [{"topic": "a", "partition": 1, "offset": 9}], "version": 1}"#;
        assert_eq!(parse_offsets(text), Ok(BTreeMap::from([(TopicPartition::new("a", 1), 9)])));
    }

    #[test]
    fn refuses_replicas_that_are_no_node_ids() {
        for replicas in ["1", r#"["1"]"#, "[4294967297]", "[1.5]"] {
            let text =
                format!(r#"{{"partitions": [{{"topic": "a", "partition": 0, "replicas": {replicas}}}]}}"#);
            assert!(
                parse_targets(&text).is_err_and(|error| error.message.starts_with("Expected JSON")),
                "{text}"
            );
        }
    }

    #[test]
    fn refuses_malformed_files() {
        let entry = r#"{"topic": "a", "partition": 1, "offset": 9}"#;
        for (text, expected) in [
            ("{".to_owned(), "The input string is not a valid JSON"),
            ("{}".to_owned(), "Missing partitions field"),
            (r#"{"version": 2}"#.to_owned(), "Not supported version field value 2"),
            (
                format!("{{\"partitions\": [{entry}, {entry}]}}"),
                "Offset json file contains duplicate topic partitions: a-1",
            ),
            (r#"{"partitions": [{"topic": "a"}]}"#.to_owned(), "No such field exists: `partition`"),
        ] {
            assert_eq!(parse_offsets(&text).map_err(|error| error.to_string()), Err(expected.to_owned()));
        }
        let duplicates =
            r#"{"partitions": [{"topic": "a", "partition": 1}, {"topic": "a", "partition": 1}]}"#;
        let error = parse_elections(duplicates).map_err(|error| error.to_string());
        assert_eq!(error, Err("Replica election data contains duplicate partitions: [a-1]".to_owned()));
    }
}
