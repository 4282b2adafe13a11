//! Sends requests to all brokers, and keeps track of those that did not respond.

use std::collections::BTreeMap;

use futures::future::join_all;
use maud::{Html, html};
use ottla_balancer_manager::CALL_TIMEOUT;
use ottla_client::{Client, Destination, Error, Node, Topic};
use ottla_codec::{Request, messages::OttlaReportRequest};
pub(crate) use ottla_gatherer::contents::{Leaders, leaders, offsets, ranges};
use ottla_report::Report;
use ottla_types::{CollectTree as _, ErrorCode, NodeId, SharedSort as _};

use crate::{
    html::{self, Tone},
    request::{PageError, Result},
};

/// The brokers' responses to one request.
pub(crate) struct BrokerResponses<T> {
    /// All registered brokers, sorted by id.
    pub nodes: Vec<Node>,
    pub by_node: BTreeMap<NodeId, T>,
}

impl<T> BrokerResponses<T> {
    pub(crate) fn all(&self) -> impl Iterator<Item = &T> + Clone {
        self.by_node.values()
    }

    /// Returns the brokers that did not respond.
    pub(crate) fn missing(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| !self.by_node.contains_key(&node.id))
    }

    /// Returns a warning if brokers are missing.
    pub(crate) fn warning(&self) -> Html {
        let missing: Vec<_> = self.missing().map(|node| node.id).collect();
        let text = html! { "No answer from broker " (html::list(&missing)) ". Its values are missing from this page." };
        html! { @if !missing.is_empty() { (html::alert(Tone::Warn, text)) } }
    }
}

impl BrokerResponses<Report> {
    /// True if the user lacks the permission for a section of the report.
    pub(crate) fn denies(&self, section: i32) -> bool {
        self.all().any(|report| report.denied & section != 0)
    }

    /// Returns a warning if the lags of the groups of a topic may be incomplete.
    pub(crate) fn unknown_groups_warning(&self, topic: &str) -> Html {
        let lacks = |report: &Report| {
            report.lacks_groups || report.queues.iter().any(|it| it.topic == topic && it.load_error.is_some())
        };
        let text = "The progress of some groups is unknown at the moment. They may have unread records.";
        html! { (self.warning()) @if self.all().any(lacks) { (html::alert(Tone::Warn, text)) } }
    }
}

/// Sends a request once to each unfenced broker. If `read` returns `None` for a response, that broker counts
/// as missing.
pub(crate) async fn query_all_brokers<R: Request<Response: ottla_codec::ErrorCodes>, T>(
    client: &Client,
    request: impl Fn(i16) -> R + Sync,
    read: impl Fn(R::Response) -> Option<T>,
) -> Result<BrokerResponses<T>> {
    let mut nodes = client.cluster_with_fenced().await?.nodes;
    nodes.shared_sort_by_key(|node| node.id);
    let calls = nodes.iter().filter(|node| !node.fenced).map(async |node| {
        let response = client.once("console", Destination::Node(node.id), CALL_TIMEOUT, &request).await;
        Some((node.id, read(response.ok()?.1)?))
    });
    let by_node = join_all(calls).await.into_iter().flatten().collect_tree();
    Ok(BrokerResponses { nodes, by_node })
}

/// Returns the selected report sections from all brokers. A [`Report`] is a broker's response to Ottla's own
/// OttlaReport request. `sections` is a bit mask of [`ottla_report::section`] values, and `name` restricts
/// the sections to one topic or group.
pub(crate) async fn reports(
    client: &Client,
    sections: i32,
    name: Option<&str>,
) -> Result<BrokerResponses<Report>> {
    let (nodes, snapshot) = ottla_gatherer::gather(client, sections, name).await?;
    Ok(BrokerResponses { nodes, by_node: snapshot.reports })
}

/// Returns the selected report sections from any one broker.
pub(crate) async fn any_report(client: &Client, sections: i32) -> Result<Report> {
    let request = |_| OttlaReportRequest { parts: sections, ..Default::default() };
    let report = client.call("report", Destination::Any, request, |_, response| {
        Error::check(response.error_code, None).map(|()| serde_json::from_slice(&response.report).ok())
    });
    report.await?.ok_or_else(|| {
        PageError::invalid("A broker has sent a malformed report. Check that all nodes run the same version.")
    })
}

/// Returns one topic.
pub(crate) async fn topic(client: &Client, name: &str) -> Result<Topic> {
    let gone = [ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::INVALID_TOPIC_EXCEPTION];
    match client.named_topics(&[name]).await?.pop() {
        Some(Ok(topic)) => Ok(topic),
        Some(Err(error)) if !gone.contains(&error.code()) => Err(error.into()),
        _ => Err(PageError::missing(format!(
            "The topic {name} does not exist. Check the name, or create the topic."
        ))),
    }
}
