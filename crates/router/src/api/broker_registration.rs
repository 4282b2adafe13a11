//! BrokerRegistration (62), versions 0–4 (KIP-631, KIP-858, KIP-903).
//!
//! A broker registers when it starts, and gets a new broker epoch. Requests with an older epoch are refused,
//! because they come from an earlier process. Versions: 2 adds log directories; 3 and 4 add the broker epoch
//! before the last clean shutdown.
//!
//! If a broker restarts right after it was killed, the controller would refuse the new process until the
//! session of the old one expires. To avoid that wait, the controller ends the old session early if all of
//! the following are true:
//! - The new process has one of the old one's log directories, which only one process at a time can open.
//! - Its listeners have the same addresses as before.
//! - The connection that carried the old process's last heartbeat is closed.

use ottla_controller_core::{BrokerLossEvidence, Command, registration_refusal};
use ottla_membership::controller::NodeRequest;
use tracing::warn;

use crate::{BrokerConnections, controller_request::submit, prelude::*};

pub(crate) struct BrokerRegistration {
    pub(crate) quorum: Arc<dyn Quorum>,
    pub(crate) connections: Arc<dyn BrokerConnections>,
    pub(crate) image: Arc<ImageCell>,
}

impl BrokerRegistration {
    /// Returns the broker epoch of this broker's earlier process, if that process has certainly stopped.
    fn stopped_epoch(&self, request: &BrokerRegistrationRequest) -> Option<i64> {
        let image = self.image.load();
        let id = request.broker_id.0;
        let before = image.broker(id).filter(|before| before.incarnation_id != request.incarnation_id)?;
        let same_dir = request.log_dirs.iter().any(|dir| before.log_dirs.contains(dir));
        let same_address = request.listeners.iter().all(|here| {
            before.listener(&here.name).is_some_and(|at| *at.host == *here.host && at.port == here.port)
        });
        (same_dir && same_address && !self.connections.is_connected(id)).then_some(before.epoch)
    }
}

impl Handler for BrokerRegistration {
    type Request = BrokerRegistrationRequest;
    type Response = BrokerRegistrationResponse;
    const VERSIONS: RangeInclusive<i16> = BrokerRegistrationRequest::SUPPORTED;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if let Some(epoch) = self.stopped_epoch(&request) {
            let evidence = BrokerLossEvidence::Restart;
            let lost = Command::BrokerLost { id: request.broker_id.0, epoch, since: ctx.now, evidence };
            // The controller executes this command before the registration, so its result is not needed.
            drop(self.quorum.submit(lost));
        }
        let image = self.image.clone();
        let from = ctx.peer.ip();
        let refused = request.clone();
        let result = submit(&*self.quorum, ctx, request.clone()).inspect(move |result| {
            if let Ok(response) = result
                && response.error_code != ErrorCode::NONE.0
            {
                let why = registration_refusal(&image.load(), &refused, ErrorCode(response.error_code));
                warn!("{why}. The request came from {from}");
            }
        });
        result.reply_to(request, ctx.api_version)
    }
}

impl ControllerRequest for BrokerRegistrationRequest {
    const SUPPORTED: RangeInclusive<i16> = Self::SENT_VERSIONS;
    const REQUIRED_OPERATION: Operation = Operation::ClusterAction;

    fn refuse(&self, _: i16, error: &ApiError) -> BrokerRegistrationResponse {
        BrokerRegistrationResponse::default().with_error_code(error.code.0)
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        api,
        messages::{BrokerId, broker_registration_request::Listener},
        persisted::metadata::{RegisterBrokerRecord, register_broker_record::BrokerEndpoint},
    };
    use ottla_metadata::{Image, MetadataEntry};
    use ottla_types::NodeId;
    use uuid::Uuid;

    use super::*;
    use crate::testing::{FakeQuorum, context};

    struct Connected(bool);

    impl BrokerConnections for Connected {
        fn heartbeat(&self, _: u64, _: NodeId, _: i64) {}

        fn is_connected(&self, _: NodeId) -> bool {
            self.0
        }
    }

    /// Returns an image in which broker 1 is registered with log directory 5 and port 9092.
    fn image() -> Arc<ImageCell> {
        let at = BrokerEndpoint::default().with_name("A".into()).with_host("h".into()).with_port(9092);
        let record = RegisterBrokerRecord::default()
            .with_broker_id(1)
            .with_incarnation_id(Uuid::from_u128(1))
            .with_broker_epoch(40)
            .with_end_points(vec![at])
            .with_log_dirs(vec![Uuid::from_u128(5)]);
        let mut image = Image::new();
        image.apply(&MetadataEntry::at_level(record, 25));
        let cell = Arc::new(ImageCell::default());
        cell.publish(Arc::new(image));
        cell
    }

    /// True if the handler ends the session of the old process.
    fn ends_old_session(connected: bool, incarnation: u128, dir: u128, port: u16) -> bool {
        let quorum = FakeQuorum::new(true);
        let handler = BrokerRegistration {
            quorum: quorum.clone(),
            connections: Arc::new(Connected(connected)),
            image: image(),
        };
        let at = Listener::default().with_name("A".into()).with_host("h".into()).with_port(port);
        let request = BrokerRegistrationRequest::default()
            .with_broker_id(BrokerId(1))
            .with_incarnation_id(Uuid::from_u128(incarnation))
            .with_listeners(vec![at])
            .with_log_dirs(vec![Uuid::from_u128(dir)]);
        drop(handler.handle(&context(api::BROKER_REGISTRATION, 4), request));
        let commands = quorum.asked.lock();
        assert!(matches!(commands.last(), Some(Command::RegisterBroker(_))));
        matches!(commands.first(), Some(Command::BrokerLost { id: 1, epoch: 40, .. }))
    }

    #[test]
    fn ends_old_session_when_a_killed_broker_restarts() {
        assert!(ends_old_session(false, 2, 5, 9092));
        assert!(!ends_old_session(true, 2, 5, 9092), "the old process is connected");
        assert!(!ends_old_session(false, 1, 5, 9092), "the same process retries");
        assert!(!ends_old_session(false, 2, 6, 9092), "other log dirs");
        assert!(!ends_old_session(false, 2, 5, 9093), "another port");
    }
}
