//! One ACL, prepared for fast checks.

use core::net::IpAddr;
use std::fmt;

use ottla_codec::persisted::metadata::AccessControlEntryRecord;

use super::{AddressRange, Operation, ResourceKind};

/// Wire code of the operation ALL.
const ALL: i8 = 2;
/// Wire code of the permission type ALLOW.
const ALLOW: i8 = 3;
/// Wire code of the pattern type for exact names and for `*`.
pub(super) const LITERAL: i8 = 3;
/// Wire code of the pattern type for name prefixes.
pub(super) const PREFIXED: i8 = 4;
/// The resource name or host that matches everything.
pub(super) const WILDCARD: &str = "*";
/// The principal that matches all users.
pub(super) const EVERY_USER: &str = "User:*";

/// Hosts that an ACL applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Host {
    Any,
    One(IpAddr),
    Range(AddressRange),
    /// The host is neither a CIDR range nor an address in the form that Java prints. As in Kafka, such an ACL
    /// never applies.
    None,
}

impl Host {
    fn read(text: &str) -> Self {
        if text == WILDCARD {
            return Self::Any;
        }
        if text.contains('/') {
            return AddressRange::parse(text).map_or(Self::None, Self::Range);
        }
        // Kafka compares hosts as strings, so an IPv6 address matches only in the form that Java prints.
        text.parse().ok().filter(|address| java_address(address) == text).map_or(Self::None, Self::One)
    }
}

/// Formats an address like Java's `InetAddress.getHostAddress`, which does not abbreviate IPv6 addresses:
/// `0:0:0:0:0:0:0:1`.
pub fn java_address(address: &IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => address.segments().map(|group| format!("{group:x}")).join(":"),
    }
}

/// An ACL without its resource and principal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    host: Host,
    operation: i8,
    pub(super) allows: bool,
    /// Position of the ACL in the list of all ACLs.
    pub(super) acl: u32,
}

impl Entry {
    pub(super) fn new(acl: &AccessControlEntryRecord, position: u32) -> Self {
        Self {
            host: Host::read(&acl.host),
            operation: acl.operation,
            allows: acl.permission_type == ALLOW,
            acl: position,
        }
    }

    /// True if the ACL applies to this operation by a client at `host`.
    pub(super) fn applies(&self, host: IpAddr, operation: Operation) -> bool {
        let host_matches = match self.host {
            Host::Any => true,
            Host::One(address) => address == host,
            Host::Range(range) => range.contains(host),
            Host::None => false,
        };
        host_matches && (self.covers(operation) || self.allows && self.implies(operation))
    }

    /// True if the ACL names the operation, or all operations.
    pub(super) fn covers(&self, operation: Operation) -> bool {
        self.operation == ALL || self.operation == operation as i8
    }

    /// True if permission for the ACL's operation implies `operation`. This holds only for ALLOW ACLs.
    fn implies(&self, operation: Operation) -> bool {
        use Operation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        let is = |one: Operation| self.operation == one as i8;
        match operation {
            Describe => is(Read) || is(Write) || is(Delete) || is(Alter),
            DescribeConfigs => is(AlterConfigs),
            _ => false,
        }
    }
}

/// Formats an ACL the way Kafka logs it.
pub(super) struct AclDisplay<'a>(pub(super) &'a AccessControlEntryRecord);

impl fmt::Display for AclDisplay<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let acl = self.0;
        let kind = ResourceKind::ALL.into_iter().find(|kind| *kind as i8 == acl.resource_type);
        let operation = Operation::ALL.into_iter().find(|one| *one as i8 == acl.operation);
        write!(
            f,
            "StandardAcl[resourceType={}, resourceName={}, patternType={}, principal={}, host={}, operation={}, \
             permissionType={}]",
            kind.map_or("UNKNOWN", ResourceKind::code_name),
            acl.resource_name.as_str(),
            if acl.pattern_type == PREFIXED { "PREFIXED" } else { "LITERAL" },
            acl.principal.as_str(),
            acl.host.as_str(),
            operation.map_or("ALL", Operation::name),
            if acl.permission_type == ALLOW { "ALLOW" } else { "DENY" },
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_ranges_and_hosts_that_java_prints() {
        let address = |text: &str| Host::One(text.parse().expect("an address"));
        assert_eq!(Host::read("*"), Host::Any);
        assert_eq!(Host::read("10.0.0.1"), address("10.0.0.1"));
        assert_eq!(Host::read("0:0:0:0:0:0:0:1"), address("::1"));
        let range = AddressRange::parse("10.0.0.0/8").expect("a range");
        assert_eq!(Host::read("10.0.0.0/8"), Host::Range(range));
        for never in ["::1", "localhost", "10.0.0.0/33", "", "::ffff:10.0.0.1"] {
            assert_eq!(Host::read(never), Host::None, "{never}");
        }
    }
}
