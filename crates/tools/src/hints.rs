//! Help that Kafka's tools do not give. Each hint is a line on standard error that begins with `Hint:`.
//! Standard output and exit codes stay Kafka's.

mod client_keys;

use std::{
    fmt::Display,
    sync::{Once, OnceLock},
};

use ottla_client::Error;
use ottla_config::{closest, table};
use ottla_types::ErrorCode;

use crate::{
    client::{Client, Settings},
    console,
};
use client_keys::CLIENT_KEYS;

/// The hint for the error that ends the tool. It comes last, where a long usage does not hide it.
static LAST: OnceLock<String> = OnceLock::new();

/// Prints a hint.
pub(crate) fn now(text: impl Display) {
    console::error(&format!("Hint: {text}\n"));
}

/// Keeps a hint for the end of the tool. Only the first one is kept.
pub(crate) fn at_end(text: impl Into<String>) {
    LAST.get_or_init(|| text.into());
}

/// Prints the hint of [`at_end`], if there is one.
pub(crate) fn finish() {
    if let Some(text) = LAST.get() {
        now(text);
    }
}

/// Suggests the option or command that an unknown one resembles. `dashes` is printed before the suggestion.
pub(crate) fn argument<'a>(dashes: &str, unknown: &str, known: impl IntoIterator<Item = &'a str>) {
    if let Some(meant) = closest(unknown, known) {
        at_end(format!("Did you mean {dashes}{meant}?"));
    }
}

/// Suggests the known key that `key` resembles. Other unknown keys get no hint: plug-ins have their own.
pub(crate) fn key<'a>(key: &str, known: impl IntoIterator<Item = &'a str>) {
    if let Some(meant) = closest(key, known) {
        now(format_args!("The key {key} is unknown. Did you mean {meant}?"));
    }
}

/// Checks the keys of a formatter or a line reader.
pub(crate) fn keys(settings: &Settings, known: &[&str]) {
    settings.keys().for_each(|name| key(name, known.iter().copied()));
}

/// Checks the keys of the tool's first client. Its file may also be the `server.properties` of a node.
pub(crate) fn client_keys(settings: &Settings) {
    static CHECKED: Once = Once::new();
    CHECKED.call_once(|| {
        for name in settings.keys().filter(|name| table::find_broker(name).is_none()) {
            key(name, CLIENT_KEYS.split(' '));
        }
    });
}

/// True if there is no such topic. This request does not create it.
///
/// # Errors
/// No broker answers.
pub(crate) async fn is_missing(client: &Client, topic: &str) -> Result<bool, Error> {
    let error = client.named_topics(&[topic]).await?.pop().and_then(Result::err);
    Ok(error.is_some_and(|error| error.code() == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
}

/// Says that this tool has caused a topic to be created, and names a topic with a similar name.
pub(crate) async fn created(client: &Client, topic: &str) {
    let topics = client.topics().await.unwrap_or_default();
    let others = topics.iter().map(|other| other.name.as_str()).filter(|other| *other != topic);
    let similar = closest(topic, others).map(|meant| format!(" Did you mean {meant}?")).unwrap_or_default();
    now(format_args!("The topic {topic} did not exist, so the brokers have created it.{similar}"));
}
