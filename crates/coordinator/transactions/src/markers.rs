//! Queues transaction markers for the leaders of partitions, and retries until every partition has its
//! marker.
//!
//! Each broker has at most one request in flight. Markers that arrive in the meantime are batched into its
//! next request.

use std::{
    collections::{BTreeMap, HashSet},
    sync::Arc,
};

use ottla_types::{Backoff, ErrorCode, Millis, NO_LEADER, NodeId, TopicPartition};

use crate::{Command, Markers};

/// Initial backoff in milliseconds before markers are resent to partitions that have no leader, or whose
/// leader did not write them. The backoff doubles after every attempt. Retry times are rounded down to
/// multiples of this value, so that the retries of several transactions share a request.
const RETRY_MS: i64 = 50;
/// Wait between two attempts.
const BACKOFF: Backoff = Backoff::from_millis(RETRY_MS, 500);
/// Time in milliseconds after which a missing marker is reported in the log.
const WARN_AFTER_MS: i64 = 5_000;

/// A transaction with partitions that have no marker yet.
#[derive(Clone, Debug)]
pub struct PendingMarkers<S> {
    /// The shard of the transaction coordinator.
    pub shard: S,
    /// The markers.
    pub markers: Arc<Markers>,
    /// The partitions without a marker.
    pub partitions: Vec<TopicPartition>,
    /// Time of the first attempt.
    since: Option<Millis>,
    /// Number of times that the markers were postponed.
    retries: u32,
}

impl<S: Clone> PendingMarkers<S> {
    /// Returns a transaction of which no partition has a marker.
    pub fn new(shard: S, markers: Markers) -> Self {
        let partitions = markers.partitions.clone();
        Self { shard, markers: Arc::new(markers), partitions, since: None, retries: 0 }
    }

    /// Returns the same transaction, restricted to these partitions.
    fn with_partitions(&self, partitions: Vec<TopicPartition>) -> Self {
        let shard = self.shard.clone();
        let markers = Arc::clone(&self.markers);
        Self { shard, markers, partitions, ..*self }
    }
}

/// The reason why a partition has no marker.
#[derive(Clone, Copy)]
enum MarkerFailure {
    NoLeader,
    NoAnswer(NodeId),
    Refused(NodeId, ErrorCode),
}

impl MarkerFailure {
    /// Returns the log line about a partition.
    fn warning(self, partition: &TopicPartition) -> String {
        let (reason, remedy) = match self {
            Self::NoLeader => (
                "the partition has no leader".to_owned(),
                "Start a broker that was in sync with its last leader.".to_owned(),
            ),
            Self::NoAnswer(broker) => (
                format!("its leader, broker {broker}, does not answer"),
                format!("Check broker {broker} and the network between the brokers."),
            ),
            Self::Refused(broker, ErrorCode::NOT_ENOUGH_REPLICAS) => (
                format!("its leader, broker {broker}, has too few in-sync replicas"),
                "Start the brokers of its other replicas, or lower min.insync.replicas.".to_owned(),
            ),
            Self::Refused(broker, error) => (
                format!("its leader, broker {broker}, returned {}", error.name()),
                format!("Look for errors in the log of broker {broker}."),
            ),
        };
        format!(
            "Transactions that wrote to partition {partition} cannot complete, because {reason}. Consumers with \
             read_committed wait for them. {remedy}"
        )
    }
}

/// The actions that the driver must take next.
#[derive(Debug)]
pub struct MarkerActions<S> {
    /// One request for each of these brokers.
    pub requests: BTreeMap<NodeId, Vec<PendingMarkers<S>>>,
    /// Commands that tell the shards which partitions no longer need a marker.
    pub reports: Vec<(S, Command)>,
    /// Log lines about partitions that have had no marker for a while, one for each partition.
    pub warnings: Vec<String>,
}

impl<S> Default for MarkerActions<S> {
    fn default() -> Self {
        Self { requests: BTreeMap::new(), reports: Vec::new(), warnings: Vec::new() }
    }
}

/// Markers that are not written yet. `S` names the shard of a transaction coordinator.
#[derive(Debug)]
pub struct MarkerQueue<S> {
    /// Brokers with a request in flight, each with the markers for its next request.
    busy: BTreeMap<NodeId, Vec<PendingMarkers<S>>>,
    /// Markers to resend, by the time of their next attempt.
    postponed: BTreeMap<Millis, Vec<PendingMarkers<S>>>,
    /// Partitions for which a warning has been logged. They stay in this set until their marker is written.
    warned: HashSet<TopicPartition>,
}

impl<S> Default for MarkerQueue<S> {
    fn default() -> Self {
        Self { busy: BTreeMap::new(), postponed: BTreeMap::new(), warned: HashSet::new() }
    }
}

impl<S: Clone> MarkerQueue<S> {
    /// Sends markers to the leaders of their partitions. `leader` returns `None` if a partition does not
    /// exist. Such a partition needs no marker.
    pub fn send(
        &mut self,
        now: Millis,
        unwritten: Vec<PendingMarkers<S>>,
        leader: impl Fn(&TopicPartition) -> Option<NodeId>,
    ) -> MarkerActions<S> {
        let mut actions = MarkerActions::default();
        for mut pending in unwritten {
            pending.since.get_or_insert(now);
            let mut by_leader: BTreeMap<Option<NodeId>, Vec<TopicPartition>> = BTreeMap::new();
            for partition in &pending.partitions {
                by_leader.entry(leader(partition)).or_default().push(partition.clone());
            }
            for (leader, partitions) in by_leader {
                let leader_markers = pending.with_partitions(partitions);
                match leader {
                    None => self.report(leader_markers, &mut actions),
                    Some(NO_LEADER) => {
                        self.postpone(now, leader_markers, |_| MarkerFailure::NoLeader, &mut actions)
                    }
                    Some(leader) => match self.busy.get_mut(&leader) {
                        Some(queued) => queued.push(leader_markers),
                        None => actions.requests.entry(leader).or_default().push(leader_markers),
                    },
                }
            }
        }
        self.busy.extend(actions.requests.keys().map(|broker| (*broker, Vec::new())));
        self.forget_warnings_when_empty();
        actions
    }

    /// Handles the response of a broker to the markers in `sent`. `result` returns the error code of a
    /// partition, and is `None` if the broker did not respond.
    pub fn on_response(
        &mut self,
        now: Millis,
        broker: NodeId,
        sent: Vec<PendingMarkers<S>>,
        result: Option<impl Fn(&Markers, &TopicPartition) -> Option<ErrorCode>>,
    ) -> MarkerActions<S> {
        let mut actions = MarkerActions::default();
        let queued = self.busy.remove(&broker).unwrap_or_default();
        let Some(result) = result else {
            // Another broker may lead the partitions by now, so also postpone the markers that were queued
            // for the next request.
            for pending in sent.into_iter().chain(queued) {
                self.postpone(now, pending, |_| MarkerFailure::NoAnswer(broker), &mut actions);
            }
            return actions;
        };
        for pending in sent {
            let error = |partition: &TopicPartition| {
                result(&pending.markers, partition).unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR)
            };
            let (written, missing) =
                pending.partitions.iter().cloned().partition(|partition| is_written(error(partition)));
            self.report(pending.with_partitions(written), &mut actions);
            let refused = |partition: &TopicPartition| MarkerFailure::Refused(broker, error(partition));
            self.postpone(now, pending.with_partitions(missing), refused, &mut actions);
        }
        if !queued.is_empty() {
            self.busy.insert(broker, Vec::new());
            actions.requests.insert(broker, queued);
        }
        self.forget_warnings_when_empty();
        actions
    }

    /// Tells the shard that partitions need no marker any more.
    fn report(&mut self, done: PendingMarkers<S>, actions: &mut MarkerActions<S>) {
        if !self.warned.is_empty() {
            done.partitions.iter().for_each(|partition| {
                self.warned.remove(partition);
            });
        }
        if !done.partitions.is_empty() {
            let producer = done.markers.producer.clone();
            let partitions = done.partitions;
            actions.reports.push((done.shard, Command::MarkersWritten { producer, partitions }));
        }
    }

    /// Schedules a retry with backoff, and warns once per partition if its marker is overdue. `failure`
    /// returns the reason for the warning.
    fn postpone(
        &mut self,
        now: Millis,
        mut pending: PendingMarkers<S>,
        failure: impl Fn(&TopicPartition) -> MarkerFailure,
        actions: &mut MarkerActions<S>,
    ) {
        if pending.partitions.is_empty() {
            return;
        }
        if pending.since.is_some_and(|since| now.since(since) >= WARN_AFTER_MS) {
            for partition in &pending.partitions {
                if !self.warned.contains(partition) {
                    self.warned.insert(partition.clone());
                    actions.warnings.push(failure(partition).warning(partition));
                }
            }
        }
        let at = now.plus(BACKOFF.wait_ms(pending.retries));
        pending.retries = pending.retries.saturating_add(1);
        self.postponed.entry(Millis(at.0 - at.0.rem_euclid(RETRY_MS))).or_default().push(pending);
    }

    /// Forgets warnings about partitions whose transactions have moved to another coordinator.
    fn forget_warnings_when_empty(&mut self) {
        if self.busy.is_empty() && self.postponed.is_empty() {
            self.warned.clear();
        }
    }

    /// Returns when [`due`](Self::due) must be called.
    #[must_use]
    pub fn deadline(&self) -> Option<Millis> {
        self.postponed.first_key_value().map(|(at, _)| *at)
    }

    /// Takes the markers that must be [sent](Self::send) again.
    pub fn due(&mut self, now: Millis) -> Vec<PendingMarkers<S>> {
        let later = self.postponed.split_off(&now.plus(1));
        std::mem::replace(&mut self.postponed, later).into_values().flatten().collect()
    }
}

/// True if the partition needs no marker any more. If false, the marker is sent again, perhaps to another
/// leader.
fn is_written(error: ErrorCode) -> bool {
    // `INVALID_PRODUCER_EPOCH`: the partition has a later epoch of the producer, so the transaction has
    // already ended there.
    matches!(error, ErrorCode::NONE | ErrorCode::INVALID_PRODUCER_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Producer;

    fn markers(id: &str, partitions: &[i32]) -> PendingMarkers<()> {
        let producer = Producer { transactional_id: id.into(), producer_id: 1, producer_epoch: 0 };
        let partitions = partitions.iter().map(|index| TopicPartition::new("t", *index)).collect();
        PendingMarkers::new((), Markers { producer, commit: true, partitions, client_version: 2 })
    }

    /// Broker 1 leads partition 1 and so on. Partition 0 has no leader, and partitions above 9 do not exist.
    fn leader(partition: &TopicPartition) -> Option<NodeId> {
        match partition.partition {
            0 => Some(NO_LEADER),
            index @ 1..10 => Some(index),
            _ => None,
        }
    }

    /// Returns the ids with their partitions for each broker.
    fn show(actions: &MarkerActions<()>) -> String {
        let pending = |it: &PendingMarkers<()>| {
            let indexes: Vec<i32> = it.partitions.iter().map(|it| it.partition).collect();
            format!("{}{indexes:?}", it.markers.producer.transactional_id)
        };
        let request = |(broker, sent): (&NodeId, &Vec<_>)| {
            format!("{broker}: {}", sent.iter().map(pending).collect::<Vec<_>>().join(" "))
        };
        actions.requests.iter().map(request).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn shares_next_request_when_broker_is_busy() {
        let mut queue = MarkerQueue::default();
        let first = queue.send(Millis(0), vec![markers("a", &[1, 2, 11])], leader);
        assert_eq!((show(&first).as_str(), first.reports.len()), ("1: a[1]; 2: a[2]", 1));
        for id in ["b", "c"] {
            assert_eq!(show(&queue.send(Millis(1), vec![markers(id, &[1])], leader)), "");
        }
        let sent = first.requests[&1].clone();
        let actions = queue.on_response(
            Millis(2),
            1,
            sent,
            Some(|_: &Markers, _: &TopicPartition| Some(ErrorCode::NONE)),
        );
        assert_eq!((show(&actions).as_str(), actions.reports.len()), ("1: b[1] c[1]", 1));
    }

    #[test]
    fn retries_in_time_when_other_markers_keep_coming() {
        let mut queue = MarkerQueue::default();
        let first = queue.send(Millis(0), vec![markers("a", &[0, 1])], leader);
        let refused = |_: &Markers, _: &TopicPartition| Some(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        queue.on_response(Millis(10), 1, first.requests[&1].clone(), Some(refused));
        for at in [20, 40] {
            queue.send(Millis(at), vec![markers("b", &[0])], leader);
            assert!(queue.due(Millis(at)).is_empty());
        }
        assert_eq!(queue.deadline(), Some(Millis(50)));
        assert_eq!(queue.due(Millis(50)).len(), 4);
        assert_eq!(queue.deadline(), None);
    }

    /// The broker does not respond.
    const SILENT: Option<fn(&Markers, &TopicPartition) -> Option<ErrorCode>> = None;

    #[test]
    fn asks_for_the_leader_again_when_a_broker_is_silent() {
        let mut queue = MarkerQueue::default();
        let first = queue.send(Millis(0), vec![markers("a", &[1])], leader);
        queue.send(Millis(1), vec![markers("b", &[1])], leader);
        let actions = queue.on_response(Millis(30_000), 1, first.requests[&1].clone(), SILENT);
        assert_eq!(show(&actions), "", "also not the markers that waited for the broker");
        let due = queue.due(queue.deadline().expect("postponed"));
        assert_eq!(show(&queue.send(Millis(30_050), due, |_| Some(3))), "3: a[1] b[1]");
    }

    #[test]
    fn waits_longer_after_every_attempt() {
        let mut queue = MarkerQueue::default();
        queue.send(Millis(7), vec![markers("a", &[0])], leader);
        let mut times = Vec::new();
        for _ in 0..7 {
            let at = queue.deadline().expect("postponed");
            times.push(at.0);
            let due = queue.due(at);
            queue.send(at, due, leader);
        }
        assert_eq!(times, [50, 150, 350, 750, 1250, 1750, 2250]);
    }

    #[test]
    fn warns_once_about_each_partition_without_markers() {
        let mut queue = MarkerQueue::default();
        let unwritten = vec![markers("a", &[0, 1]), markers("b", &[0])];
        assert!(queue.send(Millis(0), unwritten, leader).warnings.is_empty());
        let due = queue.due(Millis(5_000));
        let warnings = queue.send(Millis(5_000), due, leader).warnings;
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].contains("partition t-0 cannot complete, because the partition has no leader"));

        let refused = |_: &Markers, _: &TopicPartition| Some(ErrorCode::NOT_ENOUGH_REPLICAS);
        let sent = vec![markers("a", &[1]).since(0)];
        let actions = queue.on_response(Millis(6_000), 1, sent.clone(), Some(refused));
        assert!(actions.warnings[0].contains("broker 1, has too few in-sync replicas"));
        assert!(queue.on_response(Millis(7_000), 1, sent.clone(), SILENT).warnings.is_empty());

        let written = |_: &Markers, _: &TopicPartition| Some(ErrorCode::NONE);
        queue.on_response(Millis(8_000), 1, sent.clone(), Some(written));
        let again = queue.on_response(Millis(9_000), 1, sent, SILENT).warnings;
        assert!(again[0].contains("broker 1, does not answer"), "warns again after a marker was written");
    }

    impl PendingMarkers<()> {
        fn since(self, ms: i64) -> Self {
            Self { since: Some(Millis(ms)), ..self }
        }
    }
}
