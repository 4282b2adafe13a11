//! Rules for topic names.

use ottla_types::{MAX_TOPIC_NAME, is_topic_name};

/// Checks a topic name.
///
/// # Errors
/// Kafka's message for INVALID_TOPIC_EXCEPTION.
pub fn check_topic_name(name: &str) -> Result<(), String> {
    let wrong = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.encode_utf16().nth(MAX_TOPIC_NAME).is_some() {
        // Kafka counts UTF-16 units.
        format!(
            "the length of '{}' is longer than the max allowed length {MAX_TOPIC_NAME}",
            crate::truncate_name(name)
        )
    } else if !is_topic_name(name) {
        format!("'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")
    } else {
        return Ok(());
    };
    Err(format!("Topic name is invalid: {wrong}"))
}

/// Returns the collision key of a name; `None` if the name has neither `.` nor `_`. Metric names replace `.`
/// by `_`, so two topics with the same key would share their metrics. Kafka refuses the second.
pub(crate) fn collision_key(name: &str) -> Option<String> {
    name.contains(['.', '_']).then(|| name.replace('.', "_"))
}
