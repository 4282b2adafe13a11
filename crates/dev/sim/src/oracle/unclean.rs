//! Checks the election of a leader that was neither in the ISR nor an eligible leader replica. Afterwards,
//! the new leader's log defines which records are committed, and all other checks continue on that basis.
//!
//! If the topic's configuration or the operator allows an unclean election, the leader may lack any record.
//! Every other such election is a *recovery*, in which the leader may lack a committed record only if
//! `min.insync.replicas` nodes have lost it and no replica that the election had to wait for has it. The
//! replicas that were last in sync or eligible are called *members* here.
//!
//! The election is committed before the new leader takes over, and the old leader may commit more records in
//! between. The records that the new leader's log lacks therefore count as lost only when it takes over. From
//! then on, events from earlier epochs no longer change the committed records.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use ottla_codec::persisted::metadata::MetadataRecord;
use ottla_metadata::{Image, MetadataEntry, Partition, directory};
use ottla_replica_core::election::LogReport;
use ottla_storage_core::recovery::LogLoss;
use ottla_types::{LeaderEpoch, NodeId, OFFSETS_TOPIC, Offset, TopicPartitionId, is_internal_topic};

use super::{
    Disks, Oracle, Violation,
    partition::PartitionHistory,
    violation,
    waits::{differ, lacks_proof, members},
};
use crate::{
    broker::UNCLEAN_ELECTION,
    env::RiskyRequest,
    log::{Batch, Log, RecordId},
};

/// The election of a leader that was neither in sync nor eligible.
struct Election {
    epoch: LeaderEpoch,
    /// True if the topic or the operator allows the loss of records.
    allowed: bool,
    /// The replicas that the election had to wait for. Unless `allowed` is set, the leader must have their
    /// records.
    required_replicas: Vec<NodeId>,
    /// The replicas that were last in sync or eligible.
    members: Vec<NodeId>,
    /// True if a replica was not waited for, either by this election or by an earlier one whose leader has
    /// not taken over yet.
    has_skipped: bool,
    /// True if the topic's configuration or the operator requested this election, or an earlier one whose
    /// leader has not taken over yet.
    has_consent: bool,
    /// The winner's log end offset, if all its records were deleted. It may adopt more records from remote
    /// storage before it takes over.
    empty_at: Option<Offset>,
    /// The start of each log when it was reported. The controller cannot know of later deletions.
    starts: BTreeMap<NodeId, Offset>,
}

/// The effects of unclean elections on one partition.
#[derive(Default)]
pub(super) struct UncleanElections {
    /// Elections whose leaders have not taken over yet, oldest first.
    awaited: Vec<Election>,
    /// The epochs of the elections that were unclean or lost records, and whose leaders have taken over.
    pub(super) epochs: BTreeSet<LeaderEpoch>,
    /// The latest of `epochs` that began with the operator's consent, or with a loss that has been checked.
    last_loss: Option<LeaderEpoch>,
    /// The log end offset of the latest leader in `epochs` when it took over. Its log may have gaps before
    /// this offset.
    pub(super) elected_log_end: Offset,
    /// The first record of that leader's log, with its offset.
    pub(super) first: Option<(Offset, RecordId)>,
    /// True if an election did not have to compare the logs of all replicas.
    skipped_logs: bool,
    /// True once any election from outside the eligible replicas is committed.
    pub(super) has_election: bool,
    /// Offsets in the gaps of elected logs, each with the epoch of the last such election.
    gaps: BTreeMap<Offset, LeaderEpoch>,
    /// Committed batches that follow a gap in the elected log, by base offset and content, until they are
    /// committed again. They were not lost, so the checks of transactions and share groups do not excuse
    /// them.
    pub(super) survivors: BTreeSet<(Offset, u64)>,
    /// Committed records that were lost: offset, batch, index in the batch, leader epoch.
    lost: BTreeSet<(Offset, u64, Offset, LeaderEpoch)>,
}

impl UncleanElections {
    /// True if `epoch` is before the last unclean election.
    pub(super) fn is_past(&self, epoch: LeaderEpoch) -> bool {
        self.epochs.last().is_some_and(|last| epoch < *last)
    }

    /// True if an unclean election has happened. Leaders may have forgotten producers since.
    pub(super) fn has_happened(&self) -> bool {
        !self.epochs.is_empty()
    }

    /// True if committed records were lost.
    pub(super) fn has_lost(&self) -> bool {
        !self.lost.is_empty()
    }

    pub(super) fn note_lost(&mut self, offset: Offset, entry: RecordId) {
        self.lost.insert((offset, entry.content, entry.index, entry.leader_epoch));
    }

    pub(super) fn is_lost(&self, offset: Offset, content: u64, index: Offset) -> bool {
        let in_epoch = |epoch| (offset, content, index, epoch);
        self.lost.range(in_epoch(LeaderEpoch::MIN)..=in_epoch(LeaderEpoch::MAX)).next().is_some()
    }
}

impl PartitionHistory {
    /// True if an unclean election is committed but its leader has not taken over. Until then, no replica is
    /// required to have the committed records.
    pub(super) fn awaits_unclean(&self) -> bool {
        !self.unclean.awaited.is_empty()
    }

    /// True if the next leader that took over after `epoch` was elected uncleanly.
    pub(super) fn has_unclean_successor(&self, epoch: LeaderEpoch) -> bool {
        let unclean = self.unclean.epochs.range(epoch + 1..).next();
        unclean.is_some_and(|unclean| self.leaders.range(epoch + 1..*unclean).next().is_none())
    }

    /// Returns the offset of the first committed record that `log` lacks, or the end of the committed
    /// records. Deleted records are ignored, and so are the gaps of earlier leaders, because log reports do
    /// not show them.
    fn kept_by(&self, log: Option<&Log>) -> Offset {
        let has =
            |log: &Log, offset| self.is_in(log, offset) || (offset < log.end() && self.was_in_gap(offset));
        let lacked = (0..self.end()).find(|offset| !log.is_some_and(|log| has(log, *offset)));
        lacked.unwrap_or(Offset::MAX).max(self.deleted).min(self.end())
    }

    /// True if the election should have chosen `other` instead of `winner`, or should have waited for an
    /// operator. Only differences that the controller can see in the log reports count.
    fn beats(&self, (node, other): (NodeId, &Log), winner: &Log, election: &Election) -> bool {
        let is_member = election.members.contains(&node);
        let reported_start = election.starts.get(&node).copied().unwrap_or(other.start());
        // A log report has only the latest epochs, which may not reach back to the end of the winner's log.
        let from = other.start().max(winner.end() - 1);
        let later_epochs =
            other.epochs().entries().iter().filter(|(_, first)| (from + 1..other.end()).contains(first));
        let has_records = election.empty_at.is_none() && winner.start() < winner.end();
        let is_visible = match other.loss {
            Some(LogLoss::Closed { end, .. }) => is_member && end > winner.end(),
            _ if !is_member && has_records && later_epochs.count() >= LogReport::MAX_EPOCHS => false,
            // Nothing shows whether the records in its lost files were committed.
            Some(LogLoss::Start { .. }) if !is_member => false,
            // If all records of the winner are deleted, no epoch shows that an older log continues it.
            _ => is_member || has_records || reported_start >= election.empty_at.unwrap_or(winner.end()),
        };
        is_visible && self.kept_by(Some(other.files())) > self.kept_by(Some(winner))
    }

    /// Checks a recovery whose winner has lost its oldest segments. It may lead without the committed records
    /// in them only if it is a member, and no intact member has those records. Any later record that it lacks
    /// needs the usual excuse.
    fn check_lost_start(
        &self,
        (node, log): (NodeId, &Log),
        (tp, epoch): (TopicPartitionId, LeaderEpoch),
        election: &Election,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let is_in_own_gap = |offset: Offset| offset < log.end() && log.entry(offset).is_none();
        let has_more = |other: &Log| {
            let fills_gap = |offset| {
                !self.is_in(log, offset) && other.entry(offset).is_some() && self.is_in(other, offset)
            };
            (self.deleted < log.start().min(self.end()) && other.start() < log.start())
                || (self.deleted..self.end()).filter(|offset| is_in_own_gap(*offset)).any(fills_gap)
        };
        let due = election.members.iter().filter(|other| election.required_replicas.contains(other));
        let mut intact = due.filter_map(|other| disks.log(*other, tp)).filter(|other| other.loss.is_none());
        let gives_up = self.deleted < log.start().min(self.end());
        if (gives_up && !election.members.contains(&node)) || intact.any(has_more) {
            return violation(
                "most-complete-leads",
                format!("{tp:?}: node {node} leads without its oldest records"),
            );
        }
        // The records after a gap were restamped with the epoch in which the winner leads.
        let is_restamped = |offset: Offset| {
            let committed = self.committed[usize::try_from(offset).expect("offsets are not negative")].0;
            log.entry(offset) == Some(RecordId { leader_epoch: epoch, ..committed })
        };
        let others =
            (self.deleted..self.end()).filter(|offset| !is_in_own_gap(*offset) && !is_restamped(*offset));
        self.check_excuses(tp, log, others)
    }

    /// Checks that the loss of each committed record at these offsets that the winner's `log` lacks is
    /// excused.
    fn check_excuses(
        &self,
        tp: TopicPartitionId,
        log: &Log,
        offsets: impl Iterator<Item = Offset>,
    ) -> Result<(), Violation> {
        let mut lacked = offsets.filter(|offset| !self.is_gap(*offset) && !self.is_in(log, *offset));
        lacked.try_for_each(|offset| self.durability.check_excuse(tp, offset))
    }

    /// Checks the records that a leader commits after a recovery has deposed it. A timeout alone does not
    /// excuse losing them.
    pub(super) fn check_late_commit(
        &self,
        (node, log): (NodeId, &Log),
        (tp, epoch): (TopicPartitionId, LeaderEpoch),
        mut offsets: Range<Offset>,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        if self.unclean.last_loss.is_some_and(|last| epoch < last) {
            return Ok(());
        }
        let is_kept = |offset: Offset| {
            let mut others = disks.0.keys().filter(|it| **it != node).filter_map(|it| disks.log(*it, tp));
            if offset < self.end() {
                self.is_in(log, offset)
            } else {
                others.any(|other| other.entry(offset) == log.entry(offset))
            }
        };
        match offsets.find(|offset| !is_kept(*offset)) {
            Some(offset) => violation(
                "committed-survives",
                format!("{tp:?}: the replaced leader {node} commits {offset}, which its successors lack"),
            ),
            None => Ok(()),
        }
    }

    /// Checks that the faults explain each committed record from `from` on that no disk has.
    fn check_vanished(
        &self,
        tp: TopicPartitionId,
        from: Offset,
        always: bool,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let is_stored = |offset| {
            disks.0.keys().filter_map(|node| disks.log(*node, tp)).any(|log| self.is_in(log.files(), offset))
        };
        let mut vanished = (from..self.end()).filter(|offset| !self.is_gap(*offset) && !is_stored(*offset));
        vanished.try_for_each(|offset| self.durability.check_loss(tp, offset, always))
    }

    /// True if a leader with a gap at `offset` was elected without a comparison of all logs.
    pub(super) fn was_in_gap(&self, offset: Offset) -> bool {
        let committed = usize::try_from(offset).ok().and_then(|at| self.committed.get(at));
        let was_in_gap = committed
            .zip(self.unclean.gaps.get(&offset))
            .is_some_and(|((entry, _), elected)| entry.leader_epoch < *elected);
        self.unclean.skipped_logs && (self.is_gap(offset) || was_in_gap)
    }

    /// Splits the batches from `fork` on into the committed ones that `log` still has, which become
    /// `survivors`, and the lost ones, which are returned.
    fn split_survivors(&mut self, fork: Offset, log: Option<&Log>) -> Vec<Batch> {
        let key = |batch: &Batch| (batch.info.base_offset, batch.content_id);
        let survives = |batch: &Batch| {
            let base = batch.info.base_offset;
            let committed = usize::try_from(base).ok().and_then(|at| self.committed.get(at));
            let counts =
                committed.map(|it| it.0) == batch.entry(base) || self.unclean.survivors.contains(&key(batch));
            counts && log.is_some_and(|log| log.entry(base) == batch.entry(base))
        };
        let later = self.batches.iter().filter(|batch| batch.info.last_offset >= fork);
        let (survivors, lost): (Vec<_>, _) = later.cloned().partition(survives);
        self.unclean.survivors = survivors.iter().map(key).collect();
        lost
    }

    /// Makes the log of the leader of epoch `elected` the new definition of what is committed.
    fn adopt(&mut self, elected: LeaderEpoch, log: &Log) {
        self.unclean.epochs.insert(elected);
        self.unclean.elected_log_end = log.end();
        self.unclean.first = log.entry(log.start()).map(|entry| (log.start(), entry));
        let fork = self.lacks(Some(log), 0, Offset::MAX).unwrap_or(self.end());
        let kept = usize::try_from(fork).expect("not negative");
        for (offset, (entry, _)) in (fork..).zip(self.committed.split_off(kept)) {
            self.unclean.note_lost(offset, entry);
        }
        self.recommit(fork, elected, log);
        // The high watermark begins at the log start offset, so no later advance would commit the gap before
        // it.
        while self.end() < log.start() && log.entry(self.end()).is_none() && self.commit_gap(elected) {}
        let gaps: Vec<_> = (log.start()..log.end()).filter(|offset| log.entry(*offset).is_none()).collect();
        self.unclean.gaps.extend(gaps.iter().map(|offset| (*offset, elected)));
        self.producers.clear();
        let end = Offset::try_from(self.committed.len()).expect("few");
        // As in `commit_gap`, the next sequence numbers are unknown after a gap.
        let last_gap = gaps.into_iter().rfind(|offset| *offset < end);
        for batch in log.read(last_gap.unwrap_or(0), end, usize::MAX) {
            if self.has_checked_sequence(&batch) {
                let next = (batch.info.last_offset + 1, batch.info.last_sequence + 1);
                self.producers.insert(batch.info.producer_id, next);
            }
        }
    }

    /// Commits the next offset as a gap and returns true, if the gap comes from a corrupt log that was
    /// elected as the best one, in this cluster or in the source of a mirror.
    pub(super) fn commit_gap(&mut self, epoch: LeaderEpoch) -> bool {
        let is_allowed = self.end() < self.unclean.elected_log_end || self.copies.gaps.contains(&self.end());
        if is_allowed {
            self.committed.push((RecordId::GAP, epoch));
            self.producers.clear();
        }
        is_allowed
    }

    /// Restores to the committed history those records and gaps that an earlier unclean election lost, but
    /// that the new leader still has. The leader's high watermark may already be past them.
    fn recommit(&mut self, from: Offset, elected: LeaderEpoch, log: &Log) {
        for offset in from..log.end() {
            let entry = log.entry(offset).unwrap_or(RecordId::GAP);
            // A producer may have sent one batch to two leaders, which have stored it at the same offset.
            if !self.unclean.lost.remove(&(offset, entry.content, entry.index, entry.leader_epoch)) {
                break;
            }
            self.unclean.survivors.remove(&(offset, entry.content));
            self.committed.push((entry, elected));
        }
    }
}

impl Oracle {
    /// Checks the log of a replica that takes over as leader.
    pub(super) fn led(
        &mut self,
        node: NodeId,
        (tp, epoch): (TopicPartitionId, LeaderEpoch),
        incomplete_log: Option<&Log>,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let has_lost_start = incomplete_log.is_some();
        let Some(log) = incomplete_log.or(disks.log(node, tp)) else { return Ok(()) };
        self.note_minimums(&self.image.clone());
        let history = self.partitions.entry(tp).or_default();
        // A leader may learn of its election after the controller has replaced it.
        let earlier = history.unclean.awaited.extract_if(.., |election| election.epoch <= epoch);
        if let Some(election) = earlier.last() {
            if has_lost_start && !election.allowed {
                history.check_lost_start((node, log), (tp, epoch), &election, disks)?;
            }
            // The loss of the oldest segments counts as a deletion. In a tiered log it leaves a gap instead.
            let mut deleted = Vec::new();
            if has_lost_start && log.remote_start().is_none() {
                history.accept_lost_start(log);
                if history.durability.is_hit(node, log.start() - 1) {
                    deleted.extend(
                        history.batches.iter().filter(|it| it.info.last_offset < log.start()).cloned(),
                    );
                }
            }
            // `check_lost_start` has checked the records outside of that gap.
            let has_remote_gap = has_lost_start && log.remote_start().is_some();
            let kept = history.kept_by(Some(log));
            if !election.allowed && !has_remote_gap && kept < history.end() {
                let beats = |other: &&NodeId| {
                    disks.log(**other, tp).is_some_and(|it| history.beats((**other, it), log, &election))
                };
                if let Some(other) = election.required_replicas.iter().find(beats) {
                    let what =
                        format!("{tp:?}: node {node} leads without the record at {kept}, which {other} has");
                    return violation("most-complete-leads", what);
                }
                history.check_excuses(tp, log, kept..history.end())?;
                history.check_vanished(tp, kept, self.variant.always_syncs, disks)?;
            }
            let fork = history.lacks(Some(log), 0, Offset::MAX);
            let loses = fork.is_some();
            history.durability.removals.extend(fork.map(|fork| fork..Offset::MAX));
            // An old leader that is still unreachable may continue to commit records.
            let has_gap = (history.end()..log.end()).any(|offset| log.entry(offset).is_none());
            // The new leader may have been absent during an earlier election, and still have the records that
            // were lost then.
            let is_lost = |it: RecordId| {
                history.unclean.lost.contains(&(history.end(), it.content, it.index, it.leader_epoch))
            };
            let revives = log.entry(history.end()).is_some_and(is_lost);
            let fork = fork.unwrap_or(history.end());
            let is_affected = loses || has_gap || revives || !history.unclean.survivors.is_empty();
            // The group checks forget all offsets after a loss, so they need to see the surviving commits
            // again.
            let is_offsets = self.image.topic(OFFSETS_TOPIC).is_some_and(|topic| topic.id == tp.topic);
            let lost = is_affected.then(|| history.split_survivors(fork, (!is_offsets).then_some(log)));
            let is_lossy = election.allowed || has_remote_gap || loses || has_gap || revives;
            if is_lossy || election.has_skipped {
                if is_lossy || election.has_consent {
                    history.unclean.last_loss = Some(election.epoch);
                }
                history.adopt(election.epoch, log);
                history.durability.lost_from(history.end(), log.end());
                if election.allowed {
                    history.durability.elected_uncleanly(history.end());
                } else if revives {
                    history.durability.revived(fork..history.end());
                }
            }
            if let Some(lost) = lost {
                self.lost(tp, &lost);
            }
            // The checks of internal topics do not expect deletions, because nothing else deletes their
            // records. Report these as a loss instead.
            if !deleted.is_empty()
                && self.image.topic_by_id(tp.topic).is_some_and(|it| is_internal_topic(&it.name))
            {
                self.lost(tp, &deleted);
            }
        }
        self.partitions.entry(tp).or_default().led(node, tp, epoch, log)
    }

    /// Commits the records below a new leader's initial high watermark, provided that they were already
    /// committed before a loss. That high watermark can come from a checkpoint that predates the loss.
    pub(super) fn inherited(
        &mut self,
        node: NodeId,
        tp: TopicPartitionId,
        epoch: LeaderEpoch,
        high_watermark: Offset,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        let (Some(history), Some(log)) = (self.partitions.get(&tp), disks.log(node, tp)) else {
            return Ok(());
        };
        let was_committed = |offset| match log.entry(offset) {
            // The election of a salvaged log has given its later records a new epoch.
            Some(entry) if history.unclean.epochs.contains(&entry.leader_epoch) => {
                history.unclean.is_lost(offset, entry.content, entry.index)
            }
            Some(entry) => {
                history.unclean.lost.contains(&(offset, entry.content, entry.index, entry.leader_epoch))
            }
            None => offset < history.unclean.elected_log_end,
        };
        let end = history.end();
        if end < high_watermark && (end..high_watermark).all(was_committed) {
            return self.advanced(node, tp, (epoch, true), (end, high_watermark), disks);
        }
        Ok(())
    }

    /// Records removed replicas, and leaders that were elected although they were neither in sync nor
    /// eligible.
    pub(super) fn note_elections(&mut self, before: &Image, tps: &[TopicPartitionId], disks: &Disks<'_>) {
        for tp in tps {
            let (Some(old), Some(after)) = (
                before.partition_by_id(tp.topic, tp.partition),
                self.image.partition_by_id(tp.topic, tp.partition),
            ) else {
                continue;
            };
            let is_unfinished = |node: &NodeId| !(old.is_in_sync(*node) && old.reassignment_awaits_fsync());
            for node in
                old.adding_replicas.iter().filter(|node| !after.is_replica(**node) && is_unfinished(node))
            {
                let copied = disks.log(*node, *tp).map(|log| log.start()..log.end());
                self.partitions.entry(*tp).or_default().durability.removals.extend(copied);
            }
            let new_leader = after.has_leader() && after.leader_epoch != old.leader_epoch;
            let new_member = after.isr.iter().any(|member| !old.is_in_sync(*member));
            if !(new_leader || new_member) || is_clean(old, after) {
                continue;
            }
            let topic = self.image.topic_by_id(tp.topic).expect("the topic of an existing partition exists");
            let is_asked = |risk| self.risks.has(self.now, risk, &topic.name, tp.partition);
            let is_enabled =
                before.configs.topic_value(&topic.name, UNCLEAN_ELECTION).is_some_and(|it| &**it == "true");
            let history = self.partitions.entry(*tp).or_default();
            // An election that only ends the wait for a dead broker must not hide a bug in a reassignment.
            let allowed = is_enabled
                || is_asked(RiskyRequest::UncleanElection)
                || (is_asked(RiskyRequest::EndOfWait) && history.durability.lacks_files());
            let is_away = |node: &NodeId| {
                let dir = old.directory_of(*node).unwrap_or(directory::UNASSIGNED);
                // A hung disk, stale metadata or lost messages can keep a broker from reporting its log.
                let has_reported =
                    |broker_epoch| self.reports.has_arrived(broker_epoch, (*tp, old.leader_epoch));
                dir == directory::INELIGIBLE
                    || !before
                        .broker(*node)
                        .is_some_and(|it| it.is_active() && it.has_online_dir(dir) && has_reported(it.epoch))
            };
            // After the timeout, the election need not wait for a replica that is still absent.
            let has_timed_out = self.variant.ends_recovery_wait
                && self.reports.has_timed_out(self.now, (*tp, old.leader_epoch));
            // If two logs conflict, their reports cannot show which of them has the committed records.
            let is_chosen = is_asked(RiskyRequest::EndOfWait) && lacks_proof(*tp, old, disks);
            let is_contested = |node: &NodeId| {
                let mut others = old.replicas.iter().filter_map(|other| disks.log(*other, *tp));
                disks.log(*node, *tp).is_some_and(|log| others.any(|other| differ(log, other)))
            };
            let members = members(old);
            let is_due = |node: &NodeId| {
                !((is_chosen && !members.contains(node) && is_contested(node))
                    || (has_timed_out || is_asked(RiskyRequest::EndOfWait)) && is_away(node))
            };
            let required_replicas: Vec<_> = after.replicas.iter().copied().filter(is_due).collect();
            let unclean = &mut history.unclean;
            let allowed = allowed || unclean.awaited.iter().any(|earlier| earlier.allowed);
            let has_skipped = required_replicas.len() < after.replicas.len()
                || unclean.awaited.last().is_some_and(|it| it.has_skipped);
            unclean.has_election = true;
            unclean.skipped_logs |= allowed || has_skipped;
            let has_consent = is_asked(RiskyRequest::EndOfWait)
                || unclean.awaited.iter().any(|earlier| earlier.has_consent);
            let epoch = after.leader_epoch;
            let winner = disks.log(after.leader, *tp).filter(|log| log.loss.is_none());
            let empty_at = winner.filter(|log| log.start() == log.end()).map(Log::end);
            unclean.awaited.push(Election {
                epoch,
                allowed,
                required_replicas,
                members,
                has_skipped,
                has_consent,
                empty_at,
                starts: self.reports.starts((*tp, old.leader_epoch)),
            });
            self.recoveries += usize::from(!allowed);
        }
    }
}

/// True if a metadata change leaves a partition without any in-sync or eligible replica, although one of the
/// previous ones could have stayed.
///
/// An old in-sync or eligible replica may be removed only if its broker registers after an unclean shutdown,
/// or leaves the cluster.
pub(super) fn abandons(old: &Partition, after: &Partition, metadata: &[MetadataEntry]) -> bool {
    let eligible = |it: &Partition| it.isr.iter().chain(&it.elr).copied().collect::<BTreeSet<_>>();
    let came_or_went = |node: &NodeId| {
        metadata.iter().any(|entry| match entry.record() {
            Some(MetadataRecord::RegisterBroker(record)) => record.broker_id == *node,
            Some(MetadataRecord::UnregisterBroker(record)) => record.broker_id == *node,
            _ => false,
        })
    };
    eligible(after).is_empty() && !eligible(old).iter().all(came_or_went)
}

/// True if a cancelled reassignment leaves no old in-sync replica.
///
/// This happens if only the added replicas were in sync before the cancellation. As in Kafka, the ISR is then
/// set to the first of the original replicas, even if that one is fenced.
pub(super) fn is_reverted_uncleanly(old: &Partition, after: &Partition) -> bool {
    let is_moving = |it: &Partition| !it.adding_replicas.is_empty() || !it.removing_replicas.is_empty();
    is_moving(old) && !is_moving(after) && !after.isr.iter().any(|member| old.is_in_sync(*member))
}

/// True if the new leader was eligible, or if a member of the old ISR remains. In both cases the leader has
/// all committed records.
///
/// A replica that has marked itself ineligible can begin a resync while it is still listed among the eligible
/// leader replicas, so only a recovery may elect it.
fn is_clean(old: &Partition, after: &Partition) -> bool {
    let is_ineligible = after.directory_of(after.leader) == Some(directory::INELIGIBLE);
    let is_eligible = old.elr.contains(&after.leader) && !is_ineligible;
    is_eligible || after.isr.iter().any(|member| old.is_in_sync(*member))
}
