//! The console's form that produces a record: a new one, or an edited copy of an existing one.
//!
//! A form holds only text, but a copy must keep the exact bytes of whatever the user does not edit.
//! [`write`](fn@write) handles the first view, each refresh of the preview and the submission, and builds the
//! record anew each time:
//!
//! 1. It starts with an empty record, or fetches the original. A key or value that has a schema is decoded to
//!    JSON for editing ([`InitialValues`]).
//! 2. [`fields`] offers an input for each part that can be shown as text without loss. The other parts get no
//!    input, and are therefore copied unchanged.
//! 3. [`edit`] overwrites the parts that the form has submitted.
//! 4. [`encode`] converts the entered JSON to bytes, if the user has chosen a subject of the schema registry.
//! 5. On submission, [`send`] produces the record.

mod schemas;

use maud::{Html, html};
use ottla_balancer_manager::CALL_TIMEOUT;
use ottla_client::{ConfigScope, ProduceOptions, Resource, partition_of};
use ottla_record_text::{KeyOrValue, OwnedHeaders, OwnedRecord, as_text};
use ottla_records::BatchBuilder;
use ottla_types::TopicPartition;

use self::schemas::InitialValues;
use super::{record, topic_changes::TIMEOUT_MS};
use crate::{
    change::{Change, MAX_COMMAND},
    cluster,
    html::{self, Tone, field},
    records::{Decoder, PartitionSource, show::Preview},
    registry::{self, Registry},
    request::{PageError, Reply, Request, Result},
};

/// Maximum bytes of a record that the console writes. A larger one is refused.
const MAX_WRITTEN: usize = 1 << 20;
/// The same limit for the number of its headers.
const MAX_HEADERS: usize = 1000;
/// Maximum bytes of a text that the form lets the user edit. A longer one is copied unchanged.
const MAX_EDITED: usize = 64 << 10;

const NO_COMMAND: &str =
    "# For a long or binary record, or one with a schema, see ottla topic produce --help.";

/// Shows the form for a record, and produces it. The form starts empty, or with the record that the parameter
/// `copy` names. A tombstone must be confirmed if the topic may be compacted.
pub(crate) async fn write(request: &Request) -> Result<Reply> {
    let name = request.param_or("to", request.text("topic")).trim();
    let decoder = Decoder::of(request);
    let registry = decoder.as_ref().map(|decoder| &decoder.registry);
    let empty = OwnedRecord { value: Some(Vec::new()), ..OwnedRecord::default() };
    let (mut record, mut initial_values, original_partition) = match request.param("copy") {
        Some(position) => original(request, position, decoder.as_ref()).await?,
        None => (empty, Default::default(), None),
    };
    if let Some(registry) = registry {
        for (part, initial) in KeyOrValue::BOTH.into_iter().zip(&mut initial_values) {
            initial.preselect_schema(request, registry, part).await;
        }
    }
    let fields = fields(request, name, &record, &initial_values);
    let original_key = record.key.clone();
    let replaced = edit(request, &mut record)?;
    let encoded =
        encode(request, registry, &initial_values, [original_key.clone(), replaced], &mut record).await;
    // The form also shows an equivalent shell command, which cannot write with a schema. When the form is
    // first shown, a preselected subject has not been submitted and the record is not encoded with it yet, so
    // a command for these bytes would be misleading.
    let is_typed = request.is_post || initial_values.iter().all(|initial| !initial.has_subject());
    // An unchanged key stays in its partition, because the original producer may have used a different
    // partitioner.
    let original_partition =
        if record.key == original_key && name == request.text("topic") { original_partition } else { None };
    let partition = request.number("partition").map(|chosen| chosen.or(original_partition));
    let command = command(request, name, partition.clone().unwrap_or_default(), &record);
    let deletes = record.value.is_none() && may_compact(request, name).await;
    let change = Change {
        title: match request.param("copy") {
            Some(_) => format!("Write a copy of a record of {}", request.text("topic")),
            None => format!("Write a record to {name}"),
        },
        action: "Write record",
        fields,
        preview: html! { @if deletes {
            (html::alert(Tone::Warn, html! { "Compaction will delete all earlier records with the key " (Preview::of(record.key.as_deref())) " in " (name) "." }))
        }
        @if let (Err(error), Some(_)) = (&encoded, request.param("preview")) { (html::alert(Tone::Warn, &error.text)) } },
        command: (encoded.is_ok() && is_typed).then_some(command).flatten().unwrap_or(NO_COMMAND.into()),
        confirm: Some(name.into()),
        is_harmless: !deletes,
        success_message: format!("Wrote a record to the topic {name}."),
        back: html::url("/topics/records", &[("topic", name)]),
        ..Change::default()
    };
    let apply = async {
        encoded?;
        send(request, name, partition?, &record).await
    };
    change.show_or_apply(request, apply).await
}

/// Encodes the key and the value with a schema if the form names a subject for them. `originals` are the key
/// and the value of the record being copied.
async fn encode(
    request: &Request,
    registry: Option<&Registry<'_>>,
    initial_values: &[InitialValues; 2],
    originals: [Option<Vec<u8>>; 2],
    record: &mut OwnedRecord,
) -> Result<()> {
    let Some(registry) = registry else { return Ok(()) };
    for (part, original) in KeyOrValue::BOTH.into_iter().zip(originals) {
        initial_values[part as usize].encode(request, registry, part, original, record).await?;
    }
    check_size(record.size(), record.headers.len())
}

fn check_size(bytes: usize, headers: usize) -> Result<()> {
    if bytes > MAX_WRITTEN || headers > MAX_HEADERS {
        return Err(PageError::invalid(
            "The console writes up to 1 MiB, with up to 1,000 headers. Use a client.",
        ));
    }
    Ok(())
}

/// Reads the record at `partition:offset`. Also returns its decoded key and value, and its partition.
async fn original(
    request: &Request,
    position: &str,
    decoder: Option<&Decoder<'_>>,
) -> Result<(OwnedRecord, [InitialValues; 2], Option<i32>)> {
    let position =
        position.split_once(':').and_then(|(index, at)| Some((index.parse().ok()?, at.parse().ok()?)));
    let (partition, offset) =
        position.ok_or_else(|| PageError::invalid("The link names no record. Check it."))?;
    let source = PartitionSource { decoder, ..record::source(request, partition).await? };
    let found = source.at(offset, |record| {
        check_size(record.size(), record.headers.len())?;
        let headers = record.headers.map(|it| (it.key.into(), it.value.map(Into::into))).collect();
        let initial_values =
            KeyOrValue::BOTH.map(|part| InitialValues::of(decoder, part, record).unwrap_or_default());
        let copy =
            OwnedRecord { key: record.key.map(Into::into), value: record.value.map(Into::into), headers };
        Ok((copy, initial_values, Some(partition)))
    });
    found.await?
}

/// Applies the submitted fields to a record. Returns the previous value if the form has replaced it.
fn edit(request: &Request, record: &mut OwnedRecord) -> Result<Option<Vec<u8>>> {
    let typed = ["key", "value", "headers"].map(|name| request.text(name).len());
    check_size(typed.iter().sum(), request.text("headers").lines().count())?;
    if let Some(key) = request.param("key") {
        record.key = (!key.is_empty()).then(|| key.into());
    }
    if let Some(lines) = request.param("headers") {
        record.headers = parse_headers(lines);
    }
    let mut replaced = None;
    if request.is_checked("tombstone") {
        record.value = None;
    } else if let Some(value) = request.param("value") {
        // Browsers send each line break as CRLF.
        replaced = record.value.replace(value.replace("\r\n", "\n").into());
    }
    check_size(record.size(), record.headers.len()).map(|()| replaced)
}

fn parse_headers(lines: &str) -> OwnedHeaders {
    let header = |line: &str| {
        let (key, value) = line.split_once(':').unwrap_or((line, ""));
        (key.trim().into(), Some(value.trim().into()))
    };
    lines.lines().filter(|line| !line.trim().is_empty()).take(MAX_HEADERS + 1).map(header).collect()
}

/// Returns the bytes as text if they survive a round trip through a form unchanged.
fn editable(bytes: &[u8]) -> Option<&str> {
    as_text(bytes, false).filter(|text| text.len() <= MAX_EDITED && !text.contains('\r'))
}

fn editable_headers(headers: &OwnedHeaders) -> Option<String> {
    let line = |(key, value): &(Vec<u8>, Option<Vec<u8>>)| {
        Some(format!("{}: {}\n", editable(key)?, editable(value.as_ref()?)?))
    };
    let text: String = headers.iter().map(line).collect::<Option<_>>()?;
    (text.len() <= MAX_EDITED && parse_headers(&text) == *headers).then_some(text)
}

/// Returns the form's inputs. A key, value or header list that would not survive a round trip through the
/// form gets no input.
fn fields(
    request: &Request,
    topic: &str,
    original: &OwnedRecord,
    initial_values: &[InitialValues; 2],
) -> Html {
    let is_line = |key: &&str| !key.is_empty() && !key.contains('\n');
    let key = original.key.as_deref().map_or(Some(""), |key| editable(key).filter(is_line));
    let key = initial_values[0].json.as_deref().or(key);
    let value = initial_values[1].json.as_deref().or(editable(original.value.as_deref().unwrap_or_default()));
    let schema = |part: KeyOrValue, text: Option<&str>| {
        let is_typed = text.or(request.param(part.name())).is_some();
        html! { @if is_typed && registry::exists(&request.shared.dependencies) { (initial_values[part as usize].inputs(request, part)) } }
    };
    let input = |label: &str, name: &str, initial: Option<&str>, rows: u8, help: &str| {
        let Some(text) = request.param(name).or(initial) else {
            return html! { p { strong { (label) } br; span.hint { "Copied unchanged, because a form cannot hold these bytes." } } };
        };
        let (text, help) =
            if text.len() > MAX_EDITED { ("", "Too long to show. Enter it again.") } else { (text, help) };
        html! {
            @if rows == 1 { (field(label, name, text, help)) } @else {
                label.field { span { (label) } textarea name=(name) rows=(rows) spellcheck="false" placeholder=(help) { "\n" (text) } }
            }
        }
    };
    let is_tombstone = request.param("tombstone").map_or(original.value.is_none(), |on| !on.is_empty());
    html! {
        @if request.param("copy").is_some() { (field("Topic", "to", topic, "")) }
        (input("Key", "key", key, 1, "Empty for none."))
        (schema(KeyOrValue::Key, key))
        (input("Value", "value", value, 6, ""))
        (schema(KeyOrValue::Value, value))
        (html::check_box_with("No value: a tombstone, which deletes the key in a compacted topic", "tombstone", is_tombstone))
        (input("Headers", "headers", editable_headers(&original.headers).as_deref(), 2, "name: value"))
        (field("Partition", "partition", request.text("partition"), "Empty to choose it by the key, as the Java client does."))
        @if request.param("copy").is_some() { p.hint { "With its old topic and key, a copy stays in its partition." } }
    }
}

/// True unless the topic is known not to be compacted.
async fn may_compact(request: &Request, topic: &str) -> bool {
    let configs = request.client().configs(&[Resource::new(ConfigScope::Topic, topic)], false).await;
    let configs = configs.unwrap_or_default();
    configs.first().and_then(|config| config.value("cleanup.policy")).is_none_or(|it| it.contains("compact"))
}

/// Returns the command that writes a record, unless the record is binary or too long for a command line.
fn command(request: &Request, topic: &str, partition: Option<i32>, record: &OwnedRecord) -> Option<String> {
    if record.size() > MAX_COMMAND {
        return None;
    }
    let text = |bytes| as_text(bytes, false);
    let mut options = vec!["produce".to_owned()];
    if let Some(key) = &record.key {
        options.push(format!("--key={}", text(key)?));
    }
    for (key, value) in &record.headers {
        let key = text(key).filter(|key| !key.contains('='))?;
        options.push(format!("--header={key}={}", text(value.as_ref()?)?));
    }
    options.extend(partition.map(|index| format!("--partition={index}")));
    options.extend(record.value.is_none().then(|| "--tombstone".into()));
    let value = text(record.value.as_deref().unwrap_or_default())?;
    Some(request.command_on("topic", &Vec::from_iter(options.iter().map(String::as_str)), &[topic, value]))
}

/// Produces a record to `partition`, or else to the partition of its key, or to a random one if it has no
/// key.
async fn send(request: &Request, name: &str, partition: Option<i32>, record: &OwnedRecord) -> Result<()> {
    let topic = cluster::topic(request.client(), name).await?;
    let random = (request.shared.dependencies.random)() as usize;
    let count = topic.partitions.len().max(1);
    let index = partition
        .unwrap_or_else(|| record.key.as_ref().map_or(random % count, |key| partition_of(key, count)) as i32);
    let Some(leader) = topic.partitions.iter().find(|one| one.index == index).map(|one| one.leader) else {
        return Err(PageError::invalid(format!("The topic has only the partitions 0 to {}.", count - 1)));
    };
    let mut batch = BatchBuilder::new(0);
    record.append_to(&mut batch, request.now());
    let at = TopicPartition::new(name, index);
    let options = ProduceOptions { acks_all: true, timeout_ms: TIMEOUT_MS, topic_id: None };
    // There is no retry, because it could write the record twice.
    Ok(request.client().produce(leader, &at, batch.build(), options, CALL_TIMEOUT).await?)
}
