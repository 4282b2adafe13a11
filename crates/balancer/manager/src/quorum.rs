//! Asks the active controller which voters are up to date.

use std::time::Duration;

use ottla_balancer_core::{Quorum, Voter};
use ottla_client::{Client, Error};
use ottla_types::SharedSort as _;
use tokio::time::sleep;

/// Time between two requests.
const POLL: Duration = Duration::from_millis(100);
/// Number of requests after which a voter counts as not caught up.
const POLLS: usize = 30;
/// Like [`POLLS`], but for a silent voter. It gets a few polls because it may have just started, or the
/// leader may be new.
const SILENT_POLLS: usize = 6;
/// Time in ms since a voter last caught up after which it counts as silent.
const SILENCE_MS: i64 = 5000;

/// Returns the metadata quorum, or `None` if no active controller answers. See [`watch_voters`].
///
/// # Errors
/// The user lacks a permission, or authentication has failed.
pub async fn quorum(client: &Client) -> Result<Option<Quorum>, Error> {
    let watched = async { watch_voters(client, client.quorum().await?).await };
    match watched.await.map_err(Error::retriable_if_temporary) {
        Err(error) if error.is_retriable() => Ok(None),
        result => result.map(Some),
    }
}

/// Polls the quorum to find out which voters are up to date. A voter only counts as current if it catches up
/// after the response `first`, so one that has just stopped does not count, and delays the result by 3 s.
///
/// # Errors
/// The active controller no longer answers.
pub async fn watch_voters(client: &Client, first: ottla_client::Quorum) -> Result<Quorum, Error> {
    let since = first.leader.last_caught_up_timestamp.saturating_sub(SILENCE_MS);
    let silent = first.state.current_voters.iter().filter(|voter| voter.last_caught_up_timestamp < since);
    let silent: Vec<_> = silent.map(|voter| voter.replica_id.0).collect();
    let mut quorum = compare(&first, &first);
    for poll in 0..POLLS {
        let is_given_up = |id| poll >= SILENT_POLLS && silent.contains(&id);
        if quorum.voters.iter().all(|voter| voter.current || is_given_up(voter.id)) {
            break;
        }
        sleep(POLL).await;
        quorum = compare(&first, &client.quorum().await?);
    }
    Ok(quorum)
}

/// Returns the quorum in the response `now`, in which a voter is current if it has caught up since `first`.
fn compare(first: &ottla_client::Quorum, now: &ottla_client::Quorum) -> Quorum {
    let leader = now.leader.replica_id;
    // The baseline is the leader's time in `first`. A voter's own time would prove nothing, because the last
    // message of a dead voter may first show up in a later response.
    let baseline = first.leader.last_caught_up_timestamp;
    let voters = now.state.current_voters.iter().map(|voter| Voter {
        id: voter.replica_id.0,
        lag: now.leader.log_end_offset.saturating_sub(voter.log_end_offset.max(0)),
        current: voter.replica_id == leader || voter.last_caught_up_timestamp > baseline,
    });
    let mut voters: Vec<_> = voters.collect();
    voters.shared_sort_by_key(|voter| voter.id);
    Quorum { leader: leader.0, voters }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::describe_quorum_response::{PartitionData, ReplicaState};

    use super::*;

    /// Returns a response with these last-caught-up times for the voters 1 to 3. Voter 1 is the leader.
    fn answer(times: [i64; 3]) -> ottla_client::Quorum {
        let voter = |(id, time): (i32, i64)| {
            ReplicaState::default().with_replica_id(id.into()).with_last_caught_up_timestamp(time)
        };
        let voters: Vec<_> = (1..).zip(times).map(voter).collect();
        let leader = voters[0].clone();
        let state = PartitionData::default().with_current_voters(voters);
        ottla_client::Quorum { state, nodes: Vec::new(), leader }
    }

    #[test]
    fn doubts_a_voter_when_its_message_precedes_the_request() {
        let quorum = compare(&answer([1000, 700, 700]), &answer([1300, 950, 1200]));
        let current: Vec<_> = quorum.voters.iter().map(|voter| voter.current).collect();
        assert_eq!(current, [true, false, true]);
    }
}
