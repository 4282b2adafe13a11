//! Lets other workers run the ready tasks of a Tokio worker that is blocked on disk I/O (ADR 0052).
//!
//! Tasks do disk I/O directly on the workers. If a call turns out to be slow, a watchdog (the *rescue thread*
//! in `rescue.rs`) wakes another worker to steal the blocked worker's tasks. However, Tokio keeps ready tasks
//! in two places from which other workers cannot steal: the LIFO slot, which holds the most recently woken
//! task, and the list of tasks that have yielded. Every task that this crate spawns is therefore wrapped in
//! [`Rescuable`], which keeps such tasks within reach:
//!
//! - If task A wakes task B, the wake-up is stored in the thread's [`WorkerState`] and only passed on to
//!   Tokio when A's poll ends. B therefore does not sit in the LIFO slot while A blocks.
//! - If a task yields, its waker is stored there too.
//!
//! When the worker blocks, the rescue thread calls the stored wakers. Because that thread is not a worker,
//! Tokio puts the tasks into its global queue, from which any worker can run them.

use std::{
    cell::Cell,
    collections::VecDeque,
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Weak, atomic::AtomicU64},
    task::{Context, Poll, Wake, Waker},
};

use parking_lot::Mutex;

use crate::{rescue, task::Work};

/// Number of yields that a thread remembers. tokio resumes a yielded task after at most 61 others.
const YIELDS: usize = 64;

/// The threads that run tasks.
static THREADS: Mutex<Vec<Weak<WorkerState>>> = Mutex::new(Vec::new());

thread_local! {
    static CURRENT: Arc<WorkerState> = WorkerState::register();
    /// True while this thread polls a task, except within `block_in_place`, which has already handed its
    /// other tasks to another thread.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
    /// True if this thread may have deferred wake-ups. Checking it avoids taking a lock after every poll.
    static HAS_DEFERRED_WAKEUPS: Cell<bool> = const { Cell::new(false) };
}

/// State of a thread that runs tasks.
#[derive(Default)]
pub(crate) struct WorkerState {
    /// Start time of the thread's disk call, on the clock of [`rescue`]. 0 if there is no call, or if the
    /// thread's tasks have already been moved.
    pub(crate) call_began: AtomicU64,
    /// The wake-ups that are deferred until the current poll ends.
    woken: Mutex<Vec<Waker>>,
    /// Tasks that have yielded recently. Most of them have run since, but a spurious wake-up is harmless.
    yielded: Mutex<VecDeque<Waker>>,
}

impl WorkerState {
    fn register() -> Arc<Self> {
        let own = Arc::default();
        let mut threads = THREADS.lock();
        threads.retain(|thread| thread.strong_count() > 0);
        threads.push(Arc::downgrade(&own));
        own
    }

    /// Calls `f` with the state of the calling thread.
    pub(crate) fn with_own<R>(f: impl FnOnce(&Self) -> R) -> R {
        CURRENT.with(|own| f(own))
    }

    pub(crate) fn all() -> Vec<Arc<Self>> {
        THREADS.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Wakes the tasks that are stuck behind this thread. When called from another thread, this lets any
    /// worker run them.
    pub(crate) fn release_tasks(&self) {
        self.woken.lock().drain(..).for_each(Waker::wake);
        self.yielded.lock().drain(..).for_each(Waker::wake);
    }

    /// Remembers a task that has yielded, so that the rescue thread can wake it.
    fn record_yield(&self, task: &Waker) {
        let mut yielded = self.yielded.lock();
        if yielded.len() == YIELDS {
            yielded.pop_front();
        }
        yielded.push_back(task.clone());
    }
}

/// True while this thread is polling a task, which means that blocking could delay other tasks.
pub(crate) fn is_polling() -> bool {
    IS_POLLING.get()
}

/// Sets [`is_polling`] until it is dropped. Each change passes the deferred wake-ups on to Tokio.
pub(crate) struct PollingGuard(bool);

impl PollingGuard {
    pub(crate) fn set(is_polling: bool) -> Self {
        Self(set_polling(is_polling))
    }
}

impl Drop for PollingGuard {
    fn drop(&mut self) {
        set_polling(self.0);
    }
}

/// Sets [`is_polling`] and returns its previous value. If a poll was in progress, passes the deferred
/// wake-ups on to Tokio.
fn set_polling(is_polling: bool) -> bool {
    let before = IS_POLLING.replace(is_polling);
    if before {
        if HAS_DEFERRED_WAKEUPS.take() {
            CURRENT.with(|own| own.woken.lock().drain(..).for_each(Waker::wake));
        }
        rescue::on_poll_end();
    }
    before
}

/// A task's waker that defers the wake-up while the calling thread is polling a task.
struct DeferringWaker(Waker);

impl Wake for DeferringWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if IS_POLLING.get() {
            HAS_DEFERRED_WAKEUPS.set(true);
            CURRENT.with(|own| own.woken.lock().push(self.0.clone()));
        } else {
            self.0.wake_by_ref();
        }
    }
}

/// Wraps the future of a Tokio task, so that the task cannot get stuck behind another task's disk call.
pub(crate) struct Rescuable {
    work: Work,
    /// Created once, at the first poll, because a task's waker never changes.
    waker: Option<Waker>,
}

impl Rescuable {
    pub(crate) fn new(work: Work) -> Self {
        Self { work, waker: None }
    }
}

impl Future for Rescuable {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Self { work, waker } = self.get_mut();
        let waker = waker.get_or_insert_with(|| Arc::new(DeferringWaker(context.waker().clone())).into());
        let _polling = PollingGuard::set(true);
        let poll = work.as_mut().poll(&mut Context::from_waker(waker));
        // Tokio forces a task to yield once it has used up its cooperative scheduling budget.
        if poll.is_pending() && !tokio::task::coop::has_budget_remaining() {
            CURRENT.with(|own| own.record_yield(waker));
        }
        poll
    }
}

/// Lets the other tasks of this worker run. Unlike with Tokio's `yield_now`, the caller does not get stuck
/// behind their disk calls.
pub async fn yield_now() {
    poll_fn(|context| {
        CURRENT.with(|own| own.record_yield(context.waker()));
        Poll::Ready(())
    })
    .await;
    tokio::task::yield_now().await;
}
