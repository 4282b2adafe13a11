//! ACLs, credentials, quotas and delegation tokens. The image keeps the records unchanged, so that snapshots
//! contain them.

use std::{collections::BTreeMap, sync::Arc};

use ottla_codec::persisted::metadata::{
    AccessControlEntryRecord, ClientQuotaRecord, DelegationTokenRecord, MetadataRecord,
    UserScramCredentialRecord,
};
use uuid::Uuid;

/// Entity that a quota applies to: pairs of type and name, sorted. A missing name means the default.
pub type QuotaEntity = Vec<(String, Option<String>)>;

/// Security records, by their keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Security {
    /// ACLs by id. The `Arc` is replaced whenever an ACL changes, so comparing pointers detects changes.
    pub acls: Arc<BTreeMap<Uuid, AccessControlEntryRecord>>,
    /// SCRAM credentials by user name and mechanism.
    pub scram: BTreeMap<(String, i8), UserScramCredentialRecord>,
    /// Quotas by entity and quota key. As with `acls`, the `Arc` is replaced whenever a quota changes.
    pub quotas: Arc<BTreeMap<(QuotaEntity, String), ClientQuotaRecord>>,
    /// Delegation tokens by id.
    pub tokens: BTreeMap<String, DelegationTokenRecord>,
}

impl Security {
    /// Applies a security record. Ignores other records.
    pub(crate) fn apply(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::AccessControlEntry(acl) => {
                Arc::make_mut(&mut self.acls).insert(acl.id, acl.clone());
            }
            MetadataRecord::RemoveAccessControlEntry(acl) => {
                Arc::make_mut(&mut self.acls).remove(&acl.id);
            }
            MetadataRecord::UserScramCredential(credential) => {
                self.scram.insert((credential.name.to_string(), credential.mechanism), credential.clone());
            }
            MetadataRecord::RemoveUserScramCredential(gone) => {
                self.scram.remove(&(gone.name.to_string(), gone.mechanism));
            }
            MetadataRecord::ClientQuota(quota) => {
                let key = (entity(quota), quota.key.to_string());
                let quotas = Arc::make_mut(&mut self.quotas);
                if quota.remove {
                    quotas.remove(&key);
                } else {
                    quotas.insert(key, quota.clone());
                }
            }
            MetadataRecord::DelegationToken(token) => {
                self.tokens.insert(token.token_id.to_string(), token.clone());
            }
            MetadataRecord::RemoveDelegationToken(token) => drop(self.tokens.remove(token.token_id.as_str())),
            _ => {}
        }
    }

    /// Returns all security records in a fixed order.
    pub(crate) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        let scram = self.scram.values().cloned().map(MetadataRecord::from);
        let quotas = self.quotas.values().cloned().map(MetadataRecord::from);
        let tokens = self.tokens.values().cloned().map(MetadataRecord::from);
        let acls = self.acls.values().cloned().map(MetadataRecord::from);
        quotas.chain(acls).chain(scram).chain(tokens)
    }
}

/// Returns the entity of a quota record, sorted so that the order of its components does not matter.
fn entity(quota: &ClientQuotaRecord) -> QuotaEntity {
    let name = |part: &ottla_codec::StrBytes| part.to_string();
    let mut entity: QuotaEntity = quota
        .entity
        .iter()
        .map(|part| (name(&part.entity_type), part.entity_name.as_ref().map(name)))
        .collect();
    entity.sort();
    entity
}
