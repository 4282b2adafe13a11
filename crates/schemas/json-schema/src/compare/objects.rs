//! The part of the JSON Schema compatibility check that handles objects.
//!
//! Its input is a subschema of the reader and a *case*: a set of objects that the writer's schema allows,
//! given as a list of subschemas that they all match. It proves that the reader accepts all of these objects,
//! and reports a problem for whatever it cannot prove:
//!
//! 1. Each property that the reader requires must be required by the writer too, or have a default.
//! 2. The reader must accept the values of each property that the writer allows. Property names are grouped
//!    into [`Key`]s for this: one for each listed name, one for each of the writer's patterns, and one for
//!    all other names. The proof for the values is queued with `add_claim`.
//! 3. The reader's bounds on the number of properties, its `propertyNames` and its dependencies must hold.
//!
//! An `attempt` runs a proof as a trial, without reporting its problems, so that one clearer message can
//! replace them.

use std::{collections::BTreeSet, rc::Rc};

use super::{
    Comparer, Mode, Outcome,
    cases::{Case, Constant},
    keys::{Key, KeySubschema},
};
use crate::{
    graph::{BYTES_PER_STEP, Keyword, Subschema},
    value::{Kind, Kinds, abbreviate},
};

impl<'a> Comparer<'a> {
    /// Proves that the reader accepts the objects of a case: their properties, size, names and dependencies.
    pub(super) fn object(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        self.required(reader, case)?;
        let mut possible = Vec::new();
        for key in self.keys(reader, case)? {
            if let Some(written) = self.writer_subschemas(case, key)? {
                self.property(reader, case, key, &written)?;
                possible.push(key);
            }
        }
        let least =
            case.subschemas.iter().map(|subschema| subschema.rules.required.len()).max().unwrap_or_default();
        let is_closed = possible.iter().all(|key| matches!(key, Key::Name(_)));
        let most = if is_closed { possible.len() as f64 } else { f64::INFINITY };
        self.bounds(reader, case, least as f64, most)?;
        self.names(reader, case, &possible)?;
        self.dependencies(reader, case)
    }

    /// Reports the properties that only the reader requires. One with a default is just a warning.
    fn required(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        self.charge_steps(reader.weight * (1 + case.subschemas.len()))?;
        for name in reader.rules.required.iter().filter(|name| !case.requires(name)) {
            let finding = format!(
                "the reader's schema requires the property \"{}\", but the writer's schema does not",
                abbreviate(name)
            );
            if reader.has_default_for(name) {
                self.accept_with_warning(&format!("{finding}. Readers must fill in its default"))?;
            } else {
                self.report_problem(&format!("{finding}. Make it optional, or give it a default"))?;
            }
        }
        Ok(())
    }

    /// Returns a set of keys that together cover all possible property names.
    fn keys(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome<BTreeSet<Key<'a>>> {
        // `unevaluatedProperties` also sees the names in branches that the case has not chosen.
        let follows: fn(Keyword) -> bool = if case.children(Keyword::UnevaluatedProperties).is_empty() {
            |_| false
        } else {
            Keyword::is_in_place
        };
        let mut keys = BTreeSet::from([Key::Other]);
        for subschema in self.closure(&case.subschemas, follows)?.into_iter().chain([reader]) {
            let names = subschema.node().edges(Keyword::Property).iter().map(|edge| &edge.name);
            for name in names.chain(&subschema.node().rules.required) {
                self.charge_steps(1 + name.len() / BYTES_PER_STEP)?;
                keys.insert(Key::Name(name));
            }
        }
        for edge in case.subschemas.iter().flat_map(|subschema| subschema.node().edges(Keyword::Pattern)) {
            self.charge_steps(1 + edge.name.len() / BYTES_PER_STEP)?;
            keys.insert(Key::Matching(&edge.name));
        }
        Ok(keys)
    }

    /// Proves that the reader accepts a property's values, given that they match all of `written`.
    fn property(
        &mut self,
        reader: Subschema<'a>,
        case: &Case<'a>,
        key: Key<'a>,
        written: &[Subschema<'a>],
    ) -> Outcome {
        for KeySubschema { keyword, name, subschema, .. } in self.applicable_subschemas(reader, case, key)? {
            let mut written = written.to_vec();
            self.charge_steps(written.len() + case.subschemas.len() * (1 + name.len() / BYTES_PER_STEP))?;
            if keyword == Keyword::Pattern {
                // If a name matches the reader's pattern, it also matches the same pattern in the writer's
                // schema.
                written
                    .extend(case.subschemas.iter().filter_map(|own| Some(own.at(own.named(keyword, name)?))));
            }
            if written.iter().any(|subschema| subschema.rules.kinds == Kinds::NONE) {
                continue;
            }
            // The reader adds a property that the writer neither lists nor constrains, so old data may have
            // any value there. This common mistake gets a message of its own.
            let is_new = keyword == Keyword::Property
                && written.iter().all(|subschema| subschema.accepts_all())
                && !case.requires(name)
                && case.subschemas.iter().all(|own| own.named(keyword, name).is_none());
            if subschema.rules.kinds == Kinds::NONE {
                self.report_problem(&forbidden(key))?;
            } else if !is_new {
                self.add_claim(subschema, written, if let Key::Name(name) = key { name } else { "*" })?;
            } else if !self.attempt(Mode::Attempt, &|this| this.add_claim(subschema, Vec::new(), name))? {
                self.report_problem(&format!(
                    "the reader's schema adds the property \"{}\". The writer's schema is open, so its data \
                     may have that property with any value. Set compatibilityPolicy=LENIENT to allow this",
                    abbreviate(name)
                ))?;
            }
        }
        Ok(())
    }

    /// Proves that the reader's `propertyNames` accepts every name that the case's objects can have.
    fn names(&mut self, reader: Subschema<'a>, case: &Case<'a>, possible: &[Key<'a>]) -> Outcome {
        let Some(reader_names) = reader.child(Keyword::Names) else { return Ok(()) };
        let written = case.children(Keyword::Names);
        let fits = self.attempt(Mode::Attempt, &|this| {
            possible.iter().try_for_each(|key| {
                let value = if let Key::Name(name) = *key { Some(Constant::new(name.into())) } else { None };
                this.charge_steps(value.as_ref().map_or(0, |name| name.text.len() / BYTES_PER_STEP))?;
                this.prove_accepts_within(
                    reader_names,
                    &Case { kind: Kind::String, subschemas: Rc::new([]), value },
                    &written,
                )
            })
        })?;
        if fits {
            return Ok(());
        }
        self.report_problem(
            "the writer's schema allows names that \"propertyNames\" in the reader's schema refuses",
        )
    }

    /// Proves the reader's `dependentRequired` and `dependentSchemas` for each property that the case can
    /// have.
    fn dependencies(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        const KEYWORDS: [Keyword; 2] = [Keyword::DependentRequired, Keyword::Dependent];
        for edge in KEYWORDS.into_iter().flat_map(|keyword| reader.node().edges(keyword)) {
            if self.writer_subschemas(case, Key::Name(&edge.name))?.is_none() {
                continue;
            }
            let dependencies_of = |own: &Subschema<'a>| {
                KEYWORDS.map(|keyword| own.named(keyword, &edge.name).map(|edge| own.at(edge)))
            };
            let written: Vec<_> = case.subschemas.iter().flat_map(dependencies_of).flatten().collect();
            if !self
                .attempt(Mode::Attempt, &|this| this.prove_accepts_within(reader.at(edge), case, &written))?
            {
                self.report_problem(&format!(
                    "the dependency of the property \"{}\" asks for more in the reader's schema than in the \
                     writer's schema",
                    abbreviate(&edge.name)
                ))?;
            }
        }
        Ok(())
    }
}

fn forbidden(key: Key<'_>) -> String {
    let allowed = match key {
        Key::Name(name) => format!("the property \"{}\"", abbreviate(name)),
        Key::Matching(pattern) => format!("properties that match {}", abbreviate(pattern)),
        Key::Other => "additional properties".to_owned(),
    };
    format!("the writer's schema allows {allowed}, but the reader's schema does not")
}
