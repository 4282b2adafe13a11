//! Generates random schemas, changes and values. They use only a few names and numbers, so that the values
//! often match the schemas' keywords.

use serde_json::{Map, Value, json};

const NAMES: [&str; 4] = ["a", "b", "ab", "x"];
const PATTERNS: [&str; 4] = ["^a", "^b", "b$", "^a?x"];
const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];
const COUNTS: [&str; 6] =
    ["minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"];

pub(super) struct Random {
    state: u64,
    is_2020: bool,
}

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Self { state: seed, is_2020: seed.is_multiple_of(2) }
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        self.state =
            self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.state >> 33) as usize % end
    }

    pub(super) fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }

    /// Returns some of the choices, and at least one.
    fn some(&mut self, choices: &[&'static str]) -> Vec<&'static str> {
        let sure = self.pick(choices);
        choices.iter().copied().filter(|choice| *choice == sure || self.below(4) == 0).collect()
    }

    pub(super) fn value(&mut self, depth: usize) -> Value {
        match self.below(if depth == 0 { 6 } else { 12 }) {
            0 => [json!(null), json!(true), json!(false)][self.below(3)].clone(),
            1 | 2 => json!(self.below(5) as i64 - 1),
            3 => json!(self.below(4) as f64 - 0.5),
            4 | 5 => json!(self.pick(&["", "a", "b", "ab", "xb", "axe"])),
            6 | 7 => (0..self.below(4)).map(|_| self.value(depth - 1)).collect(),
            _ => (0..self.below(4)).map(|_| (self.pick(&NAMES), self.value(depth - 1))).collect(),
        }
    }

    pub(super) fn document(&mut self) -> Value {
        let mut root = Value::Object(self.keywords(2));
        root["definitions"] = json!({ "d": self.keywords(1) });
        if self.is_2020 {
            root["$schema"] = json!("https://json-schema.org/draft/2020-12/schema");
        }
        root
    }

    fn schema(&mut self, depth: usize) -> Value {
        match self.below(12) {
            0 => json!(true),
            1 | 2 => json!(false),
            3 => json!({ "$ref": self.pick(&["#", "#/definitions/d", "#/definitions/d"]) }),
            _ => self.keywords(depth).into(),
        }
    }

    fn keywords(&mut self, depth: usize) -> Map<String, Value> {
        let mut keywords = Map::new();
        (0..=self.below(depth + 2)).for_each(|_| self.add(&mut keywords, depth));
        keywords
    }

    fn rule(&mut self) -> (&'static str, Value) {
        match self.below(12) {
            0..=2 => ("type", json!(self.some(&TYPES))),
            3 => ("enum", (0..=self.below(4)).map(|_| self.value(1)).collect()),
            4 => ("const", self.value(0)),
            5 => (self.pick(&COUNTS), json!(self.below(3))),
            6 => {
                let keyword = self.pick(&["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"]);
                (keyword, json!(self.below(5) as f64 / 2.0))
            }
            7 => ("multipleOf", json!([0.5, 1.0, 1.5, 2.0][self.below(4)])),
            8 => ("pattern", json!(self.pick(&PATTERNS))),
            9 => (self.pick(&["uniqueItems", "default"]), json!(true)),
            _ => ("required", json!(self.some(&NAMES))),
        }
    }

    fn add(&mut self, to: &mut Map<String, Value>, depth: usize) {
        let inner = depth.saturating_sub(1);
        let (keyword, value) = match if depth == 0 { usize::MAX } else { self.below(24) } {
            0..=2 => ("properties", self.some(&NAMES).into_iter().map(|n| (n, self.schema(inner))).collect()),
            3 => (
                "patternProperties",
                self.some(&PATTERNS).into_iter().map(|p| (p, self.schema(inner))).collect(),
            ),
            4 | 5 => ("additionalProperties", self.schema(inner)),
            6 => (self.pick(&["items", "additionalItems"]), self.schema(inner)),
            7 => (if self.is_2020 { "prefixItems" } else { "items" }, self.schemas(inner)),
            8..=10 => (self.pick(&["allOf", "anyOf", "oneOf"]), self.schemas(inner)),
            11 => (self.pick(&["not", "contains", "propertyNames"]), self.schema(inner)),
            12 => {
                to.entry("if").or_insert(self.schema(inner));
                (self.pick(&["then", "else"]), self.schema(inner))
            }
            13 => (
                self.pick(&["dependencies", "dependentSchemas"]),
                json!({ self.pick(&NAMES): self.schema(inner) }),
            ),
            14 => (
                self.pick(&["dependencies", "dependentRequired"]),
                json!({ self.pick(&NAMES): self.some(&NAMES) }),
            ),
            15 => (self.pick(&["unevaluatedProperties", "unevaluatedItems"]), self.schema(inner)),
            16 if to.contains_key("contains") => {
                (self.pick(&["minContains", "maxContains"]), json!(self.below(3)))
            }
            _ => self.rule(),
        };
        // boon keeps this keyword in the later drafts, which have replaced it.
        if !(self.is_2020 && keyword == "dependencies") {
            to.insert(keyword.to_owned(), value);
        }
    }

    fn schemas(&mut self, depth: usize) -> Value {
        (0..=self.below(3)).map(|_| self.schema(depth)).collect()
    }

    /// Changes one subschema of a document.
    pub(super) fn change(&mut self, document: &mut Value) {
        let mut pointers = Vec::new();
        subschemas(document, String::new(), &mut pointers);
        let pointer = &pointers[self.below(pointers.len())];
        let target = document.pointer_mut(pointer).unwrap();
        match (self.below(6), target) {
            (0, target) if !pointer.is_empty() => *target = self.schema(1),
            (1, target) if !pointer.is_empty() => {
                *target = json!({ self.pick(&["allOf", "anyOf", "oneOf"]): [self.schema(1), target.take()] });
            }
            (2, Value::Object(keywords)) => {
                let gone = keywords.keys().nth(self.below(keywords.len() + 1)).cloned();
                keywords.retain(|key, _| Some(key) != gone.as_ref() || key == "$schema");
            }
            (_, Value::Object(keywords)) => self.add(keywords, 1),
            (_, target) => *target = self.schema(0),
        }
    }
}

fn subschemas(schema: &Value, pointer: String, found: &mut Vec<String>) {
    const DATA: [&str; 5] = ["enum", "const", "default", "uniqueItems", "dependentRequired"];
    const MAPS: [&str; 5] =
        ["properties", "patternProperties", "definitions", "dependencies", "dependentSchemas"];
    for (key, value) in
        schema.as_object().into_iter().flatten().filter(|(key, _)| !DATA.contains(&key.as_str()))
    {
        match value {
            Value::Array(items) => {
                (0..)
                    .zip(items)
                    .for_each(|(at, item)| subschemas(item, format!("{pointer}/{key}/{at}"), found));
            }
            Value::Object(named) if MAPS.contains(&key.as_str()) => {
                named
                    .iter()
                    .for_each(|(name, item)| subschemas(item, format!("{pointer}/{key}/{name}"), found));
            }
            _ => subschemas(value, format!("{pointer}/{key}"), found),
        }
    }
    if schema.is_object() || schema.is_boolean() {
        found.push(pointer);
    }
}
