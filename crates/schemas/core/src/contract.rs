//! The data contract of a schema: its metadata and its rule set. The registry only stores the rules; clients
//! execute them.

use std::collections::BTreeSet;

use md5::{Digest as _, Md5};
use serde_json::{Map, Value, json};

use crate::{
    json::Members,
    response::{ApiResult, Code},
};

/// Maximum bytes of the metadata, or of the rule set, in a request. A larger one is refused.
const MAX_PART_BYTES: usize = 64 << 10;

/// The property of the metadata in which Confluent's registry records the number of a version.
pub(crate) const VERSION_PROPERTY: &str = "confluent:version";

/// The members of a rule set that hold lists of rules.
const PHASES: [&str; 3] = ["migrationRules", "domainRules", "encodingRules"];
/// The fields of a rule, in the order in which they are hashed into the GUID.
const RULE_FIELDS: [&str; 11] =
    ["name", "doc", "kind", "mode", "type", "tags", "params", "expr", "onSuccess", "onFailure", "disabled"];

/// The metadata and the rule set as canonical JSON, so that they can be compared as strings.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Contract {
    pub(crate) metadata: Option<Box<str>>,
    pub(crate) rule_set: Option<Box<str>>,
}

impl Contract {
    /// Takes the metadata and the rule set from a record, without validating them.
    pub(crate) fn from_record(members: &mut Members<'_>, metadata: &str, rule_set: &str) -> Self {
        let mut part = |name| members.take_raw(name).map(|json| object(json).map_or(json.into(), print));
        Self { metadata: part(metadata), rule_set: part(rule_set) }
    }

    /// Takes the metadata and the rule set from a request, and validates their structure.
    pub(crate) fn from_request(members: &mut Members<'_>, metadata: &str, rule_set: &str) -> ApiResult<Self> {
        let mut part = |name, code: Code, check: fn(&Value) -> Result<(), &'static str>| {
            let Some(json) = members.take_raw(name) else { return Ok(None) };
            let refuse = |rule| code.with_message(format!("The field '{name}' is not valid. {rule}."));
            if json.len() > MAX_PART_BYTES {
                return Err(refuse("It may have at most 64 KiB"));
            }
            let mut part = object(json).ok_or_else(|| refuse("It must be an object"))?;
            // Confluent's registry converts a number or a boolean to a string.
            let properties = part.get_mut("properties").and_then(Value::as_object_mut);
            let values = properties.into_iter().flat_map(Map::values_mut);
            values.filter(|it| it.is_number() || it.is_boolean()).for_each(|it| *it = it.to_string().into());
            check(&Value::Object(part.clone())).map_err(refuse)?;
            Ok(Some(print(part)))
        };
        Ok(Self {
            metadata: part(metadata, Code::InvalidSchema, check_metadata)?,
            rule_set: part(rule_set, Code::InvalidRuleSet, check_rule_set)?,
        })
    }

    /// Returns this contract with absent metadata or an absent rule set taken from `other`.
    pub(crate) fn or(&self, other: &Self) -> Self {
        Self {
            metadata: self.metadata.clone().or_else(|| other.metadata.clone()),
            rule_set: self.rule_set.clone().or_else(|| other.rule_set.clone()),
        }
    }

    /// Merges two contracts. If both have an entry of the same name, the one in `upper` wins.
    pub(crate) fn overridden_by(&self, upper: &Self) -> Self {
        Self {
            metadata: merge(self.metadata.as_deref(), upper.metadata.as_deref()),
            rule_set: merge(self.rule_set.as_deref(), upper.rule_set.as_deref()),
        }
    }

    /// Returns this contract without [`VERSION_PROPERTY`], and without its metadata if that has nothing else.
    pub(crate) fn without_version(mut self) -> Self {
        if let Some(mut metadata) = self.metadata.as_deref().and_then(object)
            && let Some(Value::Object(properties)) = metadata.get_mut("properties")
            && properties.remove(VERSION_PROPERTY).is_some()
        {
            self.metadata = Some(print(metadata)).filter(|rest| &**rest != "{}");
        }
        self
    }

    /// Returns this contract with one spelling for each rule. Like Confluent's Java client, it fills in the
    /// kind and the mode and sorts the tags, all of which are part of the GUID.
    pub(crate) fn with_canonical_rules(&self) -> Self {
        let Some(mut rule_set) = self.rule_set.as_deref().and_then(object) else { return self.clone() };
        let defaults = [json!(false), json!(""), json!([]), json!({})];
        for rule in rule_set.values_mut().filter_map(Value::as_array_mut).flatten() {
            let Value::Object(rule) = rule else { continue };
            rule.retain(|name, value| name == "name" || !defaults.contains(value));
            rule.entry("kind").or_insert("TRANSFORM".into());
            rule.entry("mode").or_insert("WRITEREAD".into());
            rule.get_mut("tags").into_iter().for_each(sort);
        }
        Self { metadata: self.metadata.clone(), rule_set: Some(print(rule_set)) }
    }

    /// Returns the properties of the metadata.
    pub(crate) fn properties(&self) -> Map<String, Value> {
        match self.metadata.as_deref().and_then(object).and_then(|mut it| it.remove("properties")) {
            Some(Value::Object(properties)) => properties,
            _ => Map::new(),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        [&self.metadata, &self.rule_set].into_iter().flatten().map(|part| part.len()).sum()
    }

    /// Feeds the contract into the hash of a GUID.
    pub(crate) fn hash_into(&self, hash: &mut Md5) {
        let parse = |json: &str| serde_json::from_str::<Value>(json).unwrap_or_default();
        if let Some(metadata) = self.metadata.as_deref().map(parse) {
            hash.update([1]);
            for name in ["tags", "properties", "sensitive"] {
                hash_value(&metadata[name], hash);
            }
        }
        if let Some(rule_set) = self.rule_set.as_deref().map(parse) {
            hash.update([1]);
            for rule in PHASES.iter().filter_map(|phase| rule_set[phase].as_array()).flatten() {
                for name in RULE_FIELDS {
                    hash_value(&rule[name], hash);
                }
            }
        }
    }
}

/// Feeds the keys, strings and `true` values in a JSON value into the hash. The recursion here and in
/// `drop_nulls` is bounded by the JSON parser's depth limit.
fn hash_value(value: &Value, hash: &mut Md5) {
    match value {
        Value::String(text) => hash.update(text),
        Value::Bool(true) => hash.update([1]),
        Value::Array(items) => items.iter().for_each(|item| hash_value(item, hash)),
        Value::Object(members) => {
            for (name, value) in members {
                hash.update(name);
                hash_value(value, hash);
            }
        }
        _ => {}
    }
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        Value::Object(members) => {
            members.retain(|_, value| !value.is_null());
            members.values_mut().for_each(drop_nulls);
        }
        _ => {}
    }
}

/// Parses a JSON object, and drops its null members at all levels.
fn object(json: &str) -> Option<Map<String, Value>> {
    let mut value = serde_json::from_str(json).ok()?;
    drop_nulls(&mut value);
    if let Value::Object(members) = value { Some(members) } else { None }
}

fn sort(set: &mut Value) {
    if let Value::Array(items) = set {
        items.sort_by(|a, b| a.as_str().cmp(&b.as_str()));
        items.dedup();
    }
}

/// Prints metadata or a rule set in canonical form: without empty members and with sets sorted, because
/// clients differ in both respects.
fn print(mut part: Map<String, Value>) -> Box<str> {
    part.retain(|_, it| {
        !it.as_array().is_some_and(Vec::is_empty) && !it.as_object().is_some_and(Map::is_empty)
    });
    part.get_mut("sensitive").into_iter().for_each(sort);
    part.get_mut("tags").and_then(Value::as_object_mut).into_iter().flat_map(Map::values_mut).for_each(sort);
    Value::Object(part).to_string().into()
}

/// Merges two metadata objects or two rule sets. For entries or rules of the same name, `upper` wins.
fn merge(lower: Option<&str>, upper: Option<&str>) -> Option<Box<str>> {
    let (Some(mut merged), Some(added)) = (lower.and_then(object), upper.and_then(object)) else {
        return upper.or(lower).map(Box::from);
    };
    for (name, value) in added {
        // Other arrays are replaced instead of merged. They are neither sets nor lists of named rules, so
        // merging would make them grow with every version.
        let is_known = PHASES.contains(&name.as_str()) || name == "sensitive";
        match (merged.entry(name).or_insert(Value::Null), value) {
            (Value::Object(old), Value::Object(new)) => old.extend(new),
            (Value::Array(old), Value::Array(new)) if is_known => {
                let names: BTreeSet<_> = new.iter().filter_map(|rule| rule["name"].as_str()).collect();
                old.retain(|rule| !rule["name"].as_str().is_some_and(|name| names.contains(name)));
                old.extend(new);
            }
            (old, new) => *old = new,
        }
    }
    Some(print(merged))
}

fn is_strings(value: &Value) -> bool {
    value.is_null() || value.as_array().is_some_and(|items| items.iter().all(Value::is_string))
}

fn is_map_of(value: &Value, fits: fn(&Value) -> bool) -> bool {
    value.is_null() || value.as_object().is_some_and(|members| members.values().all(fits))
}

fn check_metadata(metadata: &Value) -> Result<(), &'static str> {
    if !is_map_of(&metadata["tags"], is_strings) {
        Err("Its 'tags' must map paths to arrays of strings")
    } else if !is_map_of(&metadata["properties"], Value::is_string) {
        Err("Its 'properties' must map names to strings")
    } else if !is_strings(&metadata["sensitive"]) {
        Err("Its 'sensitive' must be an array of strings")
    } else {
        Ok(())
    }
}

/// Validates the structure of a rule set, because a malformed rule would break every client that reads the
/// schema.
fn check_rule_set(rule_set: &Value) -> Result<(), &'static str> {
    for rules in PHASES.iter().filter_map(|phase| rule_set.get(phase)) {
        let mut names = BTreeSet::new();
        for rule in rules.as_array().ok_or("Its rules must be in arrays")? {
            if !names.insert(rule["name"].as_str().ok_or("Each rule needs a 'name'")?) {
                return Err("Two rules have the same 'name'");
            }
            let fits = |name: &&str| match *name {
                "tags" => is_strings(&rule[name]),
                "params" => is_map_of(&rule[name], Value::is_string),
                "disabled" => rule.get(name).is_none_or(Value::is_boolean),
                _ => rule.get(name).is_none_or(Value::is_string),
            };
            if !RULE_FIELDS.iter().all(fits) {
                return Err(
                    "A rule has strings, an array 'tags', an object 'params' and a boolean 'disabled'",
                );
            }
        }
    }
    Ok(())
}
