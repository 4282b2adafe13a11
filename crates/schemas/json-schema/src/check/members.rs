//! Checks the items of arrays and the members of objects.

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
    /// Applies all subschemas to an array or an object. `role` is the `unevaluated…` keyword for that kind of
    /// value.
    pub(super) fn apply_with_unevaluated(
        &mut self,
        part: Subschema<'a>,
        role: Keyword,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        let Some(rest) = part.child(role) else { return self.evaluate(part, value, seen) };
        // Start with nothing marked, because `unevaluated…` ignores what enclosing subschemas have evaluated.
        self.take(value.len())?;
        let mut own = vec![false; value.len()];
        let guesses = self.guesses;
        self.evaluate(part, value, &mut own)?;
        seen.fill(true);
        // After a guess about an unchecked pattern, it is unknown what was evaluated, so the value passes.
        if self.guesses != guesses {
            return Ok(());
        }
        (0..own.len()).filter(|index| !own[*index]).try_for_each(|index| match value {
            PayloadValue::Array(items) => self.within(rest, Segment::Index(index), &items[index]),
            PayloadValue::Object(members) => self.other_member(rest, role, &members[index]),
            _ => Ok(()),
        })
    }

    /// Applies all subschemas except those of `unevaluated…`: first to the items or members, and then to the
    /// value itself.
    fn evaluate(
        &mut self,
        part: Subschema<'a>,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        if part.in_place().len() < part.edges.len() {
            self.take(value.len())?;
            match value {
                PayloadValue::Array(items) => self.array(part, items, seen)?,
                PayloadValue::Object(members) => self.object(part, members, seen)?,
                _ => {}
            }
        }
        self.in_place(part, value, seen)
    }

    /// Checks an item or a member, and adds `segment` to the path of a failure.
    fn within(
        &mut self,
        part: Subschema<'a>,
        segment: Segment<'a>,
        value: &'a PayloadValue<'a>,
    ) -> Outcome<'a> {
        self.visit(part, value, &mut []).map_err(|mut failure| {
            failure.path.push(segment);
            failure
        })
    }

    /// Checks `prefixItems`, `items` and `contains`.
    fn array(
        &mut self,
        part: Subschema<'a>,
        items: &'a [PayloadValue<'a>],
        seen: &mut [bool],
    ) -> Outcome<'a> {
        for (index, item) in items.iter().enumerate() {
            let Some(inner) = part.item(index) else { break };
            self.within(inner, Segment::Index(index), item)?;
            mark(seen, index);
        }
        let Some(wanted) = part.child(Keyword::Contains) else { return Ok(()) };
        let mut sure = 0.0;
        let mut possible = 0.0;
        for (index, item) in items.iter().enumerate() {
            match self.attempt(wanted, item, &mut [])? {
                MatchResult::Fits => sure += 1.0,
                MatchResult::MayFit => {}
                MatchResult::Fails(_) => continue,
            }
            possible += 1.0;
            mark(seen, index);
        }
        let limit = |keyword| part.rules.limits.get(keyword).copied();
        match (limit("minContains").unwrap_or(1.0), limit("maxContains")) {
            (least, _) if possible < least => Rule::Contains("at least", least, possible).broken(),
            (_, Some(most)) if sure > most => Rule::Contains("at most", most, sure).broken(),
            _ => Ok(()),
        }
    }

    pub(super) fn unique(&mut self, items: &[PayloadValue<'_>]) -> Outcome<'a> {
        self.take(items.iter().map(PayloadValue::steps).sum())?;
        let mut earlier = HashSet::with_capacity(items.len());
        let repeated = items.iter().position(|item| !earlier.insert(item));
        repeated.map_or(Ok(()), |index| Rule::Unique(index).broken())
    }

    /// Checks `propertyNames`, `properties`, `patternProperties` and `additionalProperties`.
    fn object(
        &mut self,
        part: Subschema<'a>,
        members: &'a [[PayloadValue<'a>; 2]],
        seen: &mut [bool],
    ) -> Outcome<'a> {
        let other = part.child(Keyword::Additional);
        let names = part.child(Keyword::Names);
        let patterns = part.edges(Keyword::Pattern);
        for (index, member @ [key, value]) in members.iter().enumerate() {
            let name = key.text();
            self.take(name.len() / BYTES_PER_STEP)?;
            if let Some(names) = names
                && matches!(self.attempt(names, key, &mut [])?, MatchResult::Fails(_))
            {
                return Rule::Name(name).broken();
            }
            let mut is_known = false;
            if let Some(edge) = part.named(Keyword::Property, name) {
                self.within(part.at(edge), Segment::Name(name), value)?;
                is_known = true;
            }
            for edge in patterns {
                let matches = self.matches(part, &edge.name, name)?;
                if matches == Some(true) {
                    self.within(part.at(edge), Segment::Name(name), value)?;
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
    /// `role`.
    fn other_member(
        &mut self,
        part: Subschema<'a>,
        role: Keyword,
        [key, value]: &'a [PayloadValue<'a>; 2],
    ) -> Outcome<'a> {
        if part.rules.kinds == Kinds::NONE {
            return Rule::Other(role, key.text()).broken();
        }
        self.within(part, Segment::Name(key.text()), value)
    }
}

fn mark(seen: &mut [bool], index: usize) {
    if let Some(seen) = seen.get_mut(index) {
        *seen = true;
    }
}
