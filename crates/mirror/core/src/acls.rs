//! Computes the changes that keep this cluster's ACLs equal to those of the source cluster of a mirror.
//!
//! A mirror must delete only the ACLs that it has created itself. Each mirror therefore has a 64-bit `tag`,
//! which forms the upper half of the id of every ACL that it copies.

use std::collections::{BTreeMap, BTreeSet};

use ottla_codec::persisted::metadata::AccessControlEntryRecord;
use ottla_mirror_state::{Acl, MirrorChange};
use uuid::Uuid;

/// Maximum number of ACLs in one change. Longer lists are split.
const MAX_CHANGED: usize = 1000;

/// Returns the changes that give this cluster the `wanted` ACLs. Apply them in order and stop at the first
/// failure. Additions come before removals, and DENY entries are added first and removed last, so that no
/// intermediate state allows more than the old or the new ACLs do, even with
/// `allow.everyone.if.no.acl.found`.
pub fn changes(
    wanted: &BTreeSet<Acl>,
    local: &BTreeMap<Uuid, AccessControlEntryRecord>,
    tag: u64,
) -> Vec<MirrorChange> {
    let present: BTreeSet<Acl> = local.values().map(Acl::from).collect();
    let mut added: Vec<Acl> = wanted.difference(&present).cloned().collect();
    added.sort_by_key(|acl| acl.permission != Acl::DENY);
    let own = local.range(Uuid::from_u64_pair(tag, 0)..=Uuid::from_u64_pair(tag, u64::MAX));
    let mut removed: Vec<_> = own.filter(|(_, record)| !wanted.contains(&Acl::from(*record))).collect();
    removed.sort_by_key(|(_, record)| record.permission_type == Acl::DENY);
    let removed: Vec<u64> = removed.into_iter().map(|(id, _)| id.as_u64_pair().1).collect();
    let added = added.chunks(MAX_CHANGED).map(|acls| MirrorChange::AddAcls(acls.to_vec()));
    added.chain(removed.chunks(MAX_CHANGED).map(|ids| MirrorChange::RemoveAcls(ids.to_vec()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(name: &'static str, permission: i8) -> AccessControlEntryRecord {
        let record = AccessControlEntryRecord::default().with_resource_type(2).with_operation(3);
        record.with_resource_name(name.into()).with_permission_type(permission)
    }

    #[test]
    fn removes_only_own_acls_when_the_source_lacks_them() {
        let local = [(7, 1, "a", Acl::DENY), (7, 2, "a", 3), (8, 3, "local", 3), (7, 4, "same", 3)];
        let local = local.map(|(tag, id, name, kind)| (Uuid::from_u64_pair(tag, id), record(name, kind)));
        let [allow, deny, same] =
            [record("b", 3), record("c", Acl::DENY), record("same", 3)].map(|it| Acl::from(&it));
        let found = changes(&[allow.clone(), deny.clone(), same].into(), &local.into(), 7);
        assert!(found == [MirrorChange::AddAcls(vec![deny, allow]), MirrorChange::RemoveAcls(vec![2, 1])]);
    }
}
