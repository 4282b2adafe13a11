//! Decides how the switch of each topic goes on. The topics are always from before the queries.

use std::collections::BTreeSet;

use ottla_mirror_state::stored::MirroredTopic;
use ottla_types::{LeaderEpoch, MirrorState, Offset};

use crate::{Status, TopicStatus};

/// The stopping topics, after a comparison with their drained ends.
///
/// Markers would keep a canceled copy from going on. So no leader writes one before all have reported.
#[derive(Debug, Default)]
pub struct Compared {
    /// The topics that have lost records since their drain, with their first own epochs, for `Cancel`.
    pub shortened: Vec<(String, LeaderEpoch)>,
    /// The topics for `EndCopy`.
    pub intact: BTreeSet<String>,
}

impl Compared {
    /// Judges the joined answers to `Describe`.
    pub fn of(topics: &[MirroredTopic], answers: &Status) -> Self {
        let mut compared = Self::default();
        for copy in topics.iter().filter(|copy| copy.state == MirrorState::Stopping) {
            let name = copy.topic.name.to_string();
            match current_leaders(copy, answers) {
                Some((leaders, epoch)) if is_shortened(copy, leaders) => {
                    compared.shortened.push((name, epoch))
                }
                None if !copy.drained_ends.is_empty() => {}
                _ => drop(compared.intact.insert(name)),
            }
        }
        compared
    }
}

/// The topics whose leaders have all ended their copies.
#[derive(Debug, Default)]
pub struct Ended {
    /// The ends of their partitions, for `LowerOffsets`.
    pub ends: Vec<(String, i32, Offset)>,
    /// The topics with their first own epochs, for `Finish`. First [note](Self::lowered) all answers.
    pub ready: Vec<(String, LeaderEpoch)>,
}

impl Ended {
    /// Judges the joined answers to `EndCopy`.
    pub fn of(topics: &[MirroredTopic], answers: &Status) -> Self {
        let mut ended = Self::default();
        for copy in topics.iter().filter(|copy| copy.state == MirrorState::Stopping) {
            let Some((leaders, epoch)) = current_leaders(copy, answers) else { continue };
            if leaders.all(|it| it.is_complete) && !is_shortened(copy, leaders) {
                let name = copy.topic.name.to_string();
                ended.ends.extend((0..).zip(leaders.ends()).map(|(index, end)| (name.clone(), index, end)));
                ended.ready.push((name, epoch));
            }
        }
        ended
    }

    /// Notes the joined answers to one `LowerOffsets`.
    ///
    /// # Errors
    /// The reason why no topic may become writable yet.
    pub fn lowered(&mut self, answers: &Status) -> Result<(), String> {
        if !answers.covers_all_groups() {
            return Err("a group coordinator of this cluster is not ready".to_owned());
        }
        // A broker that has not seen the switch yet may still copy offsets.
        self.ready
            .retain(|(name, _)| answers.topics.get(name).is_some_and(|it| !it.state().precedes_switch()));
        Ok(())
    }
}

/// Returns the reports about a topic and its first own epoch, if all leaders have seen its switch.
fn current_leaders<'a>(copy: &MirroredTopic, answers: &'a Status) -> Option<(&'a TopicStatus, LeaderEpoch)> {
    let leaders = answers.topics.get(&*copy.topic.name)?;
    copy.own_epoch.filter(|epoch| are_current(leaders, *epoch)).map(|epoch| (leaders, epoch))
}

fn are_current(leaders: &TopicStatus, own_epoch: LeaderEpoch) -> bool {
    // A leader with a lower epoch reports a canceled switch, and may copy again.
    leaders.state() == MirrorState::Stopping && leaders.lowest(|it| Some(it.leader_epoch)) >= Some(own_epoch)
}

fn is_shortened(copy: &MirroredTopic, leaders: &TopicStatus) -> bool {
    leaders.ends().into_iter().zip(&copy.drained_ends).any(|(end, drained)| end < *drained)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionStatus;

    #[test]
    fn waits_when_a_leader_reports_an_earlier_switch() {
        let leader = |leader_epoch| Some(PartitionStatus { leader_epoch, ..PartitionStatus::default() });
        let leaders = TopicStatus { state: "STOPPING".into(), partitions: vec![leader(30), leader(10)] };
        assert_eq!([10, 30].map(|own_epoch| are_current(&leaders, own_epoch)), [true, false]);
    }
}
