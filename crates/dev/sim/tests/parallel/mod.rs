//! Spreads runs over all processors.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Returns the result of `work` for each item, in any order.
pub(crate) fn map<T: Copy + Sync, R: Send>(items: &[T], work: fn(T) -> R) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let take = || items.get(next.fetch_add(1, Ordering::Relaxed)).copied();
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let share = || std::iter::from_fn(take).map(work).collect::<Vec<_>>();
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(share)).collect();
        threads.into_iter().flat_map(|thread| thread.join().expect("panics are failures of seeds")).collect()
    })
}
