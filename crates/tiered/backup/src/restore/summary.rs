//! The summary that tells an operator which data is restored and which is not.

use std::{collections::BTreeSet, ops::Range};

use ottla_metadata::Topic;
use ottla_tiered_core::scan::RecoveredLog;
use ottla_types::{Millis, TopicPartitionId, is_protected_topic};

use super::{Plan, Target, UnknownGroups, format_time, partitions_of};

impl Plan {
    /// Returns the summary, as lines that end with a line break.
    #[must_use]
    pub fn summary(&self, target: &Target) -> String {
        let topics = self.topics().into_iter().map(|topic| &**topic);
        let (tiered, empty): (Vec<&Topic>, Vec<&Topic>) = topics
            .filter(|topic| !is_protected_topic(&topic.name) && !self.compacted_logs.has_topic(topic.id))
            .partition(|topic| self.tiered_logs.range(partitions_of(topic.id)).next().is_some());
        let mut lines =
            vec![format!("Cluster {}, from backup {}", self.backup.cluster_id, self.backup.incarnation)];
        for topic in &tiered {
            let tiered_logs = self.tiered_logs.range(partitions_of(topic.id));
            lines.extend(tiered_logs.map(|(id, tiered_log)| partition_line(topic, *id, tiered_log)));
        }
        lines.extend(self.compacted_logs.lines());
        lines.extend(self.totals(tiered.len()));
        lines.extend(self.positions.totals());
        lines.push(self.unknown_groups_line(target.now));
        lines.extend(self.settings_lines());
        lines.extend(self.expiry_lines(&tiered, target.now));
        lines.push("Not restored:".into());
        lines.extend(self.losses(target, &empty).into_iter().map(|loss| format!("  {loss}")));
        lines.join("\n") + "\n"
    }

    fn totals(&self, topics: usize) -> Vec<String> {
        let security = &self.image().security;
        let bytes: u64 = self.tiered_logs.values().map(|tiered_log| tiered_log.bytes).sum();
        let newest = || self.tiered_logs.values().filter_map(|tiered_log| tiered_log.newest_record);
        let records = newest().min().zip(newest().max()).map_or_else(String::new, |(first, last)| {
            match [first, last].map(format_time) {
                [first, last] if first == last => format!(". They end at {last}"),
                [first, last] => format!(". They end between {first} and {last}"),
            }
        });
        let users: BTreeSet<&String> = security.scram.keys().map(|(user, _)| user).collect();
        let metadata_until = match self.backup.source {
            Some(_) => format!(", up to {}", format_time(self.backup.valid_until)),
            None => String::new(),
        };
        vec![
            format!(
                "Tiered:    {topics} topics, {} partitions, {bytes} bytes{records}",
                self.tiered_logs.len()
            ),
            format!(
                "Metadata:  configs, {} ACLs, {} users, {} quotas{metadata_until}",
                security.acls.len(),
                users.len(),
                security.quotas.len()
            ),
        ]
    }

    fn settings_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if !self.added_topics.is_empty() {
            lines.push(format!("Added:     topics that the backup lacks: {}", self.added_topics.join(", ")));
        }
        if !self.kept_defaults.is_empty() {
            let kept: Vec<&str> = self.kept_defaults.iter().map(String::as_str).collect();
            lines.push(format!("Kept:      the old defaults are now set on the topics: {}", kept.join(", ")));
        }
        if let Some(size) = self.skipped_schema_ids {
            lines.push(format!(
                "Schemas:   new schemas skip {size} ids, because the backup may lack the newest"
            ));
        }
        lines.extend(self.risks().iter().map(|risk| format!("ACCEPTED:  {risk}")));
        lines.extend(self.unchecked_security().iter().map(|what| format!("Unchecked: {what}")));
        lines
    }

    fn expiry_lines(&self, tiered: &[&Topic], now: Millis) -> Vec<String> {
        let mut lines = vec!["Expires after startup:".to_owned()];
        for topic in tiered {
            let limits = self.retention_of(topic);
            let by = format!("retention.ms={}, retention.bytes={}", limits.ms, limits.bytes);
            for (id, tiered_log) in self.tiered_logs.range(partitions_of(topic.id)) {
                let Range { start, end } = tiered_log.expiring(limits, now);
                if start < end {
                    let name = format!("{}-{}", topic.name, id.partition);
                    lines.push(format!("  offsets {start} to {} of {name} ({by})", end - 1));
                }
            }
        }
        lines.extend(self.expiring_compacted(now));
        if lines.len() == 1 {
            lines.push("  no remote records".to_owned());
        }
        let seconds = self.config.remote.delete_grace_ms / 1000;
        if seconds > 0 {
            lines.push(format!(
                "  retention of restored records is delayed by {seconds} s. Start all consumers in that time"
            ));
        }
        lines
    }

    fn unknown_groups_line(&self, now: Millis) -> String {
        match self.unknown_groups {
            UnknownGroups::Earliest => format!(
                "  until {}, groups without a position begin at the log starts, also new groups with \
                 auto.offset.reset=latest. To end that sooner, run ottla cluster forget unknown-groups",
                format_time(self.positions_expire(now))
            ),
            UnknownGroups::Reset => {
                "  groups without a position follow their reset policy, and may skip input".to_owned()
            }
        }
    }

    fn losses(&self, target: &Target, empty: &[&Topic]) -> Vec<String> {
        let mut losses = vec!["records and changes after the times above".to_owned()];
        if !empty.is_empty() {
            let names: Vec<&str> = empty.iter().map(|topic| &*topic.name).collect();
            losses
                .push(format!("records of topics without tiering, which start empty: {}", names.join(", ")));
        }
        if self.backup.source.is_none() {
            losses.push(
                "all but tiered and compacted topics, because the bucket has no backup of the metadata"
                    .into(),
            );
        }
        losses.push(
            "positions of groups and share groups that began to read a topic after the last backup".into(),
        );
        losses.extend(self.compacted_logs.losses());
        losses.extend(self.left_out.iter().cloned());
        let brokers = target.others.len() + 1;
        let has_too_many_replicas =
            |topic: &Topic| topic.partitions.iter().any(|one| one.replicas.len() > brokers);
        let reduced = self.topics().into_iter().filter(|topic| has_too_many_replicas(topic)).count();
        if reduced > 0 {
            losses.push(format!(
                "the replication factor of {reduced} topics, which is now {brokers}. See --brokers"
            ));
        }
        losses.push(
            "open transactions, delivery counts, delegation tokens, passwords, per-broker configs".into(),
        );
        losses.extend(self.corruption.iter().map(|corruption| format!("CORRUPT OR MISSING: {corruption}")));
        losses
    }
}

fn partition_line(topic: &Topic, id: TopicPartitionId, tiered_log: &RecoveredLog) -> String {
    let name = format!("{}-{}", topic.name, id.partition);
    let remote_prefix = &tiered_log.prefix;
    match tiered_log.newest_record.map(format_time) {
        None => format!("  {name}: no records, continues at offset {}", remote_prefix.local_start),
        Some(time) => {
            let first = remote_prefix.log_start;
            let last = remote_prefix.local_start - 1;
            format!("  {name}: offsets {first} to {last}, {} bytes, up to {time}", tiered_log.bytes)
        }
    }
}
