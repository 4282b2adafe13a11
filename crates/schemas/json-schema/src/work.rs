//! Counts the work that boon will have with a payload, before boon begins.
//!
//! The walk takes every branch that boon may take. It ends when the steps are used up, so it is cheap
//! even where boon would need exponential time.

use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
};

use ottla_schema_format::{
    Invalid,
    limits::{MAX_STEPS, Steps},
};
use serde_json::{Map, Value};

use crate::{
    graph::{BYTES_PER_STEP, Graph, Part, Role},
    memory::Memory,
    value::{Kind, float},
};

/// The steps that each payload may take, whatever its size.
const BASE_STEPS: usize = 20_000;
/// The further steps for each byte of a payload, up to `MAX_STEPS`. A payload that needs more is refused.
const STEPS_PER_BYTE: usize = 64;
/// The steps of applying one subschema to one value.
const VISIT_STEPS: usize = 3;
/// Maximum number of subschemas that are applied within each other. A payload that needs more is refused,
/// because boon takes up to 22 KiB of stack for each in an unoptimised build.
const MAX_NESTING: usize = 64;
/// Maximum number of checks that may fail. A payload that needs more is refused.
const MAX_FAILURES: usize = 200_000;
/// The memory that boon keeps for each failure.
const FAILURE_BYTES: usize = 250;
/// Up to this length, boon compares all pairs of an array for `uniqueItems`.
const SHORT_ARRAY: usize = 20;

/// Returns the most segments of paths that boon's errors for this payload can have together.
///
/// # Errors
/// The check would take too many steps, too much memory or too much stack.
pub(crate) fn count(
    graph: &Graph,
    payload: &Value,
    bytes: usize,
    memory: &mut Memory,
) -> Result<usize, Invalid> {
    let steps = Steps::new(MAX_STEPS.min(BASE_STEPS + STEPS_PER_BYTE * bytes));
    let mut walk = Walk { steps, segments: 0, failures: 0 };
    walk.visit(graph.part(0), payload, 1)?;
    if walk.failures > MAX_FAILURES {
        return Err(Invalid(format!(
            "The payload needs more than {MAX_FAILURES} checks. Split it into several records."
        )));
    }
    memory.reserve(walk.failures * FAILURE_BYTES);
    Ok(walk.segments)
}

struct Walk {
    steps: Steps,
    segments: usize,
    /// The checks that may fail.
    failures: usize,
}

impl Walk {
    fn take(&mut self, steps: usize) -> Result<(), Invalid> {
        self.steps.take(steps).map_err(|_| {
            Invalid(
                "The check of this payload needs too much work. Simplify the payload or the schema.".into(),
            )
        })
    }

    fn visit(&mut self, part: Part<'_>, value: &Value, depth: usize) -> Result<(), Invalid> {
        if depth > MAX_NESTING {
            return Err(Invalid(format!(
                "The payload is nested too deeply: over {MAX_NESTING} subschemas apply within each other."
            )));
        }
        // For the keywords `unevaluated…`, boon lists all members, even if the type is wrong.
        let members = value.as_array().map(Vec::len).or(value.as_object().map(Map::len));
        self.take(VISIT_STEPS + members.unwrap_or(0))?;
        self.segments += depth;
        if !part.rules.kinds.has(Kind::of(value)) {
            self.failures += 1;
            return Ok(());
        }
        self.failures += part.checks;
        self.take(part.weight + part.rules.limits.len())?;
        self.segments += depth * part.rules.limits.len();
        match value {
            Value::String(text) => {
                let pattern = part.rules.pattern.as_ref().and_then(|pattern| part.graph.pattern(pattern));
                self.take(text.len() / BYTES_PER_STEP + pattern.map_or(0, |pattern| pattern.steps(text)))?;
            }
            Value::Array(items) => self.array(part, items, depth + 1)?,
            Value::Object(members) => self.object(part, members, depth + 1)?,
            _ => {}
        }
        for edge in part.in_place() {
            self.take(1 + edge.name.len() / BYTES_PER_STEP)?;
            if !matches!(edge.role, Role::Needs | Role::Dependent) || value.get(&edge.name).is_some() {
                self.visit(part.at(edge), value, depth + 1)?;
            }
        }
        Ok(())
    }

    fn array(&mut self, part: Part<'_>, items: &[Value], depth: usize) -> Result<(), Invalid> {
        if part.rules.unique {
            self.unique(items)?;
        }
        let contains = part.child(Role::Contains);
        let unevaluated = part.child(Role::UnevaluatedItems);
        for (index, item) in items.iter().enumerate() {
            for inner in [part.item(index).or(unevaluated), contains].into_iter().flatten() {
                self.visit(inner, item, depth)?;
            }
        }
        Ok(())
    }

    /// boon's hash ignores the nesting of arrays, and the last digits of large integers. It compares all
    /// pairs of items with the same hash.
    fn unique(&mut self, items: &[Value]) -> Result<(), Invalid> {
        let mut alike = HashMap::new();
        for item in items {
            let mut hasher = DefaultHasher::new();
            let size = hash_leaves(item, &mut hasher);
            let count = alike.entry(if items.len() > SHORT_ARRAY { hasher.finish() } else { 0 }).or_insert(0);
            *count += 1;
            self.take(size + size * *count / 4)?;
        }
        Ok(())
    }

    fn object(&mut self, part: Part<'_>, members: &Map<String, Value>, depth: usize) -> Result<(), Invalid> {
        let other = part.child(Role::Additional).or_else(|| part.child(Role::UnevaluatedProperties));
        let names = part.child(Role::Names);
        let patterns = part.edges(Role::Pattern);
        for (name, value) in members {
            self.take(name.len() / BYTES_PER_STEP)?;
            let named = part.named(Role::Property, name);
            let mut is_other = named.is_none();
            if let Some(edge) = named {
                self.visit(part.at(edge), value, depth)?;
            }
            for edge in patterns {
                let pattern = part.graph.pattern(&edge.name);
                self.take(1 + edge.name.len() / BYTES_PER_STEP + pattern.map_or(0, |p| 2 * p.steps(name)))?;
                if pattern.is_some_and(|pattern| pattern.regex.is_match(name)) {
                    is_other = false;
                    self.visit(part.at(edge), value, depth)?;
                }
            }
            if is_other && let Some(other) = other {
                self.visit(other, value, depth)?;
            }
            if let Some(names) = names {
                self.visit(names, &Value::String(name.clone()), depth)?;
            }
        }
        Ok(())
    }
}

/// Hashes no more of a value than boon does. Returns the steps of one pass over the value.
fn hash_leaves(value: &Value, hasher: &mut DefaultHasher) -> usize {
    match value {
        Value::String(text) => {
            text.hash(hasher);
            1 + text.len() / BYTES_PER_STEP
        }
        Value::Array(items) => 1 + items.iter().map(|item| hash_leaves(item, hasher)).sum::<usize>(),
        Value::Object(members) => {
            let sizes = members.iter().map(|(name, value)| {
                name.hash(hasher);
                name.len() / BYTES_PER_STEP + hash_leaves(value, hasher)
            });
            1 + sizes.sum::<usize>()
        }
        // There, null and the booleans hash like numbers near zero.
        Value::Number(number) if float(number).is_normal() => {
            float(number).to_bits().hash(hasher);
            1
        }
        _ => 1,
    }
}
