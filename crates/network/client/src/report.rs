//! Sends Ottla's own OttlaReport request to a broker (ADR 0067).

use std::time::Duration;

use futures::future::BoxFuture;
use ottla_codec::messages::OttlaReportRequest;
use ottla_report::{Report, progress::ProbeResult};
use ottla_types::NodeId;

use crate::{Client, Destination};

impl Client {
    /// Returns a broker's report, or `None` if the broker runs Apache Kafka, refuses the request, or does not
    /// respond in time.
    pub fn report<'a>(
        &'a self,
        to: Destination<'a>,
        request: OttlaReportRequest,
        timeout: Duration,
    ) -> BoxFuture<'a, Option<Report>> {
        Box::pin(async move {
            let (_, response) = self.once("report", to, timeout, |_| request).await.ok()?;
            serde_json::from_slice(&response.report).ok()
        })
    }

    /// Queries a leader for the next record at each given topic, partition and offset.
    pub async fn probe(
        &self,
        leader: NodeId,
        probes: &[(&str, i32, i64)],
        timeout: Duration,
    ) -> Option<Vec<Option<ProbeResult>>> {
        let request =
            OttlaReportRequest { probes: serde_json::to_vec(probes).ok()?.into(), ..Default::default() };
        Some(self.report(Destination::Node(leader), request, timeout).await?.logs)
    }
}
