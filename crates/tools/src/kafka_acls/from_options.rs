//! Builds ACLs from the command line options.

use std::collections::BTreeSet;

use ottla_security_core::acl::{Resource, ResourceKind};

use super::acl::{
    ALL, ALLOW, Acls, DENY, Entry, LITERAL, PATTERN_TYPES, Pattern, kind_name, operation, operation_name,
    role_operations, supported,
};
use crate::{Exit, ParsedOptions, Result, options::unparsable};

/// Options that name resources, each with its resource type.
const RESOURCES: [(&str, ResourceKind); 5] = [
    ("topic", ResourceKind::Topic),
    ("group", ResourceKind::Group),
    ("transactional-id", ResourceKind::TransactionalId),
    ("delegation-token", ResourceKind::DelegationToken),
    ("user-principal", ResourceKind::User),
];

/// Returns the value of `--resource-pattern-type`.
///
/// # Errors
/// The value is not a pattern type.
pub(super) fn pattern_type(options: &ParsedOptions) -> Result<i8> {
    let Some(text) = options.value("resource-pattern-type")? else { return Ok(LITERAL) };
    let found = PATTERN_TYPES.iter().find(|(_, name)| name.eq_ignore_ascii_case(text));
    found.map(|(code, _)| *code).ok_or_else(|| unparsable("resource-pattern-type", text))
}

fn cluster() -> Pattern {
    Pattern { kind: ResourceKind::Cluster as i8, name: Resource::CLUSTER.name.into(), pattern_type: LITERAL }
}

/// Returns the resources that the options name.
///
/// # Errors
/// The pattern type is unknown.
pub(super) fn patterns(options: &ParsedOptions) -> Result<BTreeSet<Pattern>> {
    let pattern_type = pattern_type(options)?;
    let mut patterns = BTreeSet::new();
    for (option, kind) in RESOURCES {
        for name in options.values(option) {
            // Kafka's tool trims all names except transactional ids.
            let name = if kind == ResourceKind::TransactionalId { name } else { name.trim() };
            patterns.insert(Pattern { kind: kind as i8, name: name.into(), pattern_type });
        }
    }
    if pattern_type == LITERAL && (options.has("cluster") || options.has("idempotent")) {
        patterns.insert(cluster());
    }
    Ok(patterns)
}

/// Returns the ACLs to add or to remove. If no principal is given, each resource has an empty set of entries.
///
/// # Errors
/// No resource is given, a principal is malformed, or an operation is not supported by its resource type.
pub(super) fn acls(options: &ParsedOptions) -> Result<Acls, Exit> {
    let mut patterns = patterns(options)?;
    if patterns.is_empty() {
        return Err(options.usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or \
             --delegation-token <Delegation Token ID>",
        ));
    }
    if options.has("idempotent") {
        patterns.insert(cluster());
    }
    let mut acls = Acls::new();
    for pattern in patterns {
        let operations = operations(options, pattern.kind);
        if operations.is_empty() {
            continue;
        }
        let entries = entries(options, &operations)?;
        let supported = supported(pattern.kind);
        if entries.iter().any(|entry| !supported.contains(&entry.operation)) {
            let names = supported.into_iter().map(operation_name).collect::<Vec<_>>().join(", ");
            let kind = kind_name(pattern.kind);
            return Err(options.usage(format_args!("ResourceType {kind} only supports operations [{names}]")));
        }
        acls.insert(pattern, entries);
    }
    Ok(acls)
}

/// Returns the operations that the options select for a resource type. With `--producer` or `--consumer`, the
/// result is empty for resource types that these roles do not need.
fn operations(options: &ParsedOptions, kind: i8) -> Vec<i8> {
    if options.has("producer") || options.has("consumer") {
        return role_operations(|role| options.has(role), kind);
    }
    if options.has("operation") {
        options.values("operation").into_iter().map(operation).collect()
    } else {
        vec![ALL]
    }
}

/// Returns an entry for each principal, host and operation.
fn entries(options: &ParsedOptions, operations: &[i8]) -> Result<BTreeSet<Entry>> {
    let mut entries = BTreeSet::new();
    for (permission, principals, hosts) in
        [(ALLOW, "allow-principal", "allow-host"), (DENY, "deny-principal", "deny-host")]
    {
        let hosts = if options.has(hosts) { options.values(hosts) } else { vec!["*"] };
        for principal in options.principals(principals)? {
            for host in &hosts {
                entries.extend(operations.iter().map(|&operation| Entry {
                    principal: principal.to_string(),
                    host: host.trim().into(),
                    operation,
                    permission,
                }));
            }
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka_acls::SYNTAX;

    /// Returns the resource type and the operation of each ACL, or the first line of the error message.
    fn wanted(options: &str) -> String {
        let args: Vec<_> = format!("--allow-principal User:a {options}").split(' ').map(Into::into).collect();
        match acls(&SYNTAX.parse(&args).expect("known options")) {
            Err(exit) => exit.texts().2.lines().next().expect("a refusal").into(),
            Ok(acls) => {
                let all =
                    acls.iter().flat_map(|(at, entries)| entries.iter().map(|one| (at.kind, one.operation)));
                let all = all.map(|(kind, one)| format!("{}:{}", kind_name(kind), operation_name(one)));
                all.collect::<Vec<_>>().join(" ")
            }
        }
    }

    #[test]
    fn gives_roles_only_the_operations_that_they_need() {
        assert_eq!(wanted("--consumer --topic t --group g"), "TOPIC:READ TOPIC:DESCRIBE GROUP:READ");
        assert_eq!(
            wanted("--producer --topic t --group g --cluster"),
            "TOPIC:WRITE TOPIC:CREATE TOPIC:DESCRIBE"
        );
        assert_eq!(
            wanted("--producer --idempotent --topic t --transactional-id x --resource-pattern-type prefixed"),
            "TOPIC:WRITE TOPIC:CREATE TOPIC:DESCRIBE CLUSTER:IDEMPOTENT_WRITE TRANSACTIONAL_ID:WRITE \
             TRANSACTIONAL_ID:DESCRIBE"
        );
    }

    #[test]
    fn refuses_operations_that_do_not_fit_the_resource() {
        for operation in ["Write", "Descibe", "any"] {
            assert_eq!(
                wanted(&format!("--delegation-token t --operation {operation}")),
                "ResourceType DELEGATION_TOKEN only supports operations [DESCRIBE, ALL]"
            );
        }
    }
}
