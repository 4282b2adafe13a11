//! Checks a payload against a graph. Each subschema ends at its first failure.
//!
//! An unchecked pattern is *guessed* to be in the payload's favour. So a failure is always sure, but a
//! success may not be. `not`, `if`, `oneOf`, `maxContains` and `unevaluated…` act only on sure ones.

mod failure;
mod members;

use ottla_schema_format::{
    Invalid,
    limits::{MAX_STEPS, Steps},
};

use self::failure::{Failure, Rule};
use crate::{
    bounds,
    graph::{BYTES_PER_STEP, Graph, Part, Role},
    multiple::is_multiple,
    pattern::Matcher,
    payload::Item,
    value::float,
};

/// The steps that each payload may take, whatever its size.
const BASE_STEPS: usize = 20_000;
/// The further steps for each byte of a payload, up to `MAX_STEPS`. A payload that needs more is refused.
const STEPS_PER_BYTE: usize = 64;
/// The steps of applying one subschema to one value.
const VISIT_STEPS: usize = 3;
/// The steps of `multipleOf`.
const DIVISION_STEPS: usize = 4;
/// Maximum number of subschemas that are applied within each other. A payload that needs more is refused.
const MAX_NESTING: usize = 64;
/// From 2^53 on, different integers round to the same double. A number that rounds to its bound is a guess.
const FIRST_ROUNDED: f64 = 9_007_199_254_740_992.0;

type Outcome<'a, T = ()> = Result<T, Box<Failure<'a>>>;

/// Checks a payload whose text has `bytes` bytes.
pub(crate) fn check(graph: &Graph, payload: &Item<'_>, bytes: usize) -> Result<(), Invalid> {
    let steps = Steps::new(MAX_STEPS.min(STEPS_PER_BYTE.saturating_mul(bytes).saturating_add(BASE_STEPS)));
    let mut check = Check { steps, matcher: Matcher::default(), depth: 0, guesses: 0 };
    check.visit(graph.part(0), payload, &mut []).map_err(|failure| failure.explain())
}

/// The result of a subschema whose failure does not end the check.
enum Verdict<'a> {
    Fits,
    /// It fits if the guesses are right.
    MayFit,
    Fails(Box<Failure<'a>>),
}

/// The state of one check.
///
/// Its functions get `seen`, which tells for each item or member whether a subschema has evaluated it.
/// That is empty unless a keyword `unevaluated…` needs it.
struct Check {
    steps: Steps,
    matcher: Matcher,
    depth: usize,
    /// The number of guesses, apart from those in branches that have failed.
    guesses: usize,
}

impl<'a> Check {
    fn take(&mut self, steps: usize) -> Outcome<'a> {
        self.steps.take(steps).or_else(|_| Rule::Work.broken())
    }

    fn visit(&mut self, part: Part<'a>, value: &'a Item<'a>, seen: &mut [bool]) -> Outcome<'a> {
        if self.depth == MAX_NESTING {
            return Rule::Nesting.broken();
        }
        self.rules(part, value)?;
        if part.edges.is_empty() {
            return Ok(());
        }
        self.depth += 1;
        let outcome = match value {
            Item::Array(_) => self.with_rest(part, Role::UnevaluatedItems, value, seen),
            Item::Object(_) => self.with_rest(part, Role::UnevaluatedProperties, value, seen),
            _ => self.in_place(part, value, seen),
        };
        self.depth -= 1;
        outcome
    }

    /// Visits a subschema that may fail. Only a success changes `seen`.
    fn attempt(
        &mut self,
        part: Part<'a>,
        value: &'a Item<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a, Verdict<'a>> {
        self.take(seen.len())?;
        let mut own = vec![false; seen.len()];
        let guesses = self.guesses;
        match self.visit(part, value, &mut own) {
            Ok(()) => {
                seen.iter_mut().zip(own).for_each(|(seen, own)| *seen |= own);
                Ok(if self.guesses == guesses { Verdict::Fits } else { Verdict::MayFit })
            }
            Err(failure) if failure.is_limit() => Err(failure),
            Err(failure) => {
                self.guesses = guesses;
                Ok(Verdict::Fails(failure))
            }
        }
    }

    /// Checks the keywords without subschemas.
    fn rules(&mut self, part: Part<'a>, value: &'a Item<'a>) -> Outcome<'a> {
        let rules = &part.node().rules;
        let kind = value.kind();
        self.take(VISIT_STEPS)?;
        if !rules.kinds.has(kind) {
            return Rule::Type(rules.kinds, kind).broken();
        }
        self.take(part.weight + rules.limits.len() + value.text().len() / BYTES_PER_STEP)?;
        if rules.values.as_ref().is_some_and(|values| !values.values().any(|other| value.equals(other))) {
            return Rule::Values.broken();
        }
        if !rules.limits.is_empty()
            && let Some((keyword, bound)) = bounds::broken(part, kind, value.measure())
        {
            if bound.abs() < FIRST_ROUNDED || bound != value.measure() {
                return Rule::Bound(keyword, bound, value.measure()).broken();
            }
            self.guesses += 1;
        }
        match value {
            Item::Number(number) => {
                let Some(&divisor) = rules.limits.get("multipleOf") else { return Ok(()) };
                self.take(DIVISION_STEPS)?;
                let whole = number.as_i128().map(|whole| is_multiple(whole, divisor));
                if !whole.unwrap_or_else(|| is_multiple(float(number), divisor)) {
                    return Rule::Multiple(divisor, number).broken();
                }
            }
            Item::String(text) => {
                if let Some(pattern) = &rules.pattern
                    && self.matches(part, pattern, text)? == Some(false)
                {
                    return Rule::Pattern(pattern).broken();
                }
            }
            Item::Array(items) if rules.unique => self.unique(items)?,
            Item::Object(_) => {
                if let Some(name) = rules.required.iter().find(|name| value.get(name).is_none()) {
                    return Rule::Required(name).broken();
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Matches a pattern of `owner`. If the pattern is unchecked, it counts a guess, and returns `None`.
    fn matches(&mut self, owner: Part<'a>, pattern: &str, text: &str) -> Outcome<'a, Option<bool>> {
        self.take(1 + pattern.len() / BYTES_PER_STEP)?;
        let Some(pattern) = owner.graph.patterns.get(pattern) else {
            self.guesses += 1;
            return Ok(None);
        };
        self.take(self.matcher.steps(pattern, text))?;
        Ok(Some(self.matcher.is_match(pattern, text)))
    }

    /// Applies the subschemas for the value itself.
    fn in_place(&mut self, part: Part<'a>, value: &'a Item<'a>, seen: &mut [bool]) -> Outcome<'a> {
        for edges in part.node().in_place().chunk_by(|a, b| a.role == b.role) {
            self.take(edges.len())?;
            let first = part.at(&edges[0]);
            match edges[0].role {
                role @ (Role::AnyOf | Role::OneOf) => self.branches(part, role, value, seen)?,
                Role::Not => {
                    if matches!(self.attempt(first, value, &mut [])?, Verdict::Fits) {
                        return Rule::Not.broken();
                    }
                }
                Role::If => {
                    let next = match self.attempt(first, value, seen)? {
                        Verdict::Fits => part.child(Role::Then),
                        Verdict::MayFit => None,
                        Verdict::Fails(_) => part.child(Role::Else),
                    };
                    next.map_or(Ok(()), |next| self.visit(next, value, seen))?;
                }
                Role::Then | Role::Else => {}
                role => {
                    for edge in edges {
                        self.take(edge.name.len() / BYTES_PER_STEP)?;
                        if role == Role::AllOf || value.get(&edge.name).is_some() {
                            self.visit(part.at(edge), value, seen)?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks `anyOf` or `oneOf`. If all branches fail, it prefers the reason of one with the value's type.
    fn branches(
        &mut self,
        part: Part<'a>,
        role: Role,
        value: &'a Item<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        let mut reason: Option<Box<Failure<'a>>> = None;
        let mut sure = None;
        let mut may_fit = false;
        for (index, edge) in part.edges(role).iter().enumerate() {
            match self.attempt(part.at(edge), value, seen)? {
                Verdict::Fits if role == Role::AnyOf && seen.is_empty() => return Ok(()),
                Verdict::Fits if role == Role::OneOf => {
                    if let Some(earlier) = sure.replace(index) {
                        return Rule::OneOf(earlier, index).broken();
                    }
                }
                Verdict::Fits | Verdict::MayFit => may_fit = true,
                Verdict::Fails(failure) => {
                    if reason.as_ref().is_none_or(|known| known.is_other_type() && !failure.is_other_type()) {
                        reason = Some(failure);
                    }
                }
            }
        }
        if sure.is_some() || may_fit { Ok(()) } else { reason.map_or(Ok(()), Err) }
    }
}
