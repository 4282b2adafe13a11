//! Checks that compare the two clusters, using their disks and the histories that their oracles keep.
//!
//! - Every mirrored batch was committed in the source cluster after the same preceding record, so a mirrored
//!   partition is a prefix of its source.
//! - When a topic becomes writable, no group has committed an offset beyond its end, or beyond the input
//!   whose output is here. When a leader accepts the first write, no transaction of the source is open.
//! - After a planned cutover, the topic has all records and committed offsets that the source had before the
//!   last round of the drain.
//!
//! Each cluster's own oracle checks that replicas agree, and that no acknowledged batch is dropped.

use std::collections::{BTreeMap, BTreeSet};

use ottla_storage_core::{BatchInfo, TransactionOutcome};
use ottla_types::{LeaderEpoch, NodeId, OFFSETS_TOPIC, Offset, TopicPartitionId};

use crate::{
    client::{INPUT, OUTPUT},
    env::Observation,
    log::{Batch, Log, Payload, RecordId},
    mirroring::{MirrorCounts, MirrorEvent, TOPICS},
    oracle::{Oracle, Violation, fail_if_some, violation},
    world::World,
};

/// The content id, base offset and leader epoch of a batch. Content ids are unique across both clusters.
type BatchIdentity = (u64, Offset, LeaderEpoch);
/// Topic and index of a partition.
type PartitionName = (&'static str, i32);

fn identity(batch: &Batch) -> BatchIdentity {
    (batch.content_id, batch.info.base_offset, batch.leader_epoch)
}

/// Returns the last record before `offset`.
fn predecessor(log: &Log, offset: Offset) -> Option<RecordId> {
    (0..offset).rev().find_map(|at| log.entry(at))
}

fn partitions() -> impl Iterator<Item = PartitionName> {
    TOPICS.into_iter().flat_map(|(topic, count)| (0..count).map(move |index| (topic, index)))
}

fn committed(oracle: &Oracle, (topic, index): PartitionName) -> BTreeSet<BatchIdentity> {
    oracle.committed_batches(topic, index).into_iter().map(identity).collect()
}

fn losses(oracle: &Oracle) -> BTreeMap<PartitionName, usize> {
    partitions().chain([(OFFSETS_TOPIC, 0)]).map(|it| (it, oracle.synced_losses(it.0, it.1))).collect()
}

/// What a planned cutover must preserve: the state before the last round of the drain.
pub(super) struct CutoverBaseline {
    /// The committed batches of the source.
    batches: BTreeMap<PartitionName, BTreeSet<BatchIdentity>>,
    /// The source's last offset commit for each partition of the input topic.
    commits: Vec<Option<(u64, Offset)>>,
    losses: BTreeMap<PartitionName, usize>,
    /// False if the operator was told that the group keeps its own offsets.
    pub(super) has_offsets: bool,
}

impl CutoverBaseline {
    pub(super) fn of(worlds: &[World], standby: usize) -> Self {
        let source = &worlds[1 - standby].oracle;
        let disks = worlds[1 - standby].disks();
        Self {
            batches: partitions().map(|name| (name, committed(source, name))).collect(),
            commits: partitions()
                .filter(|it| it.0 == INPUT)
                .map(|it| source.last_commit(it.1, &disks))
                .collect(),
            losses: losses(&worlds[standby].oracle),
            has_offsets: true,
        }
    }
}

#[derive(Default)]
pub(super) struct Checks {
    /// The batches that were below a leader's high watermark in each cluster, each with its predecessor.
    served: [BTreeMap<BatchIdentity, (BatchInfo, Option<RecordId>)>; 2],
    /// The leaders that have accepted a write, by cluster, partition and leader epoch.
    writers: BTreeSet<(usize, TopicPartitionId, LeaderEpoch)>,
    /// True if the operator has set a topic aside since the mirroring began, and has thereby given up output.
    has_set_aside: bool,
    /// The partitions whose cutover has begun but has not been checked yet, each with the index of its
    /// cluster.
    cutting_over: Vec<(usize, PartitionName)>,
    /// The number of allowed losses of synced records before that cutover. A further loss exempts its
    /// partition from the checks.
    losses: BTreeMap<PartitionName, usize>,
    promise: Option<CutoverBaseline>,
    pub(super) counts: MirrorCounts,
}

impl Checks {
    pub(super) fn begin_mirroring(&mut self) {
        self.has_set_aside = false;
    }

    pub(super) fn set_aside(&mut self) {
        self.has_set_aside = true;
        self.counts.new_copies += 1;
    }

    pub(super) fn begin_cutover(&mut self, worlds: &[World], side: usize, promise: Option<CutoverBaseline>) {
        self.cutting_over = partitions().map(|name| (side, name)).collect();
        self.losses = promise.as_ref().map_or_else(|| losses(&worlds[side].oracle), |it| it.losses.clone());
        self.counts.planned += usize::from(promise.is_some());
        self.counts.emergencies += usize::from(promise.is_none());
        self.promise = promise;
    }

    /// Checks an event that a node in cluster `side` has reported.
    pub(super) fn on(
        &mut self,
        worlds: &[World],
        side: usize,
        node: NodeId,
        note: &Observation,
    ) -> Result<(), Violation> {
        let log = |tp: &TopicPartitionId| worlds[side].nodes.get(&node)?.disk.logs.get(tp);
        match note {
            Observation::BecameLeader { tp, high_watermark, .. } => {
                self.serves(side, log(tp), 0, *high_watermark)
            }
            Observation::HighWatermark { tp, leads: true, from, to, .. } => {
                self.serves(side, log(tp), *from, *to)
            }
            Observation::Mirrors { tp, event: MirrorEvent::Copied(offset), .. } => {
                self.counts.batches += 1;
                let Some((log, batch)) =
                    log(tp).and_then(|log| Some((log, log.read(*offset, Offset::MAX, 1).pop()?)))
                else {
                    return violation(
                        "copy-is-prefix",
                        format!("{tp:?}: node {node} has not stored {offset}"),
                    );
                };
                let ours = (batch.info, predecessor(log, *offset));
                let theirs = self.served[1 - side].get(&identity(&batch));
                if theirs != Some(&ours) {
                    violation(
                        "copy-is-prefix",
                        format!("{tp:?}: node {node} has {ours:?}, the source {theirs:?}"),
                    )?;
                }
            }
            Observation::Mirrors { tp, epoch, event: MirrorEvent::Written { is_marker: false } }
                if self.writers.insert((side, *tp, *epoch)) =>
            {
                let batches = log(tp).map_or(Vec::new(), |log| log.read(log.start(), log.end(), usize::MAX));
                let is_copied = |batch: &&Batch| !worlds[side].oracle.is_own_epoch(*tp, batch.leader_epoch);
                let open = open_batches(&batches).find(is_copied).map(|it| it.info);
                fail_if_some(
                    "switch-ends-transactions",
                    open.map(|it| format!("{tp:?} has no marker for {it:?}")),
                )?;
            }
            Observation::MetadataCommitted { .. } => {
                let ended =
                    self.cutting_over.extract_if(.., |(side, name)| worlds[*side].oracle.is_writable(name.0));
                for (side, name) in ended.collect::<Vec<_>>() {
                    self.check_cutover(worlds, side, name)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn serves(&mut self, side: usize, log: Option<&Log>, from: Offset, to: Offset) {
        let Some(log) = log else { return };
        for batch in log.read(from, to, usize::MAX) {
            self.served[side]
                .insert(identity(&batch), (batch.info, predecessor(log, batch.info.base_offset)));
        }
    }

    /// Checks a partition at the moment at which it becomes writable.
    fn check_cutover(&mut self, worlds: &[World], side: usize, name: PartitionName) -> Result<(), Violation> {
        let source = &worlds[1 - side].oracle;
        let copy = &worlds[side].oracle;
        let is_intact = |name: PartitionName| self.losses[&name] == copy.synced_losses(name.0, name.1);
        if !is_intact(name) {
            return Ok(());
        }
        if let Some(promise) = &self.promise {
            // A power failure in the source cluster may have destroyed records since then.
            let due = &promise.batches[&name] & &committed(source, name);
            let missing = (&due - &committed(copy, name)).pop_first();
            fail_if_some(
                "planned-switch-is-exact",
                missing.map(|it| format!("{name:?} lacks the batch {it:?}")),
            )?;
        }
        if name.0 == INPUT && is_intact((OFFSETS_TOPIC, 0)) {
            let offset = copy.loadable_commit(name.1, &worlds[side].disks()).map_or(0, |(_, offset)| offset);
            let has_output = is_intact((OUTPUT, 0)) && !self.has_set_aside;
            self.check_group(source, copy, name.1, offset)?;
            if has_output && !self.keeps_own_loss(copy, name.1) {
                check_output(source, copy, name.1, offset)?;
            }
        }
        Ok(())
    }

    /// True if an emergency cutover leaves the group at its offset from before a failback, in a cluster that
    /// has lost input or output. The group would skip that input without the mirror too (docs/mirrors.md).
    fn keeps_own_loss(&self, copy: &Oracle, index: i32) -> bool {
        let has_lost = copy.has_lost_records(INPUT, index) || copy.has_lost_records(OUTPUT, 0);
        self.promise.is_none() && has_lost && copy.has_own_offset(index)
    }

    fn check_group(
        &mut self,
        source: &Oracle,
        copy: &Oracle,
        index: i32,
        offset: Offset,
    ) -> Result<(), Violation> {
        let batches = copy.committed_batches(INPUT, index);
        let end = batches.last().map_or(0, |last| last.info.last_offset + 1);
        // The group's own offset from before a failback can exceed a log whose end this cluster has lost, as
        // it would without a mirror. Only a planned cutover promises to replace it.
        let is_own_loss =
            self.promise.is_none() && copy.has_lost_records(INPUT, index) && copy.has_own_offset(index);
        if offset > end && !is_own_loss {
            violation(
                "groups-skip-nothing",
                format!("{INPUT}-{index} ends at {end}, the group is at {offset}"),
            )?;
        }
        let promised =
            self.promise.as_ref().filter(|it| it.has_offsets).and_then(|it| it.commits[index as usize]);
        // A late transaction may have committed a newer offset since then. Offsets are compared only up to
        // the last data record, because a consumer need not read the markers after it.
        let allowed: Vec<_> =
            source.commits(index).into_iter().skip_while(|it| Some(*it) != promised).collect();
        let data_end = batches.iter().rfind(|it| !it.info.control).map_or(0, |it| it.info.last_offset + 1);
        self.counts.offsets += allowed.len().min(1);
        if !allowed.is_empty()
            && allowed.iter().all(|(_, theirs)| data_end.min(*theirs) != data_end.min(offset))
        {
            let what =
                format!("{INPUT}-{index}: the group is at {offset}, the source has the commits {allowed:?}");
            violation("planned-switch-keeps-offsets", what)?;
        }
        Ok(())
    }
}

/// Returns the offsets in one partition of the input whose output a `read_committed` consumer gets.
fn processed(oracle: &Oracle, index: i32) -> BTreeSet<Offset> {
    let mut outcomes = BTreeMap::new();
    let mut offsets = BTreeSet::new();
    for batch in oracle.committed_batches(OUTPUT, 0).into_iter().rev() {
        outcomes.extend(batch.end().map(|end| (batch.info.producer_id, end.marker)));
        if let Payload::Copies { from, .. } = &*batch.payload
            && outcomes.get(&batch.info.producer_id) == Some(&TransactionOutcome::Commit)
        {
            offsets.extend(from.iter().filter(|it| it.0 == index).map(|it| it.1));
        }
    }
    offsets
}

/// Checks that the output for all input before the group's offset has been mirrored.
fn check_output(source: &Oracle, copy: &Oracle, index: i32, offset: Offset) -> Result<(), Violation> {
    let skipped = (&processed(source, index) - &processed(copy, index)).pop_first().filter(|at| *at < offset);
    let what =
        |at| format!("{INPUT}-{index}: the group is at {offset}, but only the source has the output of {at}");
    fail_if_some("output-precedes-offsets", skipped.map(what))
}

/// Returns the last batch of each open transaction.
fn open_batches<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> impl Iterator<Item = &'a Batch> {
    let transactional = batches.into_iter().filter(|it| it.info.transactional);
    let last: BTreeMap<_, _> = transactional.map(|it| (it.info.producer_id, it)).collect();
    last.into_values().filter(|it| !it.info.control)
}

fn open_transaction(oracle: &Oracle, name: PartitionName) -> Option<String> {
    let open = open_batches(oracle.committed_batches(name.0, name.1)).next();
    open.map(|batch| format!("{name:?} has no marker for {:?}", batch.info))
}

/// Checks that both clusters have the same batches, and no open transaction.
pub(super) fn check_equal(worlds: &[World], standby: usize) -> Result<(), Violation> {
    let source = &worlds[1 - standby].oracle;
    partitions().try_for_each(|name| {
        let differs = &committed(source, name) ^ &committed(&worlds[standby].oracle, name);
        let differs = differs.first();
        fail_if_some(
            "copy-catches-up",
            differs.map(|it| format!("{name:?}: only one cluster has the batch {it:?}")),
        )?;
        fail_if_some("transactions-end", open_transaction(&worlds[0].oracle, name))
    })
}
