//! Estimates how much data a changed setting would delete in the topics that it applies to.

use ottla_client::{Client, Config, ConfigScope, Error, Resource, Topic};
use ottla_config::{ConfigSource, Unit};
use ottla_diagnosis::text::{count, list, sentence, size};
use ottla_report::section;
use ottla_types::is_protected_topic;

use super::Harm;
use crate::{contents::OffsetRanges, gather};

/// Number of partitions above which records are not counted, because the console recomputes its preview after
/// each input.
const MAX_PARTITIONS: usize = 2000;

impl Harm {
    /// Describes how much data a change of `key` in `resource` affects. `now` is in milliseconds since 1970.
    pub async fn amount(self, client: &Client, resource: &Resource, key: &str, now: i64) -> String {
        let measured = Box::pin(measure(client, resource, key, self, now)).await;
        measured.unwrap_or_else(|error| format!("The amount is unknown. {}", sentence(&error.to_string())))
    }
}

/// Describes which topics and how much data a harmful effect concerns. The text is empty for a risk, which
/// concerns future records.
async fn measure(
    client: &Client,
    resource: &Resource,
    key: &str,
    harm: Harm,
    now: i64,
) -> Result<String, Error> {
    if matches!(harm, Harm::Risk(_)) {
        return Ok(String::new());
    }
    let mut topics = affected(client, resource, key).await?;
    if matches!(harm, Harm::Age(_) | Harm::Size(_)) {
        topics.retain(|(_, config)| config.value("cleanup.policy").is_none_or(|it| it.contains("delete")));
        if topics.is_empty() && resource.kind == ConfigScope::Topic {
            return Ok("This takes effect once the topic has delete in its cleanup.policy.".into());
        }
    }
    let mut sentences = Vec::new();
    if resource.kind != ConfigScope::Topic {
        sentences.push(
            "This applies to all topics that do not override it, including those you may not see.".into(),
        );
        if topics.is_empty() {
            return Ok(sentences.join(" "));
        }
        let names = list(topics.iter().map(|(topic, _)| &topic.name));
        sentences.push(format!("You see {}: {names}.", count(topics.len(), "such topic")));
    }
    if topics.iter().map(|(topic, _)| topic.partitions.len()).sum::<usize>() > MAX_PARTITIONS {
        return Ok(sentences.join(" ") + " There are too many partitions to count their records.");
    }
    let contents = OffsetRanges::of(client, topics.iter().map(|(topic, _)| topic)).await;
    match (harm, &topics[..]) {
        (Harm::Age(ms), _) => sentences.push(by_age(client, &contents, ms, now).await),
        (Harm::Size(bytes), [(topic, _)]) => sentences.push(by_size(client, topic, bytes).await?),
        (Harm::Untiering, [(topic, _)]) => {
            let tiered = sizes(client, topic).await?.map(|(_, tiered)| size(tiered));
            sentences.push(format!("The bucket has {}.", tiered.unwrap_or("an unknown amount".into())));
        }
        (Harm::Retention, [(topic, config)]) => {
            let limit = |key| config.value(key)?.parse::<u64>().ok();
            if let Some(ms) = limit("retention.ms") {
                sentences.push(by_age(client, &contents, ms, now).await);
            }
            if let Some(bytes) = limit("retention.bytes") {
                sentences.push(by_size(client, topic, bytes).await?);
            }
        }
        _ => sentences.push(format!("This affects {}.", contents.records())),
    }
    Ok(sentences.join(" "))
}

/// Returns the topic itself or, for a broker setting, the topics that inherit it.
async fn affected(client: &Client, resource: &Resource, key: &str) -> Result<Vec<(Topic, Config)>, Error> {
    let is_topic = resource.kind == ConfigScope::Topic;
    let topics: Vec<Topic> = match is_topic {
        true => client.named_topics(&[&resource.name]).await?.into_iter().collect::<Result<_, _>>()?,
        false => client.topics().await?,
    };
    let resources: Vec<_> = topics.iter().map(|it| Resource::new(ConfigScope::Topic, &it.name)).collect();
    let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
    let configs = client.describe_configs(&resources, Some(&keys), false).await?;
    // A topic whose settings are hidden from the user may be affected, so it is kept.
    let all = topics.into_iter().zip(configs.into_iter().map(Result::unwrap_or_default));
    let is_own = ConfigSource::DynamicTopic as i8;
    let has_own = |config: &Config| config.0.iter().any(|it| *it.name == *key && it.config_source == is_own);
    let inherits = |(topic, config): &(Topic, Config)| !has_own(config) && !is_protected_topic(&topic.name);
    Ok(all.filter(|it| is_topic || inherits(it)).collect())
}

async fn by_age(client: &Client, contents: &OffsetRanges, ms: u64, now: i64) -> String {
    let old = contents.before(client, now.saturating_sub_unsigned(ms)).await;
    format!("Older than {} now: {} of {}.", Unit::Time(1).format(ms), old.number(), contents.records())
}

async fn by_size(client: &Client, topic: &Topic, limit: u64) -> Result<String, Error> {
    let Some((local, tiered)) = sizes(client, topic).await? else {
        return Ok("The sizes of the partitions are unknown.".into());
    };
    // The bucket's size is known only for the whole topic, and includes segments that are still local.
    let remote = tiered / local.len().max(1) as u64;
    let beyond = local.iter().map(|bytes| remote.max(*bytes).saturating_sub(limit)).sum();
    Ok(format!("Beyond {} now, and then deleted: about {}.", Unit::Bytes.format(limit), size(beyond)))
}

/// Returns the local bytes of each partition, and the topic's bytes in the bucket, if all are known.
async fn sizes(client: &Client, topic: &Topic) -> Result<Option<(Vec<u64>, u64)>, Error> {
    let (_, snapshot) = gather(client, section::TOPICS, Some(&topic.name)).await?;
    let uses = || snapshot.reports.values().flat_map(|report| &report.topics);
    let local: Vec<u64> = uses().flat_map(|it| &it.partitions).map(|(_, bytes)| *bytes).collect();
    let tiered = uses().map(|it| it.tiered_bytes).sum();
    Ok((local.len() >= topic.partitions.len()).then_some((local, tiered)))
}
