//! Runs the disk I/O of many logs in parallel, so that their waits overlap (ADR 0051).
//!
//! A disk with a latency of milliseconds can serve many requests at once, and a file system commits its
//! journal once for all pending syncs. Linux has no system call that syncs a list of files, so each
//! concurrent sync needs its own thread.

use std::thread;

use parking_lot::Mutex;

/// Maximum number of threads that one job uses for disk I/O. Cloud disks gain nothing from more.
pub const MAX_DISK_THREADS: usize = 64;

/// Calls `work` for each item, on at most `threads` threads. Returns the results in the order of the items.
///
/// The calling thread is one of them, so a single item needs no additional thread, and all work is done even
/// if no threads can be spawned.
pub fn in_parallel<T: Send, R: Send>(items: Vec<T>, threads: usize, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let threads = threads.min(items.len());
    let results: Mutex<Vec<Option<R>>> = Mutex::new(items.iter().map(|_| None).collect());
    let left = Mutex::new(items.into_iter().enumerate());
    let next = || left.lock().next();
    on_threads(threads, &|| {
        while let Some((index, item)) = next() {
            let result = work(item);
            results.lock()[index] = Some(result);
        }
    });
    results.into_inner().into_iter().flatten().collect()
}

fn on_threads(threads: usize, work: &(dyn Fn() + Sync)) {
    thread::scope(|scope| {
        for _ in 1..threads {
            if thread::Builder::new().spawn_scoped(scope, work).is_err() {
                break;
            }
        }
        work();
    });
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, sync::Barrier};

    use super::*;

    #[test]
    fn keeps_the_order_when_items_wait_for_each_other() {
        let all_have_begun = Barrier::new(5);
        let results = in_parallel((0..10).collect(), 5, |item: u32| {
            all_have_begun.wait();
            (item, thread::current().id())
        });
        assert!(results.iter().map(|(item, _)| *item).eq(0..10));
        assert_eq!(results.iter().map(|(_, id)| id).collect::<HashSet<_>>().len(), 5);
    }

    #[test]
    fn uses_the_calling_thread_when_there_is_one_item() {
        assert_eq!(in_parallel(vec![()], 64, |()| thread::current().id()), [thread::current().id()]);
        assert_eq!(in_parallel(vec![1, 2], 0, |item| item), [1, 2]);
    }
}
