//! The interface of a coordinator to this crate. Groups, transactions and share states implement it.

use std::sync::Arc;

use ottla_config::StateKind;
use ottla_metadata::Image;
use ottla_state_machine::Coordinator;
use ottla_types::Offset;

use crate::driver::Driver;

/// A coordinator that this crate can run on the partitions of an internal topic.
pub trait Hosted:
    Coordinator<Command: Clone + Send, Answer: Send, Work: Send> + Sized + Send + 'static
{
    /// The name of the topic.
    const TOPIC: &'static str;

    /// The kind as which the state counts in the node's memory.
    const KIND: StateKind;

    /// The settings and parts that the coordinators of all partitions share.
    type Parts: Send + Sync + 'static;

    /// Counters of accepted records, for metrics.
    type Counts: Default + Send + Sync + 'static;

    /// Counts records that the log has accepted. `asked` is true if a client's request has caused them.
    fn count(counts: &Self::Counts, records: &[Self::Record], asked: bool);

    /// Returns the coordinator of an empty partition.
    fn new(parts: &Self::Parts, image: &Arc<Image>) -> Self;

    /// Notes the offset of the record that is loaded next. Only a coordinator that prunes its log needs it.
    fn before_load(&mut self, _offset: Offset) {}

    /// True if the answer is a refusal that a client does not retry. A coordinator that may have a successor
    /// withholds it, because the client may have gone on there.
    fn is_final_refusal(_answer: &Self::Answer) -> bool {
        false
    }

    /// Returns the command for every coordinator after the metadata changed from `before` to `image`.
    fn on_change(before: &Image, image: &Arc<Image>) -> Option<Self::Command>;

    /// Starts work, such as sending markers. The records that caused the work are durable. Results must come
    /// from another task, because this call holds the shard's lock.
    fn start_work(parts: &Self::Parts, shard: &Arc<Driver<Self>>, work: Self::Work);
}
