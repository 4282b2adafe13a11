//! Runs all async tasks of one kind on a dedicated thread.
//!
//! The allocator caches freed buffers separately for each thread that has used them, so tasks with large
//! buffers take the least memory if they all stay on one thread.

use futures::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, stream};
use tokio::{
    runtime::Handle,
    sync::{OnceCell, mpsc, oneshot},
};

use crate::Thread;

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// A thread that starts with its first task, and ends when it is dropped.
#[derive(Debug)]
pub struct TaskThread {
    name: &'static str,
    jobs: OnceCell<mpsc::Sender<Job>>,
}

impl TaskThread {
    /// Names the thread, without starting it.
    #[must_use]
    pub fn new(name: &'static str) -> Self {
        Self { name, jobs: OnceCell::new() }
    }

    /// Runs `work` concurrently with the thread's other tasks. Dropping the returned future cancels it.
    /// Returns `None` if the thread cannot be started.
    pub async fn run<T: Send + 'static>(&self, work: impl AsyncFnOnce() -> T + Send + 'static) -> Option<T> {
        let (mut sender, result) = oneshot::channel();
        let job: Job = Box::new(move || {
            async move {
                let done = tokio::select! { biased; () = sender.closed() => return, done = work() => done };
                let _ = sender.send(done);
            }
            .boxed_local()
        });
        let jobs = self.jobs.get_or_try_init(|| async { self.start() }).await.ok()?;
        jobs.send(job).await.ok()?;
        result.await.ok()
    }

    fn start(&self) -> std::io::Result<mpsc::Sender<Job>> {
        let (sender, mut jobs) = mpsc::channel::<Job>(1);
        let runtime = Handle::current();
        let jobs = stream::poll_fn(move |context| jobs.poll_recv(context));
        let serve = move || runtime.block_on(jobs.for_each_concurrent(None, |job| job()));
        Thread::start(self.name, serve).map(|_| sender)
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, thread::current};

    use super::*;

    #[tokio::test]
    async fn shares_the_thread_when_a_task_waits_for_another() {
        let thread = TaskThread::new("sharing");
        let (sender, sent) = oneshot::channel();
        let waits = thread.run(async move || (sent.await.unwrap(), current().id()));
        let sends = thread.run(async move || sender.send(current().id()).unwrap());
        let (one, other) = tokio::join!(waits, sends).0.unwrap();
        assert_eq!(one, other);
        assert_ne!(one, current().id());
    }

    #[tokio::test]
    async fn drops_the_work_when_its_caller_is_gone() {
        let thread = TaskThread::new("dropping");
        let (sender, mut signs) = mpsc::channel(1);
        let endless = thread.run(async move || {
            sender.send(()).await.unwrap();
            pending::<()>().await;
        });
        tokio::select! { _ = endless => unreachable!(), begun = signs.recv() => begun.unwrap() }
        assert_eq!(signs.recv().await, None);
    }
}
