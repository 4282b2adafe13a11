//! Settings that replicas derive from the configuration of the broker and its topics.

use std::{path::Path, sync::Arc};

use ottla_config::{BrokerConfig, Overrides, TopicConfig};
use ottla_storage::LogConfig;
use ottla_storage_core::compaction::CleaningLimits;
use ottla_types::fixed_topic_configs;

/// Returns the effective settings of a topic whose overrides are `own`. The fixed settings of an internal
/// topic take precedence over these and over the broker's defaults.
pub(crate) fn topic_settings(config: &BrokerConfig, topic: &str, own: &Overrides) -> Arc<TopicConfig> {
    let fixed = fixed_topic_configs(topic);
    if fixed.is_empty() {
        return config.topic(own);
    }
    let mut all = own.clone();
    all.extend(fixed.iter().map(|(key, value)| (Arc::from(*key), Arc::from(*value))));
    config.topic(&all)
}

/// Returns the settings of a partition's log. The partition number chooses the jitter, so that the partitions
/// of a topic do not roll their segments at the same time.
pub(crate) fn log_config(topic: &TopicConfig, partition: i32) -> Arc<LogConfig> {
    let spread = (u64::from(partition.unsigned_abs()) + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 1;
    // Only sealed segments are compacted, so the active one must not outlive the maximum lag (KIP-354).
    let max_lag_ms = topic.cleanup_compact.then_some(topic.max_compaction_lag_ms);
    let segment_ms = max_lag_ms.map_or(topic.segment_ms, |lag| lag.min(topic.segment_ms));
    let jitter = topic.segment_jitter_ms.clamp(0, segment_ms.max(0)).unsigned_abs();
    Arc::new(LogConfig {
        segment_bytes: topic.segment_bytes,
        segment_ms,
        segment_jitter_ms: spread.checked_rem(jitter).unwrap_or(0) as i64,
        segment_index_bytes: topic.segment_index_bytes,
        index_interval_bytes: topic.index_interval_bytes,
        preallocate: topic.preallocate,
    })
}

/// Returns the settings that decide when a partition is compacted.
pub(crate) fn cleaning_limits(topic: &TopicConfig) -> CleaningLimits {
    CleaningLimits {
        min_dirty_ratio: topic.min_cleanable_dirty_ratio,
        min_lag_ms: topic.min_compaction_lag_ms,
        max_lag_ms: topic.max_compaction_lag_ms,
    }
}

/// True if a log directory takes no new replicas (KIP-1066).
pub(crate) fn is_cordoned(config: &BrokerConfig, dir: &Path) -> bool {
    let is_dir = |path: &String| std::path::absolute(path).is_ok_and(|path| path == dir);
    config.dirs.cordoned.iter().any(|path| path == "*" || is_dir(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_jitter_below_limit() {
        let with = |segment_jitter_ms| TopicConfig {
            segment_jitter_ms,
            ..TopicConfig::clone(&BrokerConfig::default().topic_defaults)
        };
        let jitter = |topic: &TopicConfig, partition| log_config(topic, partition).segment_jitter_ms;
        let none = with(0);
        let some = with(1000);
        assert!((0..100).all(|partition| jitter(&none, partition) == 0));
        assert!((0..100).all(|partition| (0..1000).contains(&jitter(&some, partition))));
        assert_ne!(jitter(&some, 0), jitter(&some, 1));
    }

    #[test]
    fn cordons_all_dirs_when_star_is_set() {
        let mut config = BrokerConfig::default();
        let mut cordoned = |dirs: &[&str]| {
            config.dirs.cordoned = dirs.iter().map(ToString::to_string).collect();
            ["/a", "/b"].map(|dir| is_cordoned(&config, Path::new(dir)))
        };
        assert_eq!(cordoned(&[]), [false, false]);
        assert_eq!(cordoned(&["/b/"]), [false, true]);
        assert_eq!(cordoned(&["*"]), [true, true]);
    }
}
