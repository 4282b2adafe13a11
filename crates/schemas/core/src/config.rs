//! The config and the mode of a scope (a subject, a context, or the whole registry), and their inheritance.

use ottla_schema_format::Policy;

use crate::{
    contract::Contract,
    json::{Members, Object, quoted},
    response::{ApiResult, Code},
    subject::{self, ALL_CONTEXTS},
};

/// The compatibility levels. The first one is the default.
const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const POLICIES: [&str; 2] = ["STRICT", "LENIENT"];
/// Checks of Confluent Schema Registry that Ottla does not implement. A request to enable one is rejected. If
/// another registry has enabled one, new versions are rejected.
const UNSUPPORTED_CHECKS: [&str; 2] = ["validateFields", "validateRules"];

pub(crate) const READWRITE: &str = "READWRITE";
pub(crate) const IMPORT: &str = "IMPORT";
/// A read-only mode for a context or the whole registry that overrides the modes of individual subjects.
pub(crate) const READONLY_OVERRIDE: &str = "READONLY_OVERRIDE";
pub(crate) const MODES: [&str; 4] = [READWRITE, "READONLY", READONLY_OVERRIDE, IMPORT];

/// Returns a scope followed by the scopes that it inherits from, nearest first.
pub(crate) fn inheritance_chain(scope: &str) -> Vec<String> {
    if scope == ALL_CONTEXTS {
        return vec![scope.into()];
    }
    let context = subject::join(subject::context_of(scope), "");
    let mut scopes = vec![scope.into(), context, String::new(), ALL_CONTEXTS.into()];
    scopes.dedup();
    scopes
}

/// Returns the entry of `known` that equals `word`, ignoring case.
pub(crate) fn one_of(known: &[&'static str], word: &str) -> Option<&'static str> {
    known.iter().copied().find(|known| known.eq_ignore_ascii_case(word))
}

/// The settings of a scope. Each one may be absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Config {
    /// The subject that this one is an alias for. An empty string means no alias.
    pub(crate) alias: Option<String>,
    pub(crate) normalize: Option<bool>,
    level: Option<&'static str>,
    policy: Option<&'static str>,
    /// `compatibilityGroup`: the name of a metadata property. A new schema is checked only against versions
    /// that have the same value for it. An empty string means no grouping.
    pub(crate) group: Option<String>,
    /// Whether each of the [`UNSUPPORTED_CHECKS`] is enabled.
    checks: [Option<bool>; 2],
    pub(crate) defaults: Contract,
    pub(crate) overrides: Contract,
    /// The record's JSON members that we do not recognize, kept so that an update preserves them.
    unknown: Option<Box<str>>,
}

impl Config {
    /// Reads the value of a record. An unreadable setting counts as absent.
    pub(crate) fn from_record(value: &[u8]) -> Self {
        let Ok(mut members) = Members::parse(value) else { return Self::default() };
        members.take_raw("subject");
        let mut text = |name| members.take::<String>(name).ok().flatten();
        Self {
            alias: text("alias"),
            level: text("compatibilityLevel").and_then(|word| one_of(&LEVELS, &word)),
            policy: text("compatibilityPolicy").and_then(|word| one_of(&POLICIES, &word)),
            group: text("compatibilityGroup"),
            normalize: members.take("normalize").ok().flatten(),
            checks: UNSUPPORTED_CHECKS.map(|name| members.take(name).ok().flatten()),
            defaults: Contract::from_record(&mut members, "defaultMetadata", "defaultRuleSet"),
            overrides: Contract::from_record(&mut members, "overrideMetadata", "overrideRuleSet"),
            unknown: members.rest(),
        }
    }

    /// Reads the body of a request.
    pub(crate) fn from_request(mut members: Members<'_>) -> ApiResult<Self> {
        let invalid = |message: String| Code::InvalidConfig.with_message(&message);
        let mut checks = [None; 2];
        for (name, check) in UNSUPPORTED_CHECKS.into_iter().zip(&mut checks) {
            *check = members.take(name).map_err(invalid)?;
            if *check == Some(true) {
                return Err(invalid(format!(
                    "This registry does not have the check '{name}'. Leave it out."
                )));
            }
        }
        let mut word = |name, what, known: &[&'static str]| {
            let Some(word) = members.take::<String>(name).map_err(invalid)? else { return Ok(None) };
            let refuse = || invalid(format!("Invalid {what} '{word:.40}'. Use one of {}.", known.join(", ")));
            one_of(known, &word).map(Some).ok_or_else(refuse)
        };
        // The Python client may send the level under the name that responses use.
        let read_level = word("compatibilityLevel", "compatibility level", &LEVELS)?;
        Ok(Self {
            level: word("compatibility", "compatibility level", &LEVELS)?.or(read_level),
            policy: word("compatibilityPolicy", "compatibility policy", &POLICIES)?,
            alias: members.take("alias").map_err(invalid)?,
            normalize: members.take("normalize").map_err(invalid)?,
            group: members.take("compatibilityGroup").map_err(invalid)?,
            checks,
            defaults: Contract::from_request(&mut members, "defaultMetadata", "defaultRuleSet")?,
            overrides: Contract::from_request(&mut members, "overrideMetadata", "overrideRuleSet")?,
            unknown: None,
        })
    }

    /// Returns this config with its absent settings taken from `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            alias: self.alias.or(other.alias),
            normalize: self.normalize.or(other.normalize),
            level: self.level.or(other.level),
            policy: self.policy.or(other.policy),
            group: self.group.or(other.group),
            checks: std::array::from_fn(|at| self.checks[at].or(other.checks[at])),
            defaults: self.defaults.or(&other.defaults),
            overrides: self.overrides.or(&other.overrides),
            unknown: self.unknown.or(other.unknown),
        }
    }

    /// Returns this config with the effective compatibility level filled in, because clients expect every
    /// config to have one.
    pub(crate) fn with_level_of(self, effective: &Self) -> Self {
        Self { level: Some(effective.level()), ..self }
    }

    pub(crate) fn level(&self) -> &'static str {
        self.level.unwrap_or(LEVELS[0])
    }

    pub(crate) fn policy(&self) -> Policy {
        if self.policy == Some("LENIENT") { Policy::Lenient } else { Policy::Strict }
    }

    /// Returns the name of a check that is enabled but not implemented.
    pub(crate) fn unsupported_check(&self) -> Option<&'static str> {
        UNSUPPORTED_CHECKS.into_iter().zip(self.checks).find(|(_, check)| *check == Some(true)).map(|it| it.0)
    }

    /// Adds the known settings to `object`. The caller names the level's field, which differs between
    /// requests and responses.
    pub(crate) fn write(&self, object: Object, level_name: &str) -> Object {
        let word = |switch: Option<bool>| switch.map(|is_on| if is_on { "true" } else { "false" });
        object
            .optional("alias", self.alias.as_deref().map(quoted).as_deref())
            .optional("normalize", word(self.normalize))
            .optional(UNSUPPORTED_CHECKS[0], word(self.checks[0]))
            .optional(UNSUPPORTED_CHECKS[1], word(self.checks[1]))
            .optional(level_name, self.level.map(quoted).as_deref())
            .optional("compatibilityPolicy", self.policy.map(quoted).as_deref())
            .optional("compatibilityGroup", self.group.as_deref().map(quoted).as_deref())
            .optional("defaultMetadata", self.defaults.metadata.as_deref())
            .optional("overrideMetadata", self.overrides.metadata.as_deref())
            .optional("defaultRuleSet", self.defaults.rule_set.as_deref())
            .optional("overrideRuleSet", self.overrides.rule_set.as_deref())
    }

    /// Returns the value of the record.
    pub(crate) fn value(&self, scope: &str) -> String {
        let value = self.write(value_of(scope), "compatibilityLevel");
        match &self.unknown {
            Some(unknown) => value.members(unknown).end(),
            None => value.end(),
        }
    }
}

/// Starts the JSON value of a config or mode record.
pub(crate) fn value_of(scope: &str) -> Object {
    if scope.is_empty() { Object::new() } else { Object::new().text("subject", scope) }
}
