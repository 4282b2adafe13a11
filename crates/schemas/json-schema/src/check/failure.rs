//! Why a value does not match a schema. Only the failure that ends the validation is formatted as a message.

use ottla_schema_format::Invalid;
use serde_json::Number;

use super::{MAX_NESTING, Outcome};
use crate::{
    graph::Keyword,
    value::{Kind, Kinds, abbreviate},
};

pub(super) struct Failure<'a> {
    rule: Rule<'a>,
    /// The path to the value, innermost segment first.
    pub(super) path: Vec<Segment<'a>>,
}

pub(super) enum Segment<'a> {
    Index(usize),
    Name(&'a str),
}

/// The violated keyword or limit. Where a variant has both, the schema's value comes before the payload's.
pub(super) enum Rule<'a> {
    Work,
    Nesting,
    Type(Kinds, Kind),
    Values,
    Bound {
        keyword: &'static str,
        bound: f64,
        got: f64,
    },
    Multiple(f64, &'a Number),
    Pattern(&'a str),
    Unique(usize),
    /// Too few or too many items match `contains`. `comparison` is "at least" or "at most".
    Contains {
        comparison: &'static str,
        bound: f64,
        got: f64,
    },
    Required(&'a str),
    Name(&'a str),
    /// The object has a property that a keyword such as `additionalProperties` forbids.
    ForbiddenProperty {
        keyword: Keyword,
        name: &'a str,
    },
    Not,
    /// The indexes of two branches of `oneOf` that both match.
    OneOf(usize, usize),
}

impl<'a> Rule<'a> {
    pub(super) fn fail(self) -> Outcome<'a> {
        Err(Box::new(Failure { rule: self, path: Vec::new() }))
    }

    fn text(&self) -> String {
        match *self {
            Self::Work => {
                "The check of this payload needs too much work. Simplify the payload or the schema".into()
            }
            Self::Nesting => {
                format!(
                    "The payload is nested too deeply: over {MAX_NESTING} subschemas apply within each other"
                )
            }
            Self::Type(Kinds::NONE, _) => "the schema allows no value here".into(),
            Self::Type(kinds, got) => {
                let is_implied = |kind| kind == Kind::Integer && kinds.has(Kind::Fraction);
                let wanted = Kind::ALL.into_iter().filter(|kind| kinds.has(*kind) && !is_implied(*kind));
                format!(
                    "want {}, but got {}",
                    wanted.map(Kind::name).collect::<Vec<_>>().join(" or "),
                    got.name()
                )
            }
            Self::Values => "\"enum\" or \"const\" does not have this value".into(),
            Self::Bound { keyword, bound, got } => format!("\"{keyword}\" is {bound}, but got {got}"),
            Self::Multiple(divisor, got) => format!("{got} is not a multiple of {divisor}"),
            Self::Pattern(pattern) => {
                format!("the string does not match the pattern '{}'", abbreviate(pattern))
            }
            Self::Unique(index) => {
                format!("the items must be unique, but item {index} repeats an earlier one")
            }
            Self::Contains { comparison, bound, got } => {
                format!("{comparison} {bound} items must fit \"contains\", but {got} do")
            }
            Self::Required(name) => format!("missing properties '{}'", abbreviate(name)),
            Self::Name(name) => format!("the name '{}' does not fit \"propertyNames\"", abbreviate(name)),
            Self::ForbiddenProperty { keyword, name } => {
                format!("{} '{}' not allowed", keyword.as_str(), abbreviate(name))
            }
            Self::Not => "the value fits the schema in \"not\"".into(),
            Self::OneOf(a, b) => format!("the value fits both the branches {a} and {b} of \"oneOf\""),
        }
    }
}

impl Failure<'_> {
    /// True if validation hit a limit, so that it is unknown whether the value matches.
    pub(super) fn is_limit(&self) -> bool {
        matches!(self.rule, Rule::Work | Rule::Nesting)
    }

    /// True if the value itself has the wrong type.
    pub(super) fn is_wrong_type(&self) -> bool {
        matches!(self.rule, Rule::Type(..)) && self.path.is_empty()
    }

    pub(super) fn explain(&self) -> Invalid {
        let rule = self.rule.text();
        if self.is_limit() {
            return Invalid(format!("{rule}."));
        }
        let segments = self.path.iter().rev().map(|segment| match segment {
            Segment::Index(index) => format!("/{index}"),
            Segment::Name(name) => format!("/{}", abbreviate(name).replace('~', "~0").replace('/', "~1")),
        });
        let path = abbreviate(&segments.collect::<String>());
        let place = if path.is_empty() { "its top level" } else { &path };
        Invalid(format!("The payload does not fit the schema at {place}: {rule}."))
    }
}
