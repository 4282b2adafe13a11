//! Leader elections: on an operator's request (KIP-183, KIP-460), and periodic ones.

use ottla_codec::messages::elect_leaders_response::{PartitionResult, ReplicaElectionResult};

use crate::{
    brokers::Timer,
    leadership::{Election, PartitionChangeBuilder},
    partitions::topics_with,
    prelude::*,
};

// Election types of the request (KIP-460).
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;
/// Maximum number of elections in one periodic decision. The remaining ones follow in further decisions, so
/// that requests can be handled in between.
pub(crate) const MAX_ELECTIONS_PER_DECISION: usize = 1_000;

impl DecisionBuilder<'_, '_> {
    /// Elects leaders on an operator's request: in the partitions named, or in all.
    pub(crate) fn elect_leaders(&mut self, request: &ElectLeadersRequest) -> ElectLeadersResponse {
        if request.topic_partitions.as_ref().is_some_and(Vec::is_empty) {
            // An empty list needs no election. As in Kafka, even an invalid election type is then no error.
            return ElectLeadersResponse::default();
        }
        let election = match request.election_type {
            PREFERRED => Ok(Election::Preferred),
            UNCLEAN => Ok(Election::Unclean),
            other => Err(invalid_request(format!("Unknown election type {other}"))),
        };
        let mut response = ElectLeadersResponse::default();
        if let Err(error) = &election {
            response.error_code = error.code.0;
        }
        let Some(requested) = &request.topic_partitions else {
            if let Ok(election) = election {
                response.replica_election_results = self.elect_everywhere(election);
            }
            return response;
        };
        for topic in requested {
            let mut results = Vec::with_capacity(topic.partitions.len());
            for index in &topic.partitions {
                let elected =
                    election.clone().and_then(|election| self.elect_by_name(&topic.topic, *index, election));
                results.push(result(*index, elected));
            }
            response.replica_election_results.push(
                ReplicaElectionResult::default()
                    .with_topic(topic.topic.clone())
                    .with_partition_result(results),
            );
        }
        response
    }

    /// Elects leaders in all partitions. The response omits partitions that need no election, as in Kafka.
    fn elect_everywhere(&mut self, election: Election) -> Vec<ReplicaElectionResult> {
        let mut results = Vec::new();
        // The filter accepts every partition, so this visits all topics in the order of their names.
        for topic in topics_with(&self.state.image, &|_| true) {
            let mut partitions = Vec::new();
            for (index, _) in topic.iter() {
                let elected = self.elect_one(topic, index, election);
                if elected.as_ref().is_err_and(|error| error.code == ErrorCode::ELECTION_NOT_NEEDED) {
                    continue;
                }
                partitions.push(result(index, elected));
            }
            let name = TopicName(wire(&topic.name));
            results.push(ReplicaElectionResult::default().with_topic(name).with_partition_result(partitions));
        }
        results
    }

    /// Elects a leader for a partition that a request names.
    fn elect_by_name(&mut self, topic: &str, index: i32, election: Election) -> Result<(), ApiError> {
        let unknown = |why: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, why);
        let existing = self.image().topic(topic).cloned();
        let existing =
            existing.ok_or_else(|| unknown(format!("No such topic as {}", crate::truncate_name(topic))))?;
        if existing.partition(index).is_none() {
            return Err(unknown(format!("No such partition as {topic}-{index}")));
        }
        self.elect_one(&existing, index, election)
    }

    /// Elects a leader for one partition. Fails with ELECTION_NOT_NEEDED if it has the requested leader
    /// already.
    fn elect_one(&mut self, topic: &Arc<Topic>, index: i32, election: Election) -> Result<(), ApiError> {
        let partition = self.partition(topic, index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        let is_unneeded = match election {
            Election::Preferred => partition.leader == partition.preferred_replica(),
            _ => partition.has_leader(),
        };
        if is_unneeded {
            let why = "Leader election not needed for topic partition.";
            return Err(ApiError::new(ErrorCode::ELECTION_NOT_NEEDED, why));
        }
        let most_complete =
            if election == Election::Unclean { self.unclean_winner(topic, index) } else { None };
        let intent = |change: &mut PartitionChangeBuilder<'_>| {
            change.election = election;
            change.most_complete = most_complete;
        };
        if self.change_partition(topic, index, intent).is_some() {
            return Ok(());
        }
        Err(if election == Election::Preferred {
            ApiError::new(
                ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE,
                "The preferred leader was not available.",
            )
        } else {
            let why = "Eligible topic partition leaders are not available.";
            ApiError::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, why)
        })
    }

    /// Gives leadership back to preferred replicas that are in sync.
    pub(crate) fn elect_preferred_leaders(&mut self) {
        let imbalanced = |partition: &Partition| partition.leader != partition.preferred_replica();
        let more = self.elect_where(&imbalanced, Election::Preferred);
        self.schedule_preferred_elections(more);
    }

    /// Elects leaders for leaderless partitions whose topics allow unclean elections.
    pub(crate) fn elect_leaderless(&mut self) {
        let more = self.elect_where(&|partition| !partition.has_leader(), Election::Unclean);
        self.schedule_leaderless_elections(more);
    }

    /// Elects leaders in all matching partitions. Returns true if the limit was reached before the last one.
    fn elect_where(&mut self, filter: &dyn Fn(&Partition) -> bool, election: Election) -> bool {
        let before = self.records.len();
        for topic in topics_with(&self.state.image, filter) {
            if election == Election::Unclean && !self.election_config(topic).unclean_election {
                continue;
            }
            for (index, _) in topic.iter().filter(|(_, partition)| filter(partition)) {
                if self.records.len() - before >= MAX_ELECTIONS_PER_DECISION {
                    return true;
                }
                self.change_partition(topic, index, |change| change.election = election);
            }
        }
        false
    }

    /// Schedules the next check of preferred leaders: immediately if `immediately` is true, otherwise after
    /// its interval.
    pub(crate) fn schedule_preferred_elections(&mut self, immediately: bool) {
        let config = &self.state.settings.config.controller;
        if config.auto_leader_rebalance {
            let seconds = config.imbalance_check_interval_seconds;
            self.set_timer(Timer::Balance, immediately, seconds.saturating_mul(1000));
        }
    }

    /// Schedules the next check of leaderless partitions: immediately if `immediately` is true, otherwise
    /// after its interval.
    pub(crate) fn schedule_leaderless_elections(&mut self, immediately: bool) {
        let interval = self.state.settings.config.controller.unclean_election_interval_ms;
        self.set_timer(Timer::Leaderless, immediately, interval);
    }

    /// Schedules a periodic check: at once, or after its interval.
    fn set_timer(&mut self, timer: Timer, immediately: bool, interval_ms: i64) {
        let at = if immediately { self.ctx.now } else { self.ctx.now.plus(interval_ms) };
        self.soft_state.timers.set(timer, at);
    }
}

fn result(index: i32, elected: Result<(), ApiError>) -> PartitionResult {
    let (code, message) = error_fields(elected);
    PartitionResult::default().with_partition_id(index).with_error_code(code).with_error_message(message)
}
