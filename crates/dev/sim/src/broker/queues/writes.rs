//! The writes that a share partition's leader issues: share state and dead letters.

use ottla_metadata::Image;
use ottla_replica_core::Partition;
use ottla_share_core::delivery::{DeadLetter, SharePartition};
use ottla_share_state::{
    errors::is_retriable,
    state::{Command, Write},
};
use ottla_types::{ErrorCode, Millis, NO_LEADER, Offset, TopicPartitionId};

use super::{Queue, answer, history};
use crate::{
    InjectedBug,
    broker::share_states::StateStore,
    env::Env,
    log::Payload,
    message::Message,
    network::BatchPosition,
    replica::own_batch,
    sharing::{DEAD_LETTERS, ShareEvent},
};

/// Time in milliseconds after which dead letters are sent again, unless they were acknowledged.
const LETTERS_MS: i64 = 200;

/// Dead letters in flight.
pub(super) struct DeadLettersInFlight {
    id: u64,
    letters: Vec<DeadLetter>,
    pub(super) deadline: Millis,
}

impl Queue {
    pub(super) fn write_state(&mut self, env: &mut Env<'_>, store: &mut StateStore, partition: &Partition) {
        let Some(mut write) = self.core.as_mut().and_then(SharePartition::take_write) else { return };
        write.history = history(env, partition).recent();
        self.writing = std::mem::take(&mut self.unwritten);
        self.note(env, ShareEvent::Writes { start: write.start });
        store.ask(env, self.id, self.key(), Command::Write(Write { key: self.key(), write }));
    }

    /// Handles the result of a state write. Returns false if the share partition must be reloaded.
    pub(super) fn written(&mut self, env: &mut Env<'_>, result: Result<(), ErrorCode>) -> bool {
        let result = if env.has_bug(InjectedBug::IgnoreFailedWrite) { Ok(()) } else { result };
        let Some(core) = &mut self.core else { return false };
        core.on_write_finished(result.is_ok());
        let start = core.stored_start();
        self.note(env, ShareEvent::Stored { start });
        for request in std::mem::take(&mut self.writing) {
            match result {
                Ok(()) => self.confirm(env, request),
                Err(code) => answer(env, request.client, Err(code)),
            }
        }
        result.err().is_none_or(is_retriable)
    }

    /// Sends the pending dead letters as one record, with acks=all.
    pub(super) fn write_letters(&mut self, env: &mut Env<'_>, image: &Image) {
        self.letters.take_if(|sent| sent.deadline <= env.now);
        let Some(core) = self.core.as_mut() else { return };
        if self.letters.is_some() {
            return;
        }
        let letters = core.dead_letters();
        if letters.is_empty() {
            return;
        }
        if env.has_bug(InjectedBug::FinishBeforeDeadLetter) {
            core.archive(&letters, Offset::MAX);
        }
        let id = env.id();
        if let Some(topic) = image.topic(DEAD_LETTERS)
            && let Some(leader) = topic.partition(0).map(|it| it.leader).filter(|it| *it != NO_LEADER)
        {
            let offsets = letters.iter().flat_map(|letter| letter.offsets.clone()).collect();
            let tp = TopicPartitionId { topic: topic.id, partition: 0 };
            let batch = own_batch(env, tp, 1, Payload::DeadLetters { source: self.tp, offsets });
            env.send(leader, Message::Produce { turn: BatchPosition::first(id), id, tp, batch });
        }
        self.letters = Some(DeadLettersInFlight { id, letters, deadline: env.now.plus(LETTERS_MS) });
    }

    /// Archives the records whose dead letters were written by the request with this id.
    pub(in crate::broker) fn letters_written(&mut self, id: u64) {
        if let (Some(sent), Some(core)) = (self.letters.take_if(|sent| sent.id == id), &mut self.core) {
            core.archive(&sent.letters, Offset::MAX);
        }
    }
}
