//! Builds this node's response to OttlaReport, the private request with which the console and `ottla cluster
//! status` get the data that Kafka's APIs do not expose.
//!
//! The requester asks each broker and combines the reports, so a report mostly covers only what is local to
//! this node. A bit mask selects its sections:
//!
//! | Section | Content |
//! |---|---|
//! | `DECISIONS` | the latest lines of the controller's audit log |
//! | `GROUPS` | the groups that this broker coordinates, and the share partitions that it leads (`queues`) |
//! | `POSITIONS` | with `GROUPS`: each group's offset and assignment in each partition |
//! | `SAMPLES` | the broker's load during the last hour |
//! | `DISKS` | log directories, and the logs of local replicas without a leader |
//! | `STATES` | the abnormal partitions of the whole cluster |
//! | `TOPICS` | size and traffic of each topic |
//! | `OPEN_TRANSACTIONS` | the partitions with an open transaction that this broker leads |
//! | `METRICS` | the page of metrics, without those of topics and partitions |
//!
//! A node without the broker role provides only `DECISIONS` and `METRICS`.

mod probes;
mod states;

use std::{collections::HashSet, sync::Arc};

use futures::future::BoxFuture;
use ottla_replica_manager::{HostedTopic, ReplicaManager, WaitingReplica};
use ottla_report::{
    LeaderlessReplica, LogDirReport, MAX_LEADERLESS_REPLICAS, Report, TopicUsage, progress::Probe, section,
};
pub(crate) use states::is_below_minimum;

use crate::{
    Broker, Detail, Exporter,
    groups::{GroupCache, Groups},
    shares,
};

impl Exporter {
    /// Returns the sections of the report that the bit mask `sections` selects. `name` restricts it to one
    /// topic or group. Each of the `probes` names a partition and a group's offset, and asks for the next
    /// record there and its age. `DECISIONS` contains only this node's own audit log, which the caller
    /// replaces by that of the active controller.
    pub fn report(
        self: Arc<Self>,
        sections: i32,
        name: Option<String>,
        probes: Vec<Probe>,
    ) -> BoxFuture<'static, Report> {
        Box::pin(async move {
            let mut report = Report::default();
            let wants = move |part| sections & part != 0;
            if wants(section::DECISIONS) {
                report.decisions = self.node.metrics.decisions.all();
            }
            if wants(section::METRICS) {
                let mut chunks = self.page(Detail::Broker).await;
                while let Some(chunk) = chunks.recv().await {
                    report.metrics += &chunk;
                }
            }
            let Some(broker) = self.broker.get() else { return report };
            let _permit = self.reporting.acquire().await;
            if wants(section::GROUPS) {
                let groups = self.add_groups(&mut report, broker, name.as_deref()).await;
                if wants(section::POSITIONS) {
                    // A node without a console only starts sampling when the first diagnosis is requested.
                    self.start_history();
                    groups.add_positions(&mut report, broker).await;
                }
            }
            if wants(section::SAMPLES) {
                report.samples.extend(&self.history.lock().samples);
            }
            if wants(section::DISKS) {
                report.disks = disks(&broker.replicas);
                if let Some(tiering) = &broker.tiering {
                    report.store_failure =
                        tiering.owner().failure().map(|why| (tiering.bucket().to_string(), why));
                    let blocked = tiering.blocked_leaders(MAX_LEADERLESS_REPLICAS).into_iter();
                    report.blocked_leaders =
                        blocked.map(|(name, why)| (name.topic.to_string(), why)).collect();
                }
            }
            let liveness =
                if wants(section::STATES) { Some(self.broker_liveness(broker).await) } else { None };
            // Visiting every partition can take long enough to block a runtime worker.
            let exporter = self.clone();
            let completed = tokio::task::spawn_blocking(move || {
                let broker = exporter.broker.get()?;
                if let Some(liveness) = liveness {
                    states::add(&mut report, &broker.replicas, &liveness);
                }
                if wants(section::DISKS) {
                    report.leaderless = leaderless(&broker.replicas);
                }
                if wants(section::TOPICS) {
                    report.topics = exporter.topics(broker, name.as_deref());
                }
                if wants(section::OPEN_TRANSACTIONS) {
                    report.open_transactions = partitions_with_open_transactions(&broker.replicas);
                }
                if wants(section::GROUPS) {
                    exporter.add_history(&mut report, name.as_deref());
                }
                report.logs = probes::answer(&broker.replicas, &probes, &*exporter.node.clock);
                Some(report)
            });
            completed.await.ok().flatten().unwrap_or_default()
        })
    }

    /// Adds the groups that this broker coordinates, and the share partitions that it leads.
    pub(crate) async fn add_groups(&self, report: &mut Report, broker: &Broker, id: Option<&str>) -> Groups {
        // Use a temporary cache instead of the one for scrapes, because cached offsets would occupy memory
        // even when nobody uses the console.
        let groups = GroupCache::default().describe(broker, id).await;
        report.groups = groups.lags();
        let share_partitions = shares::describe(&broker.deliveries).await;
        report.lacks_groups = !groups.is_complete || share_partitions.is_none();
        let mut of_others = HashSet::new();
        for share_partition in share_partitions.into_iter().flatten().map(shares::to_report) {
            match id.is_none_or(|id| share_partition.group == id) {
                true => report.queues.push(share_partition),
                // The diagnosis must know whether other groups write to the same dead letter topic.
                false => of_others.extend(share_partition.dead_letter_topic),
            }
        }
        report.other_dead_letter_topics.extend(of_others);
        groups
    }

    /// Adds the lag history and the trends of the report's groups and share partitions.
    fn add_history(&self, report: &mut Report, name: Option<&str>) {
        let now = self.node.clock.monotonic();
        let history = self.history.lock();
        report.lag_history.extend(name.and_then(|id| history.lags.get(id)).into_iter().flatten());
        report.lag_gaps.extend(name.and_then(|id| history.gaps.get(id)).into_iter().flatten());
        for group in report.groups.iter_mut().filter(|group| !group.is_share_group()) {
            group.grows =
                history.grows(&group.id) || (group.members == 0 && history.is_left_unread(&group.id));
            for (topic, positions) in &mut group.positions {
                for position in positions {
                    let key = (&*group.id, &**topic, position.partition);
                    position.motion = history.offset_tracker.movement(key, position.offset, now);
                }
            }
        }
        for it in &mut report.queues {
            it.grows = history.grows(&it.group);
            it.motion = history.offset_tracker.movement((&it.group, &it.topic, it.partition), it.start, now);
        }
    }

    /// Returns the size and traffic of each topic on this broker. If `name` selects one topic, the sizes of
    /// the partitions that this broker leads are included.
    fn topics(&self, broker: &Broker, name: Option<&str>) -> Vec<TopicUsage> {
        let (hosted, _) = broker.replicas.traffic();
        let tiered = broker.tiering.as_ref().map(|tiering| tiering.progress()).unwrap_or_default();
        let topic = |topic: &HostedTopic| {
            let [bytes_in, bytes_out] = self.topic_rates.lock().bytes(&topic.name);
            let led = topic.replicas().filter(|replica| name.is_some() && replica.view().is_leader);
            TopicUsage {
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

fn leaderless(replicas: &ReplicaManager) -> Vec<LeaderlessReplica> {
    let reported = |WaitingReplica { name, absent, log }| LeaderlessReplica {
        topic: name.topic.to_string(),
        partition: name.partition,
        absent,
        log,
    };
    let mut leaderless: Vec<_> = replicas.leaderless_replicas().into_iter().map(reported).collect();
    leaderless.sort_by_cached_key(LeaderlessReplica::rank);
    leaderless.truncate(MAX_LEADERLESS_REPLICAS);
    leaderless
}

fn disks(replicas: &ReplicaManager) -> Vec<LogDirReport> {
    let config = replicas.config();
    let statuses = replicas.dir_status();
    let disk = |path: &String| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let is_offline = replicas.is_dir_offline(&path);
        let disk = LogDirReport { path: path.display().to_string(), is_offline, ..LogDirReport::default() };
        let Some(dir) = statuses.iter().find(|dir| dir.path == path) else { return disk };
        LogDirReport {
            space: dir.space,
            is_full: dir.is_full,
            hangs: dir.hangs,
            is_cordoned: replicas.is_dir_cordoned(&path),
            scrub_progress: dir.scrub_progress,
            corruption_found: dir.corruption_found,
            corruption_repaired: dir.corruption_repaired,
            corrupt_replicas: dir.corrupt_replicas,
            ..disk
        }
    };
    config.dirs.log_dirs.iter().map(disk).collect()
}

fn partitions_with_open_transactions(replicas: &ReplicaManager) -> Vec<(String, i32)> {
    let mut partitions = Vec::new();
    replicas.each(|replica| {
        let view = replica.view();
        if view.is_leader && view.last_stable_offset < view.high_watermark {
            partitions.push((replica.name().topic.to_string(), replica.name().partition));
        }
    });
    partitions
}
