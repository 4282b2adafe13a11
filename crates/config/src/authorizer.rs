//! The typed configuration of the authorizer.

use crate::{
    fields::fields,
    reader::ConfigReader,
    rule::{RuleViolation, custom_class_violation},
    value::java_trim,
};

/// Kafka's standard authorizer, the only one that Ottla implements.
pub(crate) const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

fields! {
    /// `authorizer.class.name` and the settings of Kafka's `StandardAuthorizer`.
    AuthorizerConfig(from: ConfigReader<'_>) {
        /// True if ACLs are enforced. Otherwise, every request is allowed.
        is_enabled: bool = { read_class(from) };
        /// `super.users`: principals that may do everything, such as `User:admin`.
        super_users: Vec<String> = { read_super_users(from) };
        /// `allow.everyone.if.no.acl.found`.
        allows_without_acls: bool = { read_allows_without_acls(from) };
    }
}

fn read_class(from: &mut ConfigReader<'_>) -> bool {
    const KEY: &str = "authorizer.class.name";
    let class = from.layers.text(KEY).unwrap_or_default();
    let class = class.trim();
    if !class.is_empty() && class != STANDARD {
        from.violations.push(custom_class_violation(
            KEY,
            class,
            format!("use {STANDARD}, which is built in"),
        ));
    }
    !class.is_empty()
}

fn read_super_users(from: &mut ConfigReader<'_>) -> Vec<String> {
    const KEY: &str = "super.users";
    let text = from.layers.text(KEY).unwrap_or_default();
    let users = text.split(';').map(java_trim).filter(|user| !user.is_empty());
    let (valid, wrong): (Vec<&str>, Vec<&str>) = users.partition(|user| user.contains(':'));
    for user in wrong {
        from.violations.push(RuleViolation::new(
            KEY,
            format!("expected a string in format principalType:principalName but got {user}"),
            format!("write User:{user}, and separate several users by semicolons"),
        ));
    }
    valid.into_iter().map(str::to_owned).collect()
}

fn read_allows_without_acls(from: &ConfigReader<'_>) -> bool {
    let text = from.layers.text("allow.everyone.if.no.acl.found").unwrap_or_default();
    text.trim().eq_ignore_ascii_case("true")
}
