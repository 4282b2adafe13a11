//! Requests that cannot be answered yet, which Kafka keeps in its purgatories.
//!
//! There is no central structure with a timer wheel here. Each request waits on a small object that it shares
//! with its partitions, and its own task enforces the timeout. `pending_ack` is that object for Produce with
//! acks=all and for DeleteRecords, and `long_poll` is the one for a Fetch that waits for `fetch.min.bytes`.

pub(crate) mod long_poll;
pub(crate) mod pending_ack;
