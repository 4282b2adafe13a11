//! Generates functions that list the error codes in a response, as Kafka counts them in its metric
//! `ErrorsPerSec`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::Result;

use super::names::field as field_name;
use super::schema::{Field, Message};

/// Which error codes of a structure Kafka counts.
enum CountingRule {
    /// All codes, including 0 for success, even in versions that do not have the field.
    All,
    /// Only the codes of versions that have the field.
    InItsVersions,
    /// Only codes of failures.
    Failures,
    None,
}

impl CountingRule {
    /// Returns the rule for one structure of a message. For the top level, `structure` is the name of the
    /// message.
    fn of(message: &str, structure: &str) -> Self {
        match (message, structure) {
            ("AddPartitionsToTxnResponse" | "FindCoordinatorResponse" | "OffsetFetchResponse", root)
                if root == message =>
            {
                Self::InItsVersions
            }
            (
                "AddRaftVoterResponse"
                | "FetchSnapshotResponse"
                | "RemoveRaftVoterResponse"
                | "UnregisterBrokerResponse"
                | "UnregisterControllerResponse"
                | "UpdateRaftVoterResponse",
                root,
            ) if root == message => Self::Failures,
            ("DescribeUserScramCredentialsResponse" | "MetadataResponse", root) if root == message => {
                Self::None
            }
            ("AssignReplicasToDirsResponse", nested) if nested != message => Self::None,
            ("DeleteAclsResponse", "DeleteAclsMatchingAcl") => Self::None,
            ("DescribeShareGroupOffsetsResponse", "DescribeShareGroupOffsetsResponseGroup") => Self::Failures,
            _ => Self::All,
        }
    }
}

/// Returns an implementation of `ErrorCodes` for every response.
pub(crate) fn generate(responses: &BTreeMap<i16, &Message>) -> Result<String> {
    let mut out = String::from("use crate::{ErrorCodes, messages::*};\n");
    for response in responses.values() {
        let mut body = String::new();
        codes(&mut body, response, &response.name, &response.fields, "self")?;
        let version = if body.contains("version") { "version" } else { "_" };
        writeln!(
            out,
            "\nimpl ErrorCodes for {} {{\n\
             fn error_codes(&self, {version}: i16, each: &mut dyn FnMut(i16)) {{\n{body}}}\n}}",
            response.name
        )?;
    }
    Ok(out)
}

/// Writes the statements that report the error codes of the structure in the variable `from`.
fn codes(out: &mut String, message: &Message, name: &str, fields: &[Field], from: &str) -> Result<()> {
    for field in fields {
        let place = format!("{from}.{}", field_name(&field.name));
        if matches!(field.name.as_str(), "ErrorCode" | "PartitionErrorCode") {
            let condition = match CountingRule::of(&message.name, name) {
                CountingRule::All => None,
                CountingRule::InItsVersions => field.versions.condition(message.versions),
                CountingRule::Failures => Some(format!("{place} != 0")),
                CountingRule::None => continue,
            };
            match condition {
                None => writeln!(out, "each({place});")?,
                Some(condition) => writeln!(out, "if {condition} {{\neach({place});\n}}")?,
            }
        }
        let nested = field.ty.structure().and_then(|name| message.structs.iter().find(|s| s.name == name));
        let Some(nested) = nested else { continue };
        let one = field_name(&nested.name);
        let mut inner = String::new();
        codes(&mut inner, message, &nested.name, &nested.fields, &one)?;
        if !inner.is_empty() {
            let all = if field.nullable.is_empty() {
                format!("&{place}")
            } else {
                format!("{place}.iter().flatten()")
            };
            writeln!(out, "for {one} in {all} {{\n{inner}}}")?;
        }
    }
    Ok(())
}
