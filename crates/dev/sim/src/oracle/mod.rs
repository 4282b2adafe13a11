//! The oracle, which checks the invariants after every step of the simulation.
//!
//! Nodes and clients report what they do as [`Observation`]s. A note only says what happened, never whether
//! that was correct: the oracle decides that from its own history of everything that was promised to clients,
//! and from the actual contents of the simulated disks. The rules are those of `docs/durability.md`:
//!
//! - A record is *committed* once a leader's high watermark has passed it.
//! - An acknowledged record has been synced to disk, or written to a second disk. With
//!   `ottla.acks.all.fsync=always`, it is synced on all in-sync replicas (see `durability`).
//! - Leaders and in-sync replicas have all committed records, and no replica truncates one. A node that has
//!   lost records to a disk fault may stay in the ISR until it registers again.
//! - If no in-sync or eligible replica is left, the next leader has all committed records that any replica
//!   still has. Its log then defines what is committed (see `unclean`).
//! - An unclean election may lose more, if the topic's configuration or the operator allows it.
//! - Readers never receive a corrupt batch. A corrupt replica resyncs only while it is outside the ISR.
//! - A log that has lost records with its journal stays closed at startup.
//! - A fault explains only the loss of the copy that it affected.
//!
//! A replica may lack records that were deleted by DeleteRecords or by retention (see `deletion`). A replica
//! of a tiered topic has its older records in remote storage (see `tiers`).
//!
//! A loss of committed records that these rules permit is called an *allowed loss*. It *excuses* only the
//! transactions, deliveries and group members that it affects, and all others are still checked (see
//! `losses`).
//!
//! As in Kafka, if the elected replica lacks its oldest segments, their records count as deleted. In a tiered
//! log, this leaves a gap, which an operator has accepted (ADR 0090).
//!
//! Nothing else excuses a loss, in particular no killed process, restart, pause, network fault or controller
//! decision.

mod balance;
mod compaction;
mod deletion;
mod durability;
mod gaps;
mod groups;
mod losses;
mod markers;
mod metadata;
mod mirrors;
mod ownership;
mod partition;
mod reports;
mod shares;
mod tiers;
mod topics;
mod transactions;
mod unclean;
mod waits;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_metadata::Image;
use ottla_storage_core::RepairResult;
use ottla_types::{LeaderEpoch, Millis, NodeId, OFFSETS_TOPIC, TopicPartitionId};

use crate::{
    disk::Disk,
    env::{Addr, Observation},
    log::Log,
    quorum::MetadataBatch,
    tiering::TierEvent,
    variant::RunFeatures,
};

pub use balance::BalanceCounts;
pub(crate) use compaction::stored_values;
pub(crate) use durability::LossCause;

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the check.
    pub check: &'static str,
    /// Details of the failure.
    pub what: String,
}

pub(crate) fn violation(check: &'static str, what: impl Into<String>) -> Result<(), Violation> {
    Err(Violation { check, what: what.into() })
}

/// Fails `check` if `found` describes a problem.
pub(crate) fn fail_if_some(check: &'static str, found: Option<String>) -> Result<(), Violation> {
    found.map_or(Ok(()), |what| violation(check, what))
}

/// The disks of all nodes.
pub(crate) struct Disks<'a>(pub(crate) &'a BTreeMap<NodeId, crate::node::Node>);

impl Disks<'_> {
    pub(crate) fn disk(&self, node: NodeId) -> Option<&Disk> {
        self.0.get(&node).map(|node| &node.disk)
    }

    pub(crate) fn log(&self, node: NodeId, tp: TopicPartitionId) -> Option<&Log> {
        self.disk(node)?.logs.get(&tp)
    }

    /// Like [`log`](Self::log), but if the log is closed and no controller can know of its loss yet
    /// (`is_unreported`), returns what its files contain.
    fn stored_log(&self, node: NodeId, tp: TopicPartitionId, is_unreported: bool) -> Option<&Log> {
        self.log(node, tp).map(|log| if is_unreported { log.files() } else { log })
    }
}

#[derive(Default)]
pub(crate) struct Oracle {
    variant: RunFeatures,
    /// Nodes whose disk has lost records, and that have not registered since. No controller can know of the
    /// loss yet.
    nodes_with_unreported_loss: BTreeSet<NodeId>,
    /// Number of elections after all in-sync and eligible replicas were gone.
    pub(crate) recoveries: usize,
    /// Number of corrupt batches that were replaced in place.
    pub(crate) repairs: usize,
    /// Number of corrupt replicas that were resynced from the leader.
    pub(crate) resyncs: usize,
    /// Number of batches that compaction has rewritten or removed.
    pub(crate) compacted: usize,
    /// All committed metadata batches, in order.
    metadata: Vec<Arc<MetadataBatch>>,
    /// The image of all committed metadata.
    pub(crate) image: Image,
    partitions: BTreeMap<TopicPartitionId, partition::PartitionHistory>,
    /// The active controller of each term.
    active_controllers: BTreeMap<LeaderEpoch, NodeId>,
    reports: reports::Reports,
    topics: topics::Topics,
    risks: losses::LossyRequests,
    /// The true time of the latest note.
    now: Millis,
    pub(crate) groups: groups::Groups,
    pub(crate) ownership: ownership::Ownership,
    pub(crate) transactions: transactions::Transactions,
    pub(crate) shares: shares::Shares,
    pub(crate) tiers: tiers::Tiers,
    pub(crate) balance: balance::Balance,
}

impl Oracle {
    pub(crate) fn new(variant: RunFeatures) -> Self {
        Self { variant, ..Self::default() }
    }

    /// Checks an event that `node` has reported. `now` is the true time, which is also what the clocks of
    /// clients show.
    pub(crate) fn on(
        &mut self,
        now: Millis,
        node: Addr,
        note: &Observation,
        disks: &Disks<'_>,
    ) -> Result<(), Violation> {
        self.now = now;
        if self.variant.tiers {
            self.note_remote(node, note, disks);
            self.tiers.on(node, note, &self.partitions, disks)?;
        }
        match note {
            Observation::MetadataCommitted { from } => {
                let batches = disks.disk(node).map_or(&[][..], |disk| &disk.quorum.metadata[*from..]);
                for batch in batches {
                    self.check_metadata_batch(node, batch, disks)?;
                }
                Ok(())
            }
            Observation::BecameLeader { tp, epoch, high_watermark, incomplete_log } => {
                if self.image.topic(OFFSETS_TOPIC).is_some_and(|topic| topic.id == tp.topic) {
                    self.ownership.led(now, node, *epoch);
                }
                self.led(node, (*tp, *epoch), incomplete_log.as_deref(), disks)?;
                self.record_synthetic_markers(node, *tp, disks)?;
                self.keeps_last_values(node, *tp, disks)?;
                self.inherited(node, *tp, *epoch, *high_watermark, disks)
            }
            Observation::HighWatermark { tp, epoch, leads, from, to } => {
                self.advanced(node, *tp, (*epoch, *leads), (*from, *to), disks)
            }
            Observation::Truncated { tp, epoch, removed } => {
                let history = self.partitions.entry(*tp).or_default();
                removed.iter().for_each(|(offset, _)| history.durability.gives_up(node, *offset));
                // A follower truncates the records that were lost in an election only some time after that
                // election.
                let lost =
                    removed.iter().filter(|(at, it)| history.unclean.is_lost(*at, it.content, it.index));
                history.durability.removals.extend(lost.map(|(at, _)| *at..at + 1));
                let is_eligible =
                    self.image.partition_by_id(tp.topic, tp.partition).is_none_or(|it| it.is_eligible(node));
                let mut needed = removed.clone();
                let leader = history.leaders.get(epoch).and_then(|leader| disks.log(*leader, *tp));
                let is_compacted = |record| leader.is_some_and(|log| compaction::has_removed(log, record));
                let may_drop = |record| history.is_fetched_in(*epoch, record) || is_compacted(record);
                needed.retain(|record| is_eligible || !may_drop(*record));
                history.truncated(node, *tp, *epoch, &needed)
            }
            Observation::Copied { tp, base_offset, leader_epoch } => {
                self.partitions.entry(*tp).or_default().durability.copied(*base_offset, *leader_epoch);
                Ok(())
            }
            Observation::Repairs { copied } => {
                self.repairs += usize::from(*copied == RepairResult::All);
                Ok(())
            }
            Observation::Salvaged { tp, log, gaps, known_end } => {
                self.keeps_outcomes(node, *tp, log, (gaps, *known_end))
            }
            Observation::RecoveredWithoutJournal { tp, destroyed, loss } => {
                durability::check_journal_loss(node, *tp, *destroyed, *loss)
            }
            Observation::ResyncStarted { tp } => self.resync_started(node, *tp, disks),
            Observation::Deletes { tp, epoch, to } => self.deletes(node, *tp, *epoch, *to, disks),
            Observation::Deleted { tp, epoch, before } => self.deleted(*tp, *epoch, *before, disks),
            Observation::Acknowledges { tp, epoch, end } => self.acknowledges(node, *tp, *epoch, *end, disks),
            Observation::Duplicate { tp, offset, sent, stored } => {
                partition::duplicate(node, *tp, *offset, sent, stored.as_ref())
            }
            Observation::Acked { tp, base_offset, content, sent, .. }
                if self.has_twin(*tp, (*base_offset, *content), sent) =>
            {
                Ok(())
            }
            Observation::Acked { tp, base_offset, content, from, .. }
                if self.partitions.get(tp).is_some_and(|it| it.is_lost_start(*base_offset))
                    && disks
                        .log(*from, *tp)
                        .and_then(|log| log.entry(*base_offset))
                        .is_some_and(|it| it.content == *content) =>
            {
                Ok(())
            }
            Observation::Acked { tp, base_offset, content, sent, from } => {
                let history = self.partitions.entry(*tp).or_default();
                history.acked(*from, *tp, (*base_offset, *content, sent.last_offset + 1))
            }
            Observation::SequenceLost { tp, from, producer, sequence } => {
                self.sequence_lost(*tp, *from, *producer, *sequence)
            }
            Observation::Consumed { tp, from, batches } => {
                self.partitions.entry(*tp).or_default().consumed(*tp, *from, batches)
            }
            Observation::Assigned { group, generation, member, partitions } => {
                self.groups.assigned((group, *generation), member, partitions)
            }
            Observation::MemberState { holding, confirmation } => {
                self.ownership.holds(now, node, holding, confirmation.as_ref())
            }
            Observation::Commits { id } => {
                self.ownership.commits(now, node, *id);
                Ok(())
            }
            Observation::CommitAccepted { id, from } => self.ownership.committed(*from, *id),
            Observation::OffsetsAsked { id, stable } => {
                self.groups.asked(*id, *stable);
                Ok(())
            }
            Observation::OffsetFetched { id, from, group, topic, partition, offset } => {
                let sender = self.coordinator_role(*from, group);
                let topic_id = self.image.topic(topic).map(|it| it.id);
                self.groups.fetched(*id, (group, topic, *partition), topic_id, *offset, sender)
            }
            Observation::TransactionBegins { transaction, producer, partition, originals } => {
                self.transactions.begins(node, *transaction, *producer, *partition, originals);
                Ok(())
            }
            Observation::TransactionEnded { transaction, commit } => {
                self.transactions.decided(*transaction, *commit)
            }
            Observation::ReadCommitted { tp, range, records } => self.transactions.read(*tp, range, records),
            Observation::Shares { tp, .. } if self.image.topic_by_id(tp.topic).is_none() => Ok(()),
            Observation::Shares { tp, epoch, event } => self.shared(*tp, *epoch, event),
            Observation::Mirrors { tp, epoch, event } => self.mirrored(node, (*tp, *epoch), event, disks),
            Observation::Reports(sent) => {
                self.reports.sent(node, sent, disks);
                reports::check_sent(node, sent, disks)
            }
            Observation::Reported { broker_epoch, tp, epoch } => {
                let is_active = self.last_controller() == Some(node);
                self.reports.received(now, *broker_epoch, (*tp, *epoch), is_active);
                Ok(())
            }
            Observation::Active { term } => {
                self.reports.controller_changed();
                let first = *self.active_controllers.entry(*term).or_insert(node);
                if first != node {
                    let what = format!("controllers {first} and {node} are both active in term {term}");
                    return violation("one-controller-per-term", what);
                }
                Ok(())
            }
            Observation::Balances(actions) => {
                self.balance.sent(now, node, actions.reassignments.len());
                Ok(())
            }
            Observation::Risks { risk, topic, partitions } => {
                self.risks.sent(*risk, topic, partitions);
                Ok(())
            }
            Observation::OperatorDone { is_decided } => {
                self.risks.done(now, *is_decided);
                Ok(())
            }
            Observation::UnknownTopic { topic, position } => self.topics.unknown(node, *topic, *position),
            Observation::Served { topic, position } => self.topics.served(node, *topic, *position),
            Observation::Tiers { tp, event: TierEvent::Resumed(remote, producers) } => {
                let history = self.partitions.entry(*tp).or_default();
                let last = disks.log(node, *tp).and_then(|log| log.entry(remote.end - 1));
                let revives = remote.end > history.end()
                    && last.is_some_and(|it| history.unclean.is_lost(remote.end - 1, it.content, it.index));
                history.resumed.push((remote.end, producers.clone(), history.awaits_unclean() || revives));
                // A broker with stale metadata may resume after the already purged remote segments of a
                // deleted topic.
                if self.image.topic_by_id(tp.topic).is_none() {
                    history.deleted = history.deleted.max(remote.start.min(history.end()));
                }
                Ok(())
            }
            Observation::Tiers { tp, event: TierEvent::StartedFromBucket(offset) } => {
                let history = self.partitions.entry(*tp).or_default();
                history.skipped = history.skipped.max(*offset);
                Ok(())
            }
            Observation::Tiers { .. } | Observation::Stopped | Observation::Trace(_) => Ok(()),
        }
    }

    /// Returns the active controller of the latest term.
    pub(crate) fn last_controller(&self) -> Option<NodeId> {
        self.active_controllers.values().next_back().copied()
    }

    /// Checks that the cluster has recovered. Called after all faults are healed.
    pub(crate) fn check_recovered(&self, now: Millis, disks: &Disks<'_>) -> Result<(), Violation> {
        fail_if_some("replicas-recover", self.difference(disks))?;
        fail_if_some("deleted-topics-vanish", self.leftovers(disks))?;
        fail_if_some("bucket-settles", self.tiers.unfinished(&self.image, disks))?;
        if !self.variant.mirrors {
            self.transactions.check_finished(&|tp| self.deleted_before(tp))?;
        }
        fail_if_some("queues-drain", self.unfinished_shares())?;
        fail_if_some("groups-settle", self.ownership.unstable(now, &self.image))?;
        self.check_balanced(now)
    }

    /// Returns the number of partitions that lost committed records in a way that is allowed.
    pub(crate) fn partitions_with_allowed_loss(&self) -> usize {
        self.partitions.values().filter(|history| history.unclean.has_lost()).count()
    }

    /// Returns the number of committed records.
    pub(crate) fn committed(&self) -> usize {
        self.partitions.values().map(partition::PartitionHistory::len).sum()
    }
}
