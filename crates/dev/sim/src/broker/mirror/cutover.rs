//! The steps of a mirror's cutover. Simulates `cutover.rs` of `ottla-mirror-manager`.

use std::collections::BTreeSet;

use ottla_metadata::Image;
use ottla_mirror_core::{
    Action, Status,
    cutover::{DrainCheck, SealedTopics},
    drain::SourceLeaders,
};
use ottla_mirror_state::{
    MirrorChange,
    stored::{self, MirroredTopic},
};
use ottla_types::{MirrorState, TopicPartitionId};

use super::{Broker, BrokerHandle, RETRY_MS};
use crate::{
    InjectedBug,
    broker::REQUEST_TIMEOUT_MS,
    env::Env,
    message::Message,
    mirroring::{MIRROR, MirrorRequest, MirrorResponse, OUTSIDE, TOPICS, alteration},
    replica::{PendingAck, SYNC_MS},
};

fn leaders(image: &Image) -> SourceLeaders {
    let of_topic = |(name, _)| Some(image.topic(name)?.iter().map(|(_, it)| it.leader).collect());
    let brokers = image.alive_brokers().map(|broker| broker.id).collect();
    SourceLeaders { brokers, topics: TOPICS.map(of_topic).into() }
}

impl BrokerHandle {
    pub(super) async fn finish_cutovers(self) {
        loop {
            if self.with(|broker, env| broker.is_first_broker(env)).await {
                let topics = MirroredTopic::all(&*self.image().await, MIRROR);
                if topics.iter().any(|topic| topic.state == MirrorState::Stopping) {
                    self.finish_ready(&topics).await;
                }
            }
            self.wait(3 * RETRY_MS).await;
        }
    }

    /// Makes a topic writable once the leaders of all its partitions are ready.
    async fn finish_ready(&self, topics: &[MirroredTopic]) {
        let DrainCheck { shortened, intact } =
            DrainCheck::from_responses(topics, &self.ask_brokers(&Action::Describe).await);
        for (topic, epoch) in shortened {
            self.ask_controller(alteration(MirrorChange::Cancel(topic, epoch))).await;
        }
        let mut ended = SealedTopics::from_responses(
            topics,
            &self.ask_brokers(&Action::WriteCutoverMarkers(intact)).await,
        );
        if ended.ready.is_empty() {
            return;
        }
        let answers = self.ask_brokers(&Action::LowerOffsets(ended.ends.clone())).await;
        if ended.on_offsets_lowered(&answers).is_ok() {
            self.ask_controller(alteration(MirrorChange::Finish(ended.ready))).await;
        }
    }

    /// Writes the cutover markers to the partitions of the stopping topics that this broker leads.
    pub(super) async fn end_copies(&self, names: BTreeSet<String>) -> Status {
        let ended = self.with(move |broker, env| {
            let all: Vec<_> = broker.replicas.keys().copied().collect();
            all.into_iter().filter(|tp| broker.end_copy(env, *tp, &names).is_some()).collect()
        });
        self.await_durable(ended.await).await
    }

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

impl Broker {
    fn is_first_broker(&self, env: &Env<'_>) -> bool {
        let first = self.image.brokers.values().find(|it| it.is_active());
        first.is_some_and(|it| it.id == self.id) && self.has_session(env.now)
    }

    /// Writes all cutover markers of a partition. Returns `None` unless this broker leads the partition and
    /// its mirror is stopping.
    fn end_copy(&mut self, env: &mut Env<'_>, tp: TopicPartitionId, names: &BTreeSet<String>) -> Option<()> {
        let name = names.get(&*self.image.topic_by_id(tp.topic)?.name)?;
        let copy = MirroredTopic::find(&self.image, MIRROR, name)?;
        let old_ids = stored::old_producer_ids(&self.image);
        let old_ids = if env.has_bug(InjectedBug::KeepCopiedProducers) { 0 } else { old_ids };
        let (replica, log) = if env.hangs { None } else { self.replica(tp) }?;
        if copy.lacks_drained(tp.partition, log.end()) {
            return None;
        }
        replica.end_copy(env, log, old_ids)
    }
}
