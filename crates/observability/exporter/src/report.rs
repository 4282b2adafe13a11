//! Collects this node's report for the console.

use std::{collections::BTreeMap, sync::Arc};

use futures::future::BoxFuture;
use ottla_replica_manager::{HostedTopic, ReplicaManager};
use ottla_report::{Disk, Queue, Report, TopicState, TopicUse, part};

use crate::{Broker, Exporter, groups::KnownGroups, running::Running, shares};

impl Exporter {
    /// Returns the wanted parts of the report. `name` limits its topics and groups. The decisions are those
    /// of this node.
    pub fn report(self: Arc<Self>, parts: i32, name: Option<String>) -> BoxFuture<'static, Report> {
        Box::pin(async move {
            let mut report = Report::default();
            let wants = move |part| parts & part != 0;
            if wants(part::DECISIONS) {
                report.decisions = self.node.metrics.decisions.all();
            }
            let Some(broker) = self.broker.get() else { return report };
            let _place = self.reporting.acquire().await;
            if wants(part::GROUPS) {
                self.add_groups(&mut report, broker, name.as_deref()).await;
                let history = self.history.lock();
                report.groups.iter_mut().for_each(|group| group.grows_since = history.grows_since(&group.id));
                report
                    .lag_history
                    .extend(name.as_ref().and_then(|id| history.lags.get(id)).into_iter().flatten());
            }
            if wants(part::SAMPLES) {
                report.samples.extend(&self.history.lock().samples);
            }
            if wants(part::DISKS) {
                report.disks = disks(&broker.replicas);
            }
            let running = if wants(part::STATES) { Some(self.running(broker).await) } else { None };
            // A look at each of many partitions would block a worker.
            let exporter = self.clone();
            let completed = tokio::task::spawn_blocking(move || {
                let broker = exporter.broker.get()?;
                if let Some(running) = running {
                    add_states(&mut report, &broker.replicas, &running);
                }
                if wants(part::TOPICS) {
                    report.topics = exporter.topics(broker, name.as_deref());
                }
                if wants(part::UNDECIDED) {
                    report.undecided = undecided(&broker.replicas);
                }
                Some(report)
            });
            completed.await.ok().flatten().unwrap_or_default()
        })
    }

    /// Adds the groups that this broker coordinates, and the share partitions that it leads.
    pub(crate) async fn add_groups(&self, report: &mut Report, broker: &Broker, id: Option<&str>) {
        // The offsets of all groups are not kept, because that would cost memory without a browser.
        let groups = KnownGroups::default().describe(broker, id).await;
        report.groups = groups.lags();
        report.lacks_groups = !groups.is_complete;
        let queues = shares::describe(&broker.deliveries).await.into_iter();
        let queues = queues.filter(|queue| id.is_none_or(|id| *queue.key.group == *id)).map(|queue| Queue {
            group: queue.key.group.to_string(),
            topic: queue.topic.to_string(),
            partition: queue.key.partition.partition,
            lag: queue.lag,
            open: queue.open,
            retries: queue.retries,
            waiting_for_dead_letter: queue.waiting_for_dead_letter,
        });
        report.queues = queues.collect();
    }

    fn topics(&self, broker: &Broker, name: Option<&str>) -> Vec<TopicUse> {
        let (hosted, _) = broker.replicas.traffic();
        let tiered = broker.tiering.as_ref().map(|tiering| tiering.progress()).unwrap_or_default();
        let topic = |topic: &HostedTopic| {
            let [bytes_in, bytes_out] = self.topic_rates.lock().bytes(&topic.name);
            let led = topic.replicas().filter(|replica| name.is_some() && replica.view().is_leader);
            TopicUse {
                name: topic.name.to_string(),
                bytes: topic.replicas().map(|replica| replica.size()).sum(),
                tiered_bytes: tiered.get(&topic.name).map_or(0, |progress| progress.remote.bytes),
                bytes_in,
                bytes_out,
                partitions: led.map(|replica| (replica.name().partition, replica.size())).collect(),
            }
        };
        hosted.iter().filter(|one| name.is_none_or(|name| *one.name == *name)).map(|one| topic(one)).collect()
    }
}

fn add_states(report: &mut Report, replicas: &ReplicaManager, running: &Running) {
    let image = replicas.image();
    let config = replicas.config();
    let mut shares = BTreeMap::<i32, (usize, usize)>::new();
    for topic in image.topics.iter() {
        let mut state = TopicState { name: topic.name.to_string(), ..TopicState::default() };
        let mut minimum = None;
        state.replicas =
            topic.partition(0).map_or(0, |first| first.replicas.len() - first.removing_replicas.len());
        for (_, partition) in topic.iter() {
            state.partitions += 1;
            let in_sync = running.in_sync(partition);
            if running.is_offline(partition) {
                state.offline += 1;
            } else if in_sync + partition.newcomers().count() < partition.replicas.len() {
                let resolve = || config.topic(image.configs.topic(&topic.name)).min_insync_replicas;
                *if in_sync < *minimum.get_or_insert_with(resolve) {
                    &mut state.blocked
                } else {
                    &mut state.behind
                } += 1;
            }
            for id in &partition.replicas {
                let share = shares.entry(*id).or_default();
                *share = (share.0 + 1, share.1 + usize::from(*id == partition.leader));
            }
        }
        report.states.push(state);
    }
    report.states.sort_by(|one, other| one.name.cmp(&other.name));
    report.shares.extend(shares.into_iter().map(|(id, (replicas, leaders))| (id, replicas, leaders)));
}

fn disks(replicas: &ReplicaManager) -> Vec<Disk> {
    let config = replicas.config();
    let known = replicas.dir_status();
    let disk = |path: &String| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let is_offline = replicas.is_dir_offline(&path);
        let disk = Disk { path: path.display().to_string(), is_offline, ..Disk::default() };
        let Some(dir) = known.iter().find(|dir| dir.path == path) else { return disk };
        Disk {
            space: dir.space,
            is_full: dir.is_full,
            hangs: dir.hangs,
            scrub_progress: dir.scrub_progress,
            damage_found: dir.damage_found,
            damage_repaired: dir.damage_repaired,
            damaged_replicas: dir.damaged_replicas,
            ..disk
        }
    };
    config.dirs.log_dirs.iter().map(disk).collect()
}

fn undecided(replicas: &ReplicaManager) -> Vec<(String, i32)> {
    let mut found = Vec::new();
    replicas.each(|replica| {
        let view = replica.view();
        if view.is_leader && view.last_stable_offset < view.high_watermark {
            found.push((replica.name().topic.to_string(), replica.name().partition));
        }
    });
    found
}
