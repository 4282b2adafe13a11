//! Lost brokers, and answers that wait for the controller's decision about them (docs/adr/0011).
//!
//! When a broker is lost, its clients ask another broker for the new leaders at once. The controller may not
//! have elected them yet. If the answer names the old leader, some clients ask again only after a second
//! (librdkafka does). So an answer that would name a lost broker waits for the controller's decision: the
//! controller fences the broker and elects new leaders. This takes milliseconds, and half a second at most.
//! The client may also ask before this broker has noticed the loss. Therefore the brokers in an answer are
//! first probed, see `probes`.
//!
//! Answers still list a lost broker for a while, although it leads no partition. If the first answer with the
//! new leader lacked the old one, librdkafka would ignore the new leader for a second. A broker that has
//! shut down cleanly is not listed, as in Kafka, because tools that ask every broker would fail.

use std::{sync::Arc, time::Duration};

use ottla_metadata::{BrokerRegistration, Image};
use ottla_types::NodeId;
use tokio::time::{Instant, timeout_at};

use super::{PeerHealth, Process, probes::probe_all};

/// Longest time that answers wait for the decision about a broker, counted from its loss.
const DECISION_TIMEOUT: Duration = Duration::from_millis(500);

impl PeerHealth {
    /// True if Metadata responses list this broker.
    pub fn is_listed(&self, broker: &BrokerRegistration) -> bool {
        // A missing broker may be fenced before `gone` is called.
        let is_lost =
            || self.holds((broker.id, broker.epoch), |it| it.has_just_gone() || it.missing.is_some());
        // A broker that shuts down may close its connections before this one has read that it is fenced.
        !broker.fenced || (!broker.in_controlled_shutdown && is_lost())
    }

    /// True if an answer has to wait for [`verified`](Self::verified), because it names a broker that may be
    /// lost. `names` returns true for the brokers in the answer.
    pub fn is_in_doubt(self: &Arc<Self>, mut names: impl FnMut(NodeId) -> bool) -> bool {
        !self.lines(&mut names).is_empty() || self.decision(&mut names).is_some()
    }

    /// Waits until each broker in an answer has shown that it is alive, or until the controller has decided
    /// about its loss. Gives up after a timeout. `names` returns true if an answer from this image names this
    /// broker. Afterwards, the caller must create the answer from the newest image.
    pub async fn verified(self: &Arc<Self>, names: impl Fn(&Image, NodeId) -> bool) {
        let image = self.image.get();
        probe_all(self.lines(|broker| names(&image, broker))).await;
        let image = self.image.get();
        let decision = self.decision(&mut |broker| names(&image, broker));
        if let Some(decision) = decision {
            decision.await;
        }
    }

    /// Returns a future if an answer would name a missing broker. `concerns` returns true for the brokers in
    /// the answer. The future ends when the controller has decided about the broker, when the broker answers
    /// again, or after a timeout.
    pub fn decision(
        self: &Arc<Self>,
        concerns: &mut dyn FnMut(NodeId) -> bool,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let until =
            self.awaited_decisions().into_iter().filter(|(id, _)| concerns(*id)).map(|it| it.1).max()?;
        let health = self.clone();
        Some(async move {
            let mut watch = health.image.watch();
            let decided = async {
                loop {
                    let found = health.found.notified();
                    if health.awaited_decisions().is_empty() {
                        return;
                    }
                    tokio::select! {
                        () = found => {}
                        _ = watch.changed() => {}
                    }
                }
            };
            let _ = timeout_at(until, decided).await;
        })
    }

    /// Returns the recently lost brokers about which the controller has not decided, each with the end of the
    /// wait for that.
    fn awaited_decisions(&self) -> Vec<(NodeId, Instant)> {
        let mut losses: Vec<_> = self
            .table
            .lock()
            .iter()
            .filter_map(|(lost, it)| Some((*lost, it.missing? + DECISION_TIMEOUT)))
            .collect();
        // The second test scans all partitions.
        losses.retain(|(lost, until)| *until > Instant::now() && undecided(&self.image.load(), *lost));
        losses.into_iter().map(|((id, _), until)| (id, until)).collect()
    }
}

/// True if the controller has not yet fenced, replaced or spared this run of a broker.
fn undecided(image: &Image, (id, epoch): Process) -> bool {
    image.broker(id).is_some_and(|broker| broker.epoch == epoch && !broker.fenced) && !is_spared(image, id)
}

/// True if the broker is the only member of all its in-sync sets. It keeps these until its session ends.
fn is_spared(image: &Image, id: NodeId) -> bool {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
    let mut own = partitions.filter(|partition| partition.is_in_sync(id)).peekable();
    own.peek().is_some() && own.all(|partition| partition.isr.len() == 1)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_codec::persisted::metadata::{PartitionRecord, TopicRecord};
    use ottla_metadata::{Fact, Image, ImageCell};
    use tokio::time::{advance, timeout};

    use super::*;
    use crate::health::LINGER;

    fn broker(id: NodeId, epoch: i64, fenced: bool) -> BrokerRegistration {
        BrokerRegistration {
            id,
            epoch,
            incarnation_id: uuid::Uuid::nil(),
            listeners: Vec::new(),
            features: Vec::new(),
            rack: None,
            fenced,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
            cordoned_log_dirs: None,
        }
    }

    fn image(brokers: &[(NodeId, i64, bool)]) -> Arc<Image> {
        let brokers = brokers.iter().map(|one| (one.0, Arc::new(broker(one.0, one.1, one.2))));
        Arc::new(Image { brokers: Arc::new(brokers.collect()), ..Image::new() })
    }

    fn health(brokers: &[(NodeId, i64, bool)]) -> (Arc<ImageCell>, Arc<PeerHealth>) {
        let cell = Arc::new(ImageCell::new(image(brokers)));
        (cell.clone(), Arc::new(PeerHealth::new(cell)))
    }

    #[tokio::test(start_paused = true)]
    async fn waits_until_a_missing_broker_is_fenced() {
        let (cell, health) = health(&[(1, 10, false), (2, 20, false)]);
        assert!(health.decision(&mut |_| true).is_none());
        health.missing((2, 20));
        assert!(health.decision(&mut |id| id == 1).is_none());
        let decision = health.decision(&mut |id| id == 2).expect("missing");
        let mut decision = std::pin::pin!(decision);
        assert!(timeout(Duration::from_millis(100), &mut decision).await.is_err());
        // An image with another change.
        cell.publish(image(&[(1, 10, false), (2, 20, false)]));
        assert!(timeout(Duration::from_millis(100), &mut decision).await.is_err());
        cell.publish(image(&[(1, 10, false), (2, 20, true)]));
        timeout(Duration::from_millis(1), decision).await.expect("decided");
        assert!(health.decision(&mut |id| id == 2).is_none());
    }

    #[test]
    fn stops_waiting_when_only_last_replicas_are_left() {
        let is_undecided = |in_sync_sets: &[&[NodeId]]| {
            let mut image = Image::clone(&image(&[(1, 10, false), (2, 20, false)]));
            let topic_id = uuid::Uuid::from_u128(500);
            image
                .apply(&Fact::at_level(TopicRecord { name: "t".into(), topic_id, ..Default::default() }, 25));
            for (partition_id, isr) in (0..).zip(in_sync_sets) {
                let record =
                    PartitionRecord { partition_id, topic_id, isr: isr.to_vec(), ..Default::default() };
                image.apply(&Fact::at_level(record, 25));
            }
            undecided(&image, (2, 20))
        };
        assert!(is_undecided(&[&[2], &[2, 1]]));
        assert!(!is_undecided(&[&[2], &[1]]));
    }

    #[tokio::test(start_paused = true)]
    async fn stops_waiting_half_a_second_after_the_loss() {
        let (_cell, health) = health(&[(1, 10, false), (2, 20, false)]);
        health.missing((2, 20));
        advance(Duration::from_millis(300)).await;
        // The time of the first report counts.
        health.missing((2, 20));
        let began = Instant::now();
        health.decision(&mut |_| true).expect("missing").await;
        assert!(began.elapsed() <= Duration::from_millis(201), "{:?}", began.elapsed());
        assert!(health.decision(&mut |_| true).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn stops_waiting_when_the_broker_answers() {
        let (cell, health) = health(&[(1, 10, false), (2, 20, false)]);
        health.missing((2, 20));
        let waiting = tokio::spawn(health.decision(&mut |_| true).expect("missing"));
        advance(Duration::from_millis(10)).await;
        health.found((2, 20));
        timeout(Duration::from_millis(1), waiting).await.expect("found").expect("no panic");
        // A restarted broker has another epoch.
        health.missing((2, 20));
        cell.publish(image(&[(1, 10, false), (2, 30, false)]));
        assert!(health.decision(&mut |_| true).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn lists_a_lost_broker_for_a_while() {
        let (_cell, health) = health(&[]);
        assert!(health.is_listed(&broker(2, 20, false)));
        assert!(!health.is_listed(&broker(2, 20, true)));
        health.missing((2, 20));
        assert!(health.is_listed(&broker(2, 20, true)));
        health.gone((2, 20));
        health.found((2, 20));
        assert!(health.is_listed(&broker(2, 20, true)));
        assert!(!health.is_listed(&broker(2, 30, true)));
        advance(LINGER).await;
        assert!(!health.is_listed(&broker(2, 20, true)));
    }

    #[test]
    fn omits_a_broker_when_it_has_shut_down_cleanly() {
        let (_cell, health) = health(&[]);
        let stopping = |fenced| BrokerRegistration { in_controlled_shutdown: true, ..broker(2, 20, fenced) };
        health.missing((2, 20));
        health.gone((2, 20));
        assert!(health.is_listed(&stopping(false)));
        assert!(!health.is_listed(&stopping(true)));
    }
}
