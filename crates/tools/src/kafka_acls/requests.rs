//! Requests that read and change ACLs. Each function fails with the first error that the cluster returns.

use std::collections::BTreeSet;

use ottla_client::{Client, text};
use ottla_codec::messages::{create_acls_request::AclCreation, delete_acls_request::DeleteAclsFilter};

use super::acl::{ANY, Acls, Entry, Pattern};
use crate::{Exception, Result};

/// Returns the ACLs of the resources that match a filter, or all ACLs.
pub(super) async fn describe(client: &Client, filter: Option<&Pattern>) -> Result<Acls> {
    let filter = filter.map(|filter| (filter.kind, filter.name.as_str(), filter.pattern_type));
    let mut acls = Acls::new();
    for resource in client.acls(filter).await.map_err(Exception::from_future)? {
        let name = resource.resource_name.to_string();
        let pattern = Pattern { kind: resource.resource_type, name, pattern_type: resource.pattern_type };
        acls.entry(pattern).or_default().extend(resource.acls.iter().map(|acl| Entry {
            principal: acl.principal.to_string(),
            host: acl.host.to_string(),
            operation: acl.operation,
            permission: acl.permission_type,
        }));
    }
    Ok(acls)
}

/// Adds entries to a resource.
pub(super) async fn create(client: &Client, to: &Pattern, entries: &BTreeSet<Entry>) -> Result<()> {
    let creation = |entry: &Entry| {
        AclCreation::default()
            .with_resource_type(to.kind)
            .with_resource_name(text(&to.name))
            .with_resource_pattern_type(to.pattern_type)
            .with_principal(text(&entry.principal))
            .with_host(text(&entry.host))
            .with_operation(entry.operation)
            .with_permission_type(entry.permission)
    };
    client.create_acls(entries.iter().map(creation).collect()).await.map_err(Exception::from_future)
}

/// Removes entries from the resources that match a filter. If `entries` is empty, it removes all of their
/// entries.
pub(super) async fn delete(client: &Client, from: &Pattern, entries: &BTreeSet<Entry>) -> Result<()> {
    let filter = |entry: Option<&Entry>| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(from.kind)
            .with_resource_name_filter(Some(text(&from.name)))
            .with_pattern_type_filter(from.pattern_type)
            .with_principal_filter(entry.map(|entry| text(&entry.principal)))
            .with_host_filter(entry.map(|entry| text(&entry.host)))
            .with_operation(entry.map_or(ANY, |entry| entry.operation))
            .with_permission_type(entry.map_or(ANY, |entry| entry.permission))
    };
    let filters =
        if entries.is_empty() { vec![filter(None)] } else { entries.iter().map(Some).map(filter).collect() };
    client.delete_acls(filters).await.map(drop).map_err(Exception::from_future)
}
