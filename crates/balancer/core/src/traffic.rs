//! Estimates the traffic of partitions from the growth of their logs.

use std::collections::HashMap;

use ottla_types::{Millis, NodeId, TopicId};

use crate::Cluster;

/// Time over which the traffic is averaged, in milliseconds. Shorter bursts hardly count.
const WINDOW_MS: i64 = 600_000;

/// Estimates traffic from the log sizes in the last snapshot and the running averages.
#[derive(Debug, Default)]
pub struct Traffic {
    last_snapshot_at: Option<Millis>,
    partitions: HashMap<(TopicId, i32), Sample>,
}

/// A partition's leader and size in the last snapshot, and its average traffic so far.
#[derive(Clone, Copy, Debug)]
struct Sample {
    leader: NodeId,
    bytes: u64,
    /// Bytes per second.
    rate: f64,
    /// Time that `rate` covers.
    covered_ms: i64,
}

impl Traffic {
    /// Sets [`Partition::traffic`](crate::Partition::traffic) in a new snapshot. It is 0 in the first one.
    pub fn estimate(&mut self, cluster: &mut Cluster, now: Millis) {
        let elapsed_ms = self.last_snapshot_at.replace(now).map_or(0, |at| now.0 - at.0);
        let earlier = std::mem::take(&mut self.partitions);
        for topic in &mut cluster.topics {
            for partition in &mut topic.partitions {
                let key = (topic.id, partition.index);
                let leader = partition.leader;
                let bytes = partition.bytes;
                let first = Sample { leader, bytes, rate: 0.0, covered_ms: 0 };
                let old = earlier.get(&key).copied().unwrap_or(first);
                let mut new = Sample { leader, bytes, ..old };
                // A sample is skipped if the log has shrunk, because retention hides the growth, or if the
                // leader has changed, because the logs of two leaders differ in size.
                let is_known = partition.replica(leader).is_some_and(|replica| replica.dir.is_some());
                if is_known && old.leader == leader && bytes >= old.bytes && earlier.contains_key(&key) {
                    new.add(bytes - old.bytes, elapsed_ms);
                }
                new.leader = if is_known { leader } else { -1 };
                partition.traffic = new.rate as u64;
                self.partitions.insert(key, new);
            }
        }
    }
}

impl Sample {
    /// Merges the growth by `bytes` within `elapsed_ms` into the moving average.
    fn add(&mut self, bytes: u64, elapsed_ms: i64) {
        if elapsed_ms > 0 {
            self.covered_ms = (self.covered_ms + elapsed_ms).min(WINDOW_MS.max(elapsed_ms));
            let rate = bytes as f64 * 1000.0 / elapsed_ms as f64;
            self.rate += (rate - self.rate) * elapsed_ms as f64 / self.covered_ms as f64;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Partition, Replica, ThrottledReplicas, Topic};

    #[test]
    fn averages_growth_and_skips_deletions() {
        let mut traffic = Traffic::default();
        let mut rate = |seconds: i64, leader, bytes| {
            let replicas = vec![Replica { broker: leader, dir: Some(0), ..Replica::default() }];
            let partitions = vec![Partition { leader, bytes, replicas, ..Partition::default() }];
            let id = TopicId::default();
            let throttled = ThrottledReplicas::default();
            let topics = vec![Topic { name: "t".into(), id, min_in_sync: 1, throttled, partitions }];
            let mut cluster = Cluster { brokers: Vec::new(), topics };
            traffic.estimate(&mut cluster, Millis(seconds * 1000));
            cluster.topics[0].partitions[0].traffic
        };
        assert_eq!(rate(0, 1, 5000), 0);
        assert_eq!(rate(10, 1, 6000), 100);
        assert_eq!(rate(20, 1, 9000), 200);
        assert_eq!(rate(30, 1, 100), 200, "retention");
        assert_eq!(rate(40, 2, 900_000), 200, "another leader");
        assert_eq!(rate(2000, 2, 900_000), 0);
    }
}
