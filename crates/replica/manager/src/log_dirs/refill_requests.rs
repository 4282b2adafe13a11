//! The work that replicas leave to the thread that supervises the refills of their log dir.

use std::{collections::BTreeSet, sync::atomic::AtomicBool};

use ottla_types::TopicPartitionId;
use parking_lot::Mutex;

/// News for the refills of a log dir.
#[derive(Default)]
pub(crate) struct Requests {
    /// Replicas whose loss has changed.
    pub(crate) changed: Mutex<BTreeSet<TopicPartitionId>>,
    /// False until the old logs are listed, and again when there is a new one.
    pub(crate) is_listed: AtomicBool,
}
