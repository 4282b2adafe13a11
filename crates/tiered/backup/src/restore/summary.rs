//! The text that tells an operator which data a restore brings back, and which not.

use std::collections::BTreeSet;

use ottla_groups::Record;
use ottla_metadata::Topic;
use ottla_types::{Millis, OFFSETS_TOPIC, REMOTE_METADATA_TOPIC, TopicPartitionId, is_internal_topic};

use super::{Plan, Target, chain::Chain, partitions_of, show_time};
use crate::object::Part;

impl Plan {
    /// Returns the summary, as lines that end with a line break.
    #[must_use]
    pub fn summary(&self, target: &Target) -> String {
        let topics = self.topics().into_iter().map(|topic| &**topic);
        let (tiered, empty): (Vec<&Topic>, Vec<&Topic>) = topics
            .filter(|topic| !is_internal_topic(&topic.name) && &*topic.name != REMOTE_METADATA_TOPIC)
            .partition(|topic| self.chains.range(partitions_of(topic.id)).next().is_some());
        let mut lines =
            vec![format!("Cluster {}, from backup {}", self.backup.cluster_id, self.backup.incarnation)];
        for topic in &tiered {
            let chains = self.chains.range(partitions_of(topic.id));
            lines.extend(chains.map(|(id, chain)| partition_line(topic, *id, chain)));
        }
        lines.extend(self.totals(tiered.len()));
        lines.push("Not restored:".into());
        lines.extend(self.losses(target, &empty).into_iter().map(|loss| format!("  {loss}")));
        lines.join("\n") + "\n"
    }

    fn totals(&self, topics: usize) -> Vec<String> {
        let security = &self.image().security;
        let offsets = &self.backup.offsets;
        let bytes: u64 = self.chains.values().map(|chain| chain.bytes).sum();
        let newest = || self.chains.values().filter_map(|chain| chain.newest_record);
        let records = newest().min().zip(newest().max()).map_or_else(String::new, |(first, last)| {
            match [first, last].map(show_time) {
                [first, last] if first == last => format!(". They end at {last}"),
                [first, last] => format!(". They end between {first} and {last}"),
            }
        });
        let groups: BTreeSet<&str> = offsets
            .iter()
            .filter_map(
                |record| if let Record::Offset { group, .. } = record { Some(&**group) } else { None },
            )
            .collect();
        let users: BTreeSet<&String> = security.scram.keys().map(|(user, _)| user).collect();
        let until =
            |at: Option<Millis>| at.map_or_else(String::new, |at| format!(", up to {}", show_time(at)));
        let metadata_until = until(self.backup.valid_until.get(&Part::Metadata).copied());
        let offsets_until = until(self.shards_valid_until().flatten().min());
        vec![
            format!("Records:   {topics} topics, {} partitions, {bytes} bytes{records}", self.chains.len()),
            format!(
                "Metadata:  configs, {} ACLs, {} users, {} quotas{metadata_until}",
                security.acls.len(),
                users.len(),
                security.quotas.len()
            ),
            format!(
                "Offsets:   {} groups, {} offsets{offsets_until}. Lowered to their partition's end: {}",
                groups.len(),
                offsets.len(),
                self.lowered
            ),
        ]
    }

    /// Returns for each partition of `__consumer_offsets` the time up to which the backup has it.
    fn shards_valid_until(&self) -> impl Iterator<Item = Option<Millis>> {
        let shards = self.image().topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partition_count());
        (0..shards).map(|shard| self.backup.valid_until.get(&Part::Offsets(shard)).copied())
    }

    fn losses(&self, target: &Target, empty: &[&Topic]) -> Vec<String> {
        let mut losses = vec!["records and changes after the times above".to_owned()];
        if !empty.is_empty() {
            let names: Vec<&str> = empty.iter().map(|topic| &*topic.name).collect();
            losses
                .push(format!("records of topics without tiering, which start empty: {}", names.join(", ")));
        }
        losses.extend(self.expired.iter().cloned());
        if self.dropped > 0 {
            losses
                .push(format!("{} committed offsets of topics whose records are not restored", self.dropped));
        }
        let missing = self.shards_valid_until().filter(Option::is_none).count();
        if missing > 0 {
            losses.push(format!("groups in {missing} partitions of {OFFSETS_TOPIC}, which the backup lacks"));
        }
        if !self.unknown.is_empty() {
            let names = self.unknown.join(", ");
            losses.push(format!("segments of topics that the backup does not list as tiered: {names}"));
        }
        let brokers = target.others.len() + 1;
        let has_more = |topic: &Topic| topic.partitions.iter().any(|one| one.replicas.len() > brokers);
        let reduced = self.topics().into_iter().filter(|topic| has_more(topic)).count();
        if reduced > 0 {
            losses.push(format!(
                "the replication factor of {reduced} topics, which is now {brokers}. See --brokers"
            ));
        }
        losses
            .push("open transactions, share groups, delegation tokens, passwords, per-broker configs".into());
        losses.extend(self.damage.iter().map(|damage| format!("DAMAGE: {damage}")));
        losses
    }
}

fn partition_line(topic: &Topic, id: TopicPartitionId, chain: &Chain) -> String {
    let name = format!("{}-{}", topic.name, id.partition);
    let head = &chain.head;
    match chain.newest_record.map(show_time) {
        None => format!("  {name}: no records, continues at offset {}", head.local_start),
        Some(time) => {
            let first = head.log_start;
            let last = head.local_start - 1;
            format!("  {name}: offsets {first} to {last}, {} bytes, up to {time}", chain.bytes)
        }
    }
}
