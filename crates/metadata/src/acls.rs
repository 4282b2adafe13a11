//! Filters for ACLs, as DescribeAcls and DeleteAcls use them (KIP-140, KIP-290).

use ottla_codec::{
    StrBytes,
    messages::{DescribeAclsRequest, delete_acls_request::DeleteAclsFilter},
    persisted::metadata::AccessControlEntryRecord,
};

/// The wire code that matches any value.
const ANY: i8 = 1;
/// The pattern type that selects every pattern (literal, wildcard or prefixed) that applies to a name.
const MATCH: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
/// The resource name that matches all resources.
const WILDCARD: &str = "*";

/// A filter for ACLs. A field that is `None` matches any string.
#[derive(Clone, Copy, Debug)]
pub struct AclFilter<'a> {
    resource_type: i8,
    resource_name: Option<&'a str>,
    pattern_type: i8,
    principal: Option<&'a str>,
    host: Option<&'a str>,
    operation: i8,
    permission_type: i8,
}

/// Implements the conversion from DescribeAcls and DeleteAcls filters, which have the same fields.
macro_rules! filter_from {
    ($($message:ty),*) => {$(
        impl<'a> From<&'a $message> for AclFilter<'a> {
            fn from(wire: &'a $message) -> Self {
                fn text(text: &Option<StrBytes>) -> Option<&str> {
                    text.as_ref().map(StrBytes::as_str)
                }
                Self {
                    resource_type: wire.resource_type_filter,
                    resource_name: text(&wire.resource_name_filter),
                    pattern_type: wire.pattern_type_filter,
                    principal: text(&wire.principal_filter),
                    host: text(&wire.host_filter),
                    operation: wire.operation,
                    permission_type: wire.permission_type,
                }
            }
        }
    )*};
}

filter_from!(DescribeAclsRequest, DeleteAclsFilter);

impl<'a> AclFilter<'a> {
    /// Returns the resource name, principal and host that every matching ACL must have. An element is `None`
    /// if the filter can match more than one value.
    pub fn exact_fields(&self) -> [Option<&'a str>; 3] {
        let name = if self.pattern_type == MATCH { None } else { self.resource_name };
        [name, self.principal, self.host]
    }

    /// True if the resource type or the pattern type is not known.
    pub fn has_unknown_pattern(&self) -> bool {
        !(ANY..=7).contains(&self.resource_type) || !(ANY..=PREFIXED).contains(&self.pattern_type)
    }

    /// True if the operation or the permission type is unknown.
    pub fn has_unknown_entry(&self) -> bool {
        !(ANY..=15).contains(&self.operation) || !(ANY..=3).contains(&self.permission_type)
    }

    /// True if any of the codes is 0. Kafka closes the connection of a client that sends such a filter.
    pub fn is_malformed(&self) -> bool {
        [self.resource_type, self.pattern_type, self.operation, self.permission_type].contains(&0)
    }

    /// True if the ACL matches the filter.
    pub fn accepts(&self, acl: &AccessControlEntryRecord) -> bool {
        let code = |filter_value: i8, acl_value: i8| filter_value == ANY || filter_value == acl_value;
        let text = |filter_value: Option<&str>, acl_value: &str| {
            filter_value.is_none_or(|filter_value| filter_value == acl_value)
        };
        code(self.resource_type, acl.resource_type)
            && code(self.operation, acl.operation)
            && code(self.permission_type, acl.permission_type)
            && text(self.principal, &acl.principal)
            && text(self.host, &acl.host)
            && self.accepts_pattern(acl.pattern_type, &acl.resource_name)
    }

    /// True if the filter selects an ACL with this pattern type and resource name. Only a [`MATCH`] filter
    /// expands wildcards and prefixes; all others compare the name exactly.
    fn accepts_pattern(&self, kind: i8, name: &str) -> bool {
        let is_kind = [ANY, MATCH, kind].contains(&self.pattern_type);
        is_kind
            && self.resource_name.is_none_or(|filter_name| match kind {
                _ if self.pattern_type != MATCH => filter_name == name,
                LITERAL => filter_name == name || name == WILDCARD,
                _ => filter_name.starts_with(name),
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_patterns_by_the_rules_of_kip_290() {
        let acl = |pattern: i8, name: &'static str| {
            AccessControlEntryRecord::default()
                .with_resource_type(2)
                .with_pattern_type(pattern)
                .with_resource_name(name.into())
                .with_operation(3)
                .with_permission_type(3)
        };
        let acls = [acl(LITERAL, "foo"), acl(LITERAL, "*"), acl(PREFIXED, "fo"), acl(PREFIXED, "foo")];
        let accepted = |pattern: i8, name: Option<&'static str>| {
            let wire = DescribeAclsRequest::default()
                .with_resource_type_filter(ANY)
                .with_resource_name_filter(name.map(Into::into))
                .with_pattern_type_filter(pattern)
                .with_operation(ANY)
                .with_permission_type(ANY);
            let filter = AclFilter::from(&wire);
            assert!(!filter.has_unknown_pattern() && !filter.has_unknown_entry());
            acls.each_ref().map(|acl| filter.accepts(acl))
        };
        assert_eq!(accepted(LITERAL, Some("foo")), [true, false, false, false]);
        assert_eq!(accepted(PREFIXED, Some("foo")), [false, false, false, true]);
        assert_eq!(accepted(ANY, Some("foo")), [true, false, false, true]);
        assert_eq!(accepted(MATCH, Some("foo")), [true; 4]);
        assert_eq!(accepted(MATCH, Some("fox")), [false, true, true, false]);
        assert_eq!(accepted(LITERAL, None), [true, true, false, false]);
    }
}
