//! Writes a graph as one flat schema of draft 2020-12, which is all that boon sees.
//!
//! It has no addresses, formats or annotations, so boon does exactly the work that `work` counts.
//!
//! A subschema is *loose* if it reaches a rule that cannot be checked, so that it accepts too much. Within
//! `not`, `if` or `oneOf`, that would refuse valid payloads. These keywords are weakened then.

use std::collections::HashMap;

use serde_json::{Map, Value, json};

use crate::{
    graph::{Edge, Graph, Node, Part, Role},
    multiple::Multiple,
    value::{Kind, Kinds},
};

/// Returns a schema that has the graph's root in `not`, and the number of its subschemas.
pub(crate) fn schema(graph: &Graph) -> (Value, usize) {
    let mut writer = Writer {
        loose: loose_nodes(graph),
        definitions: Map::new(),
        patterns: HashMap::new(),
        waiting: Vec::new(),
        subschemas: 0,
    };
    let root = writer.subschema(graph.part(0));
    while let Some(part) = writer.waiting.pop() {
        let definition = writer.keywords(part);
        writer.definitions.insert(part.id.to_string(), definition);
    }
    let subschemas = writer.subschemas + writer.definitions.len();
    let keywords = [("not".to_owned(), root), ("$defs".to_owned(), writer.definitions.into())];
    (keywords.into_iter().collect(), subschemas)
}

fn has_unchecked_names(graph: &Graph, node: &Node) -> bool {
    node.edges(Role::Pattern).iter().any(|edge| graph.pattern(&edge.name).is_none())
}

fn loose_nodes(graph: &Graph) -> Vec<bool> {
    let mut parents = vec![Vec::new(); graph.nodes.len()];
    let mut waiting = Vec::new();
    for (id, node) in graph.nodes.iter().enumerate() {
        node.edges.iter().for_each(|edge| parents[edge.to].push(id));
        let multiple = node.rules.limits.get("multipleOf").map(|divisor| Multiple::of(*divisor));
        if matches!(multiple, Some(Multiple::Format { is_loose: true, .. }))
            || node.rules.pattern.as_ref().is_some_and(|text| graph.pattern(text).is_none())
            || has_unchecked_names(graph, node)
        {
            waiting.push(id);
        }
    }
    let mut loose = vec![false; graph.nodes.len()];
    while let Some(id) = waiting.pop() {
        loose[id] = true;
        waiting.append(&mut parents[id]);
    }
    loose
}

struct Writer<'a> {
    loose: Vec<bool>,
    definitions: Map<String, Value>,
    /// The number of each pattern's definition. So boon compiles a pattern once.
    patterns: HashMap<&'a str, usize>,
    waiting: Vec<Part<'a>>,
    subschemas: usize,
}

impl<'a> Writer<'a> {
    /// Returns a small subschema itself, and a `$ref` for any other.
    fn subschema(&mut self, part: Part<'a>) -> Value {
        self.subschemas += 1;
        if part.edges.is_empty() && part.weight <= 4 {
            return self.keywords(part);
        }
        self.definitions.entry(part.id.to_string()).or_insert_with(|| {
            self.waiting.push(part);
            Value::Null
        });
        json!({ "$ref": format!("#/$defs/{}", part.id) })
    }

    fn keywords(&mut self, part: Part<'a>) -> Value {
        if part.rules.kinds == Kinds::NONE {
            return Value::Bool(false);
        }
        let mut out = self.rules(part);
        for edges in part.node().edges.chunk_by(|a, b| a.role == b.role) {
            let role = edges[0].role;
            let Some(keyword) = self.keyword(part, role) else { continue };
            let mut inner = |edge: &Edge| self.subschema(part.at(edge));
            out[keyword] = match role {
                Role::AllOf | Role::AnyOf | Role::OneOf | Role::Prefix => edges.iter().map(inner).collect(),
                Role::Needs | Role::Dependent | Role::Property => {
                    edges.iter().map(|edge| (edge.name.clone(), inner(edge))).collect()
                }
                Role::Pattern => self.pattern_properties(part),
                _ => inner(&edges[0]),
            };
        }
        out
    }

    /// Returns the keyword for a role, or `None` if it must be left out.
    fn keyword(&self, part: Part<'a>, role: Role) -> Option<&'static str> {
        match role {
            Role::OneOf if self.is_loose(part, role) => part.child(Role::AnyOf).is_none().then_some("anyOf"),
            Role::Not if self.is_loose(part, role) => None,
            Role::If | Role::Then | Role::Else if self.is_loose(part, Role::If) => None,
            Role::Additional if has_unchecked_names(part.graph, &part) => None,
            Role::UnevaluatedProperties | Role::UnevaluatedItems if self.loose[part.id] => None,
            _ => Some(role.keyword()),
        }
    }

    fn is_loose(&self, part: Part<'a>, role: Role) -> bool {
        part.edges(role).iter().any(|edge| self.loose[edge.to])
    }

    fn pattern_properties(&mut self, part: Part<'a>) -> Value {
        let mut out = Map::new();
        for edge in part.node().edges(Role::Pattern) {
            let Some(pattern) = part.graph.pattern(&edge.name) else { continue };
            // `\d` and `[0-9]` have the same translation, and must remain two keys.
            let mut key = pattern.regex.as_str().to_owned();
            while out.contains_key(&key) {
                key += "(?:)";
            }
            out.insert(key, self.subschema(part.at(edge)));
        }
        out.into()
    }

    fn rules(&mut self, part: Part<'a>) -> Value {
        let rules = &part.node().rules;
        let mut out = json!({});
        if rules.kinds != Kinds::default() {
            let is_implied = |kind| kind == Kind::Integer && rules.kinds.has(Kind::Fraction);
            let kinds = Kind::ALL.into_iter().filter(|kind| rules.kinds.has(*kind) && !is_implied(*kind));
            out["type"] = kinds.map(Kind::name).collect();
        }
        if let Some(values) = &rules.values {
            out["enum"] = values.values().cloned().collect();
        }
        for (&keyword, &number) in &rules.limits {
            match (keyword == "multipleOf").then(|| Multiple::of(number)) {
                Some(Multiple::Format { name, .. }) => out["format"] = name.unwrap_or_default().into(),
                _ if keyword == "maxContains" && self.is_loose(part, Role::Contains) => {}
                _ => out[keyword] = number.into(),
            }
        }
        if let Some(pattern) = rules.pattern.as_ref().and_then(|text| part.graph.pattern(text)) {
            let count = self.patterns.len();
            let name = format!("p{}", self.patterns.entry(pattern.regex.as_str()).or_insert(count));
            out["$ref"] = format!("#/$defs/{name}").into();
            self.definitions.entry(name).or_insert_with(|| json!({ "pattern": pattern.regex.as_str() }));
        }
        if rules.unique {
            out["uniqueItems"] = true.into();
        }
        if !rules.required.is_empty() {
            out["required"] = rules.required.iter().cloned().collect();
        }
        out
    }
}
