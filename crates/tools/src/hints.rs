//! Hints that Kafka's tools do not give, such as suggestions for misspelled options.
//!
//! Each hint is a line on standard error that begins with `Hint:`, so standard output and exit codes remain
//! the same as Kafka's.

use std::{
    fmt::Display,
    sync::{Once, OnceLock},
};

use ottla_client::{Client, Error};
use ottla_config::{CLIENT_KEYS, closest, table};
use ottla_types::{ErrorCode, NodeId};

use crate::{Settings, console};

/// The hint for the error that makes the tool exit. It is printed last, so that a long usage text does not
/// hide it.
static LAST: OnceLock<String> = OnceLock::new();

/// Prints a hint.
pub(crate) fn print(text: impl Display) {
    console::error(&format!("Hint: {text}\n"));
}

/// Saves a hint to be printed when the tool exits. Only the first such hint is kept.
pub(crate) fn print_at_exit(text: impl Into<String>) {
    LAST.get_or_init(|| text.into());
}

/// Prints the hint saved by [`print_at_exit`], if there is one.
pub(crate) fn finish() {
    if let Some(text) = LAST.get() {
        print(text);
    }
}

/// Suggests the option or command that an unknown one resembles. `dashes` is printed before the suggestion.
pub(crate) fn suggest_argument<'a>(dashes: &str, unknown: &str, known: impl IntoIterator<Item = &'a str>) {
    if let Some(meant) = closest(unknown, known) {
        print_at_exit(format!("Did you mean {dashes}{meant}?"));
    }
}

/// Suggests the known property that `key` resembles. Other unknown properties get no hint, because they may
/// belong to a plug-in.
pub(crate) fn suggest_key<'a>(key: &str, known: impl IntoIterator<Item = &'a str>) {
    if let Some(meant) = closest(key, known) {
        print(format_args!("The key {key} is unknown. Did you mean {meant}?"));
    }
}

/// Suggests corrections for misspelled properties of a formatter or a line reader.
pub(crate) fn suggest_keys(settings: &Settings, known: &[&str]) {
    settings.keys().for_each(|name| suggest_key(name, known.iter().copied()));
}

/// Suggests corrections for misspelled client properties, but only for the first client that the tool
/// creates. Broker properties are skipped, because the file may also be a node's `server.properties`.
pub(crate) fn client_keys(settings: &Settings) {
    static CHECKED: Once = Once::new();
    CHECKED.call_once(|| {
        for name in settings.keys().filter(|name| table::find_broker(name).is_none()) {
            suggest_key(name, CLIENT_KEYS.split(' '));
        }
    });
}

/// Returns true if the topic does not exist. The request does not trigger automatic topic creation.
///
/// # Errors
/// No broker responds.
pub(crate) async fn is_topic_missing(client: &Client, topic: &str) -> Result<bool, Error> {
    let error = client.named_topics(&[topic]).await?.pop().and_then(Result::err);
    Ok(error.is_some_and(|error| error.code() == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
}

/// Calls [`Client::leaders_for_writing`], and tells the user if that has created the topic.
pub(crate) async fn leaders_for_writing(client: &Client, topic: &str) -> Result<Vec<NodeId>, Error> {
    let is_new = is_topic_missing(client, topic).await?;
    let leaders = client.leaders_for_writing(topic).await?;
    if is_new {
        report_created_topic(client, topic).await;
    }
    Ok(leaders)
}

/// Tells the user that the tool has triggered the automatic creation of a topic, and suggests an existing
/// topic with a similar name, if there is one.
pub(crate) async fn report_created_topic(client: &Client, topic: &str) {
    let topics = client.topics().await.unwrap_or_default();
    let others = topics.iter().map(|other| other.name.as_str()).filter(|other| *other != topic);
    let similar = closest(topic, others).map(|meant| format!(" Did you mean {meant}?")).unwrap_or_default();
    print(format_args!("The topic {topic} did not exist, so the brokers have created it.{similar}"));
}
