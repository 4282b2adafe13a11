//! Detection and repair of corrupt logs, on one thread for each log dir.
//!
//! `scrub` owns that thread, and verifies the checksums of all batches in the background. When it or a read
//! finds corruption, `repair` replaces the affected batches with copies from other replicas or from tiered
//! storage. If that is impossible, the replica fetches its whole log from the leader again, and `resyncs`
//! keeps it out of the ISR and keeps its old files until it has caught up.

pub(crate) mod repair;
mod resyncs;
pub(crate) mod scrub;
