//! `ottla topic create` and `ottla topic alter`.

use anyhow::{Context as _, Result, ensure};
use clap::{ArgGroup, value_parser};
use ottla_client::{Client, ConfigScope, Resource, new_topic};
use ottla_config::{ConfigSource, Scope, closest, java_trim, table, units};
use ottla_gatherer::{contents::OffsetRanges, harm};
use ottla_types::{Clock as _, ErrorCode, SystemClock};
use serde_json::json;

use super::existing;
use crate::commands::{Output, prompt::Consent};

/// Milliseconds that the controller may take for a change. It is shorter than the timeout of the call.
const TIMEOUT_MS: i32 = 8000;

#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions [default: the cluster's]
    #[arg(long, short, value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas of each partition [default: the cluster's]
    #[arg(long, short, alias = "replicas", value_name = "N", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting, such as retention.ms=7d. May be repeated
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = setting)]
    config: Vec<(String, String)>,
    /// Succeeds if a topic already exists, and leaves it unchanged
    #[arg(long)]
    if_not_exists: bool,
}

#[derive(Debug, clap::Args)]
#[command(group = ArgGroup::new("change").required(true).multiple(true))]
pub struct AlterArgs {
    /// Name of the topic
    topic: String,
    /// Sets a value, such as retention.ms=7d. May be repeated
    #[arg(long, short, alias = "set", group = "change", value_name = "KEY=VALUE", value_parser = setting)]
    config: Vec<(String, String)>,
    /// Removes a value, so that the topic inherits the cluster's. May be repeated
    #[arg(long, group = "change", value_name = "KEY", value_parser = key)]
    delete_config: Vec<String>,
    /// New number of partitions, which can only grow
    #[arg(long, short, group = "change", value_name = "N", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    #[command(flatten)]
    consent: Consent,
}

/// Rejects a misspelled key. Other unknown keys are left to the cluster, which may have more.
fn key(text: &str) -> Result<String, String> {
    match closest(text, table::of(Scope::Topic).map(|key| key.name)) {
        Some(meant) => Err(format!("topics have no such setting. Did you mean {meant}?")),
        None => Ok(text.into()),
    }
}

/// Parses `key=value`, and converts a value with a unit to a plain number.
fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write it as KEY=VALUE, such as retention.ms=7d")?;
    let name = key(name.trim())?;
    let value = units::plain(&name, java_trim(value))?;
    Ok((name, value))
}

pub(super) async fn create(client: &Client, args: &CreateArgs, output: &mut Output) -> Result<u8> {
    let mut results = Vec::new();
    for name in &args.topics {
        // -1 selects the cluster's default.
        let topic = new_topic(
            name,
            args.partitions.unwrap_or(-1),
            args.replication_factor.unwrap_or(-1),
            &args.config,
        );
        let is_new = match client.create_topic(topic, TIMEOUT_MS).await {
            Err(error) if args.if_not_exists && error.code() == ErrorCode::TOPIC_ALREADY_EXISTS => false,
            result => result.map(|()| true).with_context(|| format!("cannot create the topic {name}"))?,
        };
        output.line(if is_new {
            format!("Created the topic {name}.")
        } else {
            format!("The topic {name} exists.")
        });
        results.push(json!({ "topic": name, "created": is_new }));
    }
    output.print_json(|| results.into());
    Ok(0)
}

pub(super) async fn alter(client: &Client, args: &AlterArgs, output: &mut Output) -> Result<u8> {
    let name = &args.topic;
    let topic = existing(client, name).await?;
    let resource = Resource::new(ConfigScope::Topic, name);
    let set = args.config.iter().map(|(key, value)| (key.clone(), Some(value.clone())));
    let changes = Vec::from_iter(set.chain(args.delete_config.iter().map(|key| (key.clone(), None))));
    let mut warnings = preview_configs(client, &resource, &changes, output).await?;
    let old = topic.partitions.len();
    let more = args.partitions.filter(|new| *new as usize != old);
    if let Some(new) = more.map(|new| new as usize) {
        ensure!(
            new > old,
            "the topic {name} has {old} partitions, and none can be removed. Create another topic"
        );
        output.line_now(format_args!("partitions: {old} -> {new}"));
        let contents = OffsetRanges::of(client, [&topic]).await;
        warnings.extend((!contents.is_unused()).then(|| contents.reordering(new).join(" ")));
    }
    warnings.iter().for_each(|warning| output.line_now(warning));
    let is_applied =
        if warnings.is_empty() { !args.consent.dry_run } else { args.consent.ask("Change the topic?")? };
    if is_applied && !changes.is_empty() {
        client.alter_configs(&resource, &changes).await.context("cannot change the settings")?;
    }
    if is_applied && let Some(new) = more {
        client.grow_topic(name, new, TIMEOUT_MS).await.context("cannot add the partitions")?;
    }
    output.finish_change(
        is_applied,
        format!("Changed the topic {name}."),
        json!({ "topic": name, "warnings": warnings }),
    )
}

/// Prints the old and the new value of each setting, and returns the descriptions of the harmful effects.
async fn preview_configs(
    client: &Client,
    resource: &Resource,
    changes: &[(String, Option<String>)],
    output: &mut Output,
) -> Result<Vec<String>> {
    if changes.is_empty() {
        return Ok(Vec::new());
    }
    // The synonyms have the value that applies after a removal.
    let config = client.configs(std::slice::from_ref(resource), true).await?.pop().unwrap_or_default();
    let after = |key: &str| match changes.iter().find(|(changed, _)| changed == key) {
        Some((_, Some(value))) => Some(value.clone()),
        Some((_, None)) => {
            let entry = config.0.iter().find(|entry| entry.name.as_str() == key)?;
            Some(harm::inherited(entry, ConfigSource::DynamicTopic as i8))
        }
        None => config.value(key).map(Into::into),
    };
    let mut warnings = Vec::new();
    for (key, _) in changes {
        let new = after(key);
        let shown = |value: Option<&str>| {
            value.map_or("default".into(), |it| units::with_unit(key, it).unwrap_or(it.into()))
        };
        output.line_now(format_args!("{key}: {} -> {}", shown(config.value(key)), shown(new.as_deref())));
        for harm in new.iter().flat_map(|new| harm::of(key, config.value(key), new)) {
            // An estimate uses the current values of the other retention settings, so it would be too low.
            let is_interacting =
                |other: &String| other != key && [key, other].iter().any(|it| *it == "cleanup.policy");
            let amount = match changes.iter().any(|(other, _)| is_interacting(other)) {
                true => String::new(),
                false => harm.amount(client, resource, key, SystemClock::new().wall().0).await,
            };
            warnings.push(format!("{} {amount}", harm.effect()).trim_end().to_owned());
        }
    }
    Ok(warnings)
}
