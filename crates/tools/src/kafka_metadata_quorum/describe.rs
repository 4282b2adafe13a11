//! Prints the state of the metadata quorum, as a summary (`--status`) or with the progress of each node
//! (`--replication`).

use std::fmt::Write as _;

use ottla_client::{Client, Quorum};
use ottla_codec::messages::describe_quorum_response::{PartitionData, ReplicaState};
use ottla_types::{Clock, SystemClock, show_id};

use crate::{Console, Exception, Result, java, table::Table};

/// Returns replicas as a list of JSON objects.
fn show(quorum: &Quorum, replicas: &[ReplicaState]) -> String {
    let replicas: Vec<_> = replicas.iter().map(|replica| show_replica(quorum, replica)).collect();
    format!("[{}]", replicas.join(", "))
}

fn show_replica(quorum: &Quorum, replica: &ReplicaState) -> String {
    let mut text = format!("{{\"id\": {}", replica.replica_id.0);
    if !replica.replica_directory_id.is_nil() {
        let _ = write!(text, ", \"directoryId\": \"{}\"", show_id(replica.replica_directory_id));
    }
    let node = quorum.nodes.iter().find(|node| node.node_id == replica.replica_id);
    let listeners = node.map(|node| node.listeners.as_slice()).unwrap_or_default();
    if !listeners.is_empty() {
        let addresses =
            listeners.iter().map(|it| format!("\"{}\"", show_address(&it.name, &it.host, it.port)));
        let _ = write!(text, ", \"endpoints\": [{}]", java::join(addresses, ", "));
    }
    text + "}"
}

/// Returns an address as `NAME://host:port`, with brackets around an IPv6 address.
pub(super) fn show_address(name: &str, host: &str, port: u16) -> String {
    if host.contains(':') { format!("{name}://[{host}]:{port}") } else { format!("{name}://{host}:{port}") }
}

/// Prints a summary.
pub(super) async fn status(client: &Client, console: &mut Console) -> Result<()> {
    let cluster = client.cluster().await.map_err(Exception::from_future)?;
    let quorum = client.quorum().await.map_err(Exception::from_future)?;
    let PartitionData { leader_id, leader_epoch, high_watermark, current_voters, observers, .. } =
        &quorum.state;
    let (lag, lag_time) = largest_lag(current_voters, &quorum.leader);
    for (name, value) in [
        ("ClusterId:", cluster.id),
        ("LeaderId:", leader_id.0.to_string()),
        ("LeaderEpoch:", leader_epoch.to_string()),
        ("HighWatermark:", high_watermark.to_string()),
        ("MaxFollowerLag:", lag.to_string()),
        ("MaxFollowerLagTimeMs:", lag_time.to_string()),
        ("CurrentVoters:", show(&quorum, current_voters)),
        ("CurrentObservers:", show(&quorum, observers)),
    ] {
        console.line(format_args!("{name:<24}{value}"));
    }
    Ok(())
}

/// Returns how far the slowest voter is behind the leader, in records and in milliseconds. The time is -1 if
/// it is unknown.
fn largest_lag(voters: &[ReplicaState], leader: &ReplicaState) -> (i64, i64) {
    let Some(slowest) = voters.iter().min_by_key(|voter| voter.log_end_offset) else {
        return (0, 0);
    };
    let lag = leader.log_end_offset - slowest.log_end_offset;
    let times = (leader.last_caught_up_timestamp, slowest.last_caught_up_timestamp);
    match times {
        _ if slowest.replica_id == leader.replica_id => (lag, 0),
        (-1, _) | (_, -1) => (lag, -1),
        (leader, slowest) => (lag, leader - slowest),
    }
}

/// Prints a table with the progress of each node.
pub(super) async fn replication(client: &Client, human_readable: bool, console: &mut Console) -> Result<()> {
    let quorum = client.quorum().await.map_err(Exception::from_future)?;
    let leader = &quorum.leader;
    let followers = quorum.state.current_voters.iter().filter(|voter| voter.replica_id != leader.replica_id);
    let replicas = [(leader, "Leader")]
        .into_iter()
        .chain(followers.map(|voter| (voter, "Follower")))
        .chain(quorum.state.observers.iter().map(|observer| (observer, "Observer")));
    let time = |time, name| if human_readable { ago(time, name) } else { Ok(time.to_string()) };
    let mut rows = Vec::new();
    for (replica, status) in replicas {
        let fetched = time(replica.last_fetch_timestamp, "last fetch")?;
        rows.push((replica, fetched, time(replica.last_caught_up_timestamp, "last caught up")?, status));
    }
    let mut table = Table::new(rows);
    table.fitted_column("NodeId", |(it, ..)| it.replica_id.0.to_string());
    table.fitted_column("DirectoryId", |(it, ..)| show_id(it.replica_directory_id));
    table.fitted_column("LogEndOffset", |(it, ..)| it.log_end_offset.to_string());
    table.fitted_column("Lag", |(it, ..)| (leader.log_end_offset - it.log_end_offset).to_string());
    table.fitted_column("LastFetchTimestamp", |(_, fetched, ..)| fetched.clone());
    table.fitted_column("LastCaughtUpTimestamp", |(.., caught_up, _)| caught_up.clone());
    table.fitted_column("Status", |&(.., status)| status.to_owned());
    table.print_with_tabs(console);
    Ok(())
}

/// Formats a timestamp in milliseconds as the time elapsed since then. -1 means that the time is unknown.
fn ago(time: i64, name: &str) -> Result<String> {
    if time == -1 {
        return Ok("-1".to_owned());
    }
    let now = SystemClock::new().wall().0;
    if time <= 0 || time > now {
        let text = format!(
            "Error while computing relative time, possible drift in system clock.\n\
             Current timestamp is {now}, {name} timestamp is {time}"
        );
        return Err(Exception::kafka(text));
    }
    Ok(format!("{} ms ago", now - time))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voter(id: i32, end: i64, caught_up: i64) -> ReplicaState {
        let state = ReplicaState::default().with_replica_id(id.into()).with_log_end_offset(end);
        state.with_last_caught_up_timestamp(caught_up)
    }

    #[test]
    fn measures_the_lag_of_the_slowest_voter() {
        let voters = [voter(1, 10, 500), voter(2, 7, 300), voter(3, 9, 400)];
        assert_eq!(largest_lag(&voters, &voters[0]), (3, 200));
        assert_eq!(largest_lag(&voters[..1], &voters[0]), (0, 0));
        assert_eq!(largest_lag(&[voter(1, 10, 500), voter(2, 7, -1)], &voters[0]), (3, -1));
    }

    #[test]
    fn puts_ipv6_addresses_in_brackets() {
        assert_eq!(show_address("C", "::1", 9093), "C://[::1]:9093");
        assert_eq!(show_address("C", "host", 9093), "C://host:9093");
    }
}
