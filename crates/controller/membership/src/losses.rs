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

use std::{
    collections::{HashMap, HashSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ottla_metadata::{BrokerRegistration, Image, ImageCell};
use ottla_types::NodeId;
use parking_lot::Mutex;
use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

use crate::probes::{ProbedConnection, Probes};

/// Longest time that answers wait for the decision about a broker, counted from its loss.
const DECISION_TIMEOUT: Duration = Duration::from_millis(500);
/// Time for which Metadata responses still list a lost broker.
const LINGER: Duration = Duration::from_secs(5);

/// One run of a broker's process: broker id and broker epoch.
type Start = (NodeId, i64);

/// Brokers that are missing or have just gone. [`neighbours`](crate::neighbours) reports them, and handlers
/// ask for them.
#[derive(Debug)]
pub struct Losses {
    image: Arc<ImageCell>,
    known: Mutex<Known>,
    /// True if a broker is missing. Read without the lock.
    any_missing: AtomicBool,
    found: Notify,
    probes: Arc<Probes>,
}

#[derive(Debug, Default)]
struct Known {
    /// Brokers that cannot be reached, with the time of the loss. The controller has not decided about them.
    missing: HashMap<Start, Instant>,
    /// Brokers that were fenced after a loss, with the time when this broker learned of it.
    gone: HashMap<Start, Instant>,
    /// Missing brokers whose processes have ended.
    ended: HashSet<Start>,
}

impl Losses {
    /// Creates the state without any lost broker.
    pub fn new(image: Arc<ImageCell>) -> Self {
        let known = Mutex::default();
        let any_missing = AtomicBool::new(false);
        Self { image, known, any_missing, found: Notify::new(), probes: Arc::default() }
    }

    /// Adds a connection to another broker, over which probes can be sent.
    pub fn connected(&self, id: NodeId) -> ProbedConnection {
        ProbedConnection::new(self.probes.clone(), id)
    }

    /// Notes that the broker with this epoch is missing: its connection was lost, or its port refuses
    /// connections.
    pub fn missing(&self, id: NodeId, epoch: i64) {
        let mut known = self.known.lock();
        known.missing.entry((id, epoch)).or_insert_with(Instant::now);
        self.any_missing.store(true, Ordering::Release);
    }

    /// Notes that the broker has answered, or that the controller has decided about it.
    pub fn found(&self, id: NodeId, epoch: i64) {
        let mut known = self.known.lock();
        known.ended.remove(&(id, epoch));
        if known.missing.remove(&(id, epoch)).is_some() {
            self.any_missing.store(!known.missing.is_empty(), Ordering::Release);
            self.found.notify_waiters();
        }
    }

    /// Notes that the process of a missing broker has ended: it has closed its connection in order, and its
    /// port has then refused. A firewall can refuse connections, too, but it resets the open ones.
    ///
    /// Later silence changes nothing, because a container's address vanishes soon after its process.
    pub(crate) fn ended(&self, start: Start) {
        self.known.lock().ended.insert(start);
    }

    /// True if the process of the broker with this epoch has ended, and the controller has not fenced it.
    pub(crate) fn has_ended(&self, id: NodeId, epoch: i64) -> bool {
        self.known.lock().ended.contains(&(id, epoch))
    }

    /// True if the broker with this epoch is missing.
    pub fn is_missing(&self, id: NodeId, epoch: i64) -> bool {
        self.known.lock().missing.contains_key(&(id, epoch))
    }

    /// True if the broker with this epoch was fenced a few seconds ago, after it was lost.
    pub fn has_just_gone(&self, id: NodeId, epoch: i64) -> bool {
        self.known.lock().gone.get(&(id, epoch)).is_some_and(|at| at.elapsed() < LINGER)
    }

    /// Notes that the broker with this epoch was fenced because it was lost. Producers and consumers lose
    /// no time if answers still list it, because its port refuses connections at once.
    pub fn gone(&self, id: NodeId, epoch: i64) {
        let now = Instant::now();
        let mut known = self.known.lock();
        known.gone.retain(|_, at| now.duration_since(*at) < LINGER);
        known.gone.insert((id, epoch), now);
    }

    /// True if Metadata responses list this broker.
    pub fn is_listed(&self, broker: &BrokerRegistration) -> bool {
        let id = broker.id;
        let epoch = broker.epoch;
        // A missing broker may be fenced before `gone` is called.
        let is_lost = || self.has_just_gone(id, epoch) || self.is_missing(id, epoch);
        // A broker that shuts down may close its connections before this one has read that it is fenced.
        !broker.fenced || (!broker.in_controlled_shutdown && is_lost())
    }

    /// True if an answer has to wait for [`verified`](Self::verified), because it names a broker that may be
    /// lost. `names` returns true for the brokers in the answer.
    pub fn is_in_doubt(self: &Arc<Self>, mut names: impl FnMut(NodeId) -> bool) -> bool {
        self.probes.are_needed(&mut names) || self.decision(&mut names).is_some()
    }

    /// Waits until each broker in an answer has shown that it is alive, or until the controller has decided
    /// about its loss. Gives up after a timeout. `names` returns true if an answer from this image names this
    /// broker. Afterwards, the caller must create the answer from the newest image.
    pub async fn verified(self: &Arc<Self>, names: impl Fn(&Image, NodeId) -> bool) {
        let image = self.image.get();
        self.probes.want(|broker| names(&image, broker)).over().await;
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
        if !self.any_missing.load(Ordering::Acquire) {
            return None;
        }
        let now = Instant::now();
        let image = self.image.get();
        let waits_for = |(start, since): (&Start, &Instant)| {
            let until = *since + DECISION_TIMEOUT;
            (until > now && undecided(&image, *start) && concerns(start.0)).then_some(until)
        };
        let until = self.known.lock().missing.iter().filter_map(waits_for).max()?;
        let losses = self.clone();
        Some(async move {
            let mut watch = losses.image.watch();
            let decided = async {
                loop {
                    let found = losses.found.notified();
                    if !losses.is_undecided() {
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

    fn is_undecided(&self) -> bool {
        let image = self.image.load();
        self.known.lock().missing.keys().any(|start| undecided(&image, *start))
    }
}

/// True if the controller has not yet fenced, replaced or spared this run of a broker.
fn undecided(image: &Image, (id, epoch): Start) -> bool {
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
    use ottla_metadata::{Fact, Image};
    use tokio::time::{advance, timeout};

    use super::*;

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

    fn losses(brokers: &[(NodeId, i64, bool)]) -> (Arc<ImageCell>, Arc<Losses>) {
        let cell = Arc::new(ImageCell::new(image(brokers)));
        (cell.clone(), Arc::new(Losses::new(cell)))
    }

    #[tokio::test(start_paused = true)]
    async fn waits_until_a_missing_broker_is_fenced() {
        let (cell, losses) = losses(&[(1, 10, false), (2, 20, false)]);
        assert!(losses.decision(&mut |_| true).is_none());
        losses.missing(2, 20);
        assert!(losses.decision(&mut |id| id == 1).is_none());
        let decision = losses.decision(&mut |id| id == 2).expect("missing");
        let mut decision = std::pin::pin!(decision);
        assert!(timeout(Duration::from_millis(100), &mut decision).await.is_err());
        // An image with another change.
        cell.publish(image(&[(1, 10, false), (2, 20, false)]));
        assert!(timeout(Duration::from_millis(100), &mut decision).await.is_err());
        cell.publish(image(&[(1, 10, false), (2, 20, true)]));
        timeout(Duration::from_millis(1), decision).await.expect("decided");
        assert!(losses.decision(&mut |id| id == 2).is_none());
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
        let (_cell, losses) = losses(&[(1, 10, false), (2, 20, false)]);
        losses.missing(2, 20);
        advance(Duration::from_millis(300)).await;
        // The time of the first report counts.
        losses.missing(2, 20);
        let began = Instant::now();
        losses.decision(&mut |_| true).expect("missing").await;
        assert!(began.elapsed() <= Duration::from_millis(201), "{:?}", began.elapsed());
        assert!(losses.decision(&mut |_| true).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn stops_waiting_when_the_broker_answers() {
        let (cell, losses) = losses(&[(1, 10, false), (2, 20, false)]);
        losses.missing(2, 20);
        let waiting = tokio::spawn(losses.decision(&mut |_| true).expect("missing"));
        advance(Duration::from_millis(10)).await;
        losses.found(2, 20);
        timeout(Duration::from_millis(1), waiting).await.expect("found").expect("no panic");
        // A restarted broker has another epoch.
        losses.missing(2, 20);
        cell.publish(image(&[(1, 10, false), (2, 30, false)]));
        assert!(losses.decision(&mut |_| true).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn lists_a_lost_broker_for_a_while() {
        let (_cell, losses) = losses(&[]);
        assert!(losses.is_listed(&broker(2, 20, false)));
        assert!(!losses.is_listed(&broker(2, 20, true)));
        losses.missing(2, 20);
        assert!(losses.is_listed(&broker(2, 20, true)));
        losses.gone(2, 20);
        losses.found(2, 20);
        assert!(losses.is_listed(&broker(2, 20, true)));
        assert!(!losses.is_listed(&broker(2, 30, true)));
        advance(LINGER).await;
        assert!(!losses.is_listed(&broker(2, 20, true)));
    }

    #[test]
    fn omits_a_broker_when_it_has_shut_down_cleanly() {
        let (_cell, losses) = losses(&[]);
        let stopping = |fenced| BrokerRegistration { in_controlled_shutdown: true, ..broker(2, 20, fenced) };
        losses.missing(2, 20);
        losses.gone(2, 20);
        assert!(losses.is_listed(&stopping(false)));
        assert!(!losses.is_listed(&stopping(true)));
    }
}
