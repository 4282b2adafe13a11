//! Validates the member epochs of offset commits and offset fetches.

use ottla_types::ErrorCode;

use super::{GroupTypeRules, ModernGroup};
use crate::{NO_GENERATION, OffsetCommit, OffsetFetch};

impl<K: GroupTypeRules> ModernGroup<K> {
    /// Checks that the client may commit. An older epoch is valid for the partitions that the member has
    /// owned since that epoch (KIP-1251), so that a commit does not fail just because a heartbeat overtook
    /// it.
    pub(crate) fn validate_commit(
        &self,
        commit: &OffsetCommit,
        in_transaction: bool,
    ) -> Result<(), ErrorCode> {
        let sent_epoch = commit.generation_id;
        let is_anonymous =
            sent_epoch == NO_GENERATION && commit.member_id.is_empty() && commit.group_instance_id.is_none();
        // A client that is not a member may commit if the group is empty, or as part of a transaction.
        if (sent_epoch < 0 && self.is_empty()) || (is_anonymous && in_transaction) {
            return Ok(());
        }
        let metadata = self.member_metadata.get(&commit.member_id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        let is_classic = K::classic_session_ms(metadata).is_some();
        if !is_classic && !commit.knows_member_epochs && !in_transaction {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let current = self.current(&commit.member_id);
        let owned_at_sent_epoch = |item: K::Assignable| {
            current
                .assigned
                .get(&item)
                .or_else(|| current.revoking.get(&item))
                .is_some_and(|since| *since <= sent_epoch)
        };
        let owned_all = || {
            commit.topics.iter().all(|topic| {
                topic.partitions.iter().all(|it| {
                    K::required_for_commit(&self.type_state, topic, it.partition)
                        .is_some_and(owned_at_sent_epoch)
                })
            })
        };
        if sent_epoch == current.epoch || (sent_epoch < current.epoch && owned_all()) {
            Ok(())
        } else if is_classic || !commit.knows_member_epochs {
            Err(ErrorCode::ILLEGAL_GENERATION)
        } else {
            Err(ErrorCode::STALE_MEMBER_EPOCH)
        }
    }

    /// Checks the epoch of a member that fetches offsets. Requests from tools have no member id and are
    /// always allowed.
    pub(crate) fn validate_fetch(&self, fetch: &OffsetFetch) -> Result<(), ErrorCode> {
        if fetch.member_id.is_none() && fetch.member_epoch < 0 {
            return Ok(());
        }
        let id = fetch.member_id.as_deref().unwrap_or_default();
        let metadata = self.member_metadata.get(id).ok_or(ErrorCode::UNKNOWN_MEMBER_ID)?;
        match K::classic_session_ms(metadata) {
            _ if self.current(id).epoch == fetch.member_epoch => Ok(()),
            Some(_) => Err(ErrorCode::ILLEGAL_GENERATION),
            None => Err(ErrorCode::STALE_MEMBER_EPOCH),
        }
    }
}
