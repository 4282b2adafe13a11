//! Decides whether a reader's schema can read a writer's data, like Java's `SchemaCompatibility`.

use std::{
    collections::{HashMap, HashSet},
    fmt::Arguments,
    mem::discriminant,
};

use ottla_schema_format::{
    Comparison, Invalid,
    limits::{MAX_DEPTH, MAX_FINDINGS, MAX_STEPS, StepBudget},
};

use crate::{
    error::with_field_path,
    model::{Field, Kind, Model, Type, TypeIndex, Unit},
    name::step_cost,
};

/// Steps that are charged for each pair of named types and each reported problem, because both allocate
/// memory.
const ALLOCATION_STEPS: usize = 20;

/// Returns the problems and warnings of reading the writer's data.
pub(crate) fn compare(reader: &Model, writer: &Model) -> Comparison {
    let mut comparer = Comparer {
        reader,
        writer,
        steps: StepBudget::new(MAX_STEPS),
        depth: 0,
        path: Vec::new(),
        verdicts: HashMap::new(),
        found: Comparison::default(),
    };
    if let Err(Invalid(limit)) = comparer.reads(reader.root, writer.root) {
        comparer.found.problems.truncate(MAX_FINDINGS - 1);
        comparer.found.problems.push(format!("The schemas cannot be compared. {limit}"));
    }
    comparer.found
}

/// True if the reader can read the data. With `false`, at least one problem has been recorded. An error means
/// that a limit was exceeded.
type CanRead = Result<bool, Invalid>;

struct Comparer<'a> {
    reader: &'a Model,
    writer: &'a Model,
    steps: StepBudget,
    depth: usize,
    /// The path of reader's fields that leads to the current type.
    path: Vec<&'a str>,
    /// Results for pairs of named types. A pair counts as compatible while it is being compared, so that
    /// recursive types terminate.
    verdicts: HashMap<(TypeIndex, TypeIndex), bool>,
    found: Comparison,
}

impl<'a> Comparer<'a> {
    /// Checks that the reader's type can read the writer's type. If the writer's type is a union, every
    /// branch must be readable.
    fn reads(&mut self, reader: TypeIndex, writer: TypeIndex) -> CanRead {
        self.steps.take(1)?;
        let ours = &self.reader[reader];
        let theirs = &self.writer[writer];
        if let Kind::Union(branches) = &theirs.kind {
            return branches.iter().try_fold(true, |all, branch| Ok(self.reads(reader, *branch)? && all));
        }
        if let Kind::Union(branches) = &ours.kind {
            return self.any_branch_reads(branches, writer);
        }
        if self.corresponds(ours, theirs)? {
            return self.content_reads(reader, writer);
        }
        match (ours.name(), theirs.name()) {
            (Some(new), Some(old)) if is_same_kind(ours, theirs) => self.problem(format_args!(
                "The reader's schema names the type {new}, and the writer's schema {old}. \
                 Keep the name, or add {old} to the reader's `aliases`."
            )),
            _ => self.problem(format_args!(
                "The type {} of the reader's schema cannot read the type {} of the writer's schema.",
                ours.kind.word(),
                theirs.kind.word()
            )),
        }
    }

    /// Checks that some branch of the reader's union can read the writer's type. If one can, the problems of
    /// the branches tried before it are discarded.
    fn any_branch_reads(&mut self, branches: &[TypeIndex], writer: TypeIndex) -> CanRead {
        let theirs = &self.writer[writer];
        let earlier_problems = self.found.problems.len();
        let mut has_tried = false;
        // A reader prefers the writer's own type to a promotion, so the warnings are about that branch.
        for wants_same_kind in [true, false] {
            for &branch in branches {
                self.steps.take(1)?;
                let ours = &self.reader[branch];
                if is_same_kind(ours, theirs) == wants_same_kind && self.corresponds(ours, theirs)? {
                    has_tried = true;
                    if self.content_reads(branch, writer)? {
                        self.found.problems.truncate(earlier_problems);
                        self.warn_of_namespace(ours, theirs);
                        return Ok(true);
                    }
                }
            }
        }
        if has_tried {
            return Ok(false);
        }
        self.problem(format_args!(
            "The union of the reader's schema has no branch for `{:.200}` of the writer's schema. Add one.",
            theirs.label()
        ))
    }

    /// True if the kinds and names match. Namespaces are ignored, except when matching an alias.
    fn corresponds(&mut self, ours: &Type, theirs: &Type) -> CanRead {
        let (Some(named), Some(old)) = (&ours.named, theirs.name()) else {
            return Ok(is_same_kind(ours, theirs) || is_promotion(&theirs.kind, &ours.kind));
        };
        self.steps.take((old.full().len() / 256 + 1) * (named.aliases.len() + 1) - 1)?;
        // In Java, an alias without a namespace never matches if it is declared on a type that has a
        // namespace.
        let can_be_alias = !old.namespace().is_empty() || named.name.namespace().is_empty();
        let has_name = named.name.simple() == old.simple() || (can_be_alias && named.aliases.contains(old));
        Ok(has_name && is_same_kind(ours, theirs))
    }

    /// Compares two types whose kinds and names match, caching the result for named types.
    fn content_reads(&mut self, reader: TypeIndex, writer: TypeIndex) -> CanRead {
        let ours = &self.reader[reader];
        let theirs = &self.writer[writer];
        self.warn_of_units(ours.unit, theirs.unit);
        let Some(name) = ours.name() else { return self.parts_read(ours, theirs) };
        match self.verdicts.get(&(reader, writer)) {
            Some(true) => Ok(true),
            Some(false) => self.problem(format_args!(
                "The type {name} of the reader's schema cannot read its counterpart in the writer's schema."
            )),
            None => {
                self.steps.take(ALLOCATION_STEPS)?;
                self.verdicts.insert((reader, writer), true);
                let verdict = self.parts_read(ours, theirs)?;
                self.verdicts.insert((reader, writer), verdict);
                Ok(verdict)
            }
        }
    }

    /// Compares what two matching types contain: their items, fields, symbols or size.
    fn parts_read(&mut self, ours: &'a Type, theirs: &Type) -> CanRead {
        if self.depth > MAX_DEPTH {
            return Err(Invalid(format!("Their types are nested deeper than {MAX_DEPTH} levels.")));
        }
        self.depth += 1;
        let verdict = match (&ours.kind, &theirs.kind) {
            (Kind::Array(new), Kind::Array(old)) | (Kind::Map(new), Kind::Map(old)) => self.reads(*new, *old),
            (Kind::Record { fields: new, .. }, Kind::Record { fields: old, .. }) => {
                self.fields_read(new, old)
            }
            (Kind::Enum { symbols: new, default: None }, Kind::Enum { symbols: old, .. }) => {
                self.symbols_read(new, old)
            }
            (Kind::Fixed(new), Kind::Fixed(old)) if new != old => self.problem(format_args!(
                "The fixed type has {new} bytes in the reader's schema, and {old} in the writer's schema."
            )),
            _ => Ok(true),
        };
        self.depth -= 1;
        verdict
    }

    /// Checks that the reader's enum, which has no default, has every symbol of the writer's.
    fn symbols_read(&mut self, ours: &[String], theirs: &[String]) -> CanRead {
        self.steps.take(ours.iter().chain(theirs).map(|symbol| step_cost(symbol)).sum())?;
        let known: HashSet<&str> = ours.iter().map(String::as_str).collect();
        let Some(symbol) = theirs.iter().find(|symbol| !known.contains(symbol.as_str())) else {
            return Ok(true);
        };
        self.problem(format_args!(
            "The enum of the reader's schema lacks the symbol `{symbol:.200}` of the writer's schema. \
             Add the symbol, or give the reader's enum a `default`."
        ))
    }

    /// Checks that each of the reader's fields either matches exactly one of the writer's, by name or alias,
    /// or matches none and has a default.
    fn fields_read(&mut self, ours: &'a [Field], theirs: &[Field]) -> CanRead {
        self.steps.take(theirs.iter().map(|field| step_cost(&field.name)).sum())?;
        let written: HashMap<&str, &Field> = theirs.iter().map(|field| (&*field.name, field)).collect();
        let mut all = true;
        for field in ours {
            let names = || std::iter::once(&field.name).chain(&field.aliases);
            self.steps.take(names().map(|name| step_cost(name)).sum())?;
            let mut sources = names().filter_map(|name| written.get(name.as_str()));
            self.path.push(&field.name);
            all &= match (sources.next(), sources.next()) {
                (Some(source), None) => self.reads(field.type_index, source.type_index)?,
                (Some(_), Some(second)) => self.problem(format_args!(
                    "The field of the reader's schema matches the writer's schema twice. \
                     Remove its alias `{:.200}`.",
                    second.name
                ))?,
                (None, _) if let Some(default) = &field.default => {
                    if default.has_unknown_symbol {
                        self.warn(format_args!(
                            "The default of the reader's schema is not a symbol of its enum, \
                             so Java's readers fail on the writer's data."
                        ));
                    }
                    true
                }
                (None, _) => self.problem(format_args!(
                    "The reader's schema has this field without a default, and the writer's schema lacks it. \
                     Give it a `default`, or add its old name to its `aliases`."
                ))?,
            };
            self.path.pop();
        }
        Ok(all)
    }

    /// Java finds an enum or a fixed type in a union only by its full name.
    fn warn_of_namespace(&mut self, ours: &Type, theirs: &Type) {
        if let (Kind::Enum { .. } | Kind::Fixed(_), Some(named), Some(old)) =
            (&ours.kind, &ours.named, theirs.name())
            && named.name != *old
            && !named.aliases.contains(old)
        {
            self.warn(format_args!(
                "The union of the reader's schema has {old} in another namespace, \
                 where Java's readers do not find it. Add {old} to the reader's `aliases`."
            ));
        }
    }

    /// Warns if the decimal scale or the logical time type differs, which changes the meaning of the values.
    fn warn_of_units(&mut self, ours: Option<Unit>, theirs: Option<Unit>) {
        const HARM: &str = "Avro does not convert the values, so readers get wrong ones.";
        match (ours, theirs) {
            _ if ours == theirs => {}
            (Some(Unit::Scale(new)), Some(Unit::Scale(old))) => self.warn(format_args!(
                "The scale is {new} in the reader's schema, and {old} in the writer's schema. {HARM}"
            )),
            (Some(Unit::Time(new)), Some(Unit::Time(old))) => self.warn(format_args!(
                "The logical type is {new} in the reader's schema, and {old} in the writer's schema. {HARM}"
            )),
            _ => {}
        }
    }

    fn warn(&mut self, rule: Arguments<'_>) {
        if self.found.warnings.len() < MAX_FINDINGS {
            self.found.warnings.push(with_field_path(&self.path, &rule.to_string()));
        }
    }

    /// Records an incompatibility at the current field, and returns `Ok(false)`.
    fn problem(&mut self, rule: Arguments<'_>) -> CanRead {
        if self.found.problems.len() < MAX_FINDINGS {
            self.steps.take(ALLOCATION_STEPS + self.path.len())?;
            self.found.problems.push(with_field_path(&self.path, &rule.to_string()));
        }
        Ok(false)
    }
}

fn is_same_kind(ours: &Type, theirs: &Type) -> bool {
    discriminant(&ours.kind) == discriminant(&theirs.kind)
}

fn is_promotion(from: &Kind, to: &Kind) -> bool {
    matches!(
        (from, to),
        (Kind::Int, Kind::Long | Kind::Float | Kind::Double)
            | (Kind::Long, Kind::Float | Kind::Double)
            | (Kind::Float, Kind::Double)
            | (Kind::String, Kind::Bytes)
            | (Kind::Bytes, Kind::String)
    )
}
