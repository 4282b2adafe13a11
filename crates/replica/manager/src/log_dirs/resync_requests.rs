//! Notifications from replicas to the thread that supervises the resyncs in their log directory.

use std::{collections::BTreeSet, sync::atomic::AtomicBool};

use ottla_types::TopicPartitionId;
use parking_lot::Mutex;

/// Changes that the resync supervisor of a log directory has not handled yet.
#[derive(Default)]
pub(crate) struct ResyncNotifications {
    /// Replicas that have lost records, or have recovered them.
    pub(crate) changed: Mutex<BTreeSet<TopicPartitionId>>,
    /// True while the supervisor's list of old logs, which are kept during a resync, is current. Cleared when
    /// another old log is added.
    pub(crate) is_listed: AtomicBool,
}
