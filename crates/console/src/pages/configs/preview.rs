//! Estimates how much data a changed setting would delete in the topics that it applies to.

use maud::{Markup, html};
use ottla_client::{Config, ConfigScope, Resource, Topic};
use ottla_config::{ConfigSource, Unit};
use ottla_report::section;
use ottla_types::is_protected_topic;

use super::harm::Harm;
use crate::{
    cluster,
    contents::OffsetRanges,
    html::{self, count},
    request::{Request, Result},
};

/// Number of partitions above which records are not counted, because the preview is recomputed after each
/// input.
const MAX_PARTITIONS: usize = 2000;

/// Describes the harms of a change of `key` in `resource`.
pub(super) async fn describe(request: &Request, resource: &Resource, key: &str, harms: &[Harm]) -> Markup {
    let mut sentences = Vec::new();
    for harm in harms {
        let measured = measure(request, resource, key, *harm).await;
        let amount = measured.unwrap_or_else(|error| format!("The amount is unknown. {}", error.text));
        sentences.push(html! { strong { (effect(*harm)) } " " (amount) });
    }
    html! { @for sentence in &sentences { (html::harm(sentence)) } }
}

fn effect(harm: Harm) -> String {
    match harm {
        Harm::Age(ms) => format!("Records older than {} are deleted for good.", Unit::Time(1).format(ms)),
        Harm::Size(bytes) => format!("Each partition keeps only its newest {}.", Unit::Bytes.format(bytes)),
        Harm::Retention => "Retention deletes old records for good, even the last one of a key.".into(),
        Harm::Compaction => {
            "Compaction keeps only the newest record of each key, and deletes all records without a key."
                .into()
        }
        Harm::Untiering => "The records that are only in the bucket are deleted.".into(),
        Harm::Risk(risk) => risk.into(),
    }
}

/// Describes which topics and how much data a harmful effect concerns. The text is empty for a risk, which
/// concerns future records.
async fn measure(request: &Request, resource: &Resource, key: &str, harm: Harm) -> Result<String> {
    if matches!(harm, Harm::Risk(_)) {
        return Ok(String::new());
    }
    let mut topics = affected(request, resource, key).await?;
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
        let names = html::list(topics.iter().map(|(topic, _)| &topic.name));
        sentences.push(format!("You see {}: {names}.", count(topics.len(), "such topic")));
    }
    if topics.iter().map(|(topic, _)| topic.partitions.len()).sum::<usize>() > MAX_PARTITIONS {
        return Ok(sentences.join(" ") + " There are too many partitions to count their records.");
    }
    let contents = OffsetRanges::of(request.client(), topics.iter().map(|(topic, _)| topic)).await;
    match (harm, &topics[..]) {
        (Harm::Age(ms), _) => sentences.push(by_age(request, &contents, ms).await),
        (Harm::Size(bytes), [(topic, _)]) => sentences.push(by_size(request, topic, bytes).await?),
        (Harm::Untiering, [(topic, _)]) => {
            let tiered = sizes(request, topic).await?.map(|(_, tiered)| html::size(tiered));
            sentences.push(format!("The bucket has {}.", tiered.unwrap_or("an unknown amount".into())));
        }
        (Harm::Retention, [(topic, config)]) => {
            let limit = |key| config.value(key)?.parse::<u64>().ok();
            if let Some(ms) = limit("retention.ms") {
                sentences.push(by_age(request, &contents, ms).await);
            }
            if let Some(bytes) = limit("retention.bytes") {
                sentences.push(by_size(request, topic, bytes).await?);
            }
        }
        _ => sentences.push(format!("This affects {}.", contents.records())),
    }
    Ok(sentences.join(" "))
}

/// Returns the topic itself or, for a broker setting, the topics that inherit it.
async fn affected(request: &Request, resource: &Resource, key: &str) -> Result<Vec<(Topic, Config)>> {
    let client = request.client();
    let is_topic = resource.kind == ConfigScope::Topic;
    let topics =
        if is_topic { vec![cluster::topic(client, &resource.name).await?] } else { client.topics().await? };
    let resources: Vec<_> = topics.iter().map(|it| Resource::new(ConfigScope::Topic, &it.name)).collect();
    let keys = ["cleanup.policy", "retention.ms", "retention.bytes"];
    let configs = client.describe_configs(&resources, Some(&keys), false).await?;
    // A topic whose settings are hidden from the user may be affected, so it is kept.
    let all = topics.into_iter().zip(configs.into_iter().map(std::result::Result::unwrap_or_default));
    let has_own = |config: &Config| {
        config
            .0
            .iter()
            .any(|it| it.name.as_str() == key && it.config_source == ConfigSource::DynamicTopic as i8)
    };
    Ok(all
        .filter(|(topic, config)| is_topic || !(has_own(config) || is_protected_topic(&topic.name)))
        .collect())
}

async fn by_age(request: &Request, contents: &OffsetRanges, ms: u64) -> String {
    let old = contents.before(request.client(), request.now().saturating_sub_unsigned(ms)).await;
    format!("Older than {} now: {} of {}.", Unit::Time(1).format(ms), old.number(), contents.records())
}

async fn by_size(request: &Request, topic: &Topic, limit: u64) -> Result<String> {
    let Some((local, tiered)) = sizes(request, topic).await? else {
        return Ok("The sizes of the partitions are unknown.".into());
    };
    // The bucket's size is known only for the whole topic, and includes segments that are still local.
    let remote = tiered / local.len().max(1) as u64;
    let beyond = local.iter().map(|bytes| remote.max(*bytes).saturating_sub(limit)).sum();
    Ok(format!("Beyond {} now, and then deleted: about {}.", Unit::Bytes.format(limit), html::size(beyond)))
}

/// Returns the local bytes of each partition, and the topic's bytes in the bucket, if all are known.
async fn sizes(request: &Request, topic: &Topic) -> Result<Option<(Vec<u64>, u64)>> {
    let reports = cluster::reports(request.client(), section::TOPICS, Some(&topic.name)).await?;
    let uses = || reports.all().flat_map(|report| &report.topics);
    let local: Vec<u64> = uses().flat_map(|it| &it.partitions).map(|(_, bytes)| *bytes).collect();
    let tiered = uses().map(|it| it.tiered_bytes).sum();
    Ok((local.len() >= topic.partitions.len()).then_some((local, tiered)))
}
