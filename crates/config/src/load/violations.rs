//! Turns violated validation rules into errors that say where each key was set, without revealing secrets.

use crate::{
    error::{ConfigError, ConfigErrors},
    key::ConfigType,
    location::Location,
    remote,
    rule::RuleViolation,
    settings::Settings,
    table,
};

impl ConfigErrors {
    /// Converts violated rules to errors, adding the origin and the value of each rule's key.
    pub fn of_rules(violations: Vec<RuleViolation>, settings: &Settings) -> Self {
        let describe_setting = |key: &str| match settings.get(key) {
            // The query string of the remote storage URL may contain a signature, which is a credential.
            Some(setting) if is_password(key) || key == remote::URL && setting.text.contains('?') => {
                format!("{}: {key}=\"[hidden]\"", setting.origin)
            }
            Some(setting) if key.split('.').next_back() == Some("url") => {
                format!("{}: {key}=\"{}\"", setting.origin, Location::without_password(&setting.text))
            }
            Some(setting) => format!("{}: {key}=\"{}\"", setting.origin, setting.text),
            None => key.to_owned(),
        };
        let error = |violation: RuleViolation| ConfigError::Rule {
            place: describe_setting(violation.key),
            problem: violation.problem,
            remedy: violation.remedy,
        };
        Self(violations.into_iter().map(error).collect())
    }
}

fn is_password(key: &str) -> bool {
    table::find_broker(key).is_some_and(|key| key.kind == ConfigType::Password)
}
