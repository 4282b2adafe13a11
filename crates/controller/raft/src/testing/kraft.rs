//! A model of Kafka's controllers (KIP-595), which use the disks of stopped members.
//!
//! Like Kafka, it sees only the metadata log, the snapshots and `quorum-state`. It shares no rule with the
//! members, so it can judge whether their files are safe for Kafka, and Kafka's for them.

use ottla_records::Batch;
use ottla_types::{LeaderEpoch, Millis, NodeId, Offset};

use super::MemoryDisk;
use crate::{Files, Membership, MetadataLog, SnapshotId, control};

const IN_MEMORY: &str = "a disk in memory cannot fail";

/// One of Kafka's controllers.
struct KafkaVoter {
    id: NodeId,
    disk: MemoryDisk,
}

/// Runs one election among the voters with these disks, and the winner's term, which ends at a random moment
/// as if all were killed. `voters` is the size of the whole quorum. Returns the batches in the leader's log
/// that it has found to be committed.
pub fn run_kafka(
    disks: &[(NodeId, MemoryDisk)],
    voters: usize,
    now: Millis,
    rng: &mut dyn FnMut() -> u64,
) -> Vec<Batch> {
    let mut pick = |count: usize| usize::try_from(rng() % count as u64).expect("below a usize");
    let mut others: Vec<_> = disks.iter().map(|(id, disk)| KafkaVoter::start(*id, disk.clone())).collect();
    let mut leader = others.swap_remove(pick(others.len()));
    let epoch = leader.epoch() + 1;
    leader.enter(epoch);
    let mut votes = 1;
    for voter in others.iter_mut().filter(|voter| voter.epoch() < epoch) {
        votes += usize::from(voter.log_end() <= leader.log_end());
        voter.enter(epoch);
    }
    if 2 * votes <= voters {
        return Vec::new();
    }
    let epoch_start = leader.disk.end();
    for number in (0..).take(pick(6)) {
        let batch = control::election(leader.id, &Membership::default(), false, now.plus(number));
        leader.append(&Batch::parse(&batch, 0).expect("just built"), epoch);
    }
    let mut ends = vec![leader.disk.end()];
    for voter in others.iter_mut().filter(|voter| voter.epoch() == epoch) {
        let count = if pick(2) == 0 { usize::MAX } else { pick(4) };
        ends.push(voter.fetch(&leader, count));
    }
    ends.sort_unstable_by(|one, other| other.cmp(one));
    // Only a record of its own epoch on a majority lets a leader advance the high watermark.
    let high_watermark = ends.get(voters / 2).copied().filter(|end| *end > epoch_start).unwrap_or(0);
    let mut committed = leader.disk.log().batches().to_vec();
    committed.retain(|batch| batch.header.base_offset < high_watermark);
    committed
}

impl KafkaVoter {
    fn start(id: NodeId, disk: MemoryDisk) -> Self {
        let mut voter = Self { id, disk };
        let snapshot = voter.snapshot();
        if snapshot.end_offset > voter.disk.end() || snapshot.epoch > voter.log_end().0 {
            voter.disk.reset(snapshot.end_offset).expect(IN_MEMORY);
        }
        voter
    }

    fn snapshot(&self) -> SnapshotId {
        self.disk.snapshots().expect(IN_MEMORY).pop().unwrap_or(SnapshotId::BOOTSTRAP)
    }

    fn log_end(&self) -> (LeaderEpoch, Offset) {
        let last = self.disk.log().batches().last().map(|batch| batch.header.partition_leader_epoch);
        (last.unwrap_or(self.snapshot().epoch), self.disk.end())
    }

    fn epoch(&self) -> LeaderEpoch {
        self.disk.recorded_epoch().expect(IN_MEMORY).unwrap_or(0).max(self.log_end().0)
    }

    fn enter(&mut self, epoch: LeaderEpoch) {
        self.disk.record_epoch(epoch, None).expect(IN_MEMORY);
    }

    fn append(&mut self, batch: &Batch, epoch: LeaderEpoch) {
        let stamped = batch.stamp(self.disk.end(), epoch);
        self.disk.append(&[stamped]).and_then(|()| self.disk.sync()).expect(IN_MEMORY);
    }

    /// Makes the log a prefix of the leader's, and then appends at most `count` of the leader's batches.
    /// Returns the offset that it has acknowledged.
    fn fetch(&mut self, leader: &Self, count: usize) -> Offset {
        let snapshot = leader.snapshot();
        let epoch = self.disk.epoch_at(snapshot.end_offset - 1).expect(IN_MEMORY);
        if self.snapshot() < snapshot && epoch != Some(snapshot.epoch) {
            let bytes = Files::read(&leader.disk, snapshot).expect(IN_MEMORY);
            self.disk.write(snapshot, &[bytes]).expect(IN_MEMORY);
            if count == 0 && self.log_end().0 < snapshot.epoch {
                // The voter is killed before it has reset its log.
                return 0;
            }
            self.disk.reset(snapshot.end_offset).expect(IN_MEMORY);
        }
        let theirs = leader.disk.log();
        let diverges = |own: &&Batch| {
            let offset = own.header.base_offset;
            offset >= snapshot.end_offset
                && theirs.epoch_at(offset).expect(IN_MEMORY) != Some(own.header.partition_leader_epoch)
        };
        if let Some(batch) = self.disk.log().batches().iter().find(diverges) {
            self.disk.truncate(batch.header.base_offset).expect(IN_MEMORY);
        }
        self.disk.sync().expect(IN_MEMORY);
        let end = self.disk.end();
        for batch in theirs.batches().iter().filter(|batch| batch.header.base_offset >= end).take(count) {
            self.append(batch, batch.header.partition_leader_epoch);
        }
        self.disk.end()
    }
}
