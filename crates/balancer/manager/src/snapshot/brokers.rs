//! Queries each broker for its log directories and its replication throttle rates.

use ottla_balancer_core::{Broker, Dir, ThrottleRates, Topic};
use ottla_client::{Client, Config, ConfigScope, Destination, Error, Node, Resource};
use ottla_codec::messages::{ApiVersionsRequest, describe_log_dirs_response::DescribeLogDirsResult};
use ottla_types::{NodeId, SharedSort as _};

use crate::CALL_TIMEOUT;

/// Kafka's numbers of the sources `DYNAMIC_BROKER_CONFIG` and `DYNAMIC_DEFAULT_BROKER_CONFIG`.
const OF_BROKER: i8 = 2;
const OF_ALL_BROKERS: i8 = 3;
const DELETE_DELAY: &str = "log.segment.delete.delay.ms";

/// Returns a broker, and the logs in each of its directories.
pub(super) async fn query_broker(
    client: &Client,
    node: &Node,
) -> Result<(Broker, Vec<DescribeLogDirsResult>), Error> {
    let down = Broker { id: node.id, rack: node.rack.clone(), ..Broker::default() };
    if node.fenced {
        return Ok((down, Vec::new()));
    }
    match describe(client, node.id).await {
        Ok((config, logs)) => {
            let dirs = logs.iter().map(dir).collect();
            let rates = ThrottleRates(ThrottleRates::KEYS.map(|key| rate(&config, key)));
            let delete_delay_ms = config.value(DELETE_DELAY).and_then(|text| text.parse().ok()).unwrap_or(0);
            Ok((Broker { running: true, dirs, rates, delete_delay_ms, ..down }, logs))
        }
        Err(error) if error.is_retriable() => Ok((down, Vec::new())),
        Err(error) => Err(error),
    }
}

/// Returns a broker's configs, and its log directories with all their replicas, sorted by path.
async fn describe(client: &Client, id: NodeId) -> Result<(Config, Vec<DescribeLogDirsResult>), Error> {
    // Probe the broker with a single attempt first, because the other calls would keep retrying a dead
    // broker.
    let probe = |version| match version {
        0..3 => ApiVersionsRequest::default(),
        _ => ApiVersionsRequest::default()
            .with_client_software_name("ottla".into())
            .with_client_software_version(env!("CARGO_PKG_VERSION").into()),
    };
    client.once("apiVersions", Destination::Node(id), CALL_TIMEOUT, probe).await?;
    let mut logs = client.log_dirs(id, None).await?;
    logs.shared_sort_by(|a, b| a.log_dir.cmp(&b.log_dir));
    let broker = [Resource::new(ConfigScope::Broker, id.to_string())];
    let keys = [&ThrottleRates::KEYS[..], &[DELETE_DELAY]].concat();
    // `false`: without synonyms.
    let config = client.describe_configs(&broker, Some(&keys), false).await?.pop();
    Ok((config.transpose()?.unwrap_or_default(), logs))
}

/// Returns a rate that is set dynamically.
fn rate(config: &Config, key: &str) -> Option<u64> {
    let entry = config.0.iter().find(|entry| entry.name.as_str() == key)?;
    let rate: u64 = entry.value.as_deref()?.parse().ok()?;
    match entry.config_source {
        OF_BROKER => Some(rate),
        // Only an operator sets a cluster-wide rate. The balancer recognizes its own rates by their last
        // three digits, so these are zeroed to keep it from mistaking this rate for its own.
        OF_ALL_BROKERS => Some(rate - rate % 1000),
        _ => None,
    }
}

fn dir(described: &DescribeLogDirsResult) -> Dir {
    Dir {
        path: described.log_dir.to_string(),
        total_bytes: described.total_bytes.try_into().unwrap_or(0),
        free_bytes: described.usable_bytes.try_into().unwrap_or(0),
        cordoned: described.is_cordoned,
        offline: described.error_code != 0,
    }
}

/// Fills in the directories and sizes of a broker's replicas. Returns the names of the topics that have logs
/// on the broker but are not in `topics`.
pub(super) fn add_logs(topics: &mut [Topic], broker: NodeId, dirs: &[DescribeLogDirsResult]) -> Vec<String> {
    let mut unknown = Vec::new();
    for (dir, logs) in dirs.iter().enumerate().flat_map(|(at, dir)| dir.topics.iter().map(move |it| (at, it)))
    {
        let Ok(at) = topics.binary_search_by(|topic| (*topic.name).cmp(logs.name.as_str())) else {
            unknown.extend((!logs.partitions.is_empty()).then(|| logs.name.to_string()));
            continue;
        };
        let partitions = &mut topics[at].partitions;
        for log in &logs.partitions {
            let Ok(at) = partitions.binary_search_by_key(&log.partition_index, |one| one.index) else {
                continue;
            };
            let Some(replica) = partitions[at].replicas.iter_mut().find(|it| it.broker == broker) else {
                continue;
            };
            let bytes = log.partition_size.try_into().unwrap_or(0);
            if log.is_future_key {
                replica.future = Some((dir, bytes));
            } else {
                replica.dir = Some(dir);
                replica.bytes = bytes;
            }
        }
    }
    unknown
}
