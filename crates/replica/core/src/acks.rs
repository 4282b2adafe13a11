//! Acknowledgements of appends with acks=all.

use std::collections::VecDeque;

use ottla_types::Offset;

use crate::Partition;

/// Appends that wait until the high watermark reaches their end, in the order of offsets.
#[derive(Debug)]
pub struct WaitingAcks<T>(VecDeque<(Offset, T)>);

impl<T> Default for WaitingAcks<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> WaitingAcks<T> {
    /// Adds an append whose records end before `end`. A duplicate batch may end before other waiting appends,
    /// so the order is restored here.
    pub fn add(&mut self, end: Offset, append: T) {
        let at = self.0.partition_point(|(waits_for, _)| *waits_for <= end);
        self.0.insert(at, (end, append));
    }

    /// Takes the next append that the high watermark has reached, with its end.
    pub fn take_replicated(&mut self, partition: &Partition) -> Option<(Offset, T)> {
        let reached = self.0.front().is_some_and(|(end, _)| *end <= partition.high_watermark());
        // Kafka can return NOT_ENOUGH_REPLICAS_AFTER_APPEND here. Ottla does not need to, because the high
        // watermark advances only while enough replicas are in sync (KIP-966), and the caller acknowledges
        // appends each time it advances.
        debug_assert!(!reached || partition.has_min_isr(), "the high watermark moved with too few in sync");
        if reached { self.0.pop_front() } else { None }
    }

    /// Takes all appends, to fail them when leadership ends.
    pub fn take_all(&mut self) -> impl Iterator<Item = T> {
        self.0.drain(..).map(|(_, append)| append)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_order_when_a_duplicate_waits_again() {
        let mut waiting = WaitingAcks::default();
        for (end, name) in [(3, "a"), (9, "c"), (3, "duplicate of a"), (5, "b")] {
            waiting.add(end, name);
        }
        assert_eq!(waiting.take_all().collect::<Vec<_>>(), ["a", "duplicate of a", "b", "c"]);
    }
}
