//! The part of JSON Schema payload validation that checks the items of arrays and the members of objects.
//!
//! `unevaluatedItems` and `unevaluatedProperties` apply to whatever no other keyword has evaluated. The
//! parameter `seen` tracks that with one flag for each item or member, and is empty if no such keyword needs
//! it.
//!
//! A pattern that the regex engine does not support is *guessed* in the payload's favor, and counted in
//! `guesses`. A match that depends on a guess (`MayFit`) must never cause a rejection, so it counts toward
//! `minContains` but not toward `maxContains`.

use std::collections::HashSet;

use super::{
    Check, MatchResult, Outcome,
    failure::{Rule, Segment},
};
use crate::{
    graph::{BYTES_PER_STEP, Keyword, Subschema},
    payload::PayloadValue,
    value::Kinds,
};

impl<'a> Check {
    /// Applies all subschemas to an array or an object. `keyword` is the `unevaluated…` keyword for that kind
    /// of value.
    pub(super) fn apply_with_unevaluated(
        &mut self,
        subschema: Subschema<'a>,
        keyword: Keyword,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        let Some(rest) = subschema.child(keyword) else { return self.evaluate(subschema, value, seen) };
        // Start with nothing marked, because `unevaluated…` ignores what enclosing subschemas have evaluated.
        self.charge_steps(value.len())?;
        let mut own = vec![false; value.len()];
        let guesses = self.guesses;
        self.evaluate(subschema, value, &mut own)?;
        // For enclosing subschemas, everything is now evaluated, because `rest` covers what remains.
        seen.fill(true);
        // After a guess about an unchecked pattern, it is unknown what was evaluated, so the value passes.
        if self.guesses != guesses {
            return Ok(());
        }
        (0..own.len()).filter(|index| !own[*index]).try_for_each(|index| match value {
            PayloadValue::Array(items) => self.within(rest, Segment::Index(index), &items[index]),
            PayloadValue::Object(members) => self.other_member(rest, keyword, &members[index]),
            _ => Ok(()),
        })
    }

    /// Applies all subschemas except those of `unevaluated…`: first to the items or members, and then to the
    /// value itself.
    fn evaluate(
        &mut self,
        subschema: Subschema<'a>,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        if subschema.in_place().len() < subschema.edges.len() {
            self.charge_steps(value.len())?;
            match value {
                PayloadValue::Array(items) => self.array(subschema, items, seen)?,
                PayloadValue::Object(members) => self.object(subschema, members, seen)?,
                _ => {}
            }
        }
        self.in_place(subschema, value, seen)
    }

    /// Checks an item or a member, and adds `segment` to the path of a failure.
    fn within(
        &mut self,
        subschema: Subschema<'a>,
        segment: Segment<'a>,
        value: &'a PayloadValue<'a>,
    ) -> Outcome<'a> {
        self.visit(subschema, value, &mut []).map_err(|mut failure| {
            failure.path.push(segment);
            failure
        })
    }

    /// Checks `prefixItems`, `items` and `contains`.
    fn array(
        &mut self,
        subschema: Subschema<'a>,
        items: &'a [PayloadValue<'a>],
        seen: &mut [bool],
    ) -> Outcome<'a> {
        for (index, item) in items.iter().enumerate() {
            let Some(item_schema) = subschema.item(index) else { break };
            self.within(item_schema, Segment::Index(index), item)?;
            mark(seen, index);
        }
        let Some(contains) = subschema.child(Keyword::Contains) else { return Ok(()) };
        let mut certain = 0.0;
        let mut possible = 0.0;
        for (index, item) in items.iter().enumerate() {
            match self.attempt(contains, item, &mut [])? {
                MatchResult::Fits => certain += 1.0,
                MatchResult::MayFit => {}
                MatchResult::Fails(_) => continue,
            }
            possible += 1.0;
            mark(seen, index);
        }
        let limit = |keyword| subschema.rules.limits.get(keyword).copied();
        match (limit("minContains").unwrap_or(1.0), limit("maxContains")) {
            (least, _) if possible < least => {
                Rule::Contains { comparison: "at least", bound: least, got: possible }.fail()
            }
            (_, Some(most)) if certain > most => {
                Rule::Contains { comparison: "at most", bound: most, got: certain }.fail()
            }
            _ => Ok(()),
        }
    }

    pub(super) fn unique(&mut self, items: &[PayloadValue<'_>]) -> Outcome<'a> {
        self.charge_steps(items.iter().map(PayloadValue::steps).sum())?;
        let mut earlier = HashSet::with_capacity(items.len());
        let repeated = items.iter().position(|item| !earlier.insert(item));
        repeated.map_or(Ok(()), |index| Rule::Unique(index).fail())
    }

    /// Checks `propertyNames`, `properties`, `patternProperties` and `additionalProperties`.
    fn object(
        &mut self,
        subschema: Subschema<'a>,
        members: &'a [[PayloadValue<'a>; 2]],
        seen: &mut [bool],
    ) -> Outcome<'a> {
        let other = subschema.child(Keyword::Additional);
        let names = subschema.child(Keyword::Names);
        let patterns = subschema.edges(Keyword::Pattern);
        for (index, member @ [key, value]) in members.iter().enumerate() {
            let name = key.text();
            self.charge_steps(name.len() / BYTES_PER_STEP)?;
            if let Some(names) = names
                && matches!(self.attempt(names, key, &mut [])?, MatchResult::Fails(_))
            {
                return Rule::Name(name).fail();
            }
            let mut is_known = false;
            if let Some(edge) = subschema.named(Keyword::Property, name) {
                self.within(subschema.at(edge), Segment::Name(name), value)?;
                is_known = true;
            }
            for edge in patterns {
                let matches = self.matches(subschema, &edge.name, name)?;
                if matches == Some(true) {
                    self.within(subschema.at(edge), Segment::Name(name), value)?;
                }
                is_known |= matches != Some(false);
            }
            match other {
                _ if is_known => {}
                Some(other) => self.other_member(other, Keyword::Additional, member)?,
                None => continue,
            }
            mark(seen, index);
        }
        Ok(())
    }

    /// Checks a member that falls under `additionalProperties` or `unevaluatedProperties`, as given by
    /// `keyword`.
    fn other_member(
        &mut self,
        subschema: Subschema<'a>,
        keyword: Keyword,
        [key, value]: &'a [PayloadValue<'a>; 2],
    ) -> Outcome<'a> {
        if subschema.rules.kinds == Kinds::NONE {
            return Rule::ForbiddenProperty { keyword, name: key.text() }.fail();
        }
        self.within(subschema, Segment::Name(key.text()), value)
    }
}

fn mark(seen: &mut [bool], index: usize) {
    if let Some(seen) = seen.get_mut(index) {
        *seen = true;
    }
}
