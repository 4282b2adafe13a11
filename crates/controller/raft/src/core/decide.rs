//! Turns a command into raft entries, on the leader of the metadata quorum.
//!
//! 1. The state machine ("the machine", which is the controller in production) *decides* the command: it
//!    returns records and responses as a draft, without applying the records.
//! 2. The records are encoded as a Kafka record batch, which is proposed as one raft entry. If they exceed
//!    the size limit of a batch, the command is refused, unless the machine declares it *divisible*, meaning
//!    that it tolerates a commit of only its first batches.
//! 3. The machine *accepts* the draft: it applies the records to its speculative state, so that the next
//!    command sees them before they are committed. The responses and the audit log's lines are held back
//!    until the commit.

use bytes::Bytes;
use ottla_state_machine::{Ctx, Decision, RequestToken, StateMachine};
use ottla_types::Millis;

use super::{Core, epoch_of};
use crate::{Codec, MAX_BATCH_BYTES, SubmitError};

impl<M: StateMachine> Core<M> {
    /// Lets the machine decide a command, and proposes its records. The answer waits until they are
    /// committed.
    ///
    /// The records become one raft entry. Only a divisible command may be split across several entries.
    pub(super) fn decide(&mut self, token: RequestToken, command: M::Command, ctx: &mut Ctx<'_>) {
        let wall = ctx.wall;
        let is_divisible = M::is_divisible(&command);
        let Some(Decision { mut records, responses }) = self.machine.draft(ctx, token, command) else {
            return;
        };
        let mut batches = Vec::new();
        let encoded = match records.is_empty() {
            true => Ok(()),
            false => encode(&self.codec, &records, wall, &mut batches),
        };
        let largest = batches.iter().map(|(_, data)| data.len()).max().unwrap_or(0);
        let refusal = match encoded {
            Err(why) => {
                tracing::error!("Refused a command whose records cannot be encoded: {why}");
                Some(SubmitError::Invalid)
            }
            Ok(()) if largest > MAX_BATCH_BYTES || (batches.len() > 1 && !is_divisible) => {
                let bytes = batches.iter().map(|(_, data)| data.len()).sum();
                tracing::warn!(
                    "Refused a command with {bytes} bytes of records; the limit is {MAX_BATCH_BYTES}"
                );
                Some(SubmitError::TooLarge { bytes })
            }
            Ok(()) => self.propose(&mut records, batches, wall).err(),
        };
        match refusal {
            Some(error) => responses.into_iter().for_each(|(token, _)| self.respond(token, Err(error))),
            None => {
                self.machine.accept(Decision { records, responses });
                self.machine.hold_audit();
            }
        }
    }

    /// Proposes each batch as one entry. The records of all batches but the last are removed from `records`
    /// and applied to the speculative state, which includes uncommitted decisions.
    fn propose(
        &mut self,
        records: &mut Vec<M::Record>,
        batches: Vec<(usize, Bytes)>,
        wall: Millis,
    ) -> Result<(), SubmitError> {
        let last = batches.len().saturating_sub(1);
        for (index, (count, data)) in batches.into_iter().enumerate() {
            if let Err(error) = self.raw_node.propose(Vec::new(), data.into()) {
                tracing::warn!("Dropped a decision that could not be proposed: {error}");
                return Err(SubmitError::Lost);
            }
            // Decoding a batch yields a synthetic first record with the leader epoch and timestamp. The
            // leader applies the original records without decoding them, so it adds that record here to
            // arrive at the same state as the other members.
            records.insert(0, (self.codec.stamp)(epoch_of(self.raw_node.raft.term), wall));
            if index < last {
                // The range is inclusive because it covers the synthetic record too.
                let records = records.drain(..=count).collect();
                self.machine.accept(Decision { records, responses: Vec::new() });
            }
        }
        Ok(())
    }
}

/// Encodes records into a small number of batches of at most [`MAX_BATCH_BYTES`], each paired with its record
/// count. Only a batch with a single record may be larger.
pub(super) fn encode<M: StateMachine>(
    codec: &Codec<M>,
    records: &[M::Record],
    at: Millis,
    batches: &mut Vec<(usize, Bytes)>,
) -> Result<(), String> {
    let data = (codec.encode)(records, at)?;
    if data.len() <= MAX_BATCH_BYTES || records.len() == 1 {
        batches.push((records.len(), data));
        return Ok(());
    }
    drop(data);
    let (first, rest) = records.split_at(records.len() / 2);
    encode(codec, first, at, batches)?;
    encode(codec, rest, at, batches)
}
