//! Checks that the `default` of a field in an Avro schema is a value of the field's type, by the rules of
//! Avro's Java library ("Java" below).
//!
//! The parser calls this as soon as it has read the field, so a type that is defined later in the text, or
//! that encloses the field, is still only a name (`Kind::ForwardRef`). The result has the default in two
//! forms. The *stored* form goes into the schema text that the registry stores. The *normalized* form also
//! has sorted keys, and floating-point numbers wherever the type is `float` or `double`.
//!
//! Schemas come from clients, so all work is charged in *steps* to a [`StepBudget`], which fails the check
//! when it runs out.

use std::collections::HashMap;

use ottla_schema_format::{json::Json, limits::StepBudget};

use crate::{
    error::{AvroError, refuse},
    model::{DefaultValue, Field, Kind, Model, TypeIndex},
    name::step_cost,
    text,
};

/// Checks defaults against the types that are known so far.
pub(crate) struct DefaultChecker<'a> {
    pub(crate) model: &'a Model,
    /// The full names of the records that enclose the field. Java rejects a default that contains a value of
    /// one of them.
    pub(crate) open_records: &'a [String],
    pub(crate) steps: &'a mut StepBudget,
    /// True once the default has given an enum a string that is not one of its symbols.
    pub(crate) has_unknown_symbol: bool,
}

impl DefaultChecker<'_> {
    /// Checks and returns the default of a field of the type `of`. As in Java, it may match any branch of a
    /// union.
    pub(crate) fn check_default(&mut self, of: TypeIndex, value: &Json) -> Result<DefaultValue, AvroError> {
        let mut stored = text::reprinted(value);
        let checked = match (&self.model[of].kind, &stored) {
            // Only the field's top-level value may be a number in a string, such as "NaN".
            (kind @ (Kind::Float | Kind::Double), Json::String(digits)) => {
                text::number_in(digits).map(|number| {
                    stored = text::double(number);
                    floating(kind, &stored).unwrap_or_else(|| stored.clone())
                })
            }
            _ => self.check_value(of, value)?,
        };
        let Some(mut normalized) = checked else {
            let label = self.model[of].label();
            refuse!("The default {:.100} is not a value of the type `{label:.200}`.", value.to_string());
        };
        normalized.sort_keys();
        Ok(DefaultValue { stored, normalized, is_unusable: self.has_unknown_symbol })
    }

    /// Checks a value against a type, and converts its numbers to floating point where the type requires
    /// that. Returns `None` if the value does not match.
    ///
    /// The depth of the value limits the recursion.
    fn check_value(&mut self, of: TypeIndex, value: &Json) -> Result<Option<Json>, AvroError> {
        self.steps.take(match value {
            Json::String(text) | Json::Number(text) => step_cost(text),
            _ => 1,
        })?;
        let fits = match (&self.model[of].kind, value) {
            (Kind::Null, Json::Null) | (Kind::Boolean, Json::Bool(_)) => true,
            // Java checks neither the symbol of an enum nor the size of a fixed value.
            (Kind::String | Kind::Bytes | Kind::Fixed(_), Json::String(_)) => true,
            (Kind::Enum { symbols, .. }, Json::String(text)) => {
                // Comparing a name is much less work than a usual step.
                self.steps.take(symbols.len() * step_cost(text) / 16)?;
                self.has_unknown_symbol |= !symbols.contains(text);
                true
            }
            (Kind::Int, Json::Number(digits)) => digits.parse::<i32>().is_ok(),
            (Kind::Long, Json::Number(digits)) => digits.parse::<i64>().is_ok(),
            (kind @ (Kind::Float | Kind::Double), Json::Number(_)) => return Ok(floating(kind, value)),
            (Kind::Array(of), Json::Array(items)) => {
                let items = items.iter().map(|item| self.check_value(*of, item));
                return Ok(items.collect::<Result<Option<_>, _>>()?.map(Json::Array));
            }
            (Kind::Map(of), Json::Object(members)) => return self.check_members(members, &|_| Some(*of)),
            (Kind::Record { fields, .. }, Json::Object(members)) => {
                return self.check_record(fields, members);
            }
            (Kind::Union(branches), _) => {
                return branches.iter().find_map(|of| self.check_value(*of, value).transpose()).transpose();
            }
            (Kind::ForwardRef(name), Json::Object(_)) => {
                self.steps.take(step_cost(name) * self.open_records.len())?;
                if self.open_records.contains(name) {
                    refuse!("The default has a value of `{name:.200}`, which is a record around this field.");
                }
                return match self.model.names.get(name) {
                    Some(defined) => self.check_value(*defined, value),
                    // The type is defined later in the text, so the value cannot be checked yet. The schema
                    // is afterwards printed, which moves each definition to its first use, and parsed again.
                    // The value is checked then.
                    None => self.untyped(value).map(Some),
                };
            }
            _ => false,
        };
        Ok(fits.then(|| text::reprinted(value)))
    }

    /// Checks an object against a record type. It must have a member for each field without a default.
    fn check_record(
        &mut self,
        fields: &[Field],
        members: &[(String, Json)],
    ) -> Result<Option<Json>, AvroError> {
        self.steps.take(fields.iter().map(|field| step_cost(&field.name)).sum())?;
        self.steps.take(members.iter().map(|(key, _)| step_cost(key)).sum())?;
        let by_name: HashMap<&str, &Field> = fields.iter().map(|field| (&*field.name, field)).collect();
        let given = members.iter().filter_map(|(key, _)| by_name.get(&**key));
        let is_required = |field: &&Field| field.default.is_none();
        if given.copied().filter(is_required).count() < fields.iter().filter(is_required).count() {
            return Ok(None);
        }
        self.check_members(members, &|key| by_name.get(key).map(|field| field.type_index))
    }

    /// Checks each member against its type. Java allows a record's default to have members that are not
    /// fields, and so have no type.
    fn check_members(
        &mut self,
        members: &[(String, Json)],
        type_of: &dyn Fn(&str) -> Option<TypeIndex>,
    ) -> Result<Option<Json>, AvroError> {
        let mut checked = Vec::new();
        for (key, value) in members {
            self.steps.take(step_cost(key))?;
            let value = match type_of(key) {
                Some(of) => self.check_value(of, value)?,
                None => Some(self.untyped(value)?),
            };
            let Some(value) = value else { return Ok(None) };
            checked.push((key.clone(), value));
        }
        Ok(Some(Json::Object(checked)))
    }

    /// Accepts a value whose type is unknown, charging one step per byte of its text.
    fn untyped(&mut self, value: &Json) -> Result<Json, AvroError> {
        self.steps.take(value.to_string().len())?;
        Ok(text::reprinted(value))
    }
}

/// Returns a number as a float or a double. `None` if it is too large for a double.
fn floating(kind: &Kind, number: &Json) -> Option<Json> {
    let Json::Number(digits) = text::reprinted(number) else { return None };
    let double = digits.parse().ok().filter(|double: &f64| double.is_finite())?;
    Some(match (kind, digits.parse::<f32>()) {
        (Kind::Float, Ok(float)) if float.is_finite() => text::double(float),
        _ => text::double(double),
    })
}
