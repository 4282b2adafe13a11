//! Finds the subschemas that apply to a property.

use super::{Comparer, Outcome, cases::Case};
use crate::{
    graph::{BYTES_PER_STEP, Keyword, Subschema},
    value::Kinds,
};

/// A single property name, or a class of names that are compared together.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key<'a> {
    Name(&'a str),
    /// The names that neither schema lists, and that match this pattern of the writer.
    Matching(&'a str),
    /// The names that neither schema lists, and that match no pattern of the writer.
    Other,
}

/// A subschema that applies to a key, and the keyword that it comes from.
pub(super) struct KeySubschema<'a> {
    pub(super) role: Keyword,
    /// The property or the pattern, for the keywords that have one.
    pub(super) name: &'a str,
    pub(super) part: Subschema<'a>,
    /// False if the subschema may apply to only some of the values.
    is_certain: bool,
}

impl KeySubschema<'_> {
    /// True if the property must be absent.
    pub(super) fn forbids(&self) -> bool {
        self.is_certain && self.part.rules.kinds == Kinds::NONE
    }
}

impl Case<'_> {
    pub(super) fn requires(&self, name: &str) -> bool {
        self.parts.iter().any(|part| part.rules.required.contains(name))
    }
}

impl<'a> Comparer<'a> {
    /// Returns the writer's subschemas that a property must match, or `None` if the case cannot have that
    /// property.
    pub(super) fn written(&mut self, case: &Case<'a>, key: Key<'a>) -> Outcome<Option<Vec<Subschema<'a>>>> {
        let mut is_described = matches!(key, Key::Name(name) if case.requires(name));
        let mut written = Vec::new();
        for part in case.parts.iter() {
            for KeySubschema { role, part, is_certain, .. } in self.applied(*part, case, key)? {
                is_described |= matches!(role, Keyword::Property | Keyword::Pattern) || !part.accepts_all();
                written.extend(is_certain.then_some(part));
            }
        }
        let is_forbidden = written.iter().any(|part| part.rules.kinds == Kinds::NONE);
        Ok((!is_forbidden && (is_described || !self.is_lenient())).then_some(written))
    }

    /// Returns the subschemas of `owner` that may apply to a key of the case.
    pub(super) fn applied(
        &mut self,
        owner: Subschema<'a>,
        case: &Case<'a>,
        key: Key<'a>,
    ) -> Outcome<Vec<KeySubschema<'a>>> {
        let role = Keyword::UnevaluatedProperties;
        let mut found = self.declared(owner, case, key)?;
        let Some(part) = owner.child(role) else { return Ok(found) };
        if self.evaluates(owner, |role| role == Keyword::AllOf, case, key)? != Some(true) {
            let is_certain = self.evaluates(owner, Keyword::is_in_place, case, key)? == Some(false);
            found.push(KeySubschema { role, name: "", part, is_certain });
        }
        Ok(found)
    }

    /// Returns whether the key is evaluated by `owner` or by a subschema reachable through keywords that
    /// `follows` accepts, or `None` if that is uncertain.
    fn evaluates(
        &mut self,
        owner: Subschema<'a>,
        follows: fn(Keyword) -> bool,
        case: &Case<'a>,
        key: Key<'a>,
    ) -> Outcome<Option<bool>> {
        let mut answer = Some(false);
        for part in self.closure(&[owner], follows)? {
            let declared = self.declared(part, case, key)?;
            let takes_the_rest = part.child(Keyword::Additional).is_some()
                || part.id != owner.id && part.child(Keyword::UnevaluatedProperties).is_some();
            if takes_the_rest || declared.iter().any(|applied| applied.is_certain) {
                return Ok(Some(true));
            }
            if !declared.is_empty() {
                answer = None;
            }
        }
        Ok(answer)
    }

    /// Returns the subschemas for a key in `properties`, `patternProperties` and `additionalProperties`.
    fn declared(
        &mut self,
        owner: Subschema<'a>,
        case: &Case<'a>,
        key: Key<'a>,
    ) -> Outcome<Vec<KeySubschema<'a>>> {
        let mut found = Vec::new();
        self.take(1)?;
        if let Key::Name(name) = key {
            self.take(name.len() / BYTES_PER_STEP)?;
            let role = Keyword::Property;
            let named = owner.named(role, name);
            found.extend(named.map(|edge| KeySubschema {
                role,
                name,
                part: owner.at(edge),
                is_certain: true,
            }));
        }
        for edge in owner.node().edges(Keyword::Pattern) {
            self.take((1 + case.parts.len()) * (1 + edge.name.len() / BYTES_PER_STEP))?;
            let is_written = || case.parts.iter().any(|part| part.named(edge.role, &edge.name).is_some());
            let matches = match key {
                Key::Name(name) => self.matches(owner, &edge.name, name)?,
                Key::Matching(pattern) if pattern == edge.name => Some(true),
                Key::Matching(pattern) => are_disjoint(pattern, &edge.name).then_some(false),
                Key::Other => is_written().then_some(false),
            };
            if matches != Some(false) {
                let is_certain = matches.is_some();
                found.push(KeySubschema {
                    role: edge.role,
                    name: &edge.name,
                    part: owner.at(edge),
                    is_certain,
                });
            }
        }
        if let Some(part) = owner.child(Keyword::Additional)
            && !found.iter().any(|applied| applied.is_certain)
        {
            found.push(KeySubschema {
                role: Keyword::Additional,
                name: "",
                part,
                is_certain: found.is_empty(),
            });
        }
        Ok(found)
    }
}

/// True if the patterns are anchored to conflicting literal prefixes, such as `^s_` and `^i_`, so that no
/// name matches both.
fn are_disjoint(a: &str, b: &str) -> bool {
    beginning(a).zip(beginning(b)).any(|(a, b)| a != b)
}

/// Returns the literal prefix of every match of a pattern, as far as a simple inspection can determine it.
fn beginning(pattern: &str) -> impl Iterator<Item = u8> {
    let is_plain = pattern.len() <= 4 * BYTES_PER_STEP && !pattern.contains('|');
    let rest = if is_plain { pattern.strip_prefix('^').unwrap_or_default() } else { "" };
    let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-').unwrap_or(rest.len());
    let last_is_optional = rest[end..].starts_with(['?', '*', '{']);
    rest.bytes().take(end.saturating_sub(last_is_optional.into()))
}
