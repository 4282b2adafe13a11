//! The one thread that collects and encodes the reports about all groups (ADR 0071).
//!
//! Such a report takes megabytes. The allocator would keep them for each thread that has ever made one.

use futures::{StreamExt as _, future::BoxFuture, stream};
use ottla_service::Thread;
use tokio::{
    runtime::Handle,
    sync::{OnceCell, mpsc, oneshot},
};

type Job = BoxFuture<'static, ()>;

/// Starts with its first report, and ends when it is dropped.
#[derive(Default)]
pub(super) struct ReportThread(OnceCell<mpsc::Sender<Job>>);

impl ReportThread {
    /// Runs work beside the other reports, until this future is dropped. `None` if no thread can start.
    pub(super) async fn run<T: Send + 'static>(&self, work: BoxFuture<'static, T>) -> Option<T> {
        let (mut sender, result) = oneshot::channel();
        let job = Box::pin(async move {
            let done = tokio::select! { biased; () = sender.closed() => return, done = work => done };
            let _ = sender.send(done);
        });
        let jobs = self.0.get_or_try_init(|| async { start() }).await.ok()?;
        jobs.send(job).await.ok()?;
        result.await.ok()
    }
}

fn start() -> std::io::Result<mpsc::Sender<Job>> {
    let (sender, mut jobs) = mpsc::channel::<Job>(1);
    let runtime = Handle::current();
    let jobs = stream::poll_fn(move |context| jobs.poll_recv(context));
    let serve = move || runtime.block_on(jobs.for_each_concurrent(None, |job| job));
    Thread::start("group-reports", serve).map(|_| sender)
}
