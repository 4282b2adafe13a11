//! Validates a payload against a schema graph. Evaluation of a subschema stops at its first failure.
//!
//! Some patterns cannot be evaluated (see the `pattern` module), and their result is *guessed* in the
//! payload's favor. A failure is therefore always certain, but a success may not be. `not`, `if`, `oneOf`,
//! `maxContains` and `unevaluated…` can turn a subschema's success into a failure, so they act only on
//! certain successes.

mod failure;
mod members;

use ottla_schema_format::{
    Invalid,
    limits::{MAX_STEPS, StepBudget},
};

use self::failure::{Failure, Rule};
use crate::{
    bounds,
    graph::{BYTES_PER_STEP, Graph, Keyword, Subschema},
    multiple::is_multiple,
    pattern::Matcher,
    payload::PayloadValue,
    value::float,
};

/// The steps (units of the work budget) that each payload may take, whatever its size.
const BASE_STEPS: usize = 20_000;
/// Additional steps per byte of the payload, up to `MAX_STEPS` in total. A payload that needs more is
/// refused.
const STEPS_PER_BYTE: usize = 64;
/// The steps of applying one subschema to one value.
const VISIT_STEPS: usize = 3;
/// The steps of `multipleOf`.
const DIVISION_STEPS: usize = 4;
/// Maximum nesting depth of applied subschemas. A payload that needs more is refused.
const MAX_NESTING: usize = 64;
/// From 2^53 on, different integers round to the same double. If such a number equals its bound after
/// rounding, the result is a guess.
const FIRST_ROUNDED: f64 = 9_007_199_254_740_992.0;

type Outcome<'a, T = ()> = Result<T, Box<Failure<'a>>>;

/// Checks a payload whose text has `bytes` bytes.
pub(crate) fn check(graph: &Graph, payload: &PayloadValue<'_>, bytes: usize) -> Result<(), Invalid> {
    let steps =
        StepBudget::new(MAX_STEPS.min(STEPS_PER_BYTE.saturating_mul(bytes).saturating_add(BASE_STEPS)));
    let mut check = Check { steps, matcher: Matcher::default(), depth: 0, guesses: 0 };
    check.visit(graph.subschema(0), payload, &mut []).map_err(|failure| failure.explain())
}

/// The result of a subschema whose failure does not end the check.
enum MatchResult<'a> {
    Fits,
    /// The value matches if the guesses are right.
    MayFit,
    Fails(Box<Failure<'a>>),
}

/// The state of one check.
///
/// The `seen` parameter of its methods tracks, for each item or member of the value, whether a subschema has
/// evaluated it. It is empty unless an `unevaluated…` keyword needs it.
struct Check {
    steps: StepBudget,
    matcher: Matcher,
    depth: usize,
    /// The number of guesses so far, excluding those in failed branches.
    guesses: usize,
}

impl<'a> Check {
    fn charge_steps(&mut self, steps: usize) -> Outcome<'a> {
        self.steps.take(steps).or_else(|_| Rule::Work.fail())
    }

    /// Checks a value against a subschema, including all subschemas within it.
    fn visit(
        &mut self,
        subschema: Subschema<'a>,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        if self.depth == MAX_NESTING {
            return Rule::Nesting.fail();
        }
        self.check_rules(subschema, value)?;
        if subschema.edges.is_empty() {
            return Ok(());
        }
        self.depth += 1;
        let outcome = match value {
            PayloadValue::Array(_) => {
                self.apply_with_unevaluated(subschema, Keyword::UnevaluatedItems, value, seen)
            }
            PayloadValue::Object(_) => {
                self.apply_with_unevaluated(subschema, Keyword::UnevaluatedProperties, value, seen)
            }
            _ => self.in_place(subschema, value, seen),
        };
        self.depth -= 1;
        outcome
    }

    /// Visits a subschema that may fail. Only a success changes `seen`.
    fn attempt(
        &mut self,
        subschema: Subschema<'a>,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a, MatchResult<'a>> {
        self.charge_steps(seen.len())?;
        let mut own = vec![false; seen.len()];
        let guesses = self.guesses;
        match self.visit(subschema, value, &mut own) {
            Ok(()) => {
                seen.iter_mut().zip(own).for_each(|(seen, own)| *seen |= own);
                Ok(if self.guesses == guesses { MatchResult::Fits } else { MatchResult::MayFit })
            }
            Err(failure) if failure.is_limit() => Err(failure),
            Err(failure) => {
                self.guesses = guesses;
                Ok(MatchResult::Fails(failure))
            }
        }
    }

    /// Checks the keywords without subschemas.
    fn check_rules(&mut self, subschema: Subschema<'a>, value: &'a PayloadValue<'a>) -> Outcome<'a> {
        let rules = &subschema.node().rules;
        let kind = value.kind();
        self.charge_steps(VISIT_STEPS)?;
        if !rules.kinds.has(kind) {
            return Rule::Type(rules.kinds, kind).fail();
        }
        self.charge_steps(subschema.weight + rules.limits.len() + value.text().len() / BYTES_PER_STEP)?;
        if rules.values.as_ref().is_some_and(|values| !values.values().any(|other| value.equals(other))) {
            return Rule::Values.fail();
        }
        if !rules.limits.is_empty()
            && let Some((keyword, bound)) = bounds::violated_bound(subschema, kind, value.measure())
        {
            if bound.abs() < FIRST_ROUNDED || bound != value.measure() {
                return Rule::Bound { keyword, bound, got: value.measure() }.fail();
            }
            self.guesses += 1;
        }
        match value {
            PayloadValue::Number(number) => {
                let Some(&divisor) = rules.limits.get("multipleOf") else { return Ok(()) };
                self.charge_steps(DIVISION_STEPS)?;
                let whole = number.as_i128().map(|whole| is_multiple(whole, divisor));
                if !whole.unwrap_or_else(|| is_multiple(float(number), divisor)) {
                    return Rule::Multiple(divisor, number).fail();
                }
            }
            PayloadValue::String(text) => {
                if let Some(pattern) = &rules.pattern
                    && self.matches(subschema, pattern, text)? == Some(false)
                {
                    return Rule::Pattern(pattern).fail();
                }
            }
            PayloadValue::Array(items) if rules.unique => self.unique(items)?,
            PayloadValue::Object(_) => {
                if let Some(name) = rules.required.iter().find(|name| value.get(name).is_none()) {
                    return Rule::Required(name).fail();
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Matches a pattern of `owner`. If the pattern is unchecked, it counts a guess, and returns `None`.
    fn matches(&mut self, owner: Subschema<'a>, pattern: &str, text: &str) -> Outcome<'a, Option<bool>> {
        self.charge_steps(1 + pattern.len() / BYTES_PER_STEP)?;
        let Some(pattern) = owner.graph.patterns.get(pattern) else {
            self.guesses += 1;
            return Ok(None);
        };
        self.charge_steps(self.matcher.steps(pattern, text))?;
        Ok(Some(self.matcher.is_match(pattern, text)))
    }

    /// Applies the in-place subschemas: those that apply to the value itself rather than to its items or
    /// members.
    fn in_place(
        &mut self,
        subschema: Subschema<'a>,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        for edges in subschema.node().in_place().chunk_by(|a, b| a.keyword == b.keyword) {
            self.charge_steps(edges.len())?;
            let first = subschema.at(&edges[0]);
            // `then` and `else` are handled with their `if`. The last arm covers `allOf` and the
            // dependencies, which apply only if the value has their property.
            match edges[0].keyword {
                keyword @ (Keyword::AnyOf | Keyword::OneOf) => {
                    self.branches(subschema, keyword, value, seen)?
                }
                Keyword::Not => {
                    if matches!(self.attempt(first, value, &mut [])?, MatchResult::Fits) {
                        return Rule::Not.fail();
                    }
                }
                Keyword::If => {
                    let next = match self.attempt(first, value, seen)? {
                        MatchResult::Fits => subschema.child(Keyword::Then),
                        MatchResult::MayFit => None,
                        MatchResult::Fails(_) => subschema.child(Keyword::Else),
                    };
                    next.map_or(Ok(()), |next| self.visit(next, value, seen))?;
                }
                Keyword::Then | Keyword::Else => {}
                keyword => {
                    for edge in edges {
                        self.charge_steps(edge.name.len() / BYTES_PER_STEP)?;
                        if keyword == Keyword::AllOf || value.get(&edge.name).is_some() {
                            self.visit(subschema.at(edge), value, seen)?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks `anyOf` or `oneOf`. If all branches fail, it prefers to report a branch that allows the value's
    /// type.
    fn branches(
        &mut self,
        subschema: Subschema<'a>,
        keyword: Keyword,
        value: &'a PayloadValue<'a>,
        seen: &mut [bool],
    ) -> Outcome<'a> {
        let mut reason: Option<Box<Failure<'a>>> = None;
        let mut certain_branch = None;
        let mut may_fit = false;
        for (index, edge) in subschema.edges(keyword).iter().enumerate() {
            match self.attempt(subschema.at(edge), value, seen)? {
                MatchResult::Fits if keyword == Keyword::AnyOf && seen.is_empty() => return Ok(()),
                MatchResult::Fits if keyword == Keyword::OneOf => {
                    if let Some(earlier) = certain_branch.replace(index) {
                        return Rule::OneOf(earlier, index).fail();
                    }
                }
                MatchResult::Fits | MatchResult::MayFit => may_fit = true,
                MatchResult::Fails(failure) => {
                    if reason.as_ref().is_none_or(|known| known.is_wrong_type() && !failure.is_wrong_type()) {
                        reason = Some(failure);
                    }
                }
            }
        }
        if certain_branch.is_some() || may_fit { Ok(()) } else { reason.map_or(Ok(()), Err) }
    }
}
