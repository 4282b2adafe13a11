//! The part of the JSON Schema compatibility check that handles the reader's `anyOf`, `oneOf`, `not` and
//! `if`.
//!
//! The check splits the data that the writer's schema allows into *cases*, each a set of values of one JSON
//! type that match a list of the writer's subschemas. For one case, this file proves that the reader's
//! keyword rejects none of its values, and reports a problem if it cannot. It uses three tools:
//!
//! - `prove_accepts` proves that a subschema accepts every value of the case, and reports whatever it cannot
//!   prove. `add_claim` queues such a proof for a pair of subschemas.
//! - `attempt` runs a proof as a trial, and only returns whether it succeeded. `Mode::Exact` also turns off
//!   the check's lenient rules, such as accepting a change with a warning.
//! - `excludes` proves the opposite: that a subschema accepts no value of the case.

use super::{Comparer, Mode, Outcome, cases::Case, keys::Key};
use crate::{
    graph::{Keyword, Subschema},
    value::Kind,
};

impl<'a> Comparer<'a> {
    /// Proves that one branch of the reader's `anyOf` or `oneOf` accepts the whole case.
    ///
    /// Branches that cannot match any value of the case are dropped first. If several remain in a `oneOf`, a
    /// value may match more than one and be rejected, which is reported as a warning.
    pub(super) fn choice(&mut self, reader: Subschema<'a>, keyword: Keyword, case: &Case<'a>) -> Outcome {
        let branches: Vec<_> = reader.edges(keyword).iter().map(|edge| reader.at(edge)).collect();
        if branches.is_empty() || self.has_same_branches(&branches, keyword, case)? {
            return Ok(());
        }
        let mut candidates = Vec::new();
        for &branch in &branches {
            if !self.excludes(branch, case)? {
                candidates.push(branch);
            }
        }
        if let [only] = candidates[..] {
            return self.prove_accepts(only, case);
        }
        if !self.any_accepts(&candidates, case)? {
            let values = case.describe();
            self.report_problem(&format!(
                "no branch of \"{}\" in the reader's schema accepts {values} that the writer's schema allows",
                keyword.as_str()
            ))?;
            return self.nearest(&branches, case)?.map_or(Ok(()), |branch| self.prove_accepts(branch, case));
        }
        if keyword == Keyword::AnyOf {
            return Ok(());
        }
        self.accept_with_warning(
            "data of the writer's schema may fit several branches of \"oneOf\" in the reader's schema, and \
             is refused then. Use \"anyOf\", or give each branch a required property with its own \"const\"",
        )
    }

    /// True if the writer has the same keyword with identical branches in the same order.
    fn has_same_branches(
        &mut self,
        branches: &[Subschema<'a>],
        keyword: Keyword,
        case: &Case<'a>,
    ) -> Outcome<bool> {
        for subschema in
            case.subschemas.iter().filter(|subschema| subschema.edges(keyword).len() == branches.len())
        {
            let mut is_same = true;
            for (branch, edge) in branches.iter().zip(subschema.edges(keyword)) {
                is_same = is_same && self.is_same(*branch, subschema.at(edge))?;
            }
            if is_same {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn any_accepts(&mut self, branches: &[Subschema<'a>], case: &Case<'a>) -> Outcome<bool> {
        for &branch in branches {
            if self.has_same(branch, &case.subschemas)? {
                return Ok(true);
            }
        }
        for &branch in branches {
            if self.attempt(Mode::Attempt, &|this| this.prove_accepts(branch, case))? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the branch that shares the most properties with the case, because its problems best explain
    /// the incompatibility.
    fn nearest(&mut self, branches: &[Subschema<'a>], case: &Case<'a>) -> Outcome<Option<Subschema<'a>>> {
        let mut nearest = None;
        let mut most = 0;
        for &branch in branches.iter().filter(|branch| branch.rules.kinds.has(case.kind)) {
            let mut shared = 1;
            for edge in branch.node().edges(Keyword::Property) {
                let written = self.writer_subschemas(case, Key::Name(&edge.name))?.unwrap_or_default();
                shared +=
                    usize::from(!written.is_empty()) + usize::from(self.has_same(branch.at(edge), &written)?);
            }
            if shared > most {
                most = shared;
                nearest = Some(branch);
            }
        }
        Ok(nearest)
    }

    /// Proves that no value of the case matches the reader's `not`.
    pub(super) fn negation(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        let Some(refused) = reader.child(Keyword::Not) else { return Ok(()) };
        for written in case.children(Keyword::Not) {
            // Reader and writer swap roles here: the writer's `not` must reject everything that the reader's
            // rejects.
            if self.attempt(Mode::Exact, &|this| this.add_claim(written, vec![refused], ""))? {
                return Ok(());
            }
        }
        if self.excludes(refused, case)? {
            return Ok(());
        }
        self.report_problem("\"not\" in the reader's schema refuses data that the writer's schema allows")
    }

    /// Proves the reader's `then` and `else`: each must either never apply to the case, or accept all values
    /// to which it applies. If the writer has the same `if`, its `then` and `else` narrow those values.
    pub(super) fn condition(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        let Some(test) = reader.child(Keyword::If) else { return Ok(()) };
        let mut if_true = vec![test];
        let mut if_false = Vec::new();
        for subschema in case.subschemas.iter() {
            if self.has_same(test, subschema.child(Keyword::If).as_slice())? {
                if_true.extend(subschema.child(Keyword::Then));
                if_false.extend(subschema.child(Keyword::Else));
            }
        }
        for (keyword, assumptions) in [(Keyword::Then, if_true), (Keyword::Else, if_false)] {
            let Some(reader_branch) = reader.child(keyword) else { continue };
            let never_applies = match keyword {
                Keyword::Then => self.excludes(test, case)?,
                _ => self.attempt(Mode::Exact, &|this| this.prove_accepts(test, case))?,
            };
            if !never_applies
                && !self.attempt(Mode::Attempt, &|this| {
                    this.prove_accepts_within(reader_branch, case, &assumptions)
                })?
            {
                self.report_problem(&format!(
                    "\"if\" and \"{}\" in the reader's schema refuse data that the writer's schema allows",
                    keyword.as_str()
                ))?;
                // Repeat the failed proof outside an attempt, so that its specific problems are reported too.
                self.prove_accepts_within(reader_branch, case, &assumptions)?;
            }
        }
        Ok(())
    }

    /// True if it is certain that `reader` accepts no value of the case.
    fn excludes(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome<bool> {
        self.nested(|this| {
            if this.excludes_by_rules(reader, case)? || this.excludes_by_properties(reader, case)? {
                return Ok(true);
            }
            for edge in reader.edges(Keyword::AllOf) {
                if this.excludes(reader.at(edge), case)? {
                    return Ok(true);
                }
            }
            for edges in [reader.edges(Keyword::AnyOf), reader.edges(Keyword::OneOf)] {
                let mut all_exclude = !edges.is_empty();
                for edge in edges {
                    all_exclude = all_exclude && this.excludes(reader.at(edge), case)?;
                }
                if all_exclude {
                    return Ok(true);
                }
            }
            Ok(false)
        })
    }

    /// True if the reader's keywords without subschemas, such as `type` and `enum`, rule out the whole case.
    fn excludes_by_rules(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome<bool> {
        if let Some(constant) = &case.value {
            return self.any_refuses(&[reader], constant);
        }
        let Some(values) = &reader.rules.values else { return Ok(!reader.rules.kinds.has(case.kind)) };
        self.charge_steps(reader.weight)?;
        Ok(!reader.rules.kinds.has(case.kind) || values.values().all(|value| Kind::of(value) != case.kind))
    }

    /// True if a property shows that `reader` accepts no object of the case. That is so if the two sides
    /// allow disjoint constants for a property that one of them requires, or if one side requires a property
    /// that the other cannot have.
    fn excludes_by_properties(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome<bool> {
        if case.kind != Kind::Object {
            return Ok(false);
        }
        let is_needed = |name| reader.rules.required.contains(name) && !reader.has_default_for(name);
        let properties = reader.node().edges(Keyword::Property);
        self.charge_steps(properties.len() / 4)?;
        for edge in properties.iter().filter(|edge| reader.at(edge).rules.values.is_some()) {
            let Some(written) = self.writer_subschemas(case, Key::Name(&edge.name))? else { continue };
            let mut all_differ = is_needed(&edge.name) || case.requires(&edge.name);
            for property_case in self.cases(&written, None)? {
                all_differ = all_differ && self.excludes_by_rules(reader.at(edge), &property_case)?;
            }
            if all_differ {
                return Ok(true);
            }
        }
        self.charge_steps(reader.weight)?;
        for name in &reader.node().rules.required {
            if is_needed(name) && self.writer_subschemas(case, Key::Name(name))?.is_none() {
                return Ok(true);
            }
        }
        for name in case.subschemas.iter().flat_map(|subschema| &subschema.node().rules.required) {
            if self
                .applicable_subschemas(reader, case, Key::Name(name))?
                .iter()
                .any(|applied| applied.forbids())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
