//! Auto-creates missing topics when clients first use them.
//!
//! As in Kafka, the creation is charged to the quota of the client that uses the topic (KIP-599). The
//! internal topics of coordinators are requested by the broker itself, and are charged to the broker's quota.

use std::collections::HashMap;

use ottla_client::{Error, new_topic};
use ottla_codec::messages::create_topics_request::CreatableTopic;
use ottla_coordinator_manager::{InternalTopic, ShareStateClient};
use ottla_service::spawn_job;
use ottla_types::{FirstFew, SHARE_STATE_TOPIC, warn_once};
use tokio::time::timeout;

use super::ControllerForwarder;
use crate::prelude::*;

/// Maximum wait for the creation of a coordinator's topic. It is longer than a normal creation, but shorter
/// than the request timeout of clients.
const CREATION_WAIT: Duration = Duration::from_secs(5);

/// Maximum bytes of topic names in the log line about a creation. Further topics are only counted.
const LOGGED_NAME_BYTES: usize = 2000;

/// Maximum number of characters of the client id in that line. A longer id is truncated.
const LOGGED_CLIENT_ID_CHARS: usize = 256;

impl ControllerForwarder {
    /// Gives `state_client`, through which this broker reaches the share coordinators, a callback that
    /// creates their topic `__share_group_state`. It is called if a request finds that topic missing.
    pub fn create_topic_for(self: &Arc<Self>, state_client: &ShareStateClient) {
        // A strong reference would be a cycle, because this node's controller passes its images to that
        // client.
        let controllers = Arc::downgrade(self);
        state_client.create_topic_with(move || {
            let controllers = controllers.upgrade();
            async move {
                if let Some(controllers) = controllers {
                    controllers.create_internal(SHARE_STATE_TOPIC).await;
                }
            }
        });
    }

    /// Creates the internal topic of a coordinator. A failure is logged.
    pub async fn create_internal(&self, name: &str) {
        let created = timeout(CREATION_WAIT, self.active.create_topic(self.creatable(name))).await;
        // A controller election is not worth a warning.
        if let Ok(Err(Error::Code { code, message, .. })) = created
            && error_for_client(code) != ErrorCode::LEADER_NOT_AVAILABLE
        {
            self.warn(name, code, &message.unwrap_or_default());
        }
    }

    /// Creates topics with this broker's defaults. Internal topics get settings of their own. `client` is the
    /// request that uses the topics.
    ///
    /// Returns the topics that were not created, with the error for the client.
    pub(crate) async fn auto_create(
        &self,
        names: Vec<Arc<str>>,
        client: &RequestContext,
        wait: Duration,
    ) -> HashMap<Arc<str>, ErrorCode> {
        let topics = names.iter().map(|name| self.creatable(name)).collect();
        let timeout_ms = i32::try_from(wait.as_millis()).unwrap_or(i32::MAX);
        let request = CreateTopicsRequest::default().with_topics(topics).with_timeout_ms(timeout_ms);
        match timeout(wait, self.send_for(client, request)).await {
            Ok(Ok(response)) => {
                log_created(&response, client);
                self.collect_failures(&response)
            }
            // The client retries after this error.
            Ok(Err(_)) | Err(_) => {
                names.into_iter().map(|name| (name, ErrorCode::LEADER_NOT_AVAILABLE)).collect()
            }
        }
    }

    /// Runs [`auto_create`](Self::auto_create) in a background task, so that the caller can respond first.
    ///
    /// Topics that are already being created are skipped, so there are never more tasks than topics.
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
            controllers.auto_create(names.clone(), &client, wait).await;
            let mut being_created = controllers.being_created.lock();
            for name in &names {
                being_created.remove(name);
            }
        });
    }

    /// Returns the settings of an internal topic, or else this broker's defaults without any topic configs.
    fn creatable(&self, name: &str) -> CreatableTopic {
        match self.internal_topics.iter().find(|internal| internal.name == name) {
            Some(topic) => new_topic(name, topic.partitions, topic.replication_factor, &topic.configs),
            None => new_topic(name, self.num_partitions, self.replication_factor, &[("", ""); 0]),
        }
    }

    fn warn(&self, name: &str, code: ErrorCode, message: &str) {
        warn_once!(self.warnings, "{}", explain(&self.internal_topics, name, code, message));
    }

    /// Logs the topics that were not created, and returns them with the error for the client.
    fn collect_failures(&self, response: &CreateTopicsResponse) -> HashMap<Arc<str>, ErrorCode> {
        let mut refused = HashMap::new();
        for topic in &response.topics {
            let code = ErrorCode(topic.error_code);
            // Another client may have created the topic meanwhile.
            if code.is_ok() || code == ErrorCode::TOPIC_ALREADY_EXISTS {
                continue;
            }
            let message = topic.error_message.as_ref().map_or("", StrBytes::as_str);
            self.warn(&topic.name, code, message);
            refused.insert(topic.name.as_str().into(), error_for_client(code));
        }
        refused
    }
}

/// Logs why topics were created, because the controller sees only a CreateTopics request of the client.
fn log_created(response: &CreateTopicsResponse, client: &RequestContext) {
    let mut names = FirstFew::new(LOGGED_NAME_BYTES);
    for topic in response.topics.iter().filter(|topic| ErrorCode(topic.error_code).is_ok()) {
        names.push(topic.name.as_str());
    }
    if names.count() == 0 {
        return;
    }
    let client_id = client.client_id.as_ref().map_or("", StrBytes::as_str);
    let client_id: String = client_id.chars().take(LOGGED_CLIENT_ID_CHARS).collect();
    tracing::info!(
        "Automatically created {names} for a Metadata request of client {client_id:?} at {}, because \
         auto.create.topics.enable is true",
        client.peer.ip()
    );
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
        text = format!("{}. Start more brokers, or lower {key}", text.strip_suffix('.').unwrap_or(&text));
    }
    text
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
