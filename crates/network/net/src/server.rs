//! Serves clients on listeners that can be opened and closed while the process runs.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::join_all;
use ottla_config::MemoryPool;
use ottla_metrics::{MemoryUse, ResponseCounts};
use ottla_service::Task;
use parking_lot::Mutex;
use tokio::sync::watch;
use tracing::debug;

use crate::{
    Admission, BoundListener, BufferPool, FrameService, Limits,
    any_session::{OpenSession, opener},
    listener::accept,
    memory::RequestMemory,
    response_memory::ResponseMemory,
    shared::{CallPermits, ListenerState, OnClose},
};

/// Serves the connections of several listeners with one service. All connections share the limits and the
/// memory for requests and responses.
pub struct Server {
    open_session: OpenSession,
    on_close: OnClose,
    limits: Limits,
    memory: Arc<RequestMemory>,
    responses: Arc<ResponseMemory>,
    admission: Arc<Admission>,
    /// The open listeners by name. `None` after [`stop`](Self::stop).
    open: Mutex<Option<HashMap<Arc<str>, OpenListener>>>,
}

/// A listener that accepts connections.
struct OpenListener {
    shared: Arc<ListenerState>,
    /// Set to true to close the listener and its connections.
    draining: watch::Sender<bool>,
    accepting: Task,
}

impl Server {
    /// Creates a server without listeners.
    #[must_use]
    pub fn new(
        service: Arc<impl FrameService>,
        limits: Limits,
        admission: Arc<Admission>,
        pool: Arc<BufferPool>,
        counts: Arc<ResponseCounts>,
    ) -> Self {
        let unsent_max = limits.unsent_max_bytes.min(limits.queued_max_bytes);
        let responses = ResponseMemory::new(unsent_max.max(1 << 20), counts);
        let memory = Arc::new(RequestMemory::new(pool, limits.queued_max_bytes));
        Self {
            open_session: opener(service),
            on_close: Arc::new(drop),
            limits,
            memory,
            responses,
            admission,
            open: Mutex::new(Some(HashMap::new())),
        }
    }

    /// Registers the memory of requests and of pooled free buffers with the memory metrics.
    pub fn report_to(&self, used: &MemoryUse) {
        used.add(MemoryPool::Requests.name(), &self.memory, RequestMemory::used);
        used.add(MemoryPool::BufferPools.name(), &self.memory.pool, BufferPool::kept);
    }

    /// Sets a callback that is called with the id of each connection that has ended.
    #[must_use]
    pub fn on_close(self, on_close: Arc<dyn Fn(u64) + Send + Sync>) -> Self {
        Self { on_close, ..self }
    }

    /// Accepts connections on a listener. Has no effect after [`stop`](Self::stop).
    pub fn open(&self, bound: BoundListener) {
        let mut listeners = self.open.lock();
        let Some(listeners) = listeners.as_mut() else { return };
        let (draining, receiver) = watch::channel(false);
        let shared = Arc::new(ListenerState {
            open_session: self.open_session.clone(),
            on_close: self.on_close.clone(),
            limits: self.limits.clone(),
            memory: self.memory.clone(),
            responses: self.responses.clone(),
            permits: CallPermits::new(),
            draining: receiver,
        });
        let name = bound.name().clone();
        let accepting = Task::start("listener", accept(bound, shared.clone(), self.admission.clone()));
        listeners.insert(name, OpenListener { shared, draining, accepting });
    }

    /// Returns the names of the open listeners.
    pub fn names(&self) -> Vec<Arc<str>> {
        self.open.lock().iter().flat_map(HashMap::keys).cloned().collect()
    }

    /// Closes a listener: refuses new connections, answers the requests in flight, then closes its
    /// connections.
    pub async fn close(&self, name: &str) {
        let listener = self.open.lock().as_mut().and_then(|listeners| listeners.remove(name));
        if let Some(listener) = listener {
            listener.close(self.limits.drain).await;
        }
    }

    /// Resets the connections that have a request waiting for its response. The listeners stay open.
    pub fn end_waiting_requests(&self) {
        for listener in self.open.lock().iter().flat_map(HashMap::values) {
            // A notification that leaves the value false cancels the waiting requests.
            listener.draining.send_modify(|_| {});
        }
    }

    /// Closes all listeners concurrently, each as [`close`](Self::close) does.
    pub async fn stop(&self) {
        let listeners = self.open.lock().take().unwrap_or_default();
        join_all(listeners.into_values().map(|listener| listener.close(self.limits.drain))).await;
    }
}

impl OpenListener {
    async fn close(self, drain: Duration) {
        self.draining.send_replace(true);
        self.accepting.join().await;
        wait_for_connections(self.shared, drain).await;
    }
}

/// Waits until the last connection has released the shared state, but at most `bound`.
async fn wait_for_connections(shared: Arc<ListenerState>, bound: Duration) {
    let until_last = async {
        while Arc::strong_count(&shared) > 1 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    if tokio::time::timeout(bound, until_last).await.is_err() {
        debug!(
            "{} connections still had requests in flight when the listener closed them",
            Arc::strong_count(&shared) - 1
        );
    }
}
