//! The trait that the group, transaction and share coordinators implement so that this crate can run them.

use std::sync::Arc;

use ottla_config::StateKind;
use ottla_metadata::Image;
use ottla_state_machine::Coordinator;
use ottla_types::Offset;

use crate::driver::Driver;

/// A coordinator that this crate can run on the partitions of an internal topic.
pub trait HostedCoordinator:
    Coordinator<Command: Clone + Send, Response: Send, Work: Send> + Sized + Send + 'static
{
    /// The name of the topic.
    const TOPIC: &'static str;

    /// The category under which the node accounts for the memory of this coordinator's state.
    const KIND: StateKind;

    /// The settings and dependencies that the coordinators of all partitions share.
    type Dependencies: Send + Sync + 'static;

    /// Counters of accepted records, for metrics.
    type Metrics: Default + Send + Sync + 'static;

    /// Counts records that the log has accepted. `is_client_request` is true if a client's request has caused
    /// them.
    fn count(metrics: &Self::Metrics, records: &[Self::Record], is_client_request: bool);

    /// Returns the coordinator of an empty partition.
    fn new(dependencies: &Self::Dependencies, image: &Arc<Image>) -> Self;

    /// Reports the offset of the record that is loaded next. Only a coordinator that prunes its log needs it.
    fn before_load(&mut self, _offset: Offset) {}

    /// True if the response is an error that a client does not retry. A coordinator that may have been
    /// deposed withholds such an error, because the client may already have continued at the new coordinator.
    fn is_fatal_error(_response: &Self::Response) -> bool {
        false
    }

    /// Returns the command for every coordinator after the metadata changed from `before` to `image`.
    fn on_change(before: &Image, image: &Arc<Image>) -> Option<Self::Command>;

    /// Starts a side effect, such as sending markers, whose records are now durable. Results must be
    /// delivered from another task, because the shard's lock is held during this call.
    fn start_work(dependencies: &Self::Dependencies, shard: &Arc<Driver<Self>>, work: Self::Work);
}
