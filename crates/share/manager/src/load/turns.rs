//! Lets groups take turns to load their share partitions.

use std::{collections::HashMap, pin::pin, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, Semaphore},
    time::timeout,
};

/// Maximum number of loads that have their turn. More would delay other clients. It is also the number of
/// places that one group can have in the line.
const LOADS: usize = 64;
/// Number of places that the groups in the line share. Each group gets at least one.
const PLACES: usize = 1_024;
/// Longest turn. A slower load only waits for its coordinator, and goes on without a turn.
const TURN: Duration = Duration::from_millis(100);

pub(crate) struct Turns {
    running: Semaphore,
    places: Mutex<HashMap<Arc<str>, usize>>,
    /// Signals the end of each load, and each free place.
    pub(crate) changed: Notify,
}

/// A group's place in the line.
pub(crate) struct Place {
    turns: Arc<Turns>,
    group: Arc<str>,
}

impl Turns {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self { running: Semaphore::new(LOADS), places: Mutex::default(), changed: Notify::new() })
    }

    /// Returns a place, unless the group has all that it may have.
    pub(crate) fn enter(self: &Arc<Self>, group: &Arc<str>) -> Option<Place> {
        let mut places = self.places.lock();
        let most = (PLACES / places.len().max(1)).clamp(1, LOADS);
        if self.running.is_closed() || places.get(group).is_some_and(|taken| *taken >= most) {
            return None;
        }
        *places.entry(group.clone()).or_default() += 1;
        Some(Place { turns: self.clone(), group: group.clone() })
    }

    /// Lets no further load begin.
    pub(crate) fn close(&self) {
        self.running.close();
    }
}

impl Place {
    /// Runs `load` in its turn. Returns the place after a quick load, so that a failed one can keep it during
    /// its pause. `None` if the broker stops.
    pub(crate) async fn run<T>(self, load: impl Future<Output = T>) -> Option<(T, Option<Self>)> {
        let mut load = pin!(load);
        let turn = self.turns.running.acquire().await.ok()?;
        let quick = timeout(TURN, &mut load).await;
        drop(turn);
        if let Ok(result) = quick {
            return Some((result, Some(self)));
        }
        drop(self);
        Some((load.await, None))
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut places = self.turns.places.lock();
        match places.get_mut(&self.group) {
            Some(taken) if *taken > 1 => *taken -= 1,
            _ => drop(places.remove(&self.group)),
        }
        drop(places);
        self.turns.changed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::{FutureExt, future::join_all};

    use super::*;

    fn all_places(turns: &Arc<Turns>, group: &str) -> Vec<Place> {
        std::iter::from_fn(|| turns.enter(&group.into())).collect()
    }

    #[test]
    fn shares_places_when_many_groups_load() {
        let turns = Turns::new();
        let all: Vec<_> = (0..2_000).map(|group| all_places(&turns, &group.to_string())).collect();
        assert_eq!([0, 31, 1_999].map(|group| all[group].len()), [64, 32, 1]);
    }

    #[tokio::test]
    async fn loads_at_once_when_another_group_pauses() {
        let turns = Turns::new();
        let pausing = join_all(all_places(&turns, "bad").into_iter().map(|it| it.run(ready(())))).await;
        assert_eq!((pausing.len(), all_places(&turns, "bad").len()), (LOADS, 0));
        assert!(turns.enter(&"good".into()).unwrap().run(ready(())).now_or_never().is_some());
        drop(pausing);
        assert!(turns.places.lock().is_empty());
    }

    #[tokio::test]
    async fn loads_when_all_other_loads_hang() {
        let turns = Turns::new();
        let hanging = join_all(all_places(&turns, "bad").into_iter().map(|it| it.run(pending::<()>())));
        let good = turns.enter(&"good".into()).unwrap().run(ready(()));
        tokio::select! {
            biased;
            _ = hanging => unreachable!("these loads never end"),
            loaded = timeout(Duration::from_secs(60), good) => assert!(loaded.is_ok()),
        }
    }
}
