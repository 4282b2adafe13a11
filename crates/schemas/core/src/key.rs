//! The keys of the records in `_schemas`, in the format of Confluent Schema Registry.

use serde::Deserialize;

use crate::{
    Record,
    json::Object,
    subject::{self, DEFAULT_CONTEXT},
};

/// The tenant name, which is always this one outside Confluent Cloud.
pub(crate) const TENANT: &str = "default";

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Schema,
    Config,
    Mode,
    /// The soft deletion of a subject's versions, up to the one in the value.
    DeleteSubject,
    /// The removal of the soft-deleted versions of a scope. Only other registries write it.
    ClearSubject,
    Context,
    /// A record without effect, which other registries write to find the end of the log.
    Noop,
}

const KEY_TYPES: [(Kind, &str); 7] = [
    (Kind::Schema, "SCHEMA"),
    (Kind::Config, "CONFIG"),
    (Kind::Mode, "MODE"),
    (Kind::DeleteSubject, "DELETE_SUBJECT"),
    (Kind::ClearSubject, "CLEAR_SUBJECT"),
    (Kind::Context, "CONTEXT"),
    (Kind::Noop, "NOOP"),
];

/// A parsed key. Different registry implementations encode the same key as different bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) kind: Kind,
    /// A subject, a scope, or the name of a context.
    pub(crate) name: String,
    /// The version of a schema, and otherwise 0.
    pub(crate) version: i32,
}

#[derive(Deserialize)]
struct Fields {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
    context: Option<String>,
}

impl Key {
    pub(crate) fn new(kind: Kind, name: &str) -> Self {
        Self { kind, name: name.into(), version: 0 }
    }

    pub(crate) fn schema(subject: &str, version: i32) -> Self {
        Self { kind: Kind::Schema, name: subject.into(), version }
    }

    /// Returns `None` for a key that is unreadable, or of an unknown type.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let fields: Fields = serde_json::from_slice(bytes).ok()?;
        let (kind, _) = *KEY_TYPES.iter().find(|(_, name)| *name == fields.keytype)?;
        let subject = fields.subject.map(|name| subject::qualify(DEFAULT_CONTEXT, &name));
        Some(match kind {
            Kind::Schema => Self { kind, name: subject?, version: fields.version? },
            Kind::Context => Self { kind, name: fields.context?, version: 0 },
            _ => Self { kind, name: subject.unwrap_or_default(), version: 0 },
        })
    }

    /// Encodes the key exactly as Confluent Schema Registry does.
    pub(crate) fn bytes(&self) -> Vec<u8> {
        let (_, key_type) = KEY_TYPES.iter().find(|(kind, _)| *kind == self.kind).expect("each has a name");
        let key = Object::new().text("keytype", key_type);
        let key = match self.kind {
            Kind::Schema => key.text("subject", &self.name).raw("version", &self.version),
            Kind::Context => key.text("tenant", TENANT).text("context", &self.name),
            _ if self.name.is_empty() => key.raw("subject", &"null"),
            _ => key.text("subject", &self.name),
        };
        key.raw("magic", &u8::from(self.kind == Kind::Schema)).end().into_bytes()
    }

    /// Returns the record that stores a value under this key.
    pub(crate) fn record(&self, value: String) -> Record {
        Record { key: self.bytes(), value: Some(value.into_bytes()) }
    }
}
