//! Dispatches the requests about committed offsets, and handles those for groups that do not exist.

use ottla_state_machine::{Ctx, Decision, RequestToken};
use ottla_types::{ErrorCode, ProducerEpoch, ProducerId};

use super::{GroupDecision, Groups};
use crate::{
    EndTransaction, FetchBackupOffsets, GroupResponse, OffsetCommit, OffsetCommitResult, OffsetDelete,
    OffsetDeleteResult, OffsetFetch, OffsetFetchResult, OffsetsCommand, Record,
    group::GroupMembership,
    offsets::{self, OffsetTable},
};

impl Groups {
    pub(crate) fn decide_offsets(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        command: OffsetsCommand,
    ) -> GroupDecision {
        match command {
            OffsetsCommand::Commit(commit) => self.commit(ctx, from, &commit, None),
            OffsetsCommand::TxnCommit(txn) => self.commit(ctx, from, &txn.commit, Some(txn.producer)),
            OffsetsCommand::EndTransaction(end) => self.end_transaction(ctx, from, &end),
            OffsetsCommand::Fetch(fetch) => {
                Decision::answer(from, GroupResponse::OffsetFetch(self.fetch(&fetch)))
            }
            OffsetsCommand::FetchForBackup(FetchBackupOffsets(id)) => {
                let image = &self.shared.cluster.image;
                let topics =
                    self.groups.get(&id).map(|it| it.offsets.fetch_for_backup(image)).unwrap_or_default();
                Decision::answer(
                    from,
                    GroupResponse::OffsetFetch(OffsetFetchResult { error: ErrorCode::NONE, topics }),
                )
            }
            OffsetsCommand::Delete(delete) => self.delete_offsets(ctx, from, &delete),
            OffsetsCommand::CommitMirrored(copy) => self.commit_mirrored_offsets(ctx, from, &copy),
        }
    }

    /// Commits offsets. With a `producer`, the offsets take effect when the producer's transaction commits.
    fn commit(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        commit: &OffsetCommit,
        producer: Option<(ProducerId, ProducerEpoch)>,
    ) -> GroupDecision {
        let group = self.groups.get(&commit.group_id);
        let is_first =
            group.is_none_or(|it| commit.topics.iter().any(|topic| !it.offsets.has_topic(&topic.name)));
        let members = group.map(|group| &group.members);
        let valid = match members {
            Some(members) => members.validate_commit(commit, producer.is_some()),
            // The commit is from a tool or from a consumer without group management, and creates the group.
            None if commit.generation_id < 0 => Ok(()),
            None if commit.knows_member_epochs => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            None => Err(ErrorCode::ILLEGAL_GENERATION),
        };
        let mut context = self.shared.begin_decision(ctx);
        let (error, topics) = match valid.and_then(|()| offsets::check_size(commit)) {
            Err(error) => (error, Vec::new()),
            Ok(()) => {
                if let (Some(GroupMembership::Classic(group)), None) = (members, producer) {
                    group.restart_session_after_commit(&mut context, &commit.member_id);
                }
                let errors = offsets::commit(&mut context, commit);
                // If later commits postpone the expiry, this check schedules the next one.
                let in_ms = commit.retention_time_ms.unwrap_or(context.config.offsets_retention_ms);
                // A commit without records creates no group, so a timer for it would use memory that is not
                // accounted for.
                if !context.records.is_empty() {
                    context.check_expiry_within(&commit.group_id, in_ms);
                }
                (ErrorCode::NONE, errors)
            }
        };
        if let Some(producer) = producer {
            let offsets = std::mem::take(&mut context.records).into_iter().map(Box::new);
            context.records.extend(offsets.map(|offset| Record::TransactionalOffset { producer, offset }));
        }
        let first_commit_group = (is_first && error == ErrorCode::NONE).then(|| commit.group_id.clone());
        context.respond(
            from,
            GroupResponse::OffsetCommit(OffsetCommitResult { error, topics, first_commit_group }),
        );
        context.finish()
    }

    /// Writes a transaction's marker, which commits or discards the offsets in that transaction.
    fn end_transaction(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        end: &EndTransaction,
    ) -> GroupDecision {
        let mut context = self.shared.begin_decision(ctx);
        // Offsets in open transactions do not expire, so these groups may have no expiry check scheduled.
        for group in self.open_transactions.groups(end.producer.0) {
            context.check_expiry_within(group, 0);
        }
        context.records.push(Record::TransactionEnd { producer: end.producer, marker: end.marker });
        context.respond(from, GroupResponse::Done(ErrorCode::NONE));
        context.finish()
    }

    pub(crate) fn fetch(&self, fetch: &OffsetFetch) -> OffsetFetchResult {
        let group = self.groups.get(&fetch.group_id);
        let no_offsets = OffsetTable::default();
        if let Some(Err(error)) = group.map(|group| group.members.validate_fetch(fetch)) {
            return OffsetFetchResult { error, topics: Vec::new() };
        }
        let offsets = group.map_or(&no_offsets, |group| &group.offsets);
        let image = &self.shared.cluster.image;
        let topics = match &fetch.topics {
            Some(topics) => offsets.fetch(image, topics, fetch.require_stable),
            None => offsets.fetch_all(image, fetch.require_stable),
        };
        OffsetFetchResult { error: ErrorCode::NONE, topics }
    }

    fn delete_offsets(
        &mut self,
        ctx: &mut Ctx<'_>,
        from: RequestToken,
        delete: &OffsetDelete,
    ) -> GroupDecision {
        let mut context = self.shared.begin_decision(ctx);
        let deleted = match self.groups.get(&delete.group_id) {
            _ if delete.group_id.is_empty() => Err(ErrorCode::INVALID_GROUP_ID),
            None => Err(ErrorCode::GROUP_ID_NOT_FOUND),
            Some(group) => group.delete_offsets(&mut context, &delete.topics),
        };
        let result = match deleted {
            Ok(topics) => OffsetDeleteResult { error: ErrorCode::NONE, topics },
            Err(error) => OffsetDeleteResult { error, topics: Vec::new() },
        };
        context.respond(from, GroupResponse::OffsetDelete(result));
        context.finish()
    }
}
