//! The broker's reactions to disks that fail, hang or fill up.
//!
//! `watchdog` is a thread that never waits for a disk, so it can detect a hung one and take the replicas of a
//! failed log dir out of service. `full_disk` checks the free space and decides which appends are still
//! accepted. `failover` hands the partitions of a hung or full disk over to other brokers, and `store_retry`
//! repeats the writes of replica state that a full disk has refused.

pub(crate) mod failover;
pub(crate) mod full_disk;
pub(crate) mod store_retry;
pub(crate) mod watchdog;
