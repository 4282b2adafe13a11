//! APIs that controllers serve differently from brokers.

pub(crate) mod describe_cluster;
pub(crate) mod fetch;
pub(crate) mod list_partition_reassignments;
