//! Metrics about the cluster: Kafka's `KafkaController` metrics, and the state of the metadata quorum.

use ottla_metadata::Image;
use ottla_metrics::{ChannelCounts, Labels, Metrics, MetricsWriter, Rates};
use ottla_raft::{QuorumView, Status};
use ottla_types::{Clock, NodeId, Offset};

use crate::liveness::BrokerLiveness;

/// Writes a gauge of the quorum under two names: the one from Strimzi's rules, and the one from
/// jmx_exporter's example configuration.
fn quorum_gauge(text: &mut MetricsWriter, name: &str, help: &str, value: &dyn std::fmt::Display) {
    text.gauge(&format!("kafka_server_raftmetrics_{name}"), help).value(value);
    text.gauge(&format!("kafka_server_raft_metrics_{name}"), help).value(value);
}

/// Writes the metrics of a controller, even if it is not the active one, as in Kafka.
pub(crate) fn write_controller(text: &mut MetricsWriter, image: &Image, quorum: &Status, metrics: &Metrics) {
    let fenced = image.brokers.values().filter(|broker| broker.fenced).count();
    let partitions = || image.topics.iter().flat_map(|topic| topic.partitions.iter());
    let offline = partitions().filter(|partition| !partition.has_leader()).count();
    let moved = partitions().filter(|partition| partition.leader != partition.preferred_replica()).count();
    for (name, help, value) in [
        ("activecontrollercount", "1 on the active controller", usize::from(quorum.is_active)),
        ("activebrokercount", "Brokers that are not fenced", image.brokers.len() - fenced),
        ("fencedbrokercount", "Brokers that are fenced", fenced),
        ("globaltopiccount", "Topics", image.topics.len()),
        ("globalpartitioncount", "Partitions", image.topics.partition_count()),
        ("offlinepartitionscount", "Partitions without a leader", offline),
        ("preferredreplicaimbalancecount", "Partitions whose first replica does not lead", moved),
        ("newactivecontrollerscount", "Active controllers since startup", metrics.new_leaders.get() as usize),
        (
            "metadataerrorcount",
            "Records that this controller cannot read",
            metrics.metadata_errors.get() as usize,
        ),
    ] {
        text.gauge(&format!("kafka_controller_kafkacontroller_{name}"), help).value(value);
    }
    // The second name is that of Strimzi's metrics reporter.
    for suffix in ["", "persec"] {
        let name = format!("kafka_controller_controllerstats_uncleanleaderelections{suffix}_total");
        text.counter(&name, "Leaders elected from outside the ISR").value(metrics.unclean_elections.get());
    }
}

/// Writes the state of the metadata quorum, under the names of Strimzi and of jmx_exporter's example. `voter`
/// is this node's id if it is a controller.
pub(crate) fn write_quorum(text: &mut MetricsWriter, quorum: &Status, voter: Option<NodeId>) {
    let vote = quorum.leader.filter(|leader| Some(*leader) == voter);
    let state = match (quorum.leader, voter) {
        (None, _) => "unattached",
        (_, None) => "observer",
        _ if vote.is_some() => "leader",
        _ => "follower",
    };
    let help = "State of this node in the metadata quorum";
    text.gauge("kafka_server_raftmetrics_current_state", help)
        .sample(&Labels::new(&[("current_state", &state)]), 1);
    text.gauge("kafka_server_raft_metrics_current_state_info", help)
        .sample(&Labels::new(&[("state", &state), ("current_state", &state)]), 1);
    for (name, help, value) in [
        ("current_leader", "Node id of the leader, or -1", quorum.leader.map_or(-1, i64::from)),
        // As in Kafka, only the leader reports its vote.
        ("current_vote", "Node id that got the vote of this node, or -1", vote.map_or(-1, i64::from)),
        ("current_epoch", "Leader epoch", quorum.epoch.into()),
        ("high_watermark", "First offset that is not committed", quorum.high_watermark),
        // Raft keeps a separate log. The metadata log contains only committed records, so it ends at the high
        // watermark.
        ("log_end_offset", "End of the metadata log", quorum.high_watermark),
    ] {
        quorum_gauge(text, name, help, &value);
    }
}

/// Writes the traffic of the connections to other controllers.
pub(crate) fn write_channel(text: &mut MetricsWriter, channel: &ChannelCounts) {
    for (name, help, counter) in [
        ("request", "Requests to other controllers", &channel.requests),
        ("response", "Responses from other controllers", &channel.responses),
        ("outgoing_byte", "Bytes sent to other controllers", &channel.bytes_out),
        ("incoming_byte", "Bytes received from other controllers", &channel.bytes_in),
    ] {
        for prefix in ["kafka_server_raftchannelmetrics", "kafka_server_raft_channel_metrics"] {
            text.counter(&format!("{prefix}_{name}_total"), help).value(counter.get());
        }
        // Strimzi's metrics reporter drops the suffix, and calls the total a gauge.
        text.gauge(&format!("kafka_server_raft_channel_metrics_{name}"), help).value(counter.get());
    }
}

/// Writes how often this node answered a forwarded change before it had applied the change (ADR 0017).
pub(crate) fn write_forwarding(text: &mut MetricsWriter, metrics: &Metrics) {
    text.counter("ottla_metadata_catch_up_timeouts_total", "Changes answered before this node applied them")
        .value(metrics.catch_up_timeouts.get());
}

/// Writes the use of the memory budget for responses (ADR 0029).
pub(crate) fn write_responses(text: &mut MetricsWriter, metrics: &Metrics) {
    text.gauge("ottla_unsent_response_bytes", "Memory of large responses that are not sent yet")
        .value(metrics.responses.bytes.get());
    text.counter(
        "ottla_slow_readers_closed_total",
        "Connections closed, because their responses stayed unsent",
    )
    .value(metrics.responses.closed.get());
}

/// Rates of the metadata quorum.
#[derive(Clone, Default)]
pub(crate) struct QuorumRates {
    /// End of the metadata log at the last update.
    end: Option<Offset>,
    /// Records that this controller appended as leader, and those that it got from the leader.
    records: [(u64, Rates); 2],
}

impl QuorumRates {
    /// Updates the rates. Must be called every [`Rates::INTERVAL`].
    pub(crate) fn update(&mut self, quorum: &Status) {
        let before = self.end.replace(quorum.high_watermark).unwrap_or(quorum.high_watermark);
        let new = u64::try_from(quorum.high_watermark - before).unwrap_or(0);
        // The active controller has appended the new records, and the others have fetched them.
        self.records[usize::from(!quorum.is_active)].0 += new;
        for (count, rates) in &mut self.records {
            rates.update(*count);
        }
    }

    pub(crate) fn write(&self, text: &mut MetricsWriter) {
        let [appended, fetched] = self.records.map(|(_, rates)| rates.averages()[0]);
        for (name, help, value) in [
            ("append_records_rate", "Records per second that this controller appends as leader", appended),
            ("fetch_records_rate", "Records per second that this controller gets from the leader", fetched),
        ] {
            quorum_gauge(text, name, help, &value);
        }
    }
}

/// Writes the recent commit and election latencies.
pub(crate) fn write_latencies(text: &mut MetricsWriter, metrics: &Metrics) {
    for (name, help, times) in [
        ("commit_latency", "Milliseconds until a command is committed", &metrics.commits),
        ("election_latency", "Milliseconds until this controller finds a leader", &metrics.elections),
    ] {
        for (kind, value) in ["avg", "max"].into_iter().zip(times.average_and_maximum()) {
            quorum_gauge(text, &format!("{name}_{kind}"), help, &value);
        }
    }
}

/// Writes the numbers of voters and observers.
pub(crate) fn write_members(text: &mut MetricsWriter, quorum: &QuorumView) {
    quorum_gauge(text, "number_of_voters", "Controllers with a vote", &quorum.voters.len());
    let help = "Nodes that follow the metadata without a vote";
    quorum_gauge(text, "number_of_observers", help, &quorum.observers.len());
}

/// Writes the finalized features. Labels have Kafka's form of the names, such as `metadataVersion`.
pub(crate) fn write_features(text: &mut MetricsWriter, image: &Image) {
    let name = "kafka_server_metadataloader_finalizedlevel";
    let mut levels = text.gauge(name, "Finalized level of a feature");
    for (feature, level) in image.features.iter() {
        let mut words = feature.split('.');
        let first = words.next().unwrap_or_default().to_owned();
        let label = words.fold(first, |label, word| {
            let (initial, rest) = word.split_at(word.len().min(1));
            label + &initial.to_uppercase() + rest
        });
        levels.sample(&Labels::new(&[("featureName", &label)]), level);
    }
}

/// Writes how far a controller has applied the metadata log.
pub(crate) fn write_applied(text: &mut MetricsWriter, image: &Image, quorum: &Status, clock: &dyn Clock) {
    let position = image.position;
    // As in Kafka, the active controller has no lag.
    let lag = if quorum.is_active { 0 } else { clock.wall().since(position.timestamp) };
    for (name, help, value) in [
        ("lastappliedrecordoffset", "Offset of the last applied metadata record", position.offset),
        (
            "lastappliedrecordtimestamp",
            "Time of the last applied record in milliseconds",
            position.timestamp.0,
        ),
        ("lastappliedrecordlagms", "Age of the last applied record, 0 on the active controller", lag),
        ("lastcommittedrecordoffset", "Offset of the last committed record", quorum.high_watermark - 1),
    ] {
        text.gauge(&format!("kafka_controller_kafkacontroller_{name}"), help).value(value);
    }
}

/// Writes how far a broker has applied the metadata log, and kafka_exporter's metrics about brokers.
pub(crate) fn write_broker(
    text: &mut MetricsWriter,
    image: &Image,
    node: &crate::Node,
    liveness: &BrokerLiveness,
) {
    let crate::Node { id, clock, .. } = node;
    let position = image.position;
    for (name, help, value) in [
        ("offset", "Offset of the last applied metadata record", position.offset),
        ("timestamp", "Time of the last applied metadata record, in milliseconds", position.timestamp.0),
        ("lag_ms", "Age of the last applied metadata record", clock.wall().since(position.timestamp)),
    ] {
        text.gauge(&format!("kafka_server_brokermetadatametrics_last_applied_record_{name}"), help)
            .value(value);
    }
    text.gauge("kafka_brokers", "Brokers of the cluster that run").value(liveness.brokers(image).len());
    let mut info = text.gauge("kafka_broker_info", "Address of this broker");
    if let Some(broker) = image.broker(*id)
        && let Some(endpoint) = broker.listeners.first()
    {
        let address = format!("{}:{}", endpoint.host, endpoint.port);
        info.sample(&Labels::new(&[("address", &address), ("id", id)]), 1);
    }
}
