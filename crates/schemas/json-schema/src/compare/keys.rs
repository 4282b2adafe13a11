//! Finds the subschemas that apply to a property of an object, for the JSON Schema compatibility check.
//!
//! The check must show that the reader accepts every property of a *case*, which is a set of objects that the
//! writer's schema allows, given as a list of subschemas that they all match. There are infinitely many
//! property names, so they are grouped into [`Key`]s: one for each listed name, one for each of the writer's
//! patterns, and one for all other names.
//!
//! A property is governed by `properties` and `patternProperties`, failing those by `additionalProperties`,
//! and failing that by `unevaluatedProperties`. It is not always known whether a subschema applies to a key,
//! for example because two different patterns may overlap. Such a subschema is *uncertain*, and is treated
//! conservatively: the reader's must be satisfied as if it applied, whereas the writer's is not relied on.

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
    pub(super) keyword: Keyword,
    /// The property or the pattern, for the keywords that have one.
    pub(super) name: &'a str,
    pub(super) subschema: Subschema<'a>,
    /// False if the subschema may apply to only some of the values.
    is_certain: bool,
}

impl KeySubschema<'_> {
    /// True if the property must be absent.
    pub(super) fn forbids(&self) -> bool {
        self.is_certain && self.subschema.rules.kinds == Kinds::NONE
    }
}

impl Case<'_> {
    pub(super) fn requires(&self, name: &str) -> bool {
        self.subschemas.iter().any(|subschema| subschema.rules.required.contains(name))
    }
}

impl<'a> Comparer<'a> {
    /// Returns the writer's subschemas that a property must match, or `None` if the case cannot have that
    /// property. Under the lenient policy, a property that the writer's schema does not describe is assumed
    /// to be absent.
    pub(super) fn writer_subschemas(
        &mut self,
        case: &Case<'a>,
        key: Key<'a>,
    ) -> Outcome<Option<Vec<Subschema<'a>>>> {
        let mut is_described = matches!(key, Key::Name(name) if case.requires(name));
        let mut written = Vec::new();
        for subschema in case.subschemas.iter() {
            for KeySubschema { keyword, subschema, is_certain, .. } in
                self.applicable_subschemas(*subschema, case, key)?
            {
                is_described |=
                    matches!(keyword, Keyword::Property | Keyword::Pattern) || !subschema.accepts_all();
                written.extend(is_certain.then_some(subschema));
            }
        }
        let is_forbidden = written.iter().any(|subschema| subschema.rules.kinds == Kinds::NONE);
        Ok((!is_forbidden && (is_described || !self.is_lenient())).then_some(written))
    }

    /// Returns the subschemas of `owner` that may apply to a key of the case.
    pub(super) fn applicable_subschemas(
        &mut self,
        owner: Subschema<'a>,
        case: &Case<'a>,
        key: Key<'a>,
    ) -> Outcome<Vec<KeySubschema<'a>>> {
        let keyword = Keyword::UnevaluatedProperties;
        let mut found = self.declared(owner, case, key)?;
        let Some(subschema) = owner.child(keyword) else { return Ok(found) };
        // `unevaluatedProperties` does not apply to a key that `owner` or its `allOf` evaluates, because
        // those always apply. It certainly applies if no conditional subschema, such as a branch of `anyOf`,
        // can evaluate the key either.
        if self.evaluates(owner, |keyword| keyword == Keyword::AllOf, case, key)? != Some(true) {
            let is_certain = self.evaluates(owner, Keyword::is_in_place, case, key)? == Some(false);
            found.push(KeySubschema { keyword, name: "", subschema, is_certain });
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
        let mut is_evaluated = Some(false);
        for subschema in self.closure(&[owner], follows)? {
            let declared = self.declared(subschema, case, key)?;
            let takes_the_rest = subschema.child(Keyword::Additional).is_some()
                || subschema.id != owner.id && subschema.child(Keyword::UnevaluatedProperties).is_some();
            if takes_the_rest || declared.iter().any(|applied| applied.is_certain) {
                return Ok(Some(true));
            }
            if !declared.is_empty() {
                is_evaluated = None;
            }
        }
        Ok(is_evaluated)
    }

    /// Returns the subschemas for a key in `properties`, `patternProperties` and `additionalProperties`.
    fn declared(
        &mut self,
        owner: Subschema<'a>,
        case: &Case<'a>,
        key: Key<'a>,
    ) -> Outcome<Vec<KeySubschema<'a>>> {
        let mut found = Vec::new();
        self.charge_steps(1)?;
        if let Key::Name(name) = key {
            self.charge_steps(name.len() / BYTES_PER_STEP)?;
            let keyword = Keyword::Property;
            let named = owner.named(keyword, name);
            found.extend(named.map(|edge| KeySubschema {
                keyword,
                name,
                subschema: owner.at(edge),
                is_certain: true,
            }));
        }
        for edge in owner.node().edges(Keyword::Pattern) {
            self.charge_steps((1 + case.subschemas.len()) * (1 + edge.name.len() / BYTES_PER_STEP))?;
            let is_written = || {
                case.subschemas.iter().any(|subschema| subschema.named(edge.keyword, &edge.name).is_some())
            };
            let matches = match key {
                Key::Name(name) => self.matches(owner, &edge.name, name)?,
                Key::Matching(pattern) if pattern == edge.name => Some(true),
                Key::Matching(pattern) => are_disjoint(pattern, &edge.name).then_some(false),
                Key::Other => is_written().then_some(false),
            };
            if matches != Some(false) {
                let is_certain = matches.is_some();
                found.push(KeySubschema {
                    keyword: edge.keyword,
                    name: &edge.name,
                    subschema: owner.at(edge),
                    is_certain,
                });
            }
        }
        if let Some(subschema) = owner.child(Keyword::Additional)
            && !found.iter().any(|applied| applied.is_certain)
        {
            found.push(KeySubschema {
                keyword: Keyword::Additional,
                name: "",
                subschema,
                is_certain: found.is_empty(),
            });
        }
        Ok(found)
    }
}

/// True if the patterns are anchored to conflicting literal prefixes, such as `^s_` and `^i_`, so that no
/// name matches both.
fn are_disjoint(a: &str, b: &str) -> bool {
    literal_prefix(a).zip(literal_prefix(b)).any(|(a, b)| a != b)
}

/// Returns the literal prefix of every match of a pattern, as far as a simple inspection can determine it.
fn literal_prefix(pattern: &str) -> impl Iterator<Item = u8> {
    let is_plain = pattern.len() <= 4 * BYTES_PER_STEP && !pattern.contains('|');
    let rest = if is_plain { pattern.strip_prefix('^').unwrap_or_default() } else { "" };
    let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-').unwrap_or(rest.len());
    let last_is_optional = rest[end..].starts_with(['?', '*', '{']);
    rest.bytes().take(end.saturating_sub(last_is_optional.into()))
}
