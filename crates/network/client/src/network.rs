//! Collects each node's view of the network, which shows unreachable peers and clock skew (ADR 0049).

use std::{collections::BTreeMap, time::Duration};

use futures::future::{BoxFuture, join_all};
use ottla_codec::messages::OttlaNetworkRequest;
use ottla_report::network::NodeView;
use tokio::time::timeout;

use crate::{Client, Node};

/// Timeout for one broker, which itself waits up to a second for the controllers. After it, the broker's view
/// is omitted.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Returns the views of these brokers and of the controllers that they can reach, sorted by node id. This
    /// works without a quorum. Nodes are omitted if they run Apache Kafka, do not respond, or deny Describe
    /// on the cluster.
    pub fn network<'a>(&'a self, brokers: &'a [Node]) -> BoxFuture<'a, Vec<NodeView>> {
        Box::pin(async move {
            // Query fenced brokers too, because they may be alive but isolated.
            let responses = join_all(brokers.iter().map(|broker| self.views_of(broker))).await;
            let mut views = BTreeMap::new();
            views.extend(responses.into_iter().flatten().flatten().map(|view| (view.id, view)));
            views.into_values().collect()
        })
    }

    async fn views_of(&self, broker: &Node) -> Option<Vec<NodeView>> {
        // Use a separate connection, because the shared one may be blocked by a request that waits for a
        // controller.
        let peer = self.separate(&broker.address);
        let request = peer.request(0..=0, |_| OttlaNetworkRequest::default());
        let (_, response) = timeout(VIEW_TIMEOUT, request).await.ok()?.ok()?;
        serde_json::from_slice(&response.views).ok()
    }
}
