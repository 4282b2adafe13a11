//! Traffic of one topic on this broker.

use crate::Counter;

/// Declares the kinds of traffic, each with its description.
macro_rules! flows {
    ($($name:ident $help:literal)*) => {
        /// A kind of traffic. The names are those of Kafka's `BrokerTopicMetrics`, without `PerSec`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum TopicCounter {
            $(#[doc = $help] $name),*
        }

        impl TopicCounter {
            /// All kinds with their descriptions, in the order of the enum.
            pub const ALL: &[(Self, &str)] = &[$((Self::$name, $help)),*];
        }
    };
}

flows! {
    MessagesIn "Appended records"
    BytesIn "Bytes of appended batches"
    BytesOut "Bytes sent to consumers"
    BytesRejected "Bytes of batches above max.message.bytes"
    TotalProduceRequests "Partitions in Produce requests"
    FailedProduceRequests "Partitions in Produce requests that failed with an unexpected error"
    TotalFetchRequests "Reads of partitions for Fetch requests"
    FailedFetchRequests "Reads of partitions that failed with an unexpected error"
    ReplicationBytesIn "Bytes fetched from leaders"
    ReplicationBytesOut "Bytes sent to followers"
    InvalidMessageCrcRecords "Refused batches with a wrong checksum"
    InvalidOffsetOrSequenceRecords "Refused batches with an impossible count, offset or sequence number"
    NoKeyCompactedTopicRecords "Refused records without a key, for compacted topics"
    InvalidMagicNumberRecords "Batches with mixed formats. Always 0, as Kafka 4 accepts only one format"
}

/// Counters of one topic.
#[derive(Debug, Default)]
pub struct Traffic([Counter; TopicCounter::ALL.len()]);

impl Traffic {
    /// Adds to the counter of a kind.
    pub fn add(&self, counter: TopicCounter, count: usize) {
        self.0[counter as usize].add(count as u64);
    }

    /// Returns the counter of a kind.
    #[must_use]
    pub fn get(&self, counter: TopicCounter) -> u64 {
        self.0[counter as usize].get()
    }

    /// Returns new counters with the sums of both.
    #[must_use]
    pub fn plus(&self, other: &Self) -> Self {
        let sum = Self::default();
        for (sum, (one, two)) in sum.0.iter().zip(self.0.iter().zip(&other.0)) {
            sum.add(one.get() + two.get());
        }
        sum
    }
}
