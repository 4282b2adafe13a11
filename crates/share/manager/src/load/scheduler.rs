//! Limits concurrent loads of share partitions, and schedules them fairly among groups.
//!
//! Loads wait in one queue for a *turn*, which is a semaphore permit. Each group has a limited number of
//! *places* in that queue, so that a group with many partitions or failing loads cannot starve the others.

use std::{collections::HashMap, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::timeout,
};

/// Maximum number of loads that have a turn at the same time, because more would delay other clients. It is
/// also the maximum number of places per group.
const LOADS: usize = 64;
/// Number of places that are divided among the waiting groups. Each group gets at least one.
const PLACES: usize = 1_024;
/// Maximum duration of a turn. A slower load is only waiting for its coordinator, so it continues without a
/// turn.
const TURN: Duration = Duration::from_millis(100);

pub(crate) struct LoadScheduler {
    running: Semaphore,
    places: Mutex<HashMap<Arc<str>, usize>>,
    /// Notified whenever a load ends or a place becomes free.
    pub(crate) changed: Notify,
}

/// A group's place in the queue of loads.
pub(crate) struct LoadPermit {
    scheduler: Arc<LoadScheduler>,
    group: Arc<str>,
}

impl LoadScheduler {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { running: Semaphore::new(LOADS), places: Mutex::default(), changed: Notify::new() })
    }

    /// Returns a place, or `None` if the group has used up its quota or loads have been stopped.
    pub(crate) fn enter(self: &Arc<Self>, group: &Arc<str>) -> Option<LoadPermit> {
        let mut places = self.places.lock();
        let most = (PLACES / places.len().max(1)).clamp(1, LOADS);
        if self.running.is_closed() || places.get(group).is_some_and(|taken| *taken >= most) {
            return None;
        }
        *places.entry(group.clone()).or_default() += 1;
        Some(LoadPermit { scheduler: self.clone(), group: group.clone() })
    }

    /// Prevents further loads from starting.
    pub(crate) fn close(&self) {
        self.running.close();
    }
}

impl LoadPermit {
    /// Waits for a turn and runs `load`. If the load finishes within its turn, the place is returned too, so
    /// that a failed load can keep it during its retry delay. Returns `None` if the broker is shutting down.
    pub(crate) async fn run<T>(self, load: impl Future<Output = T>) -> Option<(T, Option<Self>)> {
        let mut load = pin!(load);
        let turn = self.scheduler.running.acquire().await.ok()?;
        let quick = timeout(TURN, &mut load).await;
        drop(turn);
        if let Ok(result) = quick {
            return Some((result, Some(self)));
        }
        drop(self);
        Some((load.await, None))
    }
}

impl Drop for LoadPermit {
    fn drop(&mut self) {
        let mut places = self.scheduler.places.lock();
        match places.get_mut(&self.group) {
            Some(taken) if *taken > 1 => *taken -= 1,
            _ => drop(places.remove(&self.group)),
        }
        drop(places);
        self.scheduler.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::{FutureExt, future::join_all};

    use super::*;

    fn all_places(turns: &Arc<LoadScheduler>, group: &str) -> Vec<LoadPermit> {
        std::iter::from_fn(|| turns.enter(&group.into())).collect()
    }

    #[test]
    fn shares_places_when_many_groups_load() {
        let turns = LoadScheduler::new();
        let all: Vec<_> = (0..2_000).map(|group| all_places(&turns, &group.to_string())).collect();
        assert_eq!([0, 31, 1_999].map(|group| all[group].len()), [64, 32, 1]);
    }

    #[tokio::test]
    async fn loads_at_once_when_another_group_pauses() {
        let turns = LoadScheduler::new();
        let pausing = join_all(all_places(&turns, "bad").into_iter().map(|it| it.run(ready(())))).await;
        assert_eq!((pausing.len(), all_places(&turns, "bad").len()), (LOADS, 0));
        assert!(turns.enter(&"good".into()).unwrap().run(ready(())).now_or_never().is_some());
        drop(pausing);
        assert!(turns.places.lock().is_empty());
    }

    #[tokio::test]
    async fn loads_when_all_other_loads_hang() {
        let turns = LoadScheduler::new();
        let hanging = join_all(all_places(&turns, "bad").into_iter().map(|it| it.run(pending::<()>())));
        let good = turns.enter(&"good".into()).unwrap().run(ready(()));
        tokio::select! {
            biased;
            _ = hanging => unreachable!("these loads never end"),
            loaded = timeout(Duration::from_secs(60), good) => assert!(loaded.is_ok()),
        }
    }
}
