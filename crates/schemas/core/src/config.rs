//! The config and the mode of a scope (a subject, a context, or the whole registry), and their inheritance.

use ottla_schema_format::Policy;

use crate::{
    contract::Contract,
    json::{Members, Object, quoted},
    response::{ApiResult, Code},
    subject::{self, ALL_CONTEXTS},
};

/// The compatibility levels. The first one is the default.
pub const LEVELS: [&str; 7] =
    ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];
const POLICIES: [&str; 2] = ["STRICT", "LENIENT"];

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
    /// `validateFields`: whether a new schema must respect the reserved field names. Off by default.
    pub(crate) validates_fields: Option<bool>,
    /// `validateNewSchemas`: whether the names and defaults of a new schema must be valid. On by default.
    pub(crate) validates_new_schemas: Option<bool>,
    /// `validateRules`, which is not implemented, so only another registry can have turned it on. New
    /// versions with a rule set are then refused.
    pub(crate) validates_rules: Option<bool>,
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
            validates_fields: members.take("validateFields").ok().flatten(),
            validates_new_schemas: members.take("validateNewSchemas").ok().flatten(),
            validates_rules: members.take("validateRules").ok().flatten(),
            defaults: Contract::from_record(&mut members, "defaultMetadata", "defaultRuleSet"),
            overrides: Contract::from_record(&mut members, "overrideMetadata", "overrideRuleSet"),
            unknown: members.rest(),
        }
    }

    /// Reads the body of a request. A setting that is not implemented is refused, unless it is null or empty.
    pub(crate) fn from_request(mut members: Members<'_>) -> ApiResult<Self> {
        let invalid = |message: String| Code::InvalidConfig.with_message(message);
        let mut word = |name, what, known: &[&'static str]| {
            let Some(word) = members.take::<String>(name).map_err(invalid)? else { return Ok(None) };
            let refuse = || invalid(format!("Invalid {what} '{word:.40}'. Use one of {}.", known.join(", ")));
            one_of(known, &word).map(Some).ok_or_else(refuse)
        };
        // The Python client may send the level under the name that responses use.
        let read_level = word("compatibilityLevel", "compatibility level", &LEVELS)?;
        let config = Self {
            level: word("compatibility", "compatibility level", &LEVELS)?.or(read_level),
            policy: word("compatibilityPolicy", "compatibility policy", &POLICIES)?,
            alias: members.take("alias").map_err(invalid)?,
            normalize: members.take("normalize").map_err(invalid)?,
            group: members.take("compatibilityGroup").map_err(invalid)?,
            validates_fields: members.take("validateFields").map_err(invalid)?,
            validates_new_schemas: members.take("validateNewSchemas").map_err(invalid)?,
            validates_rules: members.take("validateRules").map_err(invalid)?,
            defaults: Contract::from_request(&mut members, "defaultMetadata", "defaultRuleSet")?,
            overrides: Contract::from_request(&mut members, "overrideMetadata", "overrideRuleSet")?,
            unknown: None,
        };
        let rules = (config.validates_rules == Some(true)).then_some("validateRules");
        let refuse = |name| invalid(format!("The setting '{name:.100}' is not supported. Leave it out."));
        rules.or(members.names_with_values().next()).map(refuse).map_or(Ok(config), Err)
    }

    /// Returns this config with its absent settings taken from `other`.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            alias: self.alias.or(other.alias),
            normalize: self.normalize.or(other.normalize),
            level: self.level.or(other.level),
            policy: self.policy.or(other.policy),
            group: self.group.or(other.group),
            validates_fields: self.validates_fields.or(other.validates_fields),
            validates_new_schemas: self.validates_new_schemas.or(other.validates_new_schemas),
            validates_rules: self.validates_rules.or(other.validates_rules),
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

    /// Adds the known settings to `object`. The caller names the level's field, which differs between
    /// requests and responses.
    pub(crate) fn write(&self, object: Object, level_name: &str) -> Object {
        let word = |switch: Option<bool>| switch.map(|is_on| if is_on { "true" } else { "false" });
        object
            .optional("alias", self.alias.as_deref().map(quoted).as_deref())
            .optional("normalize", word(self.normalize))
            .optional("validateFields", word(self.validates_fields))
            .optional("validateNewSchemas", word(self.validates_new_schemas))
            .optional("validateRules", word(self.validates_rules))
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
