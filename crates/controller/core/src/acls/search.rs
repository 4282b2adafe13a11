//! Finds the ACLs that match the filters of a DeleteAcls request.
//!
//! Comparing every filter with every ACL would take quadratic time. The filters are therefore grouped by the
//! exact resource name, principal and host that they require, and each ACL is compared only with the groups
//! that fit it. A budget of steps limits the work that remains.

use ottla_codec::messages::delete_acls_response::DeleteAclsMatchingAcl;
use ottla_metadata::AclFilter;

use super::{MAX_RECORDS, filter_problem, to_matching_acl, too_many};
use crate::prelude::*;

/// Base budget of a search, to which [`STEPS_PER_ACL`] adds. A request that exceeds the budget is refused.
///
/// A step is one comparison, or one byte of an ACL that the response lists again for another filter.
const MAX_STEPS: usize = 2_000_000;
/// Additional budget for each ACL in the cluster.
const STEPS_PER_ACL: usize = 16;
/// Fixed cost of listing an ACL again, in addition to the bytes of its strings.
const STEPS_PER_REPEAT: usize = 64;

/// The ACLs that a request deletes.
pub(super) struct MatchedAcls {
    /// Their ids, sorted.
    pub(super) ids: Vec<Uuid>,
    /// The matching ACLs of each filter. As in Kafka, several filters can list the same ACL.
    pub(super) by_filter: Vec<Vec<DeleteAclsMatchingAcl>>,
}

/// Returns the ACLs that match the valid filters.
///
/// # Errors
/// POLICY_VIOLATION if there are too many ACLs, or if the search takes too many steps.
pub(super) fn find(
    acls: &BTreeMap<Uuid, AccessControlEntryRecord>,
    filters: &[AclFilter<'_>],
) -> Result<MatchedAcls, ApiError> {
    let mut by_texts: BTreeMap<[Option<&str>; 3], Vec<usize>> = BTreeMap::new();
    for (at, filter) in filters.iter().enumerate().filter(|(_, filter)| filter_problem(filter).is_none()) {
        by_texts.entry(filter.exact_fields()).or_default().push(at);
    }
    // The combinations of the three fields that the filters specify, of which there are at most eight.
    let shapes: BTreeSet<[bool; 3]> = by_texts.keys().map(|texts| texts.map(|text| text.is_some())).collect();
    let mut matched = MatchedAcls { ids: Vec::new(), by_filter: vec![Vec::new(); filters.len()] };
    let mut steps_left = MAX_STEPS + STEPS_PER_ACL * acls.len();
    for (id, acl) in acls {
        let texts = [acl.resource_name.as_str(), acl.principal.as_str(), acl.host.as_str()];
        let keys = shapes.iter().map(|shape| [0_usize, 1, 2].map(|at| shape[at].then_some(texts[at])));
        for at in keys.filter_map(|key| by_texts.get(&key)).flatten().copied() {
            steps_left = steps_left.checked_sub(1).ok_or_else(too_costly)?;
            if !filters[at].accepts(acl) {
                continue;
            }
            if matched.ids.last() == Some(id) {
                let bytes: usize = texts.iter().map(|text| text.len()).sum();
                steps_left = steps_left.checked_sub(STEPS_PER_REPEAT + bytes).ok_or_else(too_costly)?;
            } else if matched.ids.len() == MAX_RECORDS {
                return Err(too_many());
            } else {
                matched.ids.push(*id);
            }
            matched.by_filter[at].push(to_matching_acl(acl));
        }
    }
    Ok(matched)
}

fn too_costly() -> ApiError {
    ApiError::new(
        ErrorCode::POLICY_VIOLATION,
        "Too many filters apply to the same ACLs. Send several requests.",
    )
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::delete_acls_request::DeleteAclsFilter;
    use ottla_codec::text::wire;

    use super::*;

    /// Returns ACLs for the topics `t0`, `t1` and so on, with three principals and two hosts.
    fn acls(count: u128) -> BTreeMap<Uuid, AccessControlEntryRecord> {
        let acl = |number: u128| {
            AccessControlEntryRecord::default()
                .with_id(Uuid::from_u128(number))
                .with_resource_type(2)
                .with_resource_name(wire(&format!("t{number}")))
                .with_pattern_type(if number < 2 { 4 } else { 3 })
                .with_principal(wire(&format!("User:{}", number % 3)))
                .with_host(wire(&format!("h{}", number % 2)))
                .with_operation(3)
                .with_permission_type(3)
        };
        (0..count).map(acl).map(|acl| (acl.id, acl)).collect()
    }

    fn filter(pattern: i8, [name, principal, host]: [Option<&str>; 3]) -> DeleteAclsFilter {
        DeleteAclsFilter::default()
            .with_resource_type_filter(1)
            .with_resource_name_filter(name.map(wire))
            .with_pattern_type_filter(pattern)
            .with_principal_filter(principal.map(wire))
            .with_host_filter(host.map(wire))
            .with_operation(1)
            .with_permission_type(1)
    }

    fn count(
        acls: &BTreeMap<Uuid, AccessControlEntryRecord>,
        wire: &[DeleteAclsFilter],
    ) -> Result<usize, ErrorCode> {
        let filters: Vec<_> = wire.iter().map(AclFilter::from).collect();
        find(acls, &filters).map(|matched| matched.ids.len()).map_err(|error| error.code)
    }

    #[test]
    fn lists_the_acls_of_each_filter_when_filters_overlap() {
        let acls = acls(20);
        let mut wire = Vec::new();
        for pattern in 1..=4 {
            for name in [None, Some("t1"), Some("t13")] {
                for principal in [None, Some("User:1")] {
                    wire.extend([None, Some("h1")].map(|host| filter(pattern, [name, principal, host])));
                }
            }
        }
        let filters: Vec<_> = wire.iter().map(AclFilter::from).collect();
        let matched = find(&acls, &filters).expect("few steps");
        assert!(matched.ids.iter().eq(acls.keys()));
        for (filter, listed) in filters.iter().zip(matched.by_filter) {
            let expected: Vec<_> =
                acls.values().filter(|acl| filter.accepts(acl)).map(to_matching_acl).collect();
            assert_eq!(listed, expected, "{filter:?}");
        }
    }

    #[test]
    fn finds_all_acls_when_each_has_its_own_filter() {
        let acls = acls(5000);
        let own = |acl: &AccessControlEntryRecord| filter(1, [Some(acl.resource_name.as_str()), None, None]);
        let wire: Vec<_> = acls.values().map(own).collect();
        assert_eq!(count(&acls, &wire), Ok(5000));
    }

    #[test]
    fn refuses_filters_when_many_apply_to_many_acls() {
        let acls = acls(1000);
        let refused = Err(ErrorCode::POLICY_VIOLATION);
        assert_eq!(count(&acls, &vec![filter(1, [None; 3]); 10]), Ok(1000));
        assert_eq!(count(&acls, &vec![filter(1, [None; 3]); 100]), refused);
        assert_eq!(count(&acls, &vec![filter(2, [Some("other"), None, None]); 3000]), refused);
    }

    #[test]
    fn refuses_a_filter_when_it_accepts_too_many_acls() {
        let all = [filter(1, [None; 3])];
        let most = MAX_RECORDS as u128;
        assert_eq!(count(&acls(most), &all), Ok(MAX_RECORDS));
        assert_eq!(count(&acls(most + 1), &all), Err(ErrorCode::POLICY_VIOLATION));
    }
}
