//! Creation and deletion of ACLs (KIP-140, KIP-290, KIP-801).

mod search;

use ottla_codec::{
    StrBytes,
    messages::{
        create_acls_request::AclCreation,
        create_acls_response::AclCreationResult,
        delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl},
    },
};
use ottla_metadata::AclFilter;
use ottla_security_core::acl::AddressRange;

use crate::prelude::*;

/// Maximum number of records that one request may cause, as in Kafka.
const MAX_RECORDS: usize = 10_000;
/// Code of the resource type of the cluster.
const CLUSTER: i8 = 4;
/// The only valid name of the cluster as a resource.
const CLUSTER_NAME: &str = "kafka-cluster";

/// Everything in an ACL except its id. Two ACLs with equal contents are the same ACL.
type AclKey = (i8, StrBytes, i8, StrBytes, StrBytes, i8, i8);

fn acl_key(acl: &AccessControlEntryRecord) -> AclKey {
    let AccessControlEntryRecord { resource_type, pattern_type, operation, permission_type, .. } = *acl;
    let name = acl.resource_name.clone();
    let principal = acl.principal.clone();
    let host = acl.host.clone();
    (resource_type, name, pattern_type, principal, host, operation, permission_type)
}

impl DecisionBuilder<'_, '_> {
    /// Creates ACLs. Creating an ACL that already exists succeeds without a new record.
    pub(crate) fn create_acls(&mut self, request: &CreateAclsRequest) -> CreateAclsResponse {
        let result = |created| {
            let (code, message) = error_fields(created);
            AclCreationResult::default().with_error_code(code).with_error_message(message)
        };
        if request.creations.len() > MAX_RECORDS {
            let results = vec![result(Err(too_many())); request.creations.len()];
            return CreateAclsResponse::default().with_results(results);
        }
        let mut existing: HashSet<AclKey> = self.image().security.acls.values().map(acl_key).collect();
        let level = self.state.metadata_version();
        let results = request.creations.iter().map(|creation| {
            result(validate_acl(creation, level).map(|()| {
                let acl = acl_record(creation);
                if existing.insert(acl_key(&acl)) {
                    let id = self.new_acl_id();
                    self.add(acl.with_id(id));
                }
            }))
        });
        CreateAclsResponse::default().with_results(results.collect())
    }

    /// Deletes the ACLs that match the filters. If too many match, it deletes none.
    pub(crate) fn delete_acls(&mut self, request: &DeleteAclsRequest) -> DeleteAclsResponse {
        let filters: Vec<AclFilter<'_>> = request.filters.iter().map(AclFilter::from).collect();
        let matched = match search::find(&self.image().security.acls, &filters) {
            Ok(matched) => matched,
            Err(error) => {
                return DeleteAclsResponse::default()
                    .with_filter_results(vec![failed(&error); filters.len()]);
            }
        };
        for id in matched.ids {
            self.add(RemoveAccessControlEntryRecord::default().with_id(id));
        }
        let results =
            filters.iter().zip(matched.by_filter).map(|(filter, acls)| match filter_problem(filter) {
                Some(problem) => failed(&invalid_request(problem)),
                None => DeleteAclsFilterResult::default().with_error_message(None).with_matching_acls(acls),
            });
        DeleteAclsResponse::default().with_filter_results(results.collect())
    }

    fn new_acl_id(&mut self) -> Uuid {
        loop {
            let id = uuid::Builder::from_random_bytes(self.ctx.random_u128().to_be_bytes()).into_uuid();
            if !self.image().security.acls.contains_key(&id) {
                return id;
            }
        }
    }
}

/// Returns Kafka's error message if the filter contains an unknown code.
fn filter_problem(filter: &AclFilter<'_>) -> Option<&'static str> {
    if filter.has_unknown_pattern() {
        return Some("Unknown patternFilter.");
    }
    filter.has_unknown_entry().then_some("Unknown entryFilter.")
}

fn too_many() -> ApiError {
    let message = format!("A request must not change more than {MAX_RECORDS} ACLs. Send several requests.");
    ApiError::new(ErrorCode::POLICY_VIOLATION, message)
}

fn failed(error: &ApiError) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default()
        .with_error_code(error.code.0)
        .with_error_message(error.message.as_deref().map(wire))
}

/// Validates a new ACL for the given `metadata.version` level, with Kafka's error messages.
fn validate_acl(acl: &AclCreation, level: i16) -> Result<(), ApiError> {
    let invalid = |message: String| Err(invalid_request(message));
    // Code 1 stands for any value. Only filters may use it.
    let name = |code: i8| if code == 1 { "ANY" } else { "UNKNOWN" };
    if acl.resource_type == CLUSTER && acl.resource_name.as_str() != CLUSTER_NAME {
        return invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}"));
    }
    if acl.resource_name.is_empty() {
        return invalid("Invalid empty resource name".into());
    }
    if !(2..=7).contains(&acl.resource_type) {
        return invalid(format!("Invalid resourceType {}", name(acl.resource_type)));
    }
    match acl.resource_pattern_type {
        3 | 4 => {}
        2 => return invalid("Invalid patternType MATCH".into()),
        code => return invalid(format!("Invalid patternType {}", name(code))),
    }
    if !(2..=15).contains(&acl.operation) {
        return invalid(format!("Invalid operation {}", name(acl.operation)));
    }
    if !(2..=3).contains(&acl.permission_type) {
        return invalid(format!("Invalid permissionType {}", name(acl.permission_type)));
    }
    if !acl.principal.contains(':') {
        return invalid(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the \
             principal name)",
            acl.principal.as_str()
        ));
    }
    check_host(&acl.host, level)
}

/// Validates the host of a new ACL. A CIDR range needs a `metadata.version` that supports it.
fn check_host(host: &str, level: i16) -> Result<(), ApiError> {
    if host.is_empty() {
        return Err(invalid_request("Host pattern cannot be null or empty"));
    }
    if !host.contains('/') {
        return Ok(());
    }
    if level < levels::ACL_RANGES {
        let old = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, old));
    }
    AddressRange::parse(host)
        .map(|_| ())
        .map_err(|why| invalid_request(format!("Invalid CIDR notation '{host}': {why}")))
}

fn acl_record(acl: &AclCreation) -> AccessControlEntryRecord {
    // The strings are copied, because they would otherwise keep the request's whole frame in memory.
    AccessControlEntryRecord::default()
        .with_resource_type(acl.resource_type)
        .with_resource_name(wire(&acl.resource_name))
        .with_pattern_type(acl.resource_pattern_type)
        .with_principal(wire(&acl.principal))
        .with_host(wire(&acl.host))
        .with_operation(acl.operation)
        .with_permission_type(acl.permission_type)
}

fn to_matching_acl(acl: &AccessControlEntryRecord) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(acl.resource_type)
        .with_resource_name(acl.resource_name.clone())
        .with_pattern_type(acl.pattern_type)
        .with_principal(acl.principal.clone())
        .with_host(acl.host.clone())
        .with_operation(acl.operation)
        .with_permission_type(acl.permission_type)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_hosts_of_new_acls() {
        let refusal = |host, level| check_host(host, level).err().map(|error| (error.code, error.message));
        let range = levels::ACL_RANGES;
        for valid in ["*", "127.0.0.1", "localhost", "127.0.0.1/8", "::1/64"] {
            assert_eq!(refusal(valid, range), None, "{valid}");
        }
        let refused = |code, text: &str| Some((code, Some(text.to_owned().into())));
        let invalid = |text| refused(ErrorCode::INVALID_REQUEST, text);
        assert_eq!(refusal("", range), invalid("Host pattern cannot be null or empty"));
        let words = "Invalid CIDR notation '127.0.0.0/33': Value [33] not in range [0,32]";
        assert_eq!(refusal("127.0.0.0/33", range), invalid(words));
        let words = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        assert_eq!(refusal("127.0.0.0/8", range - 1), refused(ErrorCode::UNSUPPORTED_VERSION, words));
        assert_eq!(refusal("127.0.0.1", range - 1), None);
    }
}
