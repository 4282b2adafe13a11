//! Creates the internal topics of Streams applications in the background (KIP-1071).
//!
//! The topics are created with the permissions and quota of the member whose heartbeat found them missing. If
//! the creation fails, later heartbeat responses report the reason.

use std::collections::HashMap;

use ottla_client::new_topic;
use ottla_codec::messages::create_topics_request::CreatableTopic;
use ottla_coordinator_manager::groups::streams::TopicInfo;
use ottla_service::spawn_job;
use ottla_types::warn_once;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::ControllerForwarder;
use crate::{prelude::*, text::truncate};

/// Timeout of one attempt, in milliseconds.
const TIMEOUT_MS: u16 = 30_000;
/// Backoff after a failure, before the group's next attempt.
const RETRY: Duration = Duration::from_secs(2);
/// Time for which a failure is remembered if no new attempt starts.
const REMEMBERED: Duration = Duration::from_secs(10);
/// Length in bytes to which the reason for a failure is truncated.
const MAX_REASON: usize = 1000;
/// Maximum number of failed or forbidden topics that a response names.
const MAX_LISTED_TOPICS: usize = 3;

/// Creates the internal topics of all Streams groups of this broker.
pub(crate) struct StreamsTopics {
    controllers: Arc<ControllerForwarder>,
    attempts: Mutex<Attempts>,
}

impl StreamsTopics {
    pub(crate) fn new(controllers: Arc<ControllerForwarder>) -> Self {
        Self { controllers, attempts: Mutex::default() }
    }

    /// Starts creating the missing topics. Returns a message for the client if it is not authorized to create
    /// them, or if the last attempt failed.
    pub(crate) fn create(
        self: &Arc<Self>,
        client: &RequestContext,
        group_id: &Arc<str>,
        missing: &[TopicInfo],
    ) -> Option<String> {
        if missing.is_empty() {
            return None;
        }
        if let Some(denial) = denial(client, missing) {
            return Some(denial);
        }
        let mut attempts = self.attempts.lock();
        let report = attempts.report(group_id);
        let is_started = attempts.start(group_id, Instant::now());
        drop(attempts);
        if is_started {
            self.spawn_attempt(client, group_id.clone(), missing);
        }
        report
    }

    /// Sends CreateTopics in the background, and records the outcome for the group's later heartbeats.
    fn spawn_attempt(self: &Arc<Self>, client: &RequestContext, group_id: Arc<str>, topics: &[TopicInfo]) {
        let request = CreateTopicsRequest::default()
            .with_topics(topics.iter().map(creatable).collect())
            .with_timeout_ms(TIMEOUT_MS.into());
        let result = self.controllers.send_for(client, request);
        let names: Vec<Arc<str>> = topics.iter().map(|topic| topic.name.clone()).collect();
        let this = self.clone();
        spawn_job(async move {
            let result = timeout(Duration::from_millis(TIMEOUT_MS.into()), result).await;
            let failed = failed_topics(&names, result.unwrap_or(Err(ErrorCode::REQUEST_TIMED_OUT)));
            if let Some((name, reason)) = failed.first() {
                warn_once!(this.controllers.warnings, "Auto topic creation of {name} failed: {reason}");
            }
            let report = report(&failed);
            drop((names, failed));
            let has_failed = report.is_some();
            this.attempts.lock().finish(&group_id, report, Instant::now());
            if has_failed {
                sleep(REMEMBERED).await;
                this.attempts.lock().forget_if_old(&group_id, Instant::now());
            }
        });
    }
}

/// Returns a message with the first few topics that the client may not create. As in Kafka, one such topic
/// prevents the creation of all others.
fn denial(client: &RequestContext, topics: &[TopicInfo]) -> Option<String> {
    if client.would_allow(Operation::Create, Resource::CLUSTER) {
        return None;
    }
    let names = topics.iter().map(|topic| &*topic.name);
    // Each denial is logged, so only as many topics are checked as the message needs.
    let mut denied = names.filter(|name| !client.allows(Operation::Create, Resource::topic(name)));
    let named: Vec<&str> = denied.by_ref().take(MAX_LISTED_TOPICS).collect();
    let more = if denied.next().is_some() { " and more" } else { "" };
    (!named.is_empty()).then(|| format!("Unauthorized to CREATE on topics {}{more}.", named.join(", ")))
}

fn creatable(topic: &TopicInfo) -> CreatableTopic {
    let replicas = if topic.replication_factor == 0 { -1 } else { topic.replication_factor };
    new_topic(&topic.name, topic.partitions, replicas, &topic.configs)
}

/// Returns the topics that an attempt has not created, each with the reason.
fn failed_topics(
    names: &[Arc<str>],
    result: Result<CreateTopicsResponse, ErrorCode>,
) -> Vec<(Arc<str>, String)> {
    let topics = match result {
        Ok(response) => response.topics,
        Err(code) => return names.iter().map(|name| (name.clone(), code.name().to_owned())).collect(),
    };
    let failed = topics.iter().filter_map(|topic| {
        let code = ErrorCode(topic.error_code);
        let reason = topic.error_message.as_deref().filter(|text| !text.is_empty()).unwrap_or(code.name());
        // The coordinator may not know yet of a topic that was just created.
        let exists = code.is_ok() || code == ErrorCode::TOPIC_ALREADY_EXISTS;
        (!exists).then(|| (shared(&topic.name), truncate(reason, MAX_REASON).to_owned()))
    });
    failed.collect()
}

/// Returns Kafka's message about the topics that an attempt has not created.
fn report(failed: &[(Arc<str>, String)]) -> Option<String> {
    let named: Vec<String> =
        failed.iter().take(MAX_LISTED_TOPICS).map(|(name, reason)| format!("{name} ({reason})")).collect();
    let more = match failed.len() - named.len() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    (!named.is_empty()).then(|| format!("Creation failed: {}{more}.", named.join(", ")))
}

/// The running or recently failed attempt of each group, by group id.
#[derive(Default)]
struct Attempts(HashMap<Arc<str>, Attempt>);

struct Attempt {
    /// `None` while the attempt runs.
    failed_at: Option<Instant>,
    /// The message about the last failure. It is kept while the next attempt runs.
    report: Option<String>,
}

impl Attempt {
    fn has_failed_for(&self, time: Duration, now: Instant) -> bool {
        self.failed_at.is_some_and(|at| now >= at + time)
    }
}

impl Attempts {
    fn report(&self, group_id: &str) -> Option<String> {
        self.0.get(group_id)?.report.clone()
    }

    /// Records the start of an attempt. Returns false if one is running or has failed too recently.
    fn start(&mut self, group_id: &Arc<str>, now: Instant) -> bool {
        let is_due = self.0.get(group_id).is_none_or(|last| last.has_failed_for(RETRY, now));
        if is_due {
            let report = self.report(group_id);
            self.0.insert(group_id.clone(), Attempt { failed_at: None, report });
        }
        is_due
    }

    /// Ends the running attempt. `report` is `None` after a success.
    fn finish(&mut self, group_id: &Arc<str>, report: Option<String>, now: Instant) {
        if report.is_some() {
            self.0.insert(group_id.clone(), Attempt { failed_at: Some(now), report });
        } else {
            self.0.remove(group_id);
        }
    }

    fn forget_if_old(&mut self, group_id: &str, now: Instant) {
        if self.0.get(group_id).is_some_and(|last| last.has_failed_for(REMEMBERED, now)) {
            self.0.remove(group_id);
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::create_topics_response::CreatableTopicResult;

    use super::*;
    use crate::testing::{allowing, context};
    use crate::text::wire;

    fn topics(count: usize) -> Vec<TopicInfo> {
        (0..count)
            .map(|number| TopicInfo { name: format!("t{number}").into(), ..TopicInfo::default() })
            .collect()
    }

    /// Returns the state after one failed attempt of the group.
    fn after_failure(group_id: &Arc<str>, now: Instant) -> Attempts {
        let mut attempts = Attempts::default();
        assert!(attempts.start(group_id, now));
        attempts.finish(group_id, Some("No.".to_owned()), now);
        attempts
    }

    #[test]
    fn delays_only_own_group_when_attempt_has_failed() {
        let id = Arc::<str>::from("g");
        let now = Instant::now();
        let mut attempts = after_failure(&id, now);
        assert!(!attempts.start(&id, now));
        assert!(attempts.start(&Arc::from("other"), now));
        assert_eq!((attempts.report("g").as_deref(), attempts.report("other")), (Some("No."), None));
        assert!(attempts.start(&id, now + RETRY));
        assert!(!attempts.start(&id, now + REMEMBERED), "the second attempt still runs");
    }

    #[test]
    fn reports_failure_until_next_attempt_succeeds() {
        let id = Arc::<str>::from("g");
        let now = Instant::now();
        let mut attempts = after_failure(&id, now);
        assert!(attempts.start(&id, now + RETRY));
        attempts.forget_if_old("g", now + REMEMBERED);
        assert_eq!(attempts.report("g").as_deref(), Some("No."));
        attempts.finish(&id, None, now + REMEMBERED);
        assert!(attempts.0.is_empty());
    }

    #[test]
    fn forgets_group_when_its_failure_is_old() {
        let now = Instant::now();
        let mut attempts = after_failure(&Arc::from("g"), now);
        attempts.forget_if_old("g", now + RETRY);
        assert_eq!(attempts.0.len(), 1);
        attempts.forget_if_old("g", now + REMEMBERED);
        assert!(attempts.0.is_empty());
    }

    #[test]
    fn names_few_failures_when_many_topics_fail() {
        let names: Vec<Arc<str>> = topics(1000).into_iter().map(|topic| topic.name).collect();
        let text = |count: usize| report(&failed_topics(&names[..count], Err(ErrorCode::NOT_CONTROLLER)));
        assert_eq!(text(0), None);
        assert_eq!(text(1).as_deref(), Some("Creation failed: t0 (NOT_CONTROLLER)."));
        assert!(text(1000).expect("a report").ends_with("t2 (NOT_CONTROLLER) and 997 more."));
    }

    #[test]
    fn sees_no_failure_when_topic_exists_already() {
        let result = |code: ErrorCode| {
            CreatableTopicResult::default()
                .with_name(wire(code.name()).into())
                .with_error_code(code.0)
                .with_error_message(Some(wire("Why")))
        };
        let codes = [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS, ErrorCode::INVALID_CONFIG];
        let response = CreateTopicsResponse::default().with_topics(codes.map(result).to_vec());
        assert_eq!(
            failed_topics(&[], Ok(response)),
            [(Arc::<str>::from("INVALID_CONFIG"), "Why".to_owned())]
        );
    }

    #[test]
    fn names_topics_when_client_may_not_create_them() {
        let client = RequestContext { authorizer: allowing(Operation::Create, "t0"), ..context(88, 1) };
        assert_eq!(denial(&client, &topics(1)), None);
        assert_eq!(denial(&client, &topics(3)).as_deref(), Some("Unauthorized to CREATE on topics t1, t2."));
        let many = denial(&client, &topics(1000));
        assert_eq!(many.as_deref(), Some("Unauthorized to CREATE on topics t1, t2, t3 and more."));
    }
}
