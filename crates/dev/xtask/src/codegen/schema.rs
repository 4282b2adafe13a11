//! Reads Kafka's message schemas, which are JSON with line comments.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde_json::Value;

use super::names::Versions;

/// All schemas, by name.
pub(crate) struct Schemas(BTreeMap<String, Message>);

/// A request, a response, a record, or the key or value of a record.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) api_key: Option<i16>,
    pub(crate) listeners: Vec<String>,
    pub(crate) versions: Versions,
    pub(crate) flexible: Versions,
    pub(crate) fields: Vec<Field>,
    /// The structures in order of their first use.
    pub(crate) structs: Vec<Struct>,
}

/// A structure within a message.
#[derive(Debug)]
pub(crate) struct Struct {
    pub(crate) name: String,
    pub(crate) versions: Versions,
    pub(crate) fields: Vec<Field>,
}

/// A field of a message or structure.
#[derive(Debug, Clone)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) ty: Type,
    pub(crate) versions: Versions,
    pub(crate) nullable: Versions,
    /// The tag, and the versions that have the field in the tag section.
    pub(crate) tag: Option<(u16, Versions)>,
    pub(crate) default: Option<Value>,
    pub(crate) ignorable: bool,
    pub(crate) entity: Option<String>,
    pub(crate) about: String,
}

impl Field {
    /// True if the value must stay out of `Debug` output. Only private schemas have this entity type, and the
    /// generator ignores those of Kafka.
    pub(crate) fn is_secret(&self) -> bool {
        self.entity.as_deref() == Some("secret")
    }
}

/// The type of a field.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Type {
    /// A type with a fixed size: its name in Rust, and the size in bytes.
    Scalar(&'static str, u8),
    String,
    /// Bytes or records.
    Bytes,
    Struct(String),
    Array(Box<Self>),
}

impl Type {
    fn parse(text: &str) -> Self {
        if let Some(element) = text.strip_prefix("[]") {
            return Self::Array(Box::new(Self::parse(element)));
        }
        match text {
            "bool" => Self::Scalar("bool", 1),
            "int8" => Self::Scalar("i8", 1),
            "int16" => Self::Scalar("i16", 2),
            "uint16" => Self::Scalar("u16", 2),
            "int32" => Self::Scalar("i32", 4),
            "uint32" => Self::Scalar("u32", 4),
            "int64" => Self::Scalar("i64", 8),
            "float64" => Self::Scalar("f64", 8),
            "uuid" => Self::Scalar("Uuid", 16),
            "string" => Self::String,
            "bytes" | "records" => Self::Bytes,
            name => Self::Struct(name.to_owned()),
        }
    }

    /// Returns the name of the structure, also if the type is an array of it.
    pub(crate) fn structure(&self) -> Option<&str> {
        match self {
            Self::Struct(name) => Some(name),
            Self::Array(element) => element.structure(),
            _ => None,
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RawMessage {
    #[serde(default)]
    api_key: Option<i16>,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    listeners: Vec<String>,
    name: String,
    valid_versions: String,
    #[serde(default)]
    flexible_versions: Option<String>,
    #[serde(default)]
    latest_version_unstable: bool,
    #[serde(default)]
    fields: Vec<RawField>,
    #[serde(default)]
    common_structs: Vec<RawStruct>,
    #[serde(default, rename = "about")]
    _about: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RawStruct {
    name: String,
    versions: String,
    fields: Vec<RawField>,
    #[serde(default, rename = "about")]
    _about: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RawField {
    name: String,
    #[serde(rename = "type")]
    ty: String,
    versions: Option<String>,
    nullable_versions: Option<String>,
    tagged_versions: Option<String>,
    tag: Option<u16>,
    // Null is a valid default, so it must be distinguishable from a missing default.
    #[serde(default, deserialize_with = "present")]
    default: Option<Value>,
    #[serde(default)]
    ignorable: bool,
    entity_type: Option<String>,
    #[serde(default)]
    about: String,
    fields: Option<Vec<Self>>,
    #[serde(default, rename = "mapKey")]
    _map_key: bool,
    #[serde(default, rename = "zeroCopy")]
    _zero_copy: bool,
    #[serde(rename = "flexibleVersions")]
    flexible_versions: Option<String>,
}

fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

impl Schemas {
    /// Reads every `.json` file below `directory` as a schema. Other files are skipped.
    pub(crate) fn load(directory: &Path) -> Result<Self> {
        let mut found = BTreeMap::new();
        let mut open = vec![directory.to_owned()];
        while let Some(directory) = open.pop() {
            let entries = std::fs::read_dir(&directory)
                .with_context(|| format!("cannot list {}", directory.display()))?;
            for entry in entries {
                let path = entry?.path();
                if path.is_dir() {
                    open.push(path);
                } else if path.extension().is_some_and(|extension| extension == "json") {
                    let text = std::fs::read_to_string(&path)?;
                    let message = parse(&text).with_context(|| format!("in {}", path.display()))?;
                    found.insert(message.name.clone(), message);
                }
            }
        }
        ensure!(!found.is_empty(), "no schema below {}", directory.display());
        Ok(Self(found))
    }

    /// Returns the schema with this name.
    pub(crate) fn get(&self, name: &str) -> Result<&Message> {
        self.0.get(name).with_context(|| format!("no schema of {name}"))
    }

    /// Returns the schemas with these names, which are separated by spaces.
    pub(crate) fn list(&self, names: &str) -> Result<Vec<&Message>> {
        names.split_whitespace().map(|name| self.get(name)).collect()
    }

    /// Returns the schemas of this kind that have a version, by key.
    ///
    /// The records of the tiered storage topic also have the kind `metadata`, but their own keys. They are
    /// left out.
    pub(crate) fn of_kind(&self, kind: &str) -> Result<BTreeMap<i16, &Message>> {
        let mut found = BTreeMap::new();
        for message in self.0.values().filter(|m| m.kind == kind && !m.versions.is_empty()) {
            let remote = message.name.starts_with("RemoteLog") || message.name.starts_with("RemotePartition");
            let Some(key) = message.api_key else { continue };
            if remote {
                continue;
            }
            if let Some(other) = found.insert(key, message) {
                bail!("{} and {} have the same key", other.name, message.name);
            }
        }
        Ok(found)
    }
}

fn parse(text: &str) -> Result<Message> {
    let bare: String = text.lines().map(without_comment).collect::<Vec<_>>().join("\n");
    let raw: RawMessage = serde_json::from_str(&bare)?;
    let mut versions = Versions::parse(&raw.valid_versions)?;
    // Kafka hides an unstable version from clients, and kafka-protocol omits it.
    versions.to -= i16::from(raw.latest_version_unstable);
    let mut structs = Vec::new();
    for common in raw.common_structs {
        let own = Versions::parse(&common.versions)?.intersect(versions);
        let fields = fields(common.fields, own, &mut structs)?;
        structs.push(Struct { name: common.name, versions: own, fields });
    }
    let fields = fields(raw.fields, versions, &mut structs)?;
    Ok(Message {
        name: raw.name,
        kind: raw.kind,
        api_key: raw.api_key,
        listeners: raw.listeners,
        versions,
        flexible: Versions::parse(raw.flexible_versions.as_deref().unwrap_or("none"))?.intersect(versions),
        fields,
        structs,
    })
}

/// Removes a `//` comment, unless the slashes are in a string.
fn without_comment(line: &str) -> &str {
    let mut quoted = false;
    let bytes = line.as_bytes();
    for (i, &byte) in bytes.iter().enumerate() {
        match byte {
            b'"' => quoted = !quoted,
            b'/' if !quoted && bytes.get(i + 1) == Some(&b'/') => return &line[..i],
            _ => {}
        }
    }
    line
}

fn fields(raw: Vec<RawField>, within: Versions, structs: &mut Vec<Struct>) -> Result<Vec<Field>> {
    let fields: Vec<_> = raw.into_iter().map(|raw| field(raw, within, structs)).collect::<Result<_>>()?;
    // Fields that only existed before the lowest valid version are removed.
    Ok(fields.into_iter().filter(|field| !field.versions.is_empty()).collect())
}

fn field(raw: RawField, within: Versions, structs: &mut Vec<Struct>) -> Result<Field> {
    let name = raw.name;
    let optional = |text: &Option<String>| text.as_deref().map(Versions::parse).transpose();
    let tagged = optional(&raw.tagged_versions)?;
    // Some fields only name the versions that have them in the tag section. They exist only in these
    // versions.
    let versions = match (optional(&raw.versions)?, tagged) {
        (Some(versions), _) => versions,
        (None, Some(tagged)) => tagged,
        (None, None) => bail!("field {name} has no versions"),
    };
    let versions = versions.intersect(within);
    let ty = Type::parse(&raw.ty);
    if let Some(nested) = raw.fields {
        let struct_name = ty
            .structure()
            .with_context(|| format!("field {name} has fields, but its type is not a structure"))?;
        let fields = fields(nested, versions, structs)?;
        structs.push(Struct { name: struct_name.to_owned(), versions, fields });
    }
    let tag = match (raw.tag, tagged) {
        (Some(tag), Some(tagged)) => {
            ensure!(
                tagged.to == i16::MAX,
                "field {name} has a tag only until some version, which is not supported"
            );
            Some((tag, tagged.intersect(within)))
        }
        (None, None) => None,
        _ => bail!("field {name} has a tag without versions, or versions without a tag"),
    };
    if let Some(flexible) = raw.flexible_versions {
        ensure!(flexible == "none", "field {name} has its own flexible versions, which are not supported");
    }
    Ok(Field {
        nullable: optional(&raw.nullable_versions)?.unwrap_or(Versions::NONE).intersect(versions),
        name,
        ty,
        versions,
        tag,
        default: raw.default,
        ignorable: raw.ignorable,
        entity: raw.entity_type,
        about: raw.about,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SCHEMA: &str = r#"{
        // A comment, and one behind a value:
        "apiKey": 7, "type": "request", "name": "SampleRequest", // "not": "read"
        "listeners": ["broker"], "validVersions": "1-3", "flexibleVersions": "2+",
        "fields": [
            { "name": "Gone", "type": "int8", "versions": "0", "about": "Before the lowest version." },
            { "name": "Url", "type": "string", "versions": "0+", "default": "null", "nullableVersions": "2+",
              "about": "See http://example.org." },
            { "name": "OnlyTagged", "type": "int64", "taggedVersions": "3+", "tag": 4, "default": "-1" },
            { "name": "Parts", "type": "[]Part", "versions": "2+", "fields": [
                { "name": "Ids", "type": "[]int32", "versions": "0+" } ] }
        ] }"#;

    #[test]
    fn removes_fields_of_invalid_versions() {
        let message = parse(SCHEMA).expect("a valid schema");
        assert_eq!(
            (message.versions, message.flexible),
            (Versions { from: 1, to: 3 }, Versions { from: 2, to: 3 })
        );
        let names: Vec<_> = message.fields.iter().map(|field| field.name.as_str()).collect();
        assert_eq!(names, ["Url", "OnlyTagged", "Parts"]);
        assert_eq!(message.fields[0].versions, Versions { from: 1, to: 3 });
        assert_eq!(message.fields[0].nullable, Versions { from: 2, to: 3 });
        assert_eq!(message.fields[0].about, "See http://example.org.");
        assert_eq!(message.fields[1].versions, Versions { from: 3, to: 3 });
        assert_eq!(message.fields[1].tag, Some((4, Versions { from: 3, to: 3 })));
        assert_eq!(message.structs[0].name, "Part");
        assert_eq!(message.structs[0].fields[0].versions, Versions { from: 2, to: 3 });
    }

    #[test]
    fn refuses_unknown_constructs() {
        assert!(parse(&SCHEMA.replace("\"about\"", "\"unheardOf\"")).is_err());
        assert!(parse(&SCHEMA.replace("\"tag\": 4, ", "")).is_err());
        assert!(parse(&SCHEMA.replace("\"2+\"", "\"x+\"")).is_err());
    }
}
