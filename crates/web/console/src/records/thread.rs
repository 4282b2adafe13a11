//! The one thread that looks into records (ADR 0066).
//!
//! So one batch is decompressed at a time, on one processor. A lock would not be enough: the allocator keeps
//! freed buffers for each thread that ever had them.

use futures::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, stream};
use ottla_service::Thread;
use tokio::{
    runtime::Handle,
    sync::{OnceCell, mpsc, oneshot},
};

use crate::request::{PageError, Request, Result};

type Job = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// Starts with its first job, and ends when it is dropped.
#[derive(Default)]
pub(crate) struct RecordThread(OnceCell<mpsc::Sender<Job>>);

impl RecordThread {
    async fn add(&self, job: Job) -> Result<()> {
        let start = async || {
            let (sender, mut jobs) = mpsc::channel::<Job>(1);
            let runtime = Handle::current();
            let jobs = stream::poll_fn(move |context| jobs.poll_recv(context));
            let serve = move || runtime.block_on(jobs.for_each_concurrent(None, |job| job()));
            Thread::start("console-records", serve).map(|_| sender)
        };
        let sender = self.0.get_or_try_init(start).await.map_err(|_| no_thread())?;
        sender.send(job).await.map_err(|_| no_thread())
    }
}

fn no_thread() -> PageError {
    PageError::busy("This node cannot start a thread for reading records. Check its limit for threads.")
}

impl Request {
    /// Runs work on the thread for records. The work ends when this future is dropped.
    pub(crate) async fn with_records<T: Send + 'static>(
        &self,
        work: impl AsyncFnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let request = self.this.upgrade().expect("the server shares each request");
        let (mut sender, result) = oneshot::channel();
        let job = move || {
            async move {
                let done =
                    tokio::select! { biased; () = sender.closed() => return, done = work(&request) => done };
                let _ = sender.send(done);
            }
            .boxed_local()
        };
        self.shared.record_thread.add(Box::new(job)).await?;
        result.await.map_err(|_| no_thread())?
    }
}
