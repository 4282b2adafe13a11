//! Creates topics that do not exist when clients first use them.
//!
//! As in Kafka, the quota of a client pays for the topics that it uses (KIP-599). A broker requests the
//! topics of its coordinators for itself, so its own quota pays for them.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures::future::Either;
use ottla_codec::{
    StrBytes,
    messages::{
        CreateTopicsRequest, CreateTopicsResponse, TopicName,
        create_topics_request::{CreatableTopic, CreatableTopicConfig},
    },
};
use ottla_coordinator_manager::{InternalTopic, StateStore};
use ottla_service::spawn_job;
use ottla_types::{ErrorCode, SHARE_STATE_TOPIC, warn_once};
use tokio::time::timeout;

use super::Controllers;
use crate::{RequestContext, text::wire};

/// Longest wait for the topic of a coordinator. Longer than a normal creation, shorter than the request
/// timeout of clients.
const CREATION_WAIT: Duration = Duration::from_secs(5);

impl Controllers {
    /// Creates `__share_group_state` when the store needs it.
    pub fn create_topic_for(self: &Arc<Self>, store: &StateStore) {
        // A strong reference would be a cycle: this node's controller passes its images to the store.
        let controllers = Arc::downgrade(self);
        store.create_topic_with(move || {
            let controllers = controllers.upgrade();
            async move {
                if let Some(controllers) = controllers {
                    controllers.create_internal(SHARE_STATE_TOPIC).await;
                }
            }
        });
    }

    /// Creates the topic of a kind of coordinator. A failure is logged.
    pub(crate) async fn create_internal(&self, name: &str) {
        self.auto_create(vec![name.into()], None, CREATION_WAIT).await;
    }

    /// Creates topics with this broker's defaults. Internal topics get settings of their own. `client` is the
    /// request that uses the topics, `None` for the topic of a coordinator.
    ///
    /// Returns the topics that were not created, with the error for the client.
    pub(crate) async fn auto_create(
        &self,
        names: Vec<Arc<str>>,
        client: Option<&RequestContext>,
        wait: Duration,
    ) -> HashMap<Arc<str>, ErrorCode> {
        let topics = names.iter().map(|name| self.creatable(name)).collect();
        let timeout_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(timeout_ms);
        let answer = match client {
            Some(client) => Either::Left(self.send_for(client, request)),
            None => Either::Right(self.active.send(request)),
        };
        match timeout(wait, answer).await {
            Ok(Ok(response)) => self.refused(&response),
            // The client retries after this error.
            Ok(Err(_)) | Err(_) => {
                names.into_iter().map(|name| (name, ErrorCode::LEADER_NOT_AVAILABLE)).collect()
            }
        }
    }

    /// Runs [`auto_create`](Self::auto_create) in a task, so that the caller can answer first.
    ///
    /// Skips topics that are being created already. So there are never more tasks than topics.
    pub(crate) fn create_later(
        self: &Arc<Self>,
        mut names: Vec<Arc<str>>,
        client: &RequestContext,
        wait: Duration,
    ) {
        names.retain(|name| self.being_created.lock().insert(name.clone()));
        if names.is_empty() {
            return;
        }
        let controllers = self.clone();
        let client = client.clone();
        spawn_job(async move {
            controllers.auto_create(names.clone(), Some(&client), wait).await;
            let mut being_created = controllers.being_created.lock();
            for name in &names {
                being_created.remove(name);
            }
        });
    }

    fn creatable(&self, name: &str) -> CreatableTopic {
        let topic = CreatableTopic::default()
            .with_name(TopicName(wire(name)))
            .with_num_partitions(self.num_partitions)
            .with_replication_factor(self.replication_factor);
        let Some(internal) = self.internal_topics.iter().find(|internal| internal.name == name) else {
            return topic;
        };
        let config = |(name, value): (&'static str, String)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str(name))
                .with_value(Some(StrBytes::from_string(value)))
        };
        topic
            .with_num_partitions(internal.partitions)
            .with_replication_factor(internal.replication_factor)
            .with_configs(internal.configs.iter().cloned().map(config).collect())
    }

    fn refused(&self, response: &CreateTopicsResponse) -> HashMap<Arc<str>, ErrorCode> {
        let mut refused = HashMap::new();
        for topic in &response.topics {
            let code = ErrorCode(topic.error_code);
            // Another client may have created the topic meanwhile.
            if code.is_ok() || code == ErrorCode::TOPIC_ALREADY_EXISTS {
                continue;
            }
            let message = topic.error_message.as_ref().map_or("", StrBytes::as_str);
            warn_once!(
                self.warnings,
                "{}",
                explain(&self.internal_topics, topic.name.as_str(), code, message)
            );
            refused.insert(topic.name.as_str().into(), error_for_client(code));
        }
        refused
    }
}

/// Returns the warning about a topic that could not be created.
fn explain(internal_topics: &[InternalTopic], name: &str, code: ErrorCode, message: &str) -> String {
    let mut text = format!("Auto topic creation of {name} failed: {code}");
    if !message.is_empty() {
        text = format!("{text}: {message}");
    }
    if code == ErrorCode::INVALID_REPLICATION_FACTOR {
        let internal = internal_topics.iter().find(|internal| internal.name == name);
        let key = internal.map_or("default.replication.factor", |internal| internal.replication_key);
        text = format!("{} Start more brokers, or lower {key}", sentence(text));
    }
    text
}

/// Ends a text with a period.
fn sentence(text: String) -> String {
    if text.ends_with('.') { text } else { text + "." }
}

/// Returns the error that Metadata reports for a topic that could not be created.
fn error_for_client(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::INVALID_TOPIC_EXCEPTION | ErrorCode::INVALID_REPLICATION_FACTOR => code,
        ErrorCode::NOT_CONTROLLER | ErrorCode::REQUEST_TIMED_OUT => ErrorCode::LEADER_NOT_AVAILABLE,
        _ => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_the_setting_when_brokers_are_missing() {
        let internal = [InternalTopic::transactions(50, 3, 1 << 20, 2)];
        let factor = ErrorCode::INVALID_REPLICATION_FACTOR;
        let warning = |name| explain(&internal, name, factor, "Only 1 broker(s) are registered");
        assert!(warning("__transaction_state").ends_with(
            "Only 1 broker(s) are registered. Start more brokers, or lower transaction.state.log.replication.factor"
        ));
        assert!(warning("orders").ends_with(" lower default.replication.factor"));
        assert!(!explain(&internal, "orders", ErrorCode::POLICY_VIOLATION, "").contains("lower"));
    }
}
