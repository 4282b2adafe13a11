//! A minimal executor, which allows broker work that waits many times to be written as `async` functions.
//!
//! The broker polls its tasks in a fixed order after each event, so the tasks pause and die together with its
//! process.

use std::{
    cell::{Cell, RefCell},
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use ottla_controller_core::{Command, CommandResponse};
use ottla_types::Millis;

use super::{Broker, REQUEST_TIMEOUT_MS};
use crate::{
    env::{Addr, Env},
    message::Message,
    mirroring::PendingRequests,
};

type Call = Box<dyn FnOnce(&mut Broker, &mut Env<'_>)>;

#[derive(Default)]
struct Shared {
    call: Option<Call>,
    awaited: PendingRequests,
    /// The task resumes at this time, even if responses are still missing.
    deadline: Millis,
}

/// The handle through which a task accesses its broker.
#[derive(Clone, Default)]
pub(super) struct BrokerHandle(Rc<RefCell<Shared>>);

pub(super) struct Task {
    port: BrokerHandle,
    future: Pin<Box<dyn Future<Output = ()>>>,
}

impl Task {
    pub(super) fn new<F: Future + 'static>(work: impl FnOnce(BrokerHandle) -> F) -> Self {
        let port = BrokerHandle::default();
        let future = work(port.clone());
        Self { port, future: Box::pin(async { drop(future.await) }) }
    }

    pub(super) fn deadline(&self) -> Millis {
        self.port.0.borrow().deadline
    }

    /// Stores the message and returns true if it is a response that this task waits for.
    pub(super) fn offer(&self, from: Addr, message: &Message) -> bool {
        self.port.0.borrow_mut().awaited.offer(from, message)
    }

    /// Runs the task until it has to wait. Returns false if it has finished.
    fn run(&mut self, broker: &mut Broker, env: &mut Env<'_>) -> bool {
        if self.deadline() > env.now && !self.port.0.borrow().awaited.is_complete() {
            return true;
        }
        while self.future.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {
            let Some(call) = self.port.0.borrow_mut().call.take() else { return true };
            call(broker, env);
        }
        false
    }
}

impl Broker {
    pub(super) fn run_tasks(&mut self, env: &mut Env<'_>) {
        let mut tasks = std::mem::take(&mut self.tasks);
        tasks.retain_mut(|task| task.run(self, env));
        self.tasks.append(&mut tasks);
    }
}

async fn suspend() {
    let mut is_resumed = false;
    poll_fn(|_| if std::mem::replace(&mut is_resumed, true) { Poll::Ready(()) } else { Poll::Pending }).await
}

impl BrokerHandle {
    /// Runs `work` on the broker, within the current event.
    pub(super) async fn with<R: 'static>(
        &self,
        work: impl FnOnce(&mut Broker, &mut Env<'_>) -> R + 'static,
    ) -> R {
        let result = Rc::new(Cell::new(None));
        let place = Rc::clone(&result);
        self.0.borrow_mut().call = Some(Box::new(move |broker, env| place.set(Some(work(broker, env)))));
        suspend().await;
        result.take().expect("the broker runs a call before it polls again")
    }

    /// Returns the id of a new request to `to`. The next [`wait`](Self::wait) returns its response.
    pub(super) async fn expect(&self, to: Addr) -> u64 {
        let id = self.with(|_, env| env.id()).await;
        self.0.borrow_mut().awaited.add(id, to);
        id
    }

    pub(super) async fn send(&self, to: Addr, request: impl FnOnce(u64) -> Message) {
        let message = request(self.expect(to).await);
        self.with(move |_, env| env.send(to, message)).await;
    }

    /// Waits at most `ms` for all outstanding responses. If there are none, it sleeps for that time.
    pub(super) async fn wait(&self, ms: i64) -> Vec<Message> {
        let deadline = self.with(move |_, env| env.now.plus(ms)).await;
        self.0.borrow_mut().deadline = deadline;
        suspend().await;
        self.0.borrow_mut().awaited.take()
    }

    pub(super) async fn ask(&self, to: Addr, request: impl FnOnce(u64) -> Message) -> Message {
        self.send(to, request).await;
        self.wait(REQUEST_TIMEOUT_MS).await.remove(0)
    }

    pub(super) async fn ask_controller(&self, command: Box<Command>) -> Option<CommandResponse> {
        let to = self.with(|broker, _| broker.controller_hint).await;
        let response = self.ask(to, |id| Message::Command { id, command }).await;
        self.with(|broker, env| broker.controller_response(env, response)).await
    }
}
