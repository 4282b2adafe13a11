//! The ACLs of a source cluster, and the filters that select which of them a mirror copies.

use std::{collections::BTreeSet, fmt};

use ottla_codec::persisted::metadata::AccessControlEntryRecord;
use ottla_config::Pattern;
use ottla_security_core::acl::{Operation, ResourceKind};
use serde::{Deserialize, Serialize};

/// Kafka's code for the operation `ALL`.
const ALL: i8 = 2;
/// Kafka's code for a pattern that matches all names with a prefix.
const PREFIXED: i8 = 4;
/// Kafka's codes for the permission types.
const PERMISSIONS: [(&str, i8); 2] = [("DENY", Acl::DENY), ("ALLOW", 3)];
/// Maximum number of filters in one setting.
const MAX_FILTERS: usize = 16;

/// An ACL, with Kafka's numeric codes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of CreateAcls")]
pub struct Acl {
    pub resource_type: i8,
    pub name: String,
    pub pattern_type: i8,
    pub principal: String,
    pub host: String,
    pub operation: i8,
    pub permission: i8,
}

impl Acl {
    /// Kafka's code for the permission type `DENY`.
    pub const DENY: i8 = 2;
    /// Kafka's code for the resource type `TOPIC`.
    pub const TOPIC: i8 = ResourceKind::Topic as i8;
    /// Kafka's code for the resource type `GROUP`.
    pub const GROUP: i8 = ResourceKind::Group as i8;
    /// Kafka's code for the resource type `TRANSACTIONAL_ID`.
    pub const TRANSACTIONAL_ID: i8 = ResourceKind::TransactionalId as i8;

    /// True if the ACL is for all resources of this type, or for one with one of these names.
    pub fn matches_any(&self, resource_type: i8, names: &BTreeSet<&str>) -> bool {
        let name = self.name.as_str();
        self.resource_type == resource_type
            && match self.pattern_type {
                PREFIXED => names.range(name..).next().is_some_and(|next| next.starts_with(name)),
                _ => name == "*" || names.contains(name),
            }
    }

    /// True if the ACL makes its principal an administrator, who can change all ACLs.
    pub fn lets_alter_cluster(&self) -> bool {
        self.resource_type == ResourceKind::Cluster as i8
            && self.permission != Self::DENY
            && [ALL, Operation::Alter as i8].contains(&self.operation)
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, principal, host, .. } = self;
        let permission = if self.permission == Self::DENY { "DENY" } else { "ALLOW" };
        let operation =
            Operation::ALL.into_iter().find(|it| *it as i8 == self.operation).map_or("ALL", Operation::name);
        let kind = ResourceKind::ALL.into_iter().find(|it| *it as i8 == self.resource_type);
        let kind = kind.map_or("UNKNOWN", ResourceKind::code_name);
        let prefix = if self.pattern_type == PREFIXED { " with the prefix" } else { "" };
        write!(f, "{permission} {principal} {operation} on {kind}{prefix} {name} from host {host}")
    }
}

impl From<&AccessControlEntryRecord> for Acl {
    fn from(record: &AccessControlEntryRecord) -> Self {
        Self {
            resource_type: record.resource_type,
            name: record.resource_name.to_string(),
            pattern_type: record.pattern_type,
            principal: record.principal.to_string(),
            host: record.host.to_string(),
            operation: record.operation,
            permission: record.permission_type,
        }
    }
}

/// A filter of the form `type;name;operation;permission;principal`. A field that is `None` matches
/// everything.
struct Filter {
    resource_type: Option<i8>,
    name: Option<Pattern>,
    operation: Option<i8>,
    permission: Option<i8>,
    principal: Option<Pattern>,
}

impl Filter {
    /// Parses a filter, or returns `None` if it is malformed. An empty field, a missing one and `*` match
    /// everything.
    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let mut next = || parts.next().filter(|part| !["", "*"].contains(part));
        // Both closures return `None` for a malformed field, and `Some(None)` for a field that matches
        // everything.
        let parse_code = |part: Option<&str>, codes: &[(&str, i8)]| match part {
            Some(part) => codes.iter().find(|(name, _)| name.eq_ignore_ascii_case(part)).map(|it| Some(it.1)),
            None => Some(None),
        };
        let pattern = |part: Option<&str>| part.map_or(Some(None), |part| Pattern::new(part).map(Some));
        let operations = [&Operation::ALL.map(|it| (it.name(), it as i8))[..], &[("ALL", ALL)]].concat();
        let filter = Self {
            resource_type: parse_code(next(), &ResourceKind::ALL.map(|it| (it.code_name(), it as i8)))?,
            name: pattern(next())?,
            operation: parse_code(next(), &operations)?,
            permission: parse_code(next(), &PERMISSIONS)?,
            principal: pattern(next())?,
        };
        parts.next().is_none().then_some(filter)
    }

    fn matches(&self, acl: &Acl) -> bool {
        self.resource_type.is_none_or(|it| it == acl.resource_type)
            && self.name.as_ref().is_none_or(|it| it.matches(&acl.name))
            && self.operation.is_none_or(|it| it == acl.operation)
            && self.permission.is_none_or(|it| it == acl.permission)
            && self.principal.as_ref().is_none_or(|it| it.matches(&acl.principal))
    }
}

/// `acls.include` and `acls.exclude`.
pub struct AclRules {
    include: Vec<Filter>,
    exclude: Vec<Filter>,
}

impl AclRules {
    /// Parses the two settings, each of which is a list of filters separated by `||`.
    pub(crate) fn parse(include: &str, exclude: &str) -> Result<Self, String> {
        let parse = |key: &str, text: &str| {
            let parts = text.split("||").filter(|part| !part.trim().is_empty());
            let filters: Option<Vec<Filter>> = parts.take(MAX_FILTERS + 1).map(Filter::parse).collect();
            filters.filter(|all| all.len() <= MAX_FILTERS).ok_or_else(|| {
                format!(
                    "{key} must have at most {MAX_FILTERS} filters like TOPIC;orders.*;READ;ALLOW;User:ann"
                )
            })
        };
        Ok(Self { include: parse("acls.include", include)?, exclude: parse("acls.exclude", exclude)? })
    }

    /// True if the mirror does not synchronize any ACLs.
    pub fn is_off(&self) -> bool {
        self.include.is_empty()
    }

    /// True if this ACL of the source is copied.
    pub fn selects(&self, acl: &Acl) -> bool {
        self.include.iter().any(|it| it.matches(acl)) && !self.exclude.iter().any(|it| it.matches(acl))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows_reading(topic: &'static str) -> Acl {
        let record = AccessControlEntryRecord::default().with_resource_type(2).with_operation(3);
        Acl::from(&record.with_resource_name(topic.into()).with_permission_type(3))
    }

    #[test]
    fn selects_an_acl_when_only_an_including_filter_matches() {
        let rules = AclRules::parse("GROUP || topic;a.*;READ", "*;ab").expect("valid");
        assert_eq!(["a", "ab", "b"].map(|name| rules.selects(&allows_reading(name))), [true, false, false]);
        assert!(AclRules::parse("TOPICS", "").is_err() && AclRules::parse("*", ";;;;;x").is_err());
    }
}
