//! Keeps ready tasks within reach of other workers while their own worker waits for a disk (ADR 0052).
//!
//! tokio has two places from which no other worker can take a task: that of the last woken task, and that of
//! the tasks that have yielded. So a task's wake-ups are held until its poll ends, and yields are noted.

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
static THREADS: Mutex<Vec<Weak<TaskThread>>> = Mutex::new(Vec::new());

thread_local! {
    static OWN: Arc<TaskThread> = TaskThread::register();
    /// True while this thread polls a task, and has not handed its other tasks over.
    static IS_POLLING: Cell<bool> = const { Cell::new(false) };
    /// True if this thread may hold wake-ups. It saves a lock per poll.
    static HOLDS: Cell<bool> = const { Cell::new(false) };
}

/// State of a thread that runs tasks.
#[derive(Default)]
pub(crate) struct TaskThread {
    /// Start of the thread's disk call, in the time of [`rescue`]. 0 without a call, and after its rescue.
    pub(crate) call_began: AtomicU64,
    woken: Mutex<Vec<Waker>>,
    /// Tasks that have yielded lately. Most have run since, and another wake-up does no harm.
    yielded: Mutex<VecDeque<Waker>>,
}

impl TaskThread {
    fn register() -> Arc<Self> {
        let own = Arc::default();
        let mut threads = THREADS.lock();
        threads.retain(|thread| thread.strong_count() > 0);
        threads.push(Arc::downgrade(&own));
        own
    }

    /// Calls `f` with the state of the calling thread.
    pub(crate) fn with_own<R>(f: impl FnOnce(&Self) -> R) -> R {
        OWN.with(|own| f(own))
    }

    pub(crate) fn all() -> Vec<Arc<Self>> {
        THREADS.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Wakes the tasks that wait for this thread. From another thread, each worker can then run them.
    pub(crate) fn release_tasks(&self) {
        self.woken.lock().drain(..).for_each(Waker::wake);
        self.yielded.lock().drain(..).for_each(Waker::wake);
    }

    fn note_yield(&self, task: &Waker) {
        let mut yielded = self.yielded.lock();
        if yielded.len() == YIELDS {
            yielded.pop_front();
        }
        yielded.push_back(task.clone());
    }
}

/// True while this thread polls a task, so that other tasks may wait for the thread.
pub(crate) fn is_polling() -> bool {
    IS_POLLING.get()
}

/// Sets [`is_polling`] until it is dropped. Each change passes the held wake-ups to tokio.
pub(crate) struct Polling(bool);

impl Polling {
    pub(crate) fn set(is_polling: bool) -> Self {
        Self(switch(is_polling))
    }
}

impl Drop for Polling {
    fn drop(&mut self) {
        switch(self.0);
    }
}

/// Returns the value that [`is_polling`] had before.
fn switch(is_polling: bool) -> bool {
    let before = IS_POLLING.replace(is_polling);
    if before {
        if HOLDS.take() {
            OWN.with(|own| own.woken.lock().drain(..).for_each(Waker::wake));
        }
        rescue::poll_ends();
    }
    before
}

/// A task's waker. It holds the wake-up while the calling thread polls a task.
struct Holding(Waker);

impl Wake for Holding {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if IS_POLLING.get() {
            HOLDS.set(true);
            OWN.with(|own| own.woken.lock().push(self.0.clone()));
        } else {
            self.0.wake_by_ref();
        }
    }
}

/// The work of one task of tokio, which never waits behind the disk call of another.
pub(crate) struct Rescuable {
    work: Work,
    /// Made at the first poll, because a task keeps its waker.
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
        let waker = waker.get_or_insert_with(|| Arc::new(Holding(context.waker().clone())).into());
        let _polling = Polling::set(true);
        let poll = work.as_mut().poll(&mut Context::from_waker(waker));
        // tokio lets a task yield after many reads and writes.
        if poll.is_pending() && !tokio::task::coop::has_budget_remaining() {
            OWN.with(|own| own.note_yield(waker));
        }
        poll
    }
}

/// Lets the other tasks of this worker run. Unlike with tokio's function, the caller does not wait for their
/// disk calls.
pub async fn yield_now() {
    poll_fn(|context| {
        OWN.with(|own| own.note_yield(context.waker()));
        Poll::Ready(())
    })
    .await;
    tokio::task::yield_now().await;
}
