//! Replication between brokers, from the side of the follower and from that of the leader.
//!
//! As a follower, this broker runs the tasks in `fetcher`, which fetch from each leader and pass the batches
//! to the replicas. As a leader, it asks the controller to shrink or expand the ISR, in `isr`. Both sides
//! observe the replication quotas in `throttle`. If a partition has no leader, `leaderless` reports the local
//! log to the controller, so that it can elect the most complete replica.

pub(crate) mod fetcher;
pub(crate) mod isr;
pub(crate) mod leaderless;
pub(crate) mod throttle;
