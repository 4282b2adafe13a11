//! Writes dead letters (KIP-1191): one record for each record that a share group has given up.
//!
//! A dead letter is written at least once. After a timeout or a change of leader, it can be written again.

mod batch;
mod target;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use ottla_cluster::{connections::Connections, controller::ActiveController};
use ottla_net::{blocking::block_in_place, peer::PeerOptions};
use ottla_protocol::messages::{
    ProduceRequest,
    produce_request::{PartitionProduceData, TopicProduceData},
};
use ottla_replica::{AppendOptions, Origin, Replica, ReplicaManager, Ticket};
use ottla_share::{DeadLetterSettings, ShareKey, delivery::DeadLetter};
use ottla_types::{Clock, ErrorCode, NodeId, Offset};

use self::{
    batch::{Built, LetterBatch, Limits, Sender},
    target::Target,
};
use crate::batches::DECOMPRESSIONS;

/// Maximum size in bytes of a batch with several dead letters. Further ones wait for the next batch.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// Maximum bytes of the source that are searched for one batch. Later records wait for the next batch.
const MAX_SEARCHED_BYTES: usize = 4 << 20;

/// Upper bound for the bytes of a Produce request beside its batch.
const REQUEST_OVERHEAD: usize = 1 << 10;

/// Longest wait in milliseconds for the in-sync replicas or the controller. Afterwards the attempt fails.
const TIMEOUT_MS: u16 = 15_000;

/// The version of Produce, which names topics by id. Every broker with dead letters has it.
const PRODUCE_VERSION: i16 = 13;

/// Writes the dead letters of all share partitions that this broker leads.
pub struct DeadLetters {
    replicas: Arc<ReplicaManager>,
    controller: OnceLock<ActiveController>,
    /// Connections for dead letters only, because each answer waits for the in-sync replicas.
    connections: Connections<NodeId>,
    clock: Arc<dyn Clock>,
}

impl DeadLetters {
    /// Creates the writer. `peers` are the settings for the inter-broker listener. The first dead letter for
    /// another broker opens a connection.
    #[must_use]
    pub fn new(replicas: Arc<ReplicaManager>, peers: PeerOptions, clock: Arc<dyn Clock>) -> Self {
        Self { replicas, controller: OnceLock::new(), connections: Connections::new(peers, 0), clock }
    }

    /// Sets the way to the controller, which creates missing topics. Only the first call has an effect.
    pub fn create_topics_with(&self, controller: ActiveController) {
        self.controller.get_or_init(|| controller);
    }

    /// Writes one batch with the first of `letters`, which are sorted and not empty. Returns an offset above
    /// the first one. All dead letters below that offset are durable.
    ///
    /// # Errors
    /// A text for the log, with the remedy. The caller tries again later.
    pub(crate) async fn write(
        &self,
        source: &Arc<Replica>,
        key: &ShareKey,
        settings: &DeadLetterSettings,
        letters: &[DeadLetter],
    ) -> Result<Offset, String> {
        let DeadLetterSettings { topic, copies_record } = settings;
        let (group, name) = (&*key.group, source.name());
        let failed = |reason: String| {
            format!(
                "Dead letters of group {group:?} for {name} cannot be written to topic {topic:?}: {reason}"
            )
        };
        let target = self.target(topic, name.partition).await.map_err(failed)?;
        let mut limits = self.limits(&target);
        loop {
            let sender =
                Sender { source: name, group, copies_record: *copies_record, now: self.clock.wall() };
            let built = block_in_place(|| fill(LetterBatch::new(sender, letters, limits), source));
            let built = built.map_err(failed)?;
            if built.letters == 0 {
                return Ok(built.end);
            }
            let error = self.produce(&target, &built.bytes).await.map_err(failed)?;
            // Compression by the leader can enlarge a batch, and the leader can have other defaults.
            match (error, limits.below(&built)) {
                (ErrorCode::NONE, _) => return Ok(built.end),
                (ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE, Some(lower)) => {
                    limits = lower
                }
                _ => return Err(failed(target.explain(error))),
            }
        }
    }

    /// Finds the target for the source's partition with this index. Creates the topic if that is allowed.
    async fn target(&self, topic: &str, partition: i32) -> Result<Target, String> {
        let find = || Target::find(&self.replicas.image(), &self.replicas.config(), topic, partition);
        if let Some(target) = find()? {
            return Ok(target);
        }
        let controller =
            self.controller.get().filter(|_| self.replicas.config().share.creates_dead_letter_topics);
        let controller =
            controller.ok_or_else(|| format!("the topic does not exist. {}", target::how_to_create()))?;
        let request = target::creation(topic).with_timeout_ms(TIMEOUT_MS.into());
        let answer = controller.send(request).await;
        // Another broker may have created the topic, so the answer only explains a missing one.
        find()?.ok_or_else(|| {
            let reason = match answer.map(|response| response.topics.into_iter().next()) {
                Ok(Some(result)) => match result.error_message.as_deref() {
                    Some(text) if !text.is_empty() => text.to_owned(),
                    _ => ErrorCode(result.error_code).to_string(),
                },
                Ok(None) => ErrorCode::UNKNOWN_SERVER_ERROR.to_string(),
                Err(error) => error.to_string(),
            };
            format!("the controller has not created the topic ({reason}). {}", target::how_to_create())
        })
    }

    fn limits(&self, target: &Target) -> Limits {
        let request = usize::try_from(self.replicas.config().sockets.request_max_bytes).unwrap_or(usize::MAX);
        let topic = target.config.max_message_bytes.min(target.config.segment_bytes as usize);
        let single = topic.min(request.saturating_sub(REQUEST_OVERHEAD));
        Limits { several: single.min(MAX_BATCH_BYTES), single }
    }

    /// Appends a batch with acks=all. Returns the leader's answer, or the reason why there is none.
    async fn produce(&self, target: &Target, batch: &Bytes) -> Result<ErrorCode, String> {
        let Target { id, leader, .. } = *target;
        let timeout = Duration::from_millis(TIMEOUT_MS.into());
        if leader == self.replicas.node() {
            return Ok(match self.append(target, batch) {
                Ok(ticket) => Ticket::wait_all(&[ticket], timeout).await[0],
                Err(error) => error,
            });
        }
        let config = self.replicas.config();
        let listener = config.listeners.inter_broker.as_deref().unwrap_or("PLAINTEXT");
        let peer = self.connections.to_broker(&self.replicas.image(), leader, listener);
        let peer = peer.ok_or_else(|| format!("broker {leader} has no listener {listener}. Add it"))?;
        let partition =
            PartitionProduceData::default().with_index(id.partition).with_records(Some(batch.clone()));
        let topic =
            TopicProduceData::default().with_topic_id(id.topic.0).with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(TIMEOUT_MS.into())
            .with_topic_data(vec![topic]);
        let versions = PRODUCE_VERSION..=PRODUCE_VERSION;
        let answer = peer.ask_within::<ProduceRequest>(2 * timeout, versions, |_| request).await;
        let (_, response) =
            answer.map_err(|error| format!("broker {leader} did not answer ({error}). Check that broker"))?;
        let result = response.responses.first().and_then(|topic| topic.partition_responses.first());
        Ok(result.map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |result| ErrorCode(result.error_code)))
    }

    fn append(&self, target: &Target, batch: &Bytes) -> Result<Ticket, ErrorCode> {
        let replica = self.replicas.by_id(target.id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let options = AppendOptions {
            acks: -1,
            origin: Origin::Client,
            version: PRODUCE_VERSION,
            frame: None,
            leader_epoch: None,
        };
        let appended = block_in_place(|| self.replicas.append(&replica, batch, &options));
        appended.map(|appended| appended.ticket).map_err(|refusal| refusal.code)
    }
}

/// Fills a batch with the records of `source`. Waits for the disk.
fn fill(mut letters: LetterBatch<'_>, source: &Arc<Replica>) -> Result<Built, String> {
    let unreadable =
        |error: String| format!("the records cannot be read ({error}). Check this broker's disk");
    // The first batch of the log can still hold deleted records. They must not be copied.
    letters.add_missing(source.view().log_start);
    let Some(from) = letters.wanted() else { return Ok(letters.build()) };
    let (mut batches, mut searched) = (source.batches(from), 0);
    while letters.wanted().is_some() && searched < MAX_SEARCHED_BYTES {
        match batches.next().transpose().map_err(|error| unreadable(error.to_string()))? {
            Some(batch) => {
                searched += batch.bytes.len();
                DECOMPRESSIONS.run(|| letters.add_batch(&batch));
            }
            None => letters.add_missing(Offset::MAX),
        }
    }
    Ok(letters.build())
}
