//! Delays responses that name a lost broker until the controller has handled the loss (docs/adr/0011).
//!
//! When a broker is lost, its clients immediately ask another broker for the new leaders, which the
//! controller may not have elected yet. If the response names the old leader, some clients, such as
//! librdkafka, wait a second before they ask again. Such a response is therefore delayed until the controller
//! has fenced the broker and elected new leaders, which usually takes milliseconds. The delay is limited to
//! half a second. Because the client may ask before this broker has noticed the loss, the brokers that a
//! response names are probed first (see `probes`).
//!
//! Responses keep listing a lost broker for a while, although it no longer leads any partition. If the first
//! response with the new leader omitted the old one, librdkafka would ignore the new leader for a second. As
//! in Kafka, a broker that has shut down cleanly is not listed, because tools that contact every broker would
//! fail.

use std::{sync::Arc, time::Duration};

use ottla_metadata::{BrokerRegistration, Image};
use ottla_types::NodeId;
use tokio::time::{Instant, timeout_at};

use super::{BrokerIncarnation, PeerHealth, probes::probe_all};

/// Maximum time that responses wait for the controller's decision about a broker, measured from its loss.
const DECISION_TIMEOUT: Duration = Duration::from_millis(500);

impl PeerHealth {
    /// True if Metadata responses list this broker.
    pub fn is_listed(&self, broker: &BrokerRegistration) -> bool {
        // A missing broker may be fenced before `mark_fenced` is called.
        let is_lost = || {
            self.holds((broker.id, broker.epoch), |it| it.was_recently_fenced() || it.missing_since.is_some())
        };
        // A broker that is shutting down may close its connections before this one learns that it is fenced.
        !broker.fenced || (!broker.in_controlled_shutdown && is_lost())
    }

    /// True if a response has to wait for [`wait_for_liveness`](Self::wait_for_liveness), because it names a
    /// broker that may be lost. `is_in_response` returns true for the brokers in the response.
    pub fn needs_liveness_check(self: &Arc<Self>, mut is_in_response: impl FnMut(NodeId) -> bool) -> bool {
        !self.probe_states(&mut is_in_response).is_empty()
            || self.pending_decision(&mut is_in_response).is_some()
    }

    /// Waits until each broker in a response has shown that it is alive, the controller has handled its loss,
    /// or a timeout expires.
    ///
    /// `is_in_response` returns true if a response built from the given image would name the given broker.
    /// Afterwards, the caller must build the response from the newest image.
    pub async fn wait_for_liveness(self: &Arc<Self>, is_in_response: impl Fn(&Image, NodeId) -> bool) {
        let image = self.image.get();
        probe_all(self.probe_states(|broker| is_in_response(&image, broker))).await;
        let image = self.image.get();
        let decision = self.pending_decision(&mut |broker| is_in_response(&image, broker));
        if let Some(decision) = decision {
            decision.await;
        }
    }

    /// Returns a future to wait for if a response would name a missing broker. `is_in_response` returns true
    /// for the brokers in the response. The future completes when the controller has handled the loss, when
    /// the broker responds again, or after a timeout.
    pub fn pending_decision(
        self: &Arc<Self>,
        is_in_response: &mut dyn FnMut(NodeId) -> bool,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let awaited = self.awaited_decisions().into_iter().filter(|(id, _)| is_in_response(*id));
        let until = awaited.map(|(_, until)| until).max()?;
        let health = self.clone();
        Some(async move {
            let mut watch = health.image.watch();
            let decided = async {
                loop {
                    let missing_cleared = health.missing_cleared.notified();
                    if health.awaited_decisions().is_empty() {
                        return;
                    }
                    tokio::select! {
                        () = missing_cleared => {}
                        _ = watch.changed() => {}
                    }
                }
            };
            let _ = timeout_at(until, decided).await;
        })
    }

    /// Returns the recently lost brokers that the controller has not handled yet, each with the deadline for
    /// waiting.
    fn awaited_decisions(&self) -> Vec<(NodeId, Instant)> {
        let table = self.table.lock();
        let losses =
            table.iter().filter_map(|(lost, it)| Some((*lost, it.missing_since? + DECISION_TIMEOUT)));
        let recent: Vec<_> = losses.filter(|(_, until)| *until > Instant::now()).collect();
        // The next check scans all partitions.
        drop(table);
        let awaited =
            recent.into_iter().filter(|(lost, _)| awaits_controller_decision(&self.image.load(), *lost));
        awaited.map(|((id, _), until)| (id, until)).collect()
    }
}

/// True if the controller is still expected to act on the loss of this broker process: it has neither been
/// fenced nor replaced, and there is a change that the controller could make (see [`is_sole_isr_member`]).
fn awaits_controller_decision(image: &Image, (id, epoch): BrokerIncarnation) -> bool {
    image.broker(id).is_some_and(|broker| broker.epoch == epoch && !broker.fenced)
        && !is_sole_isr_member(image, id)
}

/// True if the broker is the only member of every ISR that it is in. The controller leaves it in those ISRs
/// until its session expires.
fn is_sole_isr_member(image: &Image, id: NodeId) -> bool {
    let partitions = image.topics.iter().flat_map(|topic| topic.partitions.iter());
    let mut own = partitions.filter(|partition| partition.is_in_sync(id)).peekable();
    own.peek().is_some() && own.all(|partition| partition.isr.len() == 1)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_codec::persisted::metadata::{PartitionRecord, TopicRecord};
    use ottla_metadata::{Image, ImageCell, MetadataEntry};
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
        assert!(health.pending_decision(&mut |_| true).is_none());
        health.mark_missing((2, 20));
        assert!(health.pending_decision(&mut |id| id == 1).is_none());
        let decision = health.pending_decision(&mut |id| id == 2).expect("missing");
        let mut decision = std::pin::pin!(decision);
        assert!(timeout(Duration::from_millis(100), &mut decision).await.is_err());
        // An image with another change.
        cell.publish(image(&[(1, 10, false), (2, 20, false)]));
        assert!(timeout(Duration::from_millis(100), &mut decision).await.is_err());
        cell.publish(image(&[(1, 10, false), (2, 20, true)]));
        timeout(Duration::from_millis(1), decision).await.expect("decided");
        assert!(health.pending_decision(&mut |id| id == 2).is_none());
    }

    #[test]
    fn stops_waiting_when_only_last_replicas_are_left() {
        let is_undecided = |in_sync_sets: &[&[NodeId]]| {
            let mut image = Image::clone(&image(&[(1, 10, false), (2, 20, false)]));
            let topic_id = uuid::Uuid::from_u128(500);
            image.apply(&MetadataEntry::at_level(
                TopicRecord { name: "t".into(), topic_id, ..Default::default() },
                25,
            ));
            for (partition_id, isr) in (0..).zip(in_sync_sets) {
                let record =
                    PartitionRecord { partition_id, topic_id, isr: isr.to_vec(), ..Default::default() };
                image.apply(&MetadataEntry::at_level(record, 25));
            }
            awaits_controller_decision(&image, (2, 20))
        };
        assert!(is_undecided(&[&[2], &[2, 1]]));
        assert!(!is_undecided(&[&[2], &[1]]));
    }

    #[tokio::test(start_paused = true)]
    async fn stops_waiting_half_a_second_after_the_loss() {
        let (_cell, health) = health(&[(1, 10, false), (2, 20, false)]);
        health.mark_missing((2, 20));
        advance(Duration::from_millis(300)).await;
        // The time of the first report counts.
        health.mark_missing((2, 20));
        let began = Instant::now();
        health.pending_decision(&mut |_| true).expect("missing").await;
        assert!(began.elapsed() <= Duration::from_millis(201), "{:?}", began.elapsed());
        assert!(health.pending_decision(&mut |_| true).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn stops_waiting_when_the_broker_answers() {
        let (cell, health) = health(&[(1, 10, false), (2, 20, false)]);
        health.mark_missing((2, 20));
        let waiting = tokio::spawn(health.pending_decision(&mut |_| true).expect("missing"));
        advance(Duration::from_millis(10)).await;
        health.clear_missing((2, 20));
        timeout(Duration::from_millis(1), waiting).await.expect("found").expect("no panic");
        // A restarted broker has another epoch.
        health.mark_missing((2, 20));
        cell.publish(image(&[(1, 10, false), (2, 30, false)]));
        assert!(health.pending_decision(&mut |_| true).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn lists_a_lost_broker_for_a_while() {
        let (_cell, health) = health(&[]);
        assert!(health.is_listed(&broker(2, 20, false)));
        assert!(!health.is_listed(&broker(2, 20, true)));
        health.mark_missing((2, 20));
        assert!(health.is_listed(&broker(2, 20, true)));
        health.mark_fenced((2, 20));
        health.clear_missing((2, 20));
        assert!(health.is_listed(&broker(2, 20, true)));
        assert!(!health.is_listed(&broker(2, 30, true)));
        advance(LINGER).await;
        assert!(!health.is_listed(&broker(2, 20, true)));
    }

    #[test]
    fn omits_a_broker_when_it_has_shut_down_cleanly() {
        let (_cell, health) = health(&[]);
        let stopping = |fenced| BrokerRegistration { in_controlled_shutdown: true, ..broker(2, 20, fenced) };
        health.mark_missing((2, 20));
        health.mark_fenced((2, 20));
        assert!(health.is_listed(&stopping(false)));
        assert!(!health.is_listed(&stopping(true)));
    }
}
