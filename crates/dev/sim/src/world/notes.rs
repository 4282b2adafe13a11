//! Passes the events that nodes and clients report to the oracle and to the trace.

use ottla_types::NodeId;

use super::{ExitKind, World};
use crate::{
    env::{Addr, Observation},
    oracle::{Disks, Violation},
    skew::Skew,
};

impl World {
    /// Describes new metadata records about partitions and brokers for the trace.
    pub(super) fn describe_records(&self, node: NodeId, from: usize) -> String {
        use ottla_codec::persisted::metadata::MetadataRecord;
        let Some(node) = self.nodes.get(&node) else { return String::new() };
        let mut text = "committed:".to_owned();
        for batch in &node.disk.quorum.metadata[from..] {
            text += &format!(" @{}", batch.base);
            for record in batch.metadata.iter().filter_map(ottla_metadata::MetadataEntry::record) {
                text += &match record {
                    MetadataRecord::PartitionChange(it) => format!(
                        " [{} isr {:?} leader {} elr {:?} last {:?} replicas {:?}]",
                        &ottla_types::TopicId(it.topic_id).to_string()[..4],
                        it.isr,
                        it.leader,
                        it.eligible_leader_replicas,
                        it.last_known_elr,
                        it.replicas,
                    )
                    .replacen(" isr", &format!("-{} isr", it.partition_id), 1),
                    MetadataRecord::RegisterBroker(it) => {
                        format!(" [broker {} epoch {}]", it.broker_id, it.broker_epoch)
                    }
                    MetadataRecord::BrokerRegistrationChange(it) => {
                        format!(
                            " [broker {} fenced {} leaving {}]",
                            it.broker_id, it.fenced, it.in_controlled_shutdown
                        )
                    }
                    other => format!(" {}", format!("{other:?}").split('(').next().unwrap_or_default()),
                };
            }
        }
        text
    }

    /// Applies the requests to remote storage that are due, and checks them.
    pub(super) fn advance_remote(&mut self) -> Result<(), Violation> {
        for (at, request) in self.remote.advance(Skew::TRUE.local(self.now)) {
            if self.trace.is_on() {
                self.trace_line(0, &request.name());
            }
            self.oracle.tiers.stored(at, &request, &self.oracle.image, &Disks(&self.nodes))?;
        }
        Ok(())
    }

    pub(crate) fn check_notes(&mut self, addr: Addr, notes: Vec<Observation>) -> Result<(), Violation> {
        let mut stopped = false;
        for note in notes {
            if self.trace.is_on() && !matches!(note, Observation::Copied { .. } | Observation::Reports(_)) {
                let text = match &note {
                    Observation::Trace(text) => text.clone(),
                    Observation::MetadataCommitted { from } => self.describe_records(addr, *from),
                    Observation::Balances(actions) => format!("{actions:?}"),
                    note => {
                        let mut text = format!("{note:?}");
                        text.truncate(text.char_indices().nth(400).map_or(text.len(), |(at, _)| at));
                        text
                    }
                };
                self.trace_line(addr, &text);
            }
            stopped |= matches!(note, Observation::Stopped);
            self.oracle.on(Skew::TRUE.local(self.now), addr, &note, &Disks(&self.nodes))?;
            if self.variant.mirrors {
                self.observed.push((addr, note));
            }
        }
        if stopped {
            self.end(addr, ExitKind::Stopped);
            crate::nemesis::corrupt_stopped_node(self, addr);
            let rest = self.rng.between(50_000, 1_500_000).unsigned_abs();
            self.restart_after(rest, addr);
        }
        Ok(())
    }
}
