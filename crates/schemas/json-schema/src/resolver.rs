//! Resolves a `$ref` while a JSON Schema is parsed. The target must be in one of the *documents*, which are
//! the schema itself and the schemas registered as its references, because a URI (an *address*) is never
//! fetched.
//!
//! [`RefResolver::new`] first indexes all *resources*, which are the documents and the subschemas with their
//! own `$id`, along with their anchors. [`RefResolver::find`] then resolves the part of a `$ref` before the
//! `#` to a resource, and the fragment after it to an anchor or a JSON pointer within that resource.
//!
//! The first resources are the documents in their order, so a document's index is also its resource index.

use std::collections::HashMap;

use ottla_schema_format::{Invalid, json::Json, limits::StepBudget};

use crate::graph::BYTES_PER_STEP;

/// The keywords whose members are subschemas with user-defined names.
const MAPS: [&str; 6] =
    ["properties", "patternProperties", "definitions", "$defs", "dependencies", "dependentSchemas"];
/// The keywords that hold data, in which `$id` means nothing.
const DATA: [&str; 4] = ["enum", "const", "default", "examples"];

/// A document, or a subschema with its own `$id`.
struct Resource<'a> {
    root: &'a Json,
    address: String,
    document: usize,
    /// 4, 6, 7, 2019 or 2020.
    draft: u16,
}

/// A subschema, and the index of the resource that contains it.
#[derive(Clone, Copy)]
pub(crate) struct SubschemaLocation<'a> {
    pub(crate) json: &'a Json,
    resource: usize,
}

#[derive(Default)]
pub(crate) struct RefResolver<'a> {
    resources: Vec<Resource<'a>>,
    by_root: HashMap<*const Json, usize>,
    /// Resources by document and URI. An entry without a document is visible from all documents.
    by_address: HashMap<(Option<usize>, String), usize>,
    anchors: HashMap<(usize, &'a str), &'a Json>,
    /// An index of the members of each object that a JSON pointer has passed through.
    members: HashMap<*const Json, HashMap<&'a str, &'a Json>>,
}

impl<'a> RefResolver<'a> {
    /// Indexes the named documents. The first one is the schema itself.
    pub(crate) fn new(documents: &[(&str, &'a Json)], steps: &mut StepBudget) -> Result<Self, Invalid> {
        let mut resolver = Self::default();
        for (document, &(name, root)) in documents.iter().enumerate() {
            let address = join("", name.trim_end_matches('#'));
            let draft = draft_of(root).unwrap_or(7);
            resolver.by_address.entry((None, address.clone())).or_insert(document);
            resolver.by_root.insert(root, document);
            resolver.resources.push(Resource { root, address, document, draft });
        }
        for (resource, &(name, json)) in documents.iter().enumerate() {
            steps.take(1 + resolver.resources[0].address.len() / BYTES_PER_STEP)?;
            resolver.by_address.entry((None, join(&resolver.resources[0].address, name))).or_insert(resource);
            resolver.collect(SubschemaLocation { json, resource }, steps)?;
        }
        Ok(resolver)
    }

    /// Collects the ids and anchors in a subschema. If one is duplicated, the first occurrence wins.
    fn collect(
        &mut self,
        mut location: SubschemaLocation<'a>,
        steps: &mut StepBudget,
    ) -> Result<(), Invalid> {
        steps.take(1)?;
        let members = match location.json {
            Json::Object(members) => members,
            Json::Array(items) => {
                return items
                    .iter()
                    .try_for_each(|json| self.collect(SubschemaLocation { json, ..location }, steps));
            }
            _ => return Ok(()),
        };
        let text = |key| location.json.get(key).and_then(Json::as_str);
        let id = text(if self.draft(location) == 4 { "id" } else { "$id" }).unwrap_or_default();
        let (address, fragment) = id.split_once('#').unwrap_or((id, ""));
        let anchors = [Some(fragment), text("$anchor"), text("$dynamicAnchor")];
        if !address.is_empty() {
            steps.take(4 * (self.resources[location.resource].address.len() + id.len()) / BYTES_PER_STEP)?;
            location.resource = self.add_resource(location, address);
        }
        for anchor in anchors.into_iter().flatten().filter(|anchor| !anchor.is_empty()) {
            self.anchors.entry((location.resource, anchor)).or_insert(location.json);
        }
        for (key, json) in members.iter().filter(|(key, _)| !DATA.contains(&key.as_str())) {
            match json {
                Json::Object(named) if MAPS.contains(&key.as_str()) => {
                    named.iter().try_for_each(|(_, json)| {
                        self.collect(SubschemaLocation { json, ..location }, steps)
                    })?;
                }
                _ => self.collect(SubschemaLocation { json, ..location }, steps)?,
            }
        }
        Ok(())
    }

    /// Registers a subschema with an `$id` as a resource, and returns its index. A document's root is already
    /// a resource, so it only gets the new address.
    fn add_resource(&mut self, location: SubschemaLocation<'a>, id: &str) -> usize {
        let outer = &self.resources[location.resource];
        let document = outer.document;
        let address = join(&outer.address, id);
        let draft = draft_of(location.json).unwrap_or(outer.draft);
        let number = *self.by_root.entry(location.json).or_insert(self.resources.len());
        self.by_address.entry((Some(document), address.clone())).or_insert(number);
        self.by_address.entry((None, address.clone())).or_insert(number);
        match self.resources.get_mut(number) {
            Some(whole_document) => whole_document.address = address,
            None => self.resources.push(Resource { root: location.json, address, document, draft }),
        }
        number
    }

    /// Returns the root of a resource. Resource 0 is the schema itself.
    pub(crate) fn root(&self, resource: usize) -> SubschemaLocation<'a> {
        SubschemaLocation { json: self.resources[resource].root, resource }
    }

    pub(crate) fn draft(&self, location: SubschemaLocation<'a>) -> u16 {
        self.resources[location.resource].draft
    }

    /// Returns the location of `json`, which is a direct child of `outer`.
    pub(crate) fn within(&self, outer: SubschemaLocation<'a>, json: &'a Json) -> SubschemaLocation<'a> {
        SubschemaLocation {
            json,
            resource: self.by_root.get(&std::ptr::from_ref(json)).map_or(outer.resource, |own| *own),
        }
    }

    /// Returns the target of a reference, if a document has it.
    pub(crate) fn find(
        &mut self,
        from: SubschemaLocation<'a>,
        reference: &str,
        steps: &mut StepBudget,
    ) -> Result<Option<SubschemaLocation<'a>>, Invalid> {
        let (address, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let base = &self.resources[from.resource];
        steps.take((base.address.len() + reference.len()) / BYTES_PER_STEP)?;
        let fragment = percent_decode(fragment);
        if address.is_empty() {
            // Schema generators give subschemas an `$id` but still write pointers relative to the document's
            // root, so fall back to that.
            let document = base.document;
            return Ok(self.descend(from.resource, &fragment).or_else(|| self.descend(document, &fragment)));
        }
        let joined = join(&base.address, address);
        // Prefer a resource in the same document, then one in any document, and finally a reference that is
        // registered under the address as it was written.
        let keys = [(Some(base.document), joined.clone()), (None, joined), (None, join("", address))];
        let resource = keys.iter().find_map(|key| self.by_address.get(key).copied());
        Ok(resource.and_then(|resource| self.descend(resource, &fragment)))
    }

    /// Returns the target of `$dynamicRef` or `$recursiveRef`, given the target that a `$ref` would have.
    ///
    /// The outermost resource with the same anchor replaces that target. Only the schema's root is considered
    /// as such a resource.
    pub(crate) fn outermost(
        &mut self,
        target: SubschemaLocation<'a>,
        reference: &str,
    ) -> SubschemaLocation<'a> {
        let anchor = reference.split_once('#').unwrap_or_default().1;
        let Some(outer) = self.descend(0, anchor) else { return target };
        let mut is_anchor = |json| match anchor {
            "" => self.member(json, "$recursiveAnchor") == Some(&Json::Bool(true)),
            _ => self.member(json, "$dynamicAnchor").and_then(Json::as_str) == Some(anchor),
        };
        if is_anchor(target.json) && is_anchor(outer.json) { outer } else { target }
    }

    /// Returns a member of an object or an item of an array, without a linear search.
    fn member(&mut self, json: &'a Json, key: &str) -> Option<&'a Json> {
        match json {
            Json::Array(items) => items.get(key.parse::<usize>().ok()?),
            Json::Object(members) => {
                let index = || members.iter().map(|(key, value)| (key.as_str(), value)).collect();
                self.members.entry(json).or_insert_with(index).get(key).copied()
            }
            _ => None,
        }
    }

    /// Resolves a URI fragment, which is an anchor or a JSON pointer, within a resource.
    fn descend(&mut self, resource: usize, fragment: &str) -> Option<SubschemaLocation<'a>> {
        let mut location = self.root(resource);
        if !fragment.is_empty() && !fragment.starts_with('/') {
            return self.anchors.get(&(resource, fragment)).map(|json| SubschemaLocation { json, resource });
        }
        for token in fragment.split('/').skip(1) {
            let json = self.member(location.json, &token.replace("~1", "/").replace("~0", "~"))?;
            location = self.within(location, json);
        }
        Some(location)
    }
}

fn draft_of(schema: &Json) -> Option<u16> {
    draft_at(schema.get("$schema")?.as_str()?)
}

/// Returns the draft whose meta-schema has this address.
pub(crate) fn draft_at(address: &str) -> Option<u16> {
    match address.trim_end_matches('#').split_once("://json-schema.org/")?.1 {
        "draft-04/schema" => Some(4),
        "draft-06/schema" => Some(6),
        "draft-07/schema" => Some(7),
        "draft/2019-09/schema" => Some(2019),
        "draft/2020-12/schema" => Some(2020),
        _ => None,
    }
}

/// Splits a URI into its origin (scheme and host) and its path.
fn split_origin(address: &str) -> (&str, &str) {
    let scheme = address.find([':', '/']).filter(|at| address[*at..].starts_with(':')).map_or(0, |at| at + 1);
    let host = address[scheme..].strip_prefix("//").map(|rest| 2 + rest.find('/').unwrap_or(rest.len()));
    address.split_at(scheme + host.unwrap_or(0))
}

/// Resolves a URI against a base. The base may itself be relative, as reference names are.
fn join(base: &str, address: &str) -> String {
    let (base_origin, base_path) = split_origin(base);
    let (origin, path) = match split_origin(address) {
        ("", path) if path.starts_with('/') => (base_origin.to_owned(), path.to_owned()),
        ("", path) => {
            let top = if base_origin.contains("//") { "/" } else { "" };
            let directory = base_path.rfind('/').map_or(top, |at| &base_path[..=at]);
            (base_origin.to_owned(), format!("{directory}{path}"))
        }
        (host, path) if host.starts_with("//") => {
            (format!("{}{host}", base_origin.split("//").next().unwrap_or_default()), path.to_owned())
        }
        (origin, path) => (origin.to_owned(), path.to_owned()),
    };
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match (segment, segments.last()) {
            (".", _) | ("..", Some(&"")) => {}
            ("..", Some(&last)) if last != ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    origin + &segments.join("/")
}

/// Decodes percent escapes such as `%20`. Any other percent sign is kept.
fn percent_decode(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let byte = piece.get(..2).and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.unwrap_or(b'%'));
        bytes.extend(&piece.as_bytes()[if byte.is_some() { 2 } else { 0 }..]);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
