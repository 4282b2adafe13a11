//! Lets held replicas lead once they are known not to be behind the bucket. Each has a task until then.

use std::{sync::Arc, time::Duration};

use ottla_net::blocking::block_in_place;
use ottla_replica_core::Doubt;
use ottla_replica_manager::Held;
use ottla_tiered_core::names::{parse_manifest_name, segments_from};
use ottla_types::{REMOTE_METADATA_TOPIC, WarnEachMinute, millis};
use parking_lot::Mutex;
use tokio::{
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::warn;

use super::resume;
use crate::shared::JobContext;

/// Number of partitions that are compared with the bucket at a time. Further ones wait.
const PARALLEL_CHECKS: usize = 32;
/// Time without any answer of the store after which cleanly closed logs lead unchecked.
const RESTART_PATIENCE: Duration = Duration::from_secs(2);
/// Longest wait for the catalog. Afterwards all manifests of the partition are read instead.
const CATALOG_PATIENCE: Duration = Duration::from_secs(10);
/// Longest pause in ms after a failed check. The partition is offline, so the usual backoff is cut to it.
const MAX_PAUSE_MS: i64 = 2000;
/// Pause before a short listing or a release is tried again.
const RETRY: Duration = Duration::from_millis(200);

struct Checks {
    shared: Arc<JobContext>,
    turns: Semaphore,
    /// Time at which a short listing has last succeeded.
    answered: Mutex<Instant>,
    failing: WarnEachMinute,
    unchecked: WarnEachMinute,
}

/// Runs until the broker stops.
pub(crate) async fn run(shared: Arc<JobContext>) {
    let checks = Arc::new(Checks {
        shared: Arc::clone(&shared),
        turns: Semaphore::new(PARALLEL_CHECKS),
        answered: Mutex::new(Instant::now()),
        failing: WarnEachMinute::default(),
        unchecked: WarnEachMinute::default(),
    });
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            () = shared.stopped() => break,
            Some(_) = tasks.join_next() => {}
            all = shared.replicas.newly_held() => for held in all {
                tasks.spawn(Arc::clone(&checks).attend(held));
            }
        }
        shared.counts.held_partitions.set(tasks.len() as i64);
    }
    // A task may wait for a hung disk.
    let _ = timeout(RESTART_PATIENCE, tasks.shutdown()).await;
}

impl Checks {
    async fn attend(self: Arc<Self>, held: Held) {
        // A drill must not take the later segments of the live cluster.
        if !self.shared.owner.is_drill() {
            tokio::select! {
                () = self.needless(&held) => {}
                () = self.check(&held) => {}
            }
        }
        loop {
            block_in_place(|| self.shared.replicas.release(&held));
            if !held.lasts() {
                return;
            }
            sleep(RETRY).await;
        }
    }

    /// Waits until the election is over, or the topic is not tiered any more.
    async fn needless(&self, held: &Held) {
        let mut images = self.shared.image.watch();
        while held.lasts() && held.replica.tiering().is_some() {
            let _ = images.changed().await;
        }
    }

    /// Returns when the replica may lead.
    async fn check(&self, held: &Held) {
        if held.doubt == Doubt::Restart && !self.looks_outdated(held).await {
            return;
        }
        let _ = timeout(CATALOG_PATIENCE, self.catalog_read(held)).await;
        for failures in 1.. {
            let turn = self.turns.acquire().await;
            let result = Box::pin(resume::catch_up(&self.shared, held)).await;
            drop(turn);
            match result {
                Ok(true) => return,
                Err(reason) if self.failing.warns(self.shared.clock.ticks()) => warn!(
                    "{} serves no client until its log is compared with the bucket, which may have newer \
                     records. That has failed, and is tried again: {reason}",
                    held.replica.name()
                ),
                _ => {}
            }
            sleep(millis(self.shared.backoff_ms(failures).min(MAX_PAUSE_MS))).await;
        }
    }

    async fn catalog_read(&self, held: &Held) {
        let JobContext { metadata, replicas, .. } = &*self.shared;
        let exists = replicas.image().topic(REMOTE_METADATA_TOPIC).is_some();
        let mut changes = metadata.changes();
        while exists && metadata.with(held.replica.id(), |_| ()).is_none() {
            let _ = timeout(RETRY, changes.changed()).await;
        }
    }

    /// True if the bucket has the log's active segment, or a later one. False if the store does not answer.
    async fn looks_outdated(&self, held: &Held) -> bool {
        let silence = async {
            let mut deadline = Instant::now() + RESTART_PATIENCE;
            while Instant::now() < deadline {
                sleep_until(deadline).await;
                deadline = *self.answered.lock() + RESTART_PATIENCE;
            }
        };
        tokio::select! {
            biased;
            has_later = self.has_later_segment(held) => return has_later,
            () = silence => {}
        }
        if self.unchecked.warns(self.shared.clock.ticks()) {
            let name = held.replica.name();
            warn!(
                "{name} leads with its cleanly closed log, though the bucket does not answer. Check the store"
            );
        }
        false
    }

    async fn has_later_segment(&self, held: &Held) -> bool {
        let bucket = &self.shared.bucket;
        let topic = &held.replica.name().topic;
        let (directory, first) = segments_from(bucket.prefix(), topic, held.replica.id(), held.active_base());
        let _turn = self.turns.acquire().await;
        loop {
            if let Ok(listed) = bucket.list_after(&directory, &first).await {
                *self.answered.lock() = Instant::now();
                return listed.iter().any(|object| parse_manifest_name(&object.name).is_some());
            }
            sleep(RETRY).await;
        }
    }
}
