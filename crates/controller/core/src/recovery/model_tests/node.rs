//! One broker of the model: the real rules of a replica, and a log in memory.

use ottla_replica_core::{
    Effects, Event, FetchPosition, FollowerFetch, Partition, PartitionSettings, PartitionView, ReplicaLog,
};
use ottla_storage_core::{BatchInfo, LeaderEpochs, Origin, ProducerTable, RemotePrefix, recovery::LogLoss};
use ottla_types::{LeaderEpoch, Millis, NO_PRODUCER_ID, NodeId, Offset};

/// The clock never advances. Lag timeouts are not needed, because the model lets the controller remove any
/// follower from the ISR at any step.
const NOW: Millis = Millis(0);

/// The records of a replica. An offset and a leader epoch identify a record.
#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pub(super) start: Offset,
    pub(super) records: Vec<LeaderEpoch>,
}

impl Log {
    pub(super) fn end(&self) -> Offset {
        self.start + self.records.len() as Offset
    }

    pub(super) fn get(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.records.get(usize::try_from(offset - self.start).ok()?).copied()
    }

    pub(super) fn truncate(&mut self, end: Offset) {
        self.start = self.start.min(end);
        self.records.truncate((end - self.start) as usize);
    }
}

impl ReplicaLog for Log {
    fn truncate_to(&mut self, _: &Partition, end: Offset) -> Option<ProducerTable> {
        self.truncate(end);
        Some(ProducerTable::default())
    }

    fn reset_to(&mut self, _: &Partition, at: Offset) -> Option<()> {
        *self = Self { start: at, records: Vec::new() };
        Some(())
    }

    fn start_from(&mut self, _: &Partition, _: &RemotePrefix) -> Option<()> {
        unreachable!("the model has no tiered storage")
    }

    fn advance_start(&mut self, _: &Partition, to: Offset) -> Option<()> {
        self.records.drain(..(to - self.start) as usize);
        self.start = to;
        Some(())
    }

    fn assign_epoch(&mut self, _: LeaderEpoch, _: Offset) {}

    fn store_loss(&mut self, _: &Partition) {}

    fn move_to_stray(&mut self, _: &Partition) -> Option<()> {
        unreachable!("a closed log acts like a new disk")
    }

    fn restamp(&mut self, _: Offset, _: LeaderEpoch) -> Option<()> {
        unreachable!("the model has no operator")
    }
}

#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) log: Log,
    pub(super) replica: Partition,
    pub(super) broker_epoch: i64,
    /// The partition epoch and the `min.insync.replicas` in the last metadata that the broker has applied.
    pub(super) seen: Option<(i32, usize)>,
}

impl Node {
    /// Starts a broker after a crash, in which it has also lost its high watermark.
    pub(super) fn start(id: NodeId, broker_epoch: i64, log: Log, loss: Option<LogLoss>) -> Self {
        let epochs = LeaderEpochs::new(log.records.iter().copied().zip(log.start..));
        let offsets = (log.start, log.end());
        let replica =
            Partition::new(id, PartitionSettings::default(), offsets, log.start, epochs, Default::default());
        Self { log, replica: replica.after_restart(true, loss), broker_epoch, seen: None }
    }

    pub(super) fn on(&mut self, event: Event) {
        let mut effects = Effects::default();
        self.replica.on(NOW, event, &mut effects);
        self.replica.perform(&mut self.log, &mut effects);
    }

    /// Appends a record of a client.
    pub(super) fn write(&mut self) {
        let batch = batch(self.log.end());
        self.log.records.extend(self.replica.leads());
        self.replica.on_appended((NOW, NOW), &batch, Origin::Client, None, &mut Effects::default());
    }

    /// Deletes the first record.
    pub(super) fn delete_first(&mut self) {
        let mut effects = Effects { advance_log_start: Some(self.log.start + 1), ..Effects::default() };
        self.replica.perform(&mut self.log, &mut effects);
    }

    /// Sends one Fetch request. A response has at most one record, and is lost unless the follower `receives`
    /// it.
    pub(super) fn fetch_from(&mut self, leader: &mut Self, receives: bool) {
        let own = self.replica.position();
        let position = FetchPosition {
            from: own.log_end,
            current_leader_epoch: self.replica.leader_epoch(),
            last_fetched_epoch: own.last_epoch,
            leader_only: true,
        };
        match PartitionView::of(&leader.replica)
            .check_fetch(&position, || leader.replica.divergence(&position))
        {
            Ok(Some(end)) => self.on(Event::Diverged(end)),
            Err(_) => {
                self.on(Event::OutOfRange { leader_start: leader.log.start, leader_end: leader.log.end() })
            }
            Ok(None) => {
                leader.on(Event::FollowerFetched(FollowerFetch {
                    broker: self.replica.node(),
                    broker_epoch: self.broker_epoch,
                    offset: own.log_end,
                    log_start: own.log_start,
                }));
                if receives {
                    self.receive(leader, own.log_end);
                }
            }
        }
    }

    fn receive(&mut self, leader: &Self, offset: Offset) {
        let log_start = leader.log.start;
        self.on(Event::LeaderAnswered { log_start });
        if self.log.end() != offset || !self.replica.matches_leader() {
            return;
        }
        if let Some(epoch) = leader.log.get(offset) {
            self.log.records.push(epoch);
            self.replica.on_replicated(NOW, &batch(offset), epoch, None, &mut Effects::default());
        }
        self.on(Event::LeaderProgress { high_watermark: leader.replica.high_watermark(), log_start });
    }
}

fn batch(offset: Offset) -> BatchInfo {
    BatchInfo {
        producer_id: NO_PRODUCER_ID,
        epoch: -1,
        first_sequence: -1,
        last_sequence: -1,
        base_offset: offset,
        last_offset: offset,
        max_timestamp: NOW,
        transactional: false,
        control: false,
    }
}
