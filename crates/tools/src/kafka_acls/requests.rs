//! Requests that read and change ACLs. Each fails with the first error of the cluster.

use std::collections::BTreeSet;

use ottla_client::{Error, text};
use ottla_protocol::messages::{
    CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, create_acls_request::AclCreation,
    delete_acls_request::DeleteAclsFilter,
};

use super::acl::{ANY, Acls, Entry, Pattern};
use crate::{
    client::{Client, To},
    exception::Exception,
};

/// Returns the ACLs of the resources that match a filter, or all ACLs.
pub(super) async fn describe(client: &Client, filter: Option<&Pattern>) -> Result<Acls, Exception> {
    let request = |_| {
        DescribeAclsRequest::default()
            .with_resource_type_filter(filter.map_or(ANY, |filter| filter.kind))
            .with_resource_name_filter(filter.map(|filter| text(&filter.name)))
            .with_pattern_type_filter(filter.map_or(ANY, |filter| filter.matching))
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY)
    };
    let described = client.call("describeAcls", To::Controller, request, |_, answer| {
        Error::check(answer.error_code, answer.error_message.as_deref())?;
        let mut acls = Acls::new();
        for found in answer.resources {
            let name = found.resource_name.to_string();
            let pattern = Pattern { kind: found.resource_type, name, matching: found.pattern_type };
            acls.entry(pattern).or_default().extend(found.acls.iter().map(|acl| Entry {
                principal: acl.principal.to_string(),
                host: acl.host.to_string(),
                operation: acl.operation,
                permission: acl.permission_type,
            }));
        }
        Ok(acls)
    });
    described.await.map_err(Exception::from_future)
}

/// Adds entries to a resource.
pub(super) async fn create(
    client: &Client,
    to: &Pattern,
    entries: &BTreeSet<Entry>,
) -> Result<(), Exception> {
    let creation = |entry: &Entry| {
        AclCreation::default()
            .with_resource_type(to.kind)
            .with_resource_name(text(&to.name))
            .with_resource_pattern_type(to.matching)
            .with_principal(text(&entry.principal))
            .with_host(text(&entry.host))
            .with_operation(entry.operation)
            .with_permission_type(entry.permission)
    };
    let request = |_| CreateAclsRequest::default().with_creations(entries.iter().map(creation).collect());
    let created = client.call("createAcls", To::Controller, request, |_, answer| {
        answer.results.iter().try_for_each(|one| Error::check(one.error_code, one.error_message.as_deref()))
    });
    created.await.map_err(Exception::from_future)
}

/// Removes entries from the resources that match a filter. Without entries, it removes all of them.
pub(super) async fn delete(
    client: &Client,
    from: &Pattern,
    entries: &BTreeSet<Entry>,
) -> Result<(), Exception> {
    let filter = |entry: Option<&Entry>| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(from.kind)
            .with_resource_name_filter(Some(text(&from.name)))
            .with_pattern_type_filter(from.matching)
            .with_principal_filter(entry.map(|entry| text(&entry.principal)))
            .with_host_filter(entry.map(|entry| text(&entry.host)))
            .with_operation(entry.map_or(ANY, |entry| entry.operation))
            .with_permission_type(entry.map_or(ANY, |entry| entry.permission))
    };
    let filters =
        if entries.is_empty() { vec![filter(None)] } else { entries.iter().map(Some).map(filter).collect() };
    let request = |_| DeleteAclsRequest::default().with_filters(filters.clone());
    let deleted = client.call("deleteAcls", To::Controller, request, |_, answer| {
        for result in &answer.filter_results {
            Error::check(result.error_code, result.error_message.as_deref())?;
            for acl in &result.matching_acls {
                Error::check(acl.error_code, acl.error_message.as_deref())?;
            }
        }
        Ok(())
    });
    deleted.await.map_err(Exception::from_future)
}
