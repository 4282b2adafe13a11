//! Decides from the brokers' responses how the cutover of each topic continues.
//!
//! A mirror topic is a read-only copy of a topic in another cluster, and its *cutover* makes it writable. An
//! emergency cutover begins at once. A planned one begins after a [drain](crate::drain), which waits until
//! everything is copied and stores the partitions' end offsets. In both cases, the topic enters the state
//! `Stopping`, and one broker repeats these steps until the topic has left that state:
//!
//! 1. It sends `Describe` to all brokers. [`DrainCheck`] finds the topics whose logs have lost records since
//!    the drain. The controller cancels their cutovers (`Cancel`), so that they are mirrored again.
//! 2. For the other topics, it sends `WriteCutoverMarkers`. Each leader writes abort markers, which end the
//!    transactions that the source left open and reset producer ids that both clusters may have issued.
//!    [`SealedTopics`] collects the topics in which all leaders have replicated and fsynced them.
//! 3. It sends `LowerOffsets`, so that no group's committed offset lies beyond the mirrored records.
//! 4. The controller makes the topics writable (`Finish`).
//!
//! A topic's *first local leader epoch* (`own_epoch`) is the epoch from which on batches are written by this
//! cluster instead of being copied. Each cutover gets a higher one, so it also identifies the cutover. The
//! `topics` arguments must have been read from the metadata before the queries were sent.

use std::collections::BTreeSet;

use ottla_mirror_state::stored::MirroredTopic;
use ottla_types::{LeaderEpoch, MirrorState, Offset};

use crate::{Status, TopicStatus};

/// The stopping topics, split by whether their logs still reach the end offsets that the drain stored.
///
/// Cutover markers would prevent a topic from being mirrored again if its cutover is canceled, so no leader
/// writes one before all leaders have reported.
#[derive(Debug, Default)]
pub struct DrainCheck {
    /// The topics that have lost records since their drain, each with its first local leader epoch, for
    /// `Cancel`.
    pub shortened: Vec<(String, LeaderEpoch)>,
    /// The topics for `WriteCutoverMarkers`.
    pub intact: BTreeSet<String>,
}

impl DrainCheck {
    /// Evaluates the merged responses to `Describe`.
    pub fn from_responses(topics: &[MirroredTopic], responses: &Status) -> Self {
        let mut check = Self::default();
        for mirrored in topics.iter().filter(|mirrored| mirrored.state == MirrorState::Stopping) {
            let name = mirrored.topic.name.to_string();
            match current_leaders(mirrored, responses) {
                Some((leaders, epoch)) if is_shortened(mirrored, leaders) => {
                    check.shortened.push((name, epoch))
                }
                // A planned cutover waits until all leaders have reported.
                None if !mirrored.drained_ends.is_empty() => {}
                _ => drop(check.intact.insert(name)),
            }
        }
        check
    }
}

/// The topics whose leaders have all completed `WriteCutoverMarkers`.
#[derive(Debug, Default)]
pub struct SealedTopics {
    /// The ends of their partitions, for `LowerOffsets`.
    pub ends: Vec<(String, i32, Offset)>,
    /// The topics for `Finish`, each with its first local leader epoch. Only valid after all responses to
    /// `LowerOffsets` have been passed to [`on_offsets_lowered`](Self::on_offsets_lowered).
    pub ready: Vec<(String, LeaderEpoch)>,
}

impl SealedTopics {
    /// Evaluates the merged responses to `WriteCutoverMarkers`.
    pub fn from_responses(topics: &[MirroredTopic], responses: &Status) -> Self {
        let mut sealed = Self::default();
        for mirrored in topics.iter().filter(|mirrored| mirrored.state == MirrorState::Stopping) {
            let Some((leaders, epoch)) = current_leaders(mirrored, responses) else { continue };
            if leaders.all(|it| it.is_complete) && !is_shortened(mirrored, leaders) {
                let name = mirrored.topic.name.to_string();
                sealed.ends.extend((0..).zip(leaders.ends()).map(|(index, end)| (name.clone(), index, end)));
                sealed.ready.push((name, epoch));
            }
        }
        sealed
    }

    /// Evaluates the merged responses to one `LowerOffsets`.
    ///
    /// # Errors
    /// The reason why no topic may become writable yet.
    pub fn on_offsets_lowered(&mut self, responses: &Status) -> Result<(), String> {
        if !responses.covers_all_groups() {
            return Err("a group coordinator of this cluster is not ready".to_owned());
        }
        // A broker that has not seen the topic's cutover yet may still copy committed offsets from the
        // source, which would undo the lowering.
        self.ready
            .retain(|(name, _)| responses.topics.get(name).is_some_and(|it| !it.state().precedes_cutover()));
        Ok(())
    }
}

/// Returns the leaders' reports about a topic and its first local leader epoch, if all leaders have seen its
/// cutover.
fn current_leaders<'a>(
    mirrored: &MirroredTopic,
    responses: &'a Status,
) -> Option<(&'a TopicStatus, LeaderEpoch)> {
    let leaders = responses.topics.get(&*mirrored.topic.name)?;
    mirrored.own_epoch.filter(|epoch| are_current(leaders, *epoch)).map(|epoch| (leaders, epoch))
}

/// True if all leaders have reported on the cutover with this first local leader epoch, or on a later one.
fn are_current(leaders: &TopicStatus, own_epoch: LeaderEpoch) -> bool {
    // A leader with a lower epoch is reporting an earlier cutover that was canceled, and may resume
    // mirroring.
    leaders.state() == MirrorState::Stopping && leaders.lowest(|it| Some(it.leader_epoch)) >= Some(own_epoch)
}

fn is_shortened(mirrored: &MirroredTopic, leaders: &TopicStatus) -> bool {
    leaders.ends().into_iter().zip(&mirrored.drained_ends).any(|(end, drained)| end < *drained)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionStatus;

    #[test]
    fn waits_when_a_leader_reports_an_earlier_cutover() {
        let leader = |leader_epoch| Some(PartitionStatus { leader_epoch, ..PartitionStatus::default() });
        let leaders = TopicStatus { state: "STOPPING".into(), partitions: vec![leader(30), leader(10)] };
        assert_eq!([10, 30].map(|own_epoch| are_current(&leaders, own_epoch)), [true, false]);
    }
}
