//! Connects the console, Ottla's built-in web UI, to the components of this node.
//!
//! - [`dependencies`] and [`start`] set up the console on a node where it is enabled. The console reaches the
//!   brokers as a Kafka client, through the inter-broker listener.
//! - [`reporter`] is needed on every node, because a console shows the whole cluster. It asks each node for a
//!   *report*, a JSON document with that node's status, through the private API OttlaReport.
//!
//! The request selects the sections of the report. One section holds the *decisions*, the latest entries of
//! the active controller's audit log, which a broker fetches from that controller with [`DecisionsQuery`].

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt as _, future::BoxFuture};
use ottla_codec::messages::OttlaReportRequest;
use ottla_console::{Console, ConsoleDependencies};
use ottla_exporter::Exporter;
use ottla_membership::{
    controller::{ActiveController, ActiveControllerCall, Channel},
    quorum::Quorum,
};
use ottla_net::{
    BoundListener,
    peer::{Peer, PeerError},
};
use ottla_report::{AuditEntry, Report, section};
use ottla_router::Reporter;
use ottla_types::ErrorCode;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::{node::NodeContext, random::random};

/// Longest wait for the active controller's decisions, which are the latest entries of its audit log. After a
/// timeout, the report omits them.
const DECISIONS_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the dependencies of the console, or `None` if it is disabled. `bound` are the broker's listeners.
pub(crate) fn dependencies(node: &NodeContext, bound: &[BoundListener]) -> Option<ConsoleDependencies> {
    let NodeContext { config, image, applier, clock, security, exporter, cluster_id, .. } = node;
    let counts = exporter.add_source();
    if !config.console.is_on {
        return None;
    }
    let listener = config.listeners.to_brokers.as_str();
    let own =
        bound.iter().find(|bound| **bound.name() == *listener).and_then(|bound| bound.local_addr().ok());
    let random = Mutex::new(random());
    Some(ConsoleDependencies {
        build: node.build.clone(),
        cluster_id: cluster_id.clone(),
        configs: applier.config(),
        image: image.clone(),
        authorizer: applier.authorizer.clone(),
        registry: None,
        listener: listener.to_owned(),
        own_socket: own.map(reachable),
        peers: node.peers(),
        tls: if config.console.has_tls { security.tls(ottla_config::ConsoleConfig::LISTENER) } else { None },
        authenticator: node.site_authenticator(ottla_console::site(config), node.password_check()),
        counts,
        metrics: exporter.metrics().clone(),
        clock: clock.clone(),
        random: Box::new(move || random.lock()()),
    })
}

/// Starts the console, and the recording of the metrics history that its charts show.
pub(crate) async fn start(dependencies: ConsoleDependencies, exporter: &Arc<Exporter>) -> Option<Console> {
    // The history is included in this node's reports, so the consoles of other nodes show it too.
    exporter.start_history();
    Console::start(dependencies).await
}

/// Returns the address at which this machine reaches a listener.
fn reachable(mut bound: SocketAddr) -> SocketAddr {
    if bound.ip().is_unspecified() {
        // A listener on `::` accepts IPv4, too. Many containers have no IPv6.
        bound.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    bound
}

/// Returns the function that builds this node's reports. If `controller` is given, the reports include the
/// active controller's decisions.
pub(crate) fn reporter(exporter: &Arc<Exporter>, controller: Option<ActiveController>) -> Reporter {
    let exporter = exporter.clone();
    Arc::new(move |request, probes| {
        let exporter = exporter.clone();
        let controller = controller.clone();
        Box::pin(async move {
            let mut report =
                exporter.report(request.parts, request.name.map(|name| name.to_string()), probes).await;
            if let Some(controller) = controller
                && request.parts & section::DECISIONS != 0
            {
                let query =
                    controller.send_with_retries(DecisionsQuery(std::mem::take(&mut report.decisions)));
                report.decisions =
                    timeout(DECISIONS_TIMEOUT, query).await.ok().and_then(Result::ok).unwrap_or_default();
            }
            report
        })
    })
}

/// A query for the active controller's latest decisions. It carries this node's own decisions, which are the
/// result if this node is the active controller.
struct DecisionsQuery(Vec<AuditEntry>);

impl ActiveControllerCall for DecisionsQuery {
    type Response = Vec<AuditEntry>;

    fn channel(&self) -> Channel {
        Channel::Console
    }

    fn changes_metadata(&self) -> bool {
        false
    }

    fn submit_local(&self, _: &dyn Quorum) -> BoxFuture<'static, Result<Self::Response, ErrorCode>> {
        std::future::ready(Ok(self.0.clone())).boxed()
    }

    async fn send_remote(&self, peer: &Peer) -> Result<Result<Self::Response, ErrorCode>, PeerError> {
        let request = |_| OttlaReportRequest { parts: section::DECISIONS, ..Default::default() };
        let (_, response) = peer.request_within(DECISIONS_TIMEOUT, 0..=0, request).await?;
        Ok(Ok(serde_json::from_slice::<Report>(&response.report).unwrap_or_default().decisions))
    }
}
