//! Creates the logs of topics with many partitions on several threads. The file system takes most of the time
//! of a creation.

use std::{num::NonZero, sync::Arc, thread};

use ottla_config::TopicConfig;
use ottla_metadata::{Partition as Assigned, Topic};
use ottla_storage::in_parallel;
use ottla_types::TopicPartition;

use super::Hosting;
use crate::{
    HostedTopic,
    log_dirs::{Dir, startup::LoadedLog},
    settings::log_config,
};

/// Minimum number of new partitions for parallel creation. For fewer, the threads cost more than they save.
const MIN_PARALLEL_LOGS: usize = 64;
/// Maximum number of threads. It is small, because the file system serializes the creation of subdirectories
/// within one log directory.
const THREADS: usize = 4;

/// A log to create.
struct PlannedLog {
    name: TopicPartition,
    dir: Arc<Dir>,
}

impl Hosting {
    /// Creates the logs of the topic's new partitions in parallel if there are many, and leaves them for
    /// `create` to pick up. Errors are ignored here, because `create` tries the missing logs again and
    /// handles the error.
    pub(super) fn create_logs_in_parallel(
        &mut self,
        topic: &Topic,
        hosted: Option<&HostedTopic>,
        settings: &Arc<TopicConfig>,
    ) {
        let planned = self.plan_logs(topic, hosted);
        if planned.len() < MIN_PARALLEL_LOGS {
            return planned.iter().for_each(|planned| self.uncount_log(&planned.dir));
        }
        let create = |PlannedLog { name, dir }: &PlannedLog| {
            if dir.is_offline() {
                return None;
            }
            dir.create(name, topic.id, log_config(settings, name.partition)).ok()
        };
        let threads = thread::available_parallelism().map_or(1, NonZero::get).min(THREADS);
        let logs = in_parallel(planned.iter().collect(), threads, create);
        for (PlannedLog { name, dir }, log) in planned.iter().zip(logs) {
            let Some(log) = log else {
                self.uncount_log(dir);
                continue;
            };
            self.preferred_dirs.remove(name);
            let loaded = LoadedLog { log, producers: Default::default() };
            self.logs.found.insert(name.clone(), (Arc::clone(dir), loaded));
        }
    }

    /// Chooses a directory for each new partition without a log. Returns nothing if there are too few.
    fn plan_logs(&mut self, topic: &Topic, hosted: Option<&HostedTopic>) -> Vec<PlannedLog> {
        let node = self.components.registry.node;
        let is_new = |number, assigned: &Assigned| {
            assigned.is_replica(node) && hosted.is_none_or(|topic| topic.partition(number).is_none())
        };
        // If a directory is offline, `create` must decide for each partition whether its log may be there.
        if self.components.dirs.offline_count() > 0
            || topic.iter().filter(|(n, new)| is_new(*n, new)).count() < MIN_PARALLEL_LOGS
        {
            return Vec::new();
        }
        let mut planned = Vec::new();
        for (number, assigned) in topic.iter().filter(|(number, assigned)| is_new(*number, assigned)) {
            let name = TopicPartition { topic: Arc::clone(&topic.name), partition: number };
            if !self.logs.has(&name)
                && let Some(dir) = self.choose_dir(&name, assigned.directory_of(node).unwrap_or_default())
            {
                planned.push(PlannedLog { name, dir });
            }
        }
        planned
    }
}
