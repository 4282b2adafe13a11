//! Writes a new record, or a dead letter's record again.

use maud::html;
use ottla_balancer_manager::CALL_TIMEOUT;
use ottla_client::{ProduceOptions, partition_of};
use ottla_records::{BatchBuilder, Header};
use ottla_types::TopicPartition;

use super::{
    record::{self, Record},
    topic_changes::TIMEOUT_MS,
};
use crate::{
    change::Change,
    cluster,
    html::{self, field, quoted},
    records::{
        Fate,
        show::{Preview, as_text},
    },
    request::{PageError, Reply, Request, Result},
};

pub(crate) async fn write(request: &Request) -> Result<Reply> {
    let name = request.text("topic");
    let header = |line: &str| {
        let (key, value) = line.split_once(':').unwrap_or((line, ""));
        (key.trim().into(), Some(value.trim().into()))
    };
    let record = Record {
        key: request.given("key").filter(|key| !key.is_empty()).map(Into::into),
        // Browsers send each line break as two characters.
        value: (!request.is_checked("tombstone")).then(|| request.text("value").replace("\r\n", "\n").into()),
        headers: request.text("headers").lines().filter(|line| !line.trim().is_empty()).map(header).collect(),
        ..Record::default()
    };
    let change = Change {
        title: format!("Write a record to {name}"),
        action: "Write record",
        fields: html! {
            (field("Key", "key", request.text("key"), "Empty for none."))
            label.field { span { "Value" } textarea name="value" rows="6" spellcheck="false" { "\n" (request.text("value")) } }
            (html::check_box(request, "No value: a tombstone, which deletes the key in a compacted topic", "tombstone"))
            label.field { span { "Headers" } textarea name="headers" rows="2" placeholder="name: value" { (request.text("headers")) } }
            (field("Partition", "partition", request.text("partition"), "Empty to choose it by the key, as Java's clients do. The command always does that."))
        },
        command: command(request, name, &record),
        done: format!("Wrote a record to the topic {name}."),
        back: html::url("/topics/records", &[("topic", name)]),
        ..Change::default()
    };
    change.offer(request, async { send(request, name, request.number("partition")?, &record).await }).await
}

pub(crate) async fn resend(request: &Request) -> Result<Reply> {
    let at = TopicPartition::new(request.text("topic"), request.required("partition")?);
    let offset = request.required("offset")?;
    let (letter, fate) = record::read(request, &at, offset).await?;
    let origin = if letter.offset == offset && fate == Fate::Committed { letter.origin() } else { None };
    let (origin, first) = origin.ok_or_else(|| PageError::invalid("This record is no dead letter."))?;
    // A dead letter has the key and the value only if its group copies them.
    let has_copy =
        (letter.key.is_some() || letter.value.is_some()) && letter.header("__dlq.ottla.omitted").is_none();
    let mut record = if has_copy { letter } else { record::read(request, &origin, first).await?.0 };
    if record.is_cut || (!has_copy && record.offset != first) {
        return Err(PageError::missing("The record is no longer complete, so it cannot be sent again."));
    }
    record.headers.retain(|(key, _)| !key.starts_with(b"__dlq."));
    let change = Change {
        title: "Send a dead letter again".into(),
        action: "Send again",
        fields: html! {
            p { "This writes the record to " (origin) " once more. All groups of that topic get it. The dead letter stays." }
            p { "Key: " (Preview::of(record.key.as_deref())) br; "Value: " (Preview::of(record.value.as_deref())) }
        },
        command: command(request, &origin.topic, &record),
        // Any producer can write the headers that name the topic.
        confirm: Some(origin.topic.to_string()),
        done: format!("Sent the dead letter at offset {offset} of {at} to {origin} again."),
        back: html::record_url(&at.topic, at.partition, offset),
        ..Change::default()
    };
    change.offer(request, send(request, &origin.topic, Some(origin.partition), &record)).await
}

/// Returns the command that writes a record. The console producer reads a line of text, with tabs between
/// its parts.
fn command(request: &Request, topic: &str, record: &Record) -> String {
    let text = |bytes: Option<&[u8]>, separators: &[char]| match bytes {
        None => Some("NULL".to_owned()),
        Some(bytes) => as_text(bytes, false)
            .filter(|it| !it.contains(separators) && !it.contains(['\n', '\r']))
            .map(Into::into),
    };
    let header = |(key, value): &(Vec<u8>, Option<Vec<u8>>)| {
        Some(format!("{}:{}", text(Some(key), &['\t', ',', ':'])?, text(value.as_deref(), &['\t', ','])?))
    };
    let mut parts = Vec::new();
    let mut words = vec!["--topic", topic];
    if !record.headers.is_empty() {
        parts.push(record.headers.iter().map(header).collect::<Option<Vec<_>>>().map(|all| all.join(",")));
        words.extend(["--reader-property", "parse.headers=true"]);
    }
    if record.key.is_some() {
        parts.push(text(record.key.as_deref(), &['\t']));
        words.extend(["--reader-property", "parse.key=true"]);
    }
    parts.push(text(record.value.as_deref(), &[]));
    if record.value.is_none() || record.headers.iter().any(|(_, value)| value.is_none()) {
        words.extend(["--reader-property", "null.marker=NULL"]);
    }
    let Some(parts) = parts.into_iter().collect::<Option<Vec<String>>>() else {
        return "# The console producer cannot write line breaks or binary values. Use a client.".into();
    };
    let format = vec!["%s"; parts.len()].join(r"\t");
    let parts = parts.iter().map(|part| quoted(part)).collect::<Vec<_>>();
    format!(
        r"printf '{format}\n' {} | {}",
        parts.join(" "),
        request.command("kafka-console-producer", &words)
    )
}

async fn send(request: &Request, name: &str, partition: Option<i32>, record: &Record) -> Result<()> {
    let topic = cluster::topic(request.client(), name).await?;
    let random = (request.shared.parts.random)() as usize;
    let count = topic.partitions.len().max(1);
    let index = partition
        .unwrap_or_else(|| record.key.as_ref().map_or(random % count, |key| partition_of(key, count)) as i32);
    let Some(leader) = topic.partitions.iter().find(|one| one.index == index).map(|one| one.leader) else {
        return Err(PageError::invalid(format!("The topic has only the partitions 0 to {}.", count - 1)));
    };
    let headers: Vec<_> =
        record.headers.iter().map(|(key, value)| Header { key, value: value.as_deref() }).collect();
    let mut batch = BatchBuilder::new(0);
    batch.append(request.now(), record.key.as_deref(), record.value.as_deref(), &headers);
    let at = TopicPartition::new(name, index);
    let options = ProduceOptions { acks_all: true, timeout_ms: TIMEOUT_MS, topic_id: None };
    // A second attempt could write the record twice.
    Ok(request.client().produce(leader, &at, batch.build(), options, CALL_TIMEOUT).await?)
}
