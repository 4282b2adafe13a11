//! The typed configuration of log compaction.

use crate::{fields::fields, reader::ConfigReader};

fields! {
    /// `log.cleaner.*`, except those that are defaults for topic configs. Sizes and rates are in bytes.
    CleanerConfig(from: ConfigReader<'_>) {
        enable: bool = "log.cleaner.enable";
        threads: i32 = "log.cleaner.threads";
        /// Pause of a cleaner thread when no log needs compaction.
        backoff_ms: i64 = "log.cleaner.backoff.ms";
        /// Memory that all threads share for the map from record keys to their last offsets.
        dedupe_buffer_size: i64 = "log.cleaner.dedupe.buffer.size";
        io_buffer_load_factor: f64 = "log.cleaner.io.buffer.load.factor";
        /// Memory that all threads share for reading and writing.
        io_buffer_size: i32 = "log.cleaner.io.buffer.size";
        /// Limit for all threads together.
        io_max_bytes_per_second: f64 = "log.cleaner.io.max.bytes.per.second";
    }
}
