//! Traffic by topic (Kafka's `BrokerTopicMetrics`).

use std::{collections::HashMap, sync::Arc};

use ottla_metrics::{Labels, MetricsWriter, Rates, TopicCounter, Traffic};
use ottla_replica_manager::ReplicaManager;

use crate::Detail;

/// Kinds of traffic that are also exported as rates, because kafka-ui shows them.
const RATED: [TopicCounter; 3] = [TopicCounter::BytesIn, TopicCounter::BytesOut, TopicCounter::MessagesIn];

/// Kinds of traffic that Kafka shows only for the whole broker.
const BROKER_ONLY: [TopicCounter; 6] = [
    TopicCounter::ReplicationBytesIn,
    TopicCounter::ReplicationBytesOut,
    TopicCounter::InvalidMessageCrcRecords,
    TopicCounter::InvalidOffsetOrSequenceRecords,
    TopicCounter::NoKeyCompactedTopicRecords,
    TopicCounter::InvalidMagicNumberRecords,
];

/// Names of the averages in [`Rates`].
const AVERAGES: [&str; 3] = ["OneMinuteRate", "FiveMinuteRate", "FifteenMinuteRate"];

/// Rates of the whole broker and of each topic.
#[derive(Clone, Default)]
pub(crate) struct TopicRates {
    all: [Rates; RATED.len()],
    topics: HashMap<Arc<str>, [Rates; RATED.len()]>,
}

impl TopicRates {
    /// Updates the rates. Must be called every [`Rates::INTERVAL`].
    pub(crate) fn update(&mut self, replicas: &ReplicaManager) {
        let (topics, all) = replicas.traffic();
        update(&mut self.all, &all);
        let mut before = std::mem::take(&mut self.topics);
        for topic in topics {
            let mut rates = before.remove(&topic.name).unwrap_or_default();
            update(&mut rates, &topic.traffic);
            self.topics.insert(topic.name.clone(), rates);
        }
    }

    /// Returns the incoming and outgoing bytes per second of a topic, as one-minute averages.
    pub(crate) fn bytes(&self, topic: &str) -> [f32; 2] {
        self.topics.get(topic).map_or([0.0; 2], |rates| [0, 1].map(|at| rates[at].averages()[0] as f32))
    }

    pub(crate) fn write(&self, text: &mut MetricsWriter, replicas: &ReplicaManager, detail: Detail) {
        let (mut topics, all) = replicas.traffic();
        topics.retain(|_| detail >= Detail::Topic);
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        // The names of Strimzi's metrics reporter double the series of each topic, so they are optional.
        let reporters = replicas.config().layers.list("kafka.metrics.reporters");
        let has_strimzi_names = reporters.iter().any(|class| class.starts_with("io.strimzi."));
        for suffix in std::iter::once("").chain(has_strimzi_names.then_some("persec")) {
            for (counter, help) in TopicCounter::ALL {
                let name = format!("kafka_server_brokertopicmetrics_{counter:?}{suffix}_total");
                let name = name.to_lowercase();
                let mut family = text.counter(&name, help);
                family.value(all.get(*counter));
                if !BROKER_ONLY.contains(counter) {
                    family.by("topic", topics.iter().map(|topic| (&topic.name, topic.traffic.get(*counter))));
                }
            }
        }
        for (at, average) in AVERAGES.into_iter().enumerate() {
            let name = format!("kafka_server_BrokerTopicMetrics_{average}");
            let mut family = text.gauge(&name, "Records or bytes per second, as a moving average");
            for (counter, rates) in RATED.iter().zip(&self.all) {
                family.sample(&Labels::new(&[("name", &rate_name(*counter))]), rates.averages()[at]);
            }
            for topic in &topics {
                let rates = self.topics.get(&topic.name).copied().unwrap_or_default();
                for (counter, rates) in RATED.iter().zip(&rates) {
                    let labels = Labels::new(&[("name", &rate_name(*counter)), ("topic", &topic.name)]);
                    family.sample(&labels, rates.averages()[at]);
                }
            }
        }
    }
}

fn update(rates: &mut [Rates; RATED.len()], traffic: &Traffic) {
    for (rates, counter) in rates.iter_mut().zip(RATED) {
        rates.update(traffic.get(counter));
    }
}

fn rate_name(counter: TopicCounter) -> String {
    format!("{counter:?}PerSec")
}
