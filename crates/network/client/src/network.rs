//! Asks all nodes who cannot reach whom, and whose clock is wrong (ADR 0049).

use std::{collections::BTreeMap, time::Duration};

use futures::future::{BoxFuture, join_all};
use ottla_codec::messages::OttlaNetworkRequest;
use ottla_report::network::NodeView;
use tokio::time::timeout;

use crate::{Client, Node};

/// Longest wait for one broker, which itself waits a second for the controllers. Then its view is missing.
const VIEW_TIMEOUT: Duration = Duration::from_secs(2);

impl Client {
    /// Returns the views of these brokers and of the controllers that they reach, sorted by node id. Needs no
    /// quorum. Omits nodes that run Kafka, do not answer, or deny Describe on the cluster.
    pub fn network<'a>(&'a self, brokers: &'a [Node]) -> BoxFuture<'a, Vec<NodeView>> {
        Box::pin(async move {
            // A fenced broker may be alive and cut off, so it is asked, too.
            let answers = join_all(brokers.iter().map(|broker| self.views_of(broker))).await;
            let mut views = BTreeMap::new();
            views.extend(answers.into_iter().flatten().flatten().map(|view| (view.id, view)));
            views.into_values().collect()
        })
    }

    async fn views_of(&self, broker: &Node) -> Option<Vec<NodeView>> {
        // On the usual connection, an earlier request may still wait for a controller.
        let peer = self.separate(&broker.address);
        let asked = peer.ask(0..=0, |_| OttlaNetworkRequest::default());
        let (_, answer) = timeout(VIEW_TIMEOUT, asked).await.ok()?.ok()?;
        serde_json::from_slice(&answer.views).ok()
    }
}
