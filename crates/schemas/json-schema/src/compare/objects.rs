//! Compares the keywords of objects, for the open, closed and partially open content models.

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
            if let Some(written) = self.written(case, key)? {
                self.property(reader, case, key, &written)?;
                possible.push(key);
            }
        }
        let least = case.parts.iter().map(|part| part.rules.required.len()).max().unwrap_or_default();
        let is_closed = possible.iter().all(|key| matches!(key, Key::Name(_)));
        let most = if is_closed { possible.len() as f64 } else { f64::INFINITY };
        self.bounds(reader, case, least as f64, most)?;
        self.names(reader, case, &possible)?;
        self.dependencies(reader, case)
    }

    /// Reports the properties that only the reader requires. One with a default is just a warning.
    fn required(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        self.take(reader.weight * (1 + case.parts.len()))?;
        for name in reader.rules.required.iter().filter(|name| !case.requires(name)) {
            let finding = format!(
                "the reader's schema requires the property \"{}\", but the writer's schema does not",
                abbreviate(name)
            );
            if reader.has_default_for(name) {
                self.accept_with_warning(&format!("{finding}. Readers must fill in its default"))?;
            } else {
                self.problem(&format!("{finding}. Make it optional, or give it a default"))?;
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
        for part in self.closure(&case.parts, follows)?.into_iter().chain([reader]) {
            let names = part.node().edges(Keyword::Property).iter().map(|edge| &edge.name);
            for name in names.chain(&part.node().rules.required) {
                self.take(1 + name.len() / BYTES_PER_STEP)?;
                keys.insert(Key::Name(name));
            }
        }
        for edge in case.parts.iter().flat_map(|part| part.node().edges(Keyword::Pattern)) {
            self.take(1 + edge.name.len() / BYTES_PER_STEP)?;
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
        for KeySubschema { role, name, part, .. } in self.applied(reader, case, key)? {
            let mut written = written.to_vec();
            self.take(written.len() + case.parts.len() * (1 + name.len() / BYTES_PER_STEP))?;
            if role == Keyword::Pattern {
                // If a name matches the reader's pattern, it also matches the same pattern in the writer's
                // schema.
                written.extend(case.parts.iter().filter_map(|own| Some(own.at(own.named(role, name)?))));
            }
            if written.iter().any(|part| part.rules.kinds == Kinds::NONE) {
                continue;
            }
            let is_new = role == Keyword::Property
                && written.iter().all(|part| part.accepts_all())
                && !case.requires(name)
                && case.parts.iter().all(|own| own.named(role, name).is_none());
            if part.rules.kinds == Kinds::NONE {
                self.problem(&forbidden(key))?;
            } else if !is_new {
                self.covers(part, written, if let Key::Name(name) = key { name } else { "*" })?;
            } else if !self.attempt(Mode::Attempt, &|this| this.covers(part, Vec::new(), name))? {
                self.problem(&format!(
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
        let Some(wanted) = reader.child(Keyword::Names) else { return Ok(()) };
        let written = case.children(Keyword::Names);
        let fits = self.attempt(Mode::Attempt, &|this| {
            possible.iter().try_for_each(|key| {
                let value = if let Key::Name(name) = *key { Some(Constant::new(name.into())) } else { None };
                this.take(value.as_ref().map_or(0, |name| name.text.len() / BYTES_PER_STEP))?;
                this.accepts_within(wanted, &Case { kind: Kind::String, parts: Rc::new([]), value }, &written)
            })
        })?;
        if fits {
            return Ok(());
        }
        self.problem("the writer's schema allows names that \"propertyNames\" in the reader's schema refuses")
    }

    /// Proves the reader's `dependentRequired` and `dependentSchemas` for each property that the case can
    /// have.
    fn dependencies(&mut self, reader: Subschema<'a>, case: &Case<'a>) -> Outcome {
        const ROLES: [Keyword; 2] = [Keyword::DependentRequired, Keyword::Dependent];
        for edge in ROLES.into_iter().flat_map(|role| reader.node().edges(role)) {
            if self.written(case, Key::Name(&edge.name))?.is_none() {
                continue;
            }
            let of_part =
                |own: &Subschema<'a>| ROLES.map(|role| own.named(role, &edge.name).map(|edge| own.at(edge)));
            let written: Vec<_> = case.parts.iter().flat_map(of_part).flatten().collect();
            if !self.attempt(Mode::Attempt, &|this| this.accepts_within(reader.at(edge), case, &written))? {
                self.problem(&format!(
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
