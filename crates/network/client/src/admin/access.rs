//! ACLs, SCRAM users (KIP-554), and client quotas (KIP-546).

use ottla_codec::messages::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest,
    DescribeAclsRequest, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest,
    alter_client_quotas_request, create_acls_request::AclCreation, delete_acls_request::DeleteAclsFilter,
    describe_acls_response::DescribeAclsResource, describe_client_quotas_request::ComponentData,
    describe_client_quotas_response, describe_user_scram_credentials_request::UserName,
    describe_user_scram_credentials_response::DescribeUserScramCredentialsResult,
};

use super::text;
use crate::{Client, Destination, Error};

/// Kafka's code for a filter that matches any value.
const ANY: i8 = 1;

impl Client {
    /// Returns all ACLs, or those that match a filter of resource type, name and pattern type. The types are
    /// given as Kafka's numeric codes.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn acls(&self, filter: Option<(i8, &str, i8)>) -> Result<Vec<DescribeAclsResource>, Error> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(filter.map_or(ANY, |(kind, ..)| kind))
            .with_resource_name_filter(filter.map(|(_, name, _)| text(name)))
            .with_pattern_type_filter(filter.map_or(ANY, |(.., pattern)| pattern))
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let response = self.send("describeAcls", Destination::Controller, request).await?;
        Error::check(response.error_code, response.error_message.as_deref()).map(|()| response.resources)
    }

    /// Adds ACLs.
    ///
    /// # Errors
    /// The cluster's first error.
    pub async fn create_acls(&self, acls: Vec<AclCreation>) -> Result<(), Error> {
        let request = CreateAclsRequest::default().with_creations(acls);
        let response = self.send("createAcls", Destination::Controller, request).await?;
        response.results.iter().try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
    }

    /// Removes the ACLs that match a filter. Returns their number.
    ///
    /// # Errors
    /// The cluster's first error.
    pub async fn delete_acls(&self, filters: Vec<DeleteAclsFilter>) -> Result<usize, Error> {
        let request = DeleteAclsRequest::default().with_filters(filters);
        let response = self.send("deleteAcls", Destination::Controller, request).await?;
        for result in &response.filter_results {
            Error::check(result.error_code, result.error_message.as_deref())?;
            for acl in &result.matching_acls {
                Error::check(acl.error_code, acl.error_message.as_deref())?;
            }
        }
        Ok(response.filter_results.iter().map(|result| result.matching_acls.len()).sum())
    }

    /// Returns the named SCRAM users, each with its own error code. If `names` is empty, returns all users.
    ///
    /// # Errors
    /// The cluster's error for the whole request.
    pub async fn users(&self, names: &[String]) -> Result<Vec<DescribeUserScramCredentialsResult>, Error> {
        let users = names.iter().map(|name| UserName::default().with_name(text(name)));
        let request = DescribeUserScramCredentialsRequest::default().with_users(Some(users.collect()));
        let response = self.send("describeUserScramCredentials", Destination::Any, request).await?;
        Error::check(response.error_code, response.error_message.as_deref()).map(|()| response.results)
    }

    /// Sets and removes credentials for SCRAM.
    ///
    /// # Errors
    /// The cluster's first error.
    pub async fn alter_users(&self, changes: AlterUserScramCredentialsRequest) -> Result<(), Error> {
        let response = self.send("alterUserScramCredentials", Destination::Controller, changes).await?;
        response.results.iter().try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
    }

    /// Returns the quotas of the entities that have exactly the filter's components, or all quotas if there
    /// is no filter.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn quotas(
        &self,
        filter: Option<Vec<ComponentData>>,
    ) -> Result<Vec<describe_client_quotas_response::EntryData>, Error> {
        let request = DescribeClientQuotasRequest::default()
            .with_strict(filter.is_some())
            .with_components(filter.unwrap_or_default());
        let response = self.send("describeClientQuotas", Destination::Any, request).await?;
        Error::check(response.error_code, response.error_message.as_deref())?;
        Ok(response.entries.unwrap_or_default())
    }

    /// Changes the quotas of one entity.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn alter_quotas(&self, entry: alter_client_quotas_request::EntryData) -> Result<(), Error> {
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let response = self.send("alterClientQuotas", Destination::Controller, request).await?;
        response.entries.iter().try_for_each(|it| Error::check(it.error_code, it.error_message.as_deref()))
    }
}
