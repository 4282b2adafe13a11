//! The structure whose code is generated, with its types, defaults and conditions.

use std::fmt::Write as _;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use super::super::names::{Versions, field as field_name};
use super::super::schema::{Field, Message, Type};

/// The structure whose code is generated.
pub(super) struct Scope<'a> {
    pub(super) message: &'a Message,
    pub(super) name: &'a str,
    pub(super) versions: Versions,
    pub(super) fields: &'a [Field],
}

/// The versions of a structure that are flexible.
pub(super) enum Flexible {
    Never,
    Always,
    When(String),
}

impl Flexible {
    /// Returns a Rust expression for the condition. [`Self::bind`] must have bound its variable before.
    pub(super) const fn rust(&self) -> &'static str {
        match self {
            Self::Never => "false",
            Self::Always => "true",
            Self::When(_) => "flexible",
        }
    }

    /// Binds the condition to a variable, if there is one.
    pub(super) fn bind(&self, out: &mut String) {
        if let Self::When(condition) = self {
            writeln!(out, "let flexible = {condition};").expect("a string takes all");
        }
    }
}

/// True if the message has a floating-point field, in which case its types cannot implement `Eq`.
pub(super) fn floats(message: &Message) -> bool {
    let fields = message.structs.iter().flat_map(|s| &s.fields).chain(&message.fields);
    fields.into_iter().any(|field| field.ty == Type::Scalar("f64", 8))
}

/// Returns the Rust type of a field. Nullable fields have an `Option`.
pub(super) fn rust_type(field: &Field) -> String {
    let bare = if field.is_secret() { "SecretBytes".to_owned() } else { bare_type(&field.ty) };
    if field.nullable.is_empty() { bare } else { format!("Option<{bare}>") }
}

/// Returns the Rust type of a value that is not null.
fn bare_type(ty: &Type) -> String {
    match ty {
        Type::Scalar(rust, _) => (*rust).to_owned(),
        Type::String => "StrBytes".to_owned(),
        Type::Bytes => "Bytes".to_owned(),
        Type::Struct(name) => name.clone(),
        Type::Array(element) => format!("Vec<{}>", bare_type(element)),
    }
}

impl Scope<'_> {
    /// Returns the default value of a field.
    pub(super) fn default(&self, field: &Field) -> Result<String> {
        let value = match (&field.default, field.nullable.is_empty()) {
            // Kafka's generator ignores a null without quotes. A structure then defaults to an empty one, and
            // null must be written. For arrays, Kafka treats null and empty alike.
            (Some(Value::Null), _) if matches!(field.ty, Type::Struct(_)) => None,
            (Some(Value::Null), _) => return Ok("None".to_owned()),
            (Some(Value::String(text)), false) if text == "null" => return Ok("None".to_owned()),
            (Some(value), _) => {
                self.literal(field, value).with_context(|| format!("default of {}", field.name))?
            }
            (None, _) => None,
        };
        let value = value.unwrap_or_else(|| match field.ty {
            Type::Scalar("bool", _) => "false".to_owned(),
            Type::Scalar("f64", _) => "0.0".to_owned(),
            Type::Scalar("Uuid", _) => "Uuid::nil()".to_owned(),
            Type::Scalar(..) => "0".to_owned(),
            _ => "Default::default()".to_owned(),
        });
        Ok(if field.nullable.is_empty() { value } else { format!("Some({value})") })
    }

    /// Returns a default from the schema as a Rust expression, or `None` if it is the default of the type.
    fn literal(&self, field: &Field, value: &Value) -> Result<Option<String>> {
        let text = match value {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        Ok(Some(match field.ty {
            Type::Scalar("bool", _) => text.parse::<bool>()?.to_string(),
            Type::Scalar(..) => match text.strip_prefix("0x") {
                Some(hex) => i64::from_str_radix(hex, 16)?.to_string(),
                None => text.parse::<i64>()?.to_string(),
            },
            Type::String if text.is_empty() => return Ok(None),
            _ => bail!("{text:?} is not a valid default for {:?}", field.ty),
        }))
    }

    /// Returns the flexible versions of the structure.
    pub(super) fn flexible(&self) -> Flexible {
        match self.message.flexible.condition(self.versions) {
            None => Flexible::Always,
            Some(never) if never == "false" => Flexible::Never,
            Some(condition) => Flexible::When(condition),
        }
    }

    /// Returns a Rust condition that is true if the field may be null.
    pub(super) fn nullable(&self, field: &Field) -> String {
        field.nullable.condition(field.versions.intersect(self.versions)).unwrap_or_else(|| "true".to_owned())
    }

    /// Returns the versions that have the field among the other fields, not in the tag section.
    pub(super) fn inline(&self, field: &Field) -> Versions {
        match field.tag {
            Some((_, tagged)) => field.versions.intersect(Versions { from: i16::MIN, to: tagged.from - 1 }),
            None => field.versions,
        }
    }

    /// Returns the versions that have the field in the tag section.
    pub(super) fn tagged(&self, field: &Field) -> Versions {
        field.tag.map_or(Versions::NONE, |(_, tagged)| tagged.intersect(field.versions))
    }

    /// Returns a Rust condition that is true if the field does not have its default value.
    pub(super) fn is_set(&self, field: &Field) -> Result<String> {
        let name = format!("self.{}", field_name(&field.name));
        let default = self.default(field)?;
        Ok(match (default.as_str(), &field.ty) {
            ("None", _) => format!("{name}.is_some()"),
            ("Default::default()", Type::Struct(structure)) => format!("{name} != {structure}::default()"),
            ("Default::default()", _) => format!("!{name}.is_empty()"),
            ("Some(Default::default())", Type::Struct(structure)) => {
                format!("{name}.as_ref().is_none_or(|value| *value != {structure}::default())")
            }
            ("Some(Default::default())", _) => {
                format!("{name}.as_ref().is_none_or(|value| !value.is_empty())")
            }
            ("false", _) => name,
            ("true", _) => format!("!{name}"),
            ("Uuid::nil()", _) => format!("!{name}.is_nil()"),
            (value, _) => format!("{name} != {value}"),
        })
    }
}
