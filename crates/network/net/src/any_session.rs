//! Erases the type of a [`FrameService`], so that the connection code is not generic and is compiled only
//! once.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;

use crate::{CallOutcome, ConnectionInfo, FrameService, SendMeter, WorkClass};

/// Opens the session of a new connection.
pub(crate) type OpenSession = Arc<dyn Fn(ConnectionInfo) -> Box<dyn AnySession> + Send + Sync>;

/// A session together with its service. [`FrameService`] describes the methods.
pub(crate) trait AnySession: Send {
    fn is_authenticated(&self) -> bool;
    fn frame_max_bytes(&self) -> Option<usize>;
    fn pause(&self) -> Option<Duration>;
    fn send_meter(&self) -> Option<Arc<dyn SendMeter>>;
    fn stays_open(&self) -> bool;
    fn cancels_on_disconnect(&self) -> bool;
    fn work(&self, frame: &Bytes) -> WorkClass;
    fn call(&mut self, frame: Bytes) -> CallOutcome;
}

/// Returns the function that opens sessions of `service`.
pub(crate) fn opener<S: FrameService>(service: Arc<S>) -> OpenSession {
    Arc::new(move |connection| {
        Box::new(ServiceSession { session: service.open(connection), service: service.clone() })
    })
}

struct ServiceSession<S: FrameService> {
    session: S::Session,
    service: Arc<S>,
}

impl<S: FrameService> AnySession for ServiceSession<S> {
    fn is_authenticated(&self) -> bool {
        self.service.is_authenticated(&self.session)
    }

    fn frame_max_bytes(&self) -> Option<usize> {
        self.service.frame_max_bytes(&self.session)
    }

    fn pause(&self) -> Option<Duration> {
        self.service.pause(&self.session)
    }

    fn send_meter(&self) -> Option<Arc<dyn SendMeter>> {
        self.service.send_meter(&self.session)
    }

    fn stays_open(&self) -> bool {
        self.service.stays_open(&self.session)
    }

    fn cancels_on_disconnect(&self) -> bool {
        self.service.cancels_on_disconnect(&self.session)
    }

    fn work(&self, frame: &Bytes) -> WorkClass {
        self.service.work(&self.session, frame)
    }

    fn call(&mut self, frame: Bytes) -> CallOutcome {
        self.service.call(&mut self.session, frame)
    }
}
