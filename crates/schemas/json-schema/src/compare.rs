//! Checks compatibility by proving that the reader's JSON Schema accepts all data that the writer's schema
//! allows.
//!
//! The proof works through a queue of [`Claim`]s, each of which says that one subschema of the reader accepts
//! every value that matches some subschemas of the writer. The first claim is about the two roots. To prove a
//! claim:
//!
//! 1. The writer's values are split into [`Case`]s, each with one JSON type and one branch of every `anyOf`
//!    and `oneOf`.
//! 2. Each keyword of the reader must follow from each case. For example, `maxLength: 10` follows from
//!    `maxLength: 5`.
//! 3. Keywords about properties and items add new claims about those nested values to the queue.
//!
//! Where there are several ways to succeed, as with the branches of the reader's `anyOf`, each is tried in an
//! *attempt*: a trial proof whose failure is rolled back instead of reported.
//!
//! A rule that cannot be proven is reported as an incompatibility. There are two kinds of *leniency*. With
//! `Policy::Lenient`, the writer's data is assumed to have only the properties that its schema declares. And
//! two changes always pass with only a warning, because Confluent Schema Registry accepts them: a new
//! required property with a default, and branches of `oneOf` that may overlap.

mod arrays;
mod branches;
mod cases;
mod keys;
mod objects;
mod rules;
mod same;

use std::collections::{HashMap, HashSet, VecDeque};

use ottla_schema_format::{
    Comparison, Policy,
    limits::{MAX_FINDINGS, StepBudget},
};

use self::cases::Case;
use crate::{
    graph::{Graph, Keyword, Node, Subschema},
    pattern::Matcher,
    value::{Kind, abbreviate},
};

/// Maximum nesting of branches within a comparison. Deeper nesting is reported as an incompatibility.
const MAX_NESTING: usize = 120;
/// The steps (units of the work budget) charged for storing a pair of subschemas with its path.
const PAIR_STEPS: usize = 8;

pub(crate) fn compare(reader: &Graph, writer: &Graph, policy: Policy, steps: usize) -> Comparison {
    let mut comparer = Comparer {
        policy,
        mode: Mode::Report,
        steps: StepBudget::new(steps),
        matcher: Matcher::default(),
        nesting: 0,
        path: String::new(),
        waiting: VecDeque::new(),
        assumed: HashSet::new(),
        assumed_in_order: Vec::new(),
        failed: HashSet::new(),
        sameness: HashMap::new(),
        result: Comparison::default(),
    };
    let outcome = comparer
        .add_claim(reader.subschema(0), vec![writer.subschema(0)], "")
        .and_then(|()| comparer.prove_waiting_claims());
    if outcome == Err(Stop::TooMuchWork) {
        let problem = "The comparison of the reader's schema with the writer's schema needs too much work. \
                       Simplify the schemas, or set the compatibility to NONE for this change.";
        comparer.result.problems.push(problem.to_owned());
    }
    comparer.result
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    /// Records each problem and continues.
    Report,
    /// The first problem ends the attempt.
    Attempt,
    /// Like `Attempt`, but without any leniency. It is used for the subschemas of `not` and `if`, where a
    /// match can cause a value to be rejected or skip a check, so that an approximate proof would be unsound.
    Exact,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    Mismatch,
    TooMuchWork,
}

type Outcome<T = ()> = Result<T, Stop>;

/// The claim that `reader` accepts every value that matches all subschemas in `writer`.
struct Claim<'a> {
    reader: Subschema<'a>,
    writer: Vec<Subschema<'a>>,
    path: String,
}

/// Identifies a claim by the addresses of its subschemas, and by whether it is proven in `Mode::Exact`.
type ClaimKey = (Vec<*const Node>, bool);

struct Comparer<'a> {
    policy: Policy,
    mode: Mode,
    steps: StepBudget,
    matcher: Matcher,
    nesting: usize,
    /// The path to the current value in the data, for messages.
    path: String,
    /// Claims about nested values are queued here, so that long chains of references do not cause deep
    /// recursion.
    waiting: VecDeque<Claim<'a>>,
    /// Claims that are proven or queued. They are assumed to be true, so that the proof terminates for
    /// recursive schemas.
    assumed: HashSet<ClaimKey>,
    /// The keys of `assumed` in the order of insertion, so that a failed attempt can remove those that it
    /// added.
    assumed_in_order: Vec<ClaimKey>,
    /// Claims whose proof has failed, so that later attempts do not repeat it.
    failed: HashSet<ClaimKey>,
    /// Caches whether two subschemas are structurally identical.
    sameness: HashMap<same::Pair, bool>,
    result: Comparison,
}

impl<'a> Comparer<'a> {
    /// Charges `steps` to the work budget of the comparison, and fails if the budget is exhausted.
    fn charge_steps(&mut self, steps: usize) -> Outcome {
        self.steps.take(steps).map_err(|_| Stop::TooMuchWork)
    }

    fn is_lenient(&self) -> bool {
        self.policy == Policy::Lenient && self.mode != Mode::Exact
    }

    fn sentence(&self, finding: &str) -> String {
        format!("At {}, {finding}.", if self.path.is_empty() { "the top level" } else { &self.path })
    }

    /// Reports an incompatibility at the current path. Within an attempt, it only makes that attempt fail.
    fn report_problem(&mut self, finding: &str) -> Outcome {
        self.charge_steps(PAIR_STEPS)?;
        if self.mode != Mode::Report {
            return Err(Stop::Mismatch);
        }
        let sentence = self.sentence(finding);
        if !self.result.problems.contains(&sentence) {
            self.result.problems.push(sentence);
        }
        if self.result.problems.len() < MAX_FINDINGS { Ok(()) } else { Err(Stop::Mismatch) }
    }

    /// Accepts a change with a warning, because Confluent Schema Registry accepts it although some old data
    /// may not match.
    fn accept_with_warning(&mut self, finding: &str) -> Outcome {
        self.charge_steps(PAIR_STEPS)?;
        if self.mode == Mode::Exact {
            return Err(Stop::Mismatch);
        }
        let sentence = self.sentence(finding);
        if self.result.warnings.len() < MAX_FINDINGS && !self.result.warnings.contains(&sentence) {
            self.result.warnings.push(sentence);
        }
        Ok(())
    }

    fn key(&self, reader: Subschema<'a>, writer: &[Subschema<'a>]) -> ClaimKey {
        (
            writer.iter().chain([&reader]).map(|subschema| subschema.identity()).collect(),
            self.mode == Mode::Exact,
        )
    }

    /// Adds a claim about the value at `step`, which is a name or an index within the current value.
    fn add_claim(&mut self, reader: Subschema<'a>, writer: Vec<Subschema<'a>>, step: &str) -> Outcome {
        self.charge_steps(PAIR_STEPS + writer.len())?;
        let key = self.key(reader, &writer);
        if reader.accepts_all() || self.assumed.contains(&key) || self.has_same(reader, &writer)? {
            return Ok(());
        }
        if self.mode != Mode::Report && self.failed.contains(&key) {
            return Err(Stop::Mismatch);
        }
        self.assumed.insert(key.clone());
        self.assumed_in_order.push(key);
        let slash = if step.is_empty() { "" } else { "/" };
        let path = abbreviate(&format!("{}{slash}{}", self.path, abbreviate(step)));
        self.waiting.push_back(Claim { reader, writer, path });
        Ok(())
    }

    /// Proves the waiting claims, and those that they add.
    fn prove_waiting_claims(&mut self) -> Outcome {
        while let Some(Claim { reader, writer, path }) = self.waiting.pop_front() {
            self.path = path;
            let outcome =
                self.cases(&writer, None)?.iter().try_for_each(|case| self.prove_accepts(reader, case));
            if outcome == Err(Stop::Mismatch) {
                self.failed.insert(self.key(reader, &writer));
            }
            outcome?;
        }
        Ok(())
    }

    /// True if `proof` and all the claims that it adds hold. A failed attempt rolls back its assumptions and
    /// warnings.
    fn attempt(&mut self, mode: Mode, proof: &dyn Fn(&mut Self) -> Outcome) -> Outcome<bool> {
        self.charge_steps(PAIR_STEPS)?;
        let outer_mode = self.mode;
        let outer_path = self.path.clone();
        let outer_waiting = std::mem::take(&mut self.waiting);
        let assumed = self.assumed_in_order.len();
        let warnings = self.result.warnings.len();
        self.mode = if outer_mode == Mode::Exact { Mode::Exact } else { mode };
        let outcome = proof(self).and_then(|()| self.prove_waiting_claims());
        self.mode = outer_mode;
        self.path = outer_path;
        self.waiting = outer_waiting;
        if outcome != Err(Stop::Mismatch) {
            return outcome.map(|()| true);
        }
        for key in self.assumed_in_order.drain(assumed..) {
            self.assumed.remove(&key);
        }
        self.result.warnings.truncate(warnings);
        Ok(false)
    }

    /// Runs `work` one nesting level deeper. All recursion goes through this function, which limits its
    /// depth.
    fn nested<T>(&mut self, work: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<T> {
        self.charge_steps(1)?;
        if self.nesting == MAX_NESTING {
            return Err(Stop::TooMuchWork);
        }
        self.nesting += 1;
        let outcome = work(self);
        self.nesting -= 1;
        outcome
    }

    /// Proves that `reader` accepts all values of a case.
    fn prove_accepts(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        if self.has_same(reader, &case.subschemas)? {
            return Ok(());
        }
        if !reader.rules.kinds.has(case.kind) {
            let name =
                if reader.rules.kinds.has(Kind::Integer) { case.kind.name() } else { case.type_name() };
            return self.report_problem(&format!(
                "the writer's schema allows the type {name}, but the reader's schema does not"
            ));
        }
        self.nested(|this| {
            this.rules(reader, case)?;
            match case.kind {
                Kind::Array => this.array(reader, case)?,
                Kind::Object => this.object(reader, case)?,
                _ => {}
            }
            reader
                .edges(Keyword::AllOf)
                .iter()
                .try_for_each(|edge| this.prove_accepts(reader.at(edge), case))?;
            this.choice(reader, Keyword::AnyOf, case)?;
            this.choice(reader, Keyword::OneOf, case)?;
            this.negation(reader, case)?;
            this.condition(reader, case)
        })
    }

    /// Proves that `reader` accepts those values of a case that also match all subschemas in `more`.
    fn prove_accepts_within(
        &mut self,
        reader: Subschema<'a>,
        case: &Case<'a>,
        more: &[Subschema<'a>],
    ) -> Outcome {
        let cases = self.cases(&[&case.subschemas, more].concat(), Some(case))?;
        cases.iter().try_for_each(|case| self.prove_accepts(reader, case))
    }
}
