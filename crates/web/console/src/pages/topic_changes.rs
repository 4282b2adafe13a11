//! Creates, grows, purges and deletes topics.

use maud::html;
use ottla_client::{Error, Spec, new_topic, topic_name};
use ottla_codec::messages::create_partitions_request::CreatePartitionsTopic;
use ottla_types::ErrorCode;
use serde_json::json;

use crate::{
    change::Change,
    cluster,
    html::{self, count, field},
    request::{PageError, Reply, Request, Result},
};

/// Milliseconds that a broker may take for a change.
pub(crate) const TIMEOUT_MS: i32 = 8000;

fn page_of(name: &str) -> String {
    html::url("/topics/show", &[("topic", name)])
}

pub(crate) async fn create(request: &Request) -> Result<Reply> {
    let name = request.text("topic").trim();
    let settings: Vec<&str> =
        request.text("settings").lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    let mut words = vec!["--create", "--topic", request.or("topic", "NAME").trim()];
    for (option, field) in [("--partitions", "partitions"), ("--replication-factor", "replicas")] {
        if !request.text(field).is_empty() {
            words.extend([option, request.text(field)]);
        }
    }
    words.extend(settings.iter().flat_map(|setting| ["--config", setting]));
    let change = Change {
        title: "Create a topic".into(),
        action: "Create topic",
        fields: html! {
            (field("Name", "topic", name, "Letters, digits, dots, dashes and underscores."))
            (field("Partitions", "partitions", request.text("partitions"), "A group can use one consumer per partition. Empty for the cluster's default."))
            (field("Replicas", "replicas", request.text("replicas"), "Copies of each record. Empty for the cluster's default."))
            label.field {
                span { "Settings" }
                textarea name="settings" rows="2" placeholder="retention.ms=86400000" { (request.text("settings")) }
                span.hint { "One on each line. You can change them later." }
            }
        },
        command: request.command("kafka-topics", &words),
        done: format!("Created the topic {name}."),
        back: "/topics".into(),
        next: Some(page_of(name)),
        ..Change::default()
    };
    change
        .offer(request, async {
            let mut configs = Vec::new();
            for line in &settings {
                let (key, value) = line
                    .split_once('=')
                    .ok_or_else(|| PageError::invalid(format!("Write {line} as key=value.")))?;
                configs.push((key.trim(), value.trim()));
            }
            let partitions = request.number("partitions")?.unwrap_or(-1);
            let topic = new_topic(name, partitions, request.number("replicas")?.unwrap_or(-1), &configs);
            Ok(request.client().create_topic(topic, TIMEOUT_MS).await?)
        })
        .await
}

pub(crate) async fn grow(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let now = cluster::topic(request.client(), name).await?.partitions.len();
    let next = (now + 1).to_string();
    let wanted = request.given("partitions").unwrap_or(&next);
    let change = Change {
        title: format!("Add partitions to {name}"),
        action: "Add partitions",
        fields: html! {
            p { "The topic has " (count(now, "partition")) ". Partitions cannot be removed again. Records with the same key may then go to another partition than before." }
            (field("New number of partitions", "partitions", wanted, ""))
        },
        command: request
            .command("kafka-topics", &["--alter", "--topic", &pattern(name), "--partitions", wanted]),
        done: format!("The topic {name} has {wanted} partitions now."),
        back: page_of(name),
        ..Change::default()
    };
    change
        .offer(request, async {
            let topic = CreatePartitionsTopic::default().with_name(topic_name(name)).with_assignments(None);
            let topic = topic.with_count(request.required("partitions")?);
            Ok(request.client().create_partitions(vec![topic], TIMEOUT_MS).await?)
        })
        .await
}

/// Returns the pattern for one topic. `kafka-topics` reads names as regular expressions.
fn pattern(name: &str) -> String {
    name.replace('.', r"\.")
}

pub(crate) async fn purge(request: &Request) -> Result<Reply> {
    let client = request.client();
    let name = request.text("topic");
    let leaders = cluster::leaders([&cluster::topic(client, name).await?]);
    let entries: Vec<_> =
        leaders.keys().map(|at| json!({ "topic": name, "partition": at.partition, "offset": -1 })).collect();
    let file = html::quoted(&json!({ "version": 1, "partitions": entries }).to_string());
    let change = Change {
        title: format!("Purge {name}"),
        action: "Delete all records",
        fields: html! { p { "This deletes all records of the topic for good. The topic, its settings and its offsets stay." } },
        command: format!(
            "echo {file} | {}",
            request.command("kafka-delete-records", &["--offset-json-file", "/dev/stdin"])
        ),
        confirm: Some(name.into()),
        done: format!("Deleted all records of the topic {name}."),
        back: page_of(name),
        ..Change::default()
    };
    change
        .offer(request, async {
            if let Some((at, _)) = leaders.iter().find(|(_, leader)| **leader < 0) {
                return Err(PageError::invalid(format!(
                    "{at} has no leader, so nothing was deleted. Start its brokers first."
                )));
            }
            match client.delete_records(leaders.keys().cloned().collect(), Spec::LATEST.0).await {
                Err(Error::Code { code: code @ ErrorCode::POLICY_VIOLATION, .. }) => {
                    Err(Error::from_code(code, Some("the topic needs delete in its cleanup.policy")).into())
                }
                deleted => Ok(deleted.map(drop)?),
            }
        })
        .await
}

pub(crate) async fn delete(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let partitions = cluster::topic(request.client(), name).await?.partitions.len();
    let change = Change {
        title: format!("Delete {name}"),
        action: "Delete topic",
        fields: html! { p { "This deletes the topic with its " (count(partitions, "partition")) " and all records for good." } },
        command: request.command("kafka-topics", &["--delete", "--topic", &pattern(name)]),
        confirm: Some(name.into()),
        done: format!("Deleted the topic {name}."),
        back: page_of(name),
        next: Some("/topics".into()),
        ..Change::default()
    };
    change
        .offer(request, async {
            let failed = request.client().delete_topics(&[name.to_owned()]).await?.pop();
            failed.map_or(Ok(()), |(_, error)| Err(error.into()))
        })
        .await
}
