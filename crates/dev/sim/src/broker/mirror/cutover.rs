//! The leaders' part of a planned cutover. Simulates `cutover.rs` of `ottla-mirror-manager`.

use ottla_metadata::Image;
use ottla_mirror_core::{Status, drain::SourceLeaders};
use ottla_types::TopicPartitionId;

use super::BrokerHandle;
use crate::{
    broker::REQUEST_TIMEOUT_MS,
    message::Message,
    mirroring::{MirrorRequest, MirrorResponse, OUTSIDE, TOPICS},
    replica::{PendingAck, SYNC_MS},
};

fn leaders(image: &Image) -> SourceLeaders {
    let of_topic = |(name, _)| Some(image.topic(name)?.iter().map(|(_, it)| it.leader).collect());
    let brokers = image.alive_brokers().map(|broker| broker.id).collect();
    SourceLeaders { brokers, topics: TOPICS.map(of_topic).into() }
}

impl BrokerHandle {
    /// Compares the partitions that this broker leads with their current end offsets in the source cluster.
    pub(super) async fn measure(&self) -> Option<Status> {
        let view = self.refresh().await?;
        let mut ends = Vec::new();
        for tp in self.with(|broker, _| Vec::from_iter(broker.link.led.keys().copied())).await {
            if let Some(job) = self.with(move |broker, _| broker.job(tp)).await
                && let Ok(MirrorResponse::Offsets(_, end)) =
                    self.ask_source(job.source_leader, MirrorRequest::Offsets(job.source)).await
            {
                ends.push((tp, end));
            }
        }
        self.confirm(&view).await?;
        let reached = self.with(|broker, env| {
            let reached = ends.into_iter().filter_map(|(tp, end)| {
                broker.link.led.get_mut(&tp)?.record_source_end(end, env.wall);
                let partition = &broker.replicas.get(&tp)?.partition;
                (partition.leads_mirror() && partition.log_end() == end).then_some(tp)
            });
            reached.collect()
        });
        Some(self.await_durable(reached.await).await)
    }

    /// Checks that all brokers in the source cluster's metadata agree on the leaders.
    async fn confirm(&self, view: &Image) -> Option<()> {
        let ours = leaders(view);
        for broker in &ours.brokers {
            match self.ask(OUTSIDE + broker, |id| Message::Metadata { id }).await {
                Message::MetadataResponse { image, .. } => ours.confirm(&leaders(&image)).ok()?,
                _ => return None,
            }
        }
        Some(())
    }

    /// Waits until these partitions are replicated and synced. Returns a report in which those that finished
    /// in time are marked complete.
    async fn await_durable(&self, partitions: Vec<TopicPartitionId>) -> Status {
        let own = self.with(|broker, _| broker.id).await;
        for &tp in &partitions {
            let pending_ack = PendingAck::Produce((own, self.expect(own).await), 0);
            self.with(move |it, env| it.replica(tp).map(|(it, log)| it.secure_copy(env, log, pending_ack)))
                .await;
        }
        let answers = if partitions.is_empty() { Vec::new() } else { self.wait(REQUEST_TIMEOUT_MS).await };
        let mut complete = Vec::new();
        for (tp, answer) in partitions.into_iter().zip(answers) {
            if matches!(answer, Message::Produced { result: Ok(_), .. }) && self.sync(tp).await.is_some() {
                complete.push(tp);
            }
        }
        let image = self.image().await;
        let mut report = self.logs().await;
        for tp in complete {
            let topic = image.topic_by_id(tp.topic).and_then(|it| report.topics.get_mut(&*it.name));
            if let Some(status) = topic.and_then(|it| it.partitions[tp.partition as usize].as_mut()) {
                status.is_complete = true;
            }
        }
        report
    }

    /// Syncs a log up to its current end. Returns `None` if the log is gone or its disk hangs.
    pub(super) async fn sync(&self, tp: TopicPartitionId) -> Option<()> {
        let end = self.with(move |broker, _| Some(broker.replica(tp)?.1.end())).await?;
        self.wait(SYNC_MS).await;
        self.with(
            move |it, env| {
                if env.hangs { None } else { it.replica(tp).map(|(_, log)| log.make_durable(end)) }
            },
        )
        .await
    }
}
