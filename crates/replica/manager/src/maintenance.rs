//! Background work on the logs, like the scheduled tasks of Kafka's `LogManager` and its log cleaner.
//!
//! `retention` deletes expired segments, `cleaner` compacts logs, and `flusher` syncs them in the background.
//! Each of these has its own threads, because it may take long. Short periodic jobs, such as checkpoints,
//! `flush.ms`, the expiry of producers and the check for lagging followers, share a thread in `scheduler`.

pub(crate) mod cleaner;
pub(crate) mod flusher;
mod retention;
pub(crate) mod scheduler;
