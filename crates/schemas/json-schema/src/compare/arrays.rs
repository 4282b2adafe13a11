//! Compares the keywords of arrays and tuples.

use super::{Comparer, Mode, Outcome, cases::Case};
use crate::{
    graph::{Keyword, Subschema},
    value::Kinds,
};

/// Returns the writer's subschemas that the item at `index` must match.
fn written_item<'a>(case: &Case<'a>, index: usize) -> Vec<Subschema<'a>> {
    let unevaluated = |part: &Subschema<'a>| {
        let is_alone = part.in_place().is_empty() && part.child(Keyword::Contains).is_none();
        if is_alone { part.child(Keyword::UnevaluatedItems) } else { None }
    };
    case.parts.iter().filter_map(|part| part.item(index).or_else(|| unevaluated(part))).collect()
}

/// Returns `minContains` and `maxContains`.
fn matches_wanted(part: Subschema<'_>) -> (f64, f64) {
    let limit = |keyword| part.rules.limits.get(keyword).copied();
    (limit("minContains").unwrap_or(1.0), limit("maxContains").unwrap_or(f64::INFINITY))
}

impl<'a> Comparer<'a> {
    /// Proves that the reader accepts the items and the length of the case's arrays, and that its
    /// `uniqueItems` and `contains` hold.
    pub(super) fn array(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        let tuples = case.parts.iter().chain([&reader]).map(|part| part.edges(Keyword::Prefix).len());
        // The first item after the longest tuple represents all later items.
        let rest = tuples.max().unwrap_or_default();
        let mut longest = case.longest();
        for index in 0..=rest {
            self.take(1 + case.parts.len())?;
            let written = written_item(case, index);
            if index as f64 >= longest || written.iter().any(|part| part.rules.kinds == Kinds::NONE) {
                longest = longest.min(index as f64);
                break;
            }
            match reader.item(index).or_else(|| reader.child(Keyword::UnevaluatedItems)) {
                Some(item) if item.rules.kinds == Kinds::NONE => self.problem(&format!(
                    "the writer's schema allows an item at index {index}, but the reader's schema does not"
                ))?,
                Some(item) if index == rest => self.covers(item, written, "*")?,
                Some(item) => self.covers(item, written, &index.to_string())?,
                None => {}
            }
        }
        self.bounds(reader, case, 0.0, longest)?;
        if reader.rules.unique && longest > 1.0 && !case.parts.iter().any(|part| part.rules.unique) {
            self.problem("the reader's schema has \"uniqueItems\", but the writer's schema does not")?;
        }
        self.contains(reader, case)
    }

    /// Proves the reader's `contains`, with its minimum and maximum, from the writer's `contains` and length.
    fn contains(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        let Some(wanted) = reader.child(Keyword::Contains) else { return Ok(()) };
        let (least, most) = matches_wanted(reader);
        let mut has_enough = least == 0.0;
        let mut has_few_enough = case.longest() <= most;
        for part in case.parts.iter() {
            let Some(written) = part.child(Keyword::Contains) else { continue };
            let (written_least, written_most) = matches_wanted(*part);
            has_enough = has_enough
                || written_least >= least
                    && self.attempt(Mode::Attempt, &|this| this.covers(wanted, vec![written], "*"))?;
            has_few_enough = has_few_enough || written_most <= most && self.is_same(wanted, written)?;
        }
        if has_enough && has_few_enough {
            return Ok(());
        }
        self.problem("\"contains\" in the reader's schema asks for more than the writer's schema ensures")
    }
}
