//! Parses the key that selects a share coordinator.

use ottla_types::TopicPartitionId;

use crate::ShareKey;

impl ShareKey {
    /// Parses `group:topicId:partition` as Kafka does. The group's id may contain colons.
    ///
    /// Different strings can parse to the same key, so the coordinator is chosen by the canonical form that
    /// `Display` prints.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        // Java drops empty parts at the end, and accepts base64 with padding.
        let (rest, partition) = text.trim_end_matches(':').rsplit_once(':')?;
        let (group, topic) = rest.rsplit_once(':')?;
        let topic = topic.strip_suffix("==").unwrap_or(topic).parse().ok()?;
        let partition = TopicPartitionId { topic, partition: partition.parse().ok()? };
        group.chars().any(|it| it > ' ').then(|| Self { group: group.into(), partition })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_keys_as_kafka() {
        let id = "g5L49SmvR8ONiDztWrwIuw";
        let parsed = |text: &str| ShareKey::parse(&text.replace("ID", id)).map(|key| key.to_string());
        for (text, key) in [("g:ID:0", "g:ID:0"), ("a:b:ID:-1", "a:b:ID:-1"), ("g:ID==:+07::", "g:ID:7")] {
            assert_eq!(parsed(text), Some(key.replace("ID", id)));
        }
        for text in ["", "g", "ID:0", " :ID:0", "g:ID:", "g:ID:x", "g:ID:2147483648", "g:IDA:0", "g:t:0"] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }
}
