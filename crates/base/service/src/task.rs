//! Services and jobs on the Tokio runtime. Their futures are boxed, so Tokio's task code is compiled once.

use std::pin::Pin;

use tokio::{runtime::Handle, task::JoinHandle};

use crate::{running::ServiceCountGuard, wakeups::Rescuable};

pub(crate) type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

tokio::task_local! {
    /// Name of the service that the current task runs.
    pub(crate) static NAME: &'static str;
}

/// A service on the runtime. Dropping it stops the service.
#[derive(Debug)]
#[must_use = "dropping a task stops it"]
pub struct Task(Option<JoinHandle<()>>);

impl Task {
    /// Starts a service. The caller must be within the runtime.
    pub fn start(name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self::start_boxed(&Handle::current(), name, Box::pin(work))
    }

    /// Starts a service from any thread.
    pub fn start_on(
        runtime: &Handle,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        Self::start_boxed(runtime, name, Box::pin(work))
    }

    fn start_boxed(runtime: &Handle, name: &'static str, work: Work) -> Self {
        let counted = ServiceCountGuard::new(name);
        Self(Some(runtime.spawn(async move {
            NAME.scope(name, Rescuable::new(work)).await;
            drop(counted);
        })))
    }

    /// Aborts the service at its next await point, without waiting for it.
    pub fn stop(&self) {
        self.0.iter().for_each(JoinHandle::abort);
    }

    /// Waits until the service has ended.
    pub async fn join(mut self) {
        if let Some(handle) = &mut self.0 {
            // An error means that the service was stopped.
            let _ = handle.await;
        }
    }

    /// Lets the service run until it returns, or until the runtime ends.
    pub fn detach(mut self) {
        self.0 = None;
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Spawns short-lived work that ends by itself. The caller must be within the runtime.
pub fn spawn_job(work: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed(&Handle::current(), Box::pin(work));
}

/// Like [`spawn_job`], from any thread.
pub fn spawn_job_on(runtime: &Handle, work: impl Future<Output = ()> + Send + 'static) {
    spawn_boxed(runtime, Box::pin(work));
}

fn spawn_boxed(runtime: &Handle, work: Work) {
    runtime.spawn(Rescuable::new(work));
}
