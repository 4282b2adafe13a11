//! Parses and prints values of the admin client as Kafka's tools do.

use ottla_client::AbortTransactionSpec;
use ottla_codec::messages::describe_configs_response::DescribeConfigsSynonym;
use regex::Regex;

use crate::{Exception, Result};

/// Compiles a list of topics into a pattern. As in Kafka, commas separate alternatives, and spaces and
/// surrounding quotes are ignored.
///
/// # Errors
/// The text is not a regular expression.
pub(crate) fn topic_pattern(text: &str) -> Result<Regex> {
    let plain = text.trim().replace(',', "|").replace(' ', "");
    let plain = plain.trim_matches(['"', '\'']);
    Regex::new(&format!("^(?:{plain})$"))
        .map_err(|_| Exception::runtime(format!("{plain} is an invalid regex.")))
}

/// Returns a synonym as Kafka's tools print it: `SOURCE:name=value`.
pub(crate) fn show_synonym(synonym: &DescribeConfigsSynonym) -> String {
    let source = match synonym.source {
        1 => "DYNAMIC_TOPIC_CONFIG",
        2 => "DYNAMIC_BROKER_CONFIG",
        3 => "DYNAMIC_DEFAULT_BROKER_CONFIG",
        4 => "STATIC_BROKER_CONFIG",
        5 => "DEFAULT_CONFIG",
        6 => "DYNAMIC_BROKER_LOGGER_CONFIG",
        7 => "DYNAMIC_CLIENT_METRICS_CONFIG",
        8 => "DYNAMIC_GROUP_CONFIG",
        _ => "UNKNOWN",
    };
    format!("{source}:{}={}", &*synonym.name, synonym.value.as_deref().unwrap_or("null"))
}

/// Returns a transaction to abort as Kafka's tools print it.
pub(crate) fn show_abort(abort: &AbortTransactionSpec) -> String {
    let AbortTransactionSpec { at, producer_id, producer_epoch, coordinator_epoch } = abort;
    format!(
        "AbortTransactionSpec(topicPartition={at}, producerId={producer_id}, \
         producerEpoch={producer_epoch}, coordinatorEpoch={coordinator_epoch})"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_topics_by_patterns_of_kafka() {
        let matches = |text: &str, name: &str| topic_pattern(text).expect("valid").is_match(name);
        assert!(matches("a,b", "a") && matches("a, b", "b") && matches("\"a.*\"", "abc"));
        assert!(!matches("a", "ab") && !matches("b", "ab"));
        assert!(topic_pattern("(").is_err());
    }
}
