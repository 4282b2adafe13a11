//! `--generate`: proposes a replica assignment, using the same placement rules as for a new topic.

use ottla_client::{Client, Node, by_topic};
use ottla_controller_core::{PlacementSpec, UsableBroker, place};
use ottla_types::{ErrorCode, NodeId, TopicPartition, java_string_hash};

use super::{
    failed, log_dirs,
    plan::{Assignment, Dirs, repeated, to_json},
    requests,
};
use crate::{Console, Exception, ParsedOptions, Result, java, partition_file, random::random};

/// Prints the current replicas of the topics, and a proposal.
///
/// # Errors
/// A list is malformed, a topic does not exist, or there are too few brokers.
pub(super) async fn generate(client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    let topics = partition_file::topics(options.value("topics-to-move-json-file")?.unwrap_or_default())?;
    let ids = java::split(options.value("broker-list")?.unwrap_or_default(), ',');
    let ids = ids.into_iter().map(java::parse_int).collect::<Result<Vec<_>, _>>()?;
    let duplicates = repeated(&ids, |id| **id);
    if !duplicates.is_empty() {
        return Err(failed(format!("Broker list contains duplicate entries: {duplicates:?}")));
    }
    let duplicates = repeated(topics.iter().map(String::as_str), |name| java_string_hash(name));
    if !duplicates.is_empty() {
        let duplicates = duplicates.join(", ");
        return Err(failed(format!("List of topics to reassign contains duplicate entries: [{duplicates}]")));
    }
    let current = requests::existing_replicas(client, topics.iter().map(String::as_str).collect()).await?;
    let dirs = log_dirs::current(client, &current).await?;
    let nodes = client.cluster().await.map_err(Exception::from_future)?.nodes;
    let proposed = propose(&current, &usable(&nodes, &ids, !options.has("disable-rack-aware"))?)?;
    console.line(format_args!("Current partition replica assignment\n{}\n", to_json(&current, &dirs)));
    console.line("Proposed partition reassignment configuration");
    console.line(to_json(&proposed, &Dirs::new()));
    Ok(())
}

/// Returns the live brokers with these ids. With `by_rack`, it is an error if only some of them have a rack.
fn usable(nodes: &[Node], ids: &[NodeId], by_rack: bool) -> Result<Vec<UsableBroker>> {
    let usable = |node: &Node| {
        let rack = if by_rack { node.rack.as_deref().map(Into::into) } else { None };
        UsableBroker { id: node.id, rack, fenced: false }
    };
    let brokers: Vec<_> = nodes.iter().filter(|node| ids.contains(&node.id)).map(usable).collect();
    if brokers.iter().any(|one| one.rack.is_some()) && brokers.iter().any(|one| one.rack.is_none()) {
        return Err(Exception::new(
            "org.apache.kafka.tools.AdminOperationException",
            "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica \
             assignment without rack information.",
        ));
    }
    Ok(brokers)
}

/// Computes a new placement for each topic. All its partitions get the replication factor of partition 0.
fn propose(current: &Assignment, brokers: &[UsableBroker]) -> Result<Assignment> {
    let refused = |text: &str| Exception::from_code(ErrorCode::INVALID_REPLICATION_FACTOR, Some(text));
    let mut proposed = Assignment::new();
    let mut rng = random();
    for (topic, indexes) in by_topic(current.keys()) {
        if brokers.is_empty() {
            return Err(refused(
                "All brokers are currently fenced, or have all their log directories cordoned.",
            ));
        }
        let factor = current.get(&TopicPartition::new(topic, 0)).map_or(0, Vec::len);
        let spec = PlacementSpec {
            partitions: i32::try_from(indexes.len()).unwrap_or(i32::MAX),
            replication_factor: i16::try_from(factor).unwrap_or(i16::MAX),
        };
        let placed = place(brokers, spec, &mut rng).map_err(|text| refused(&text))?;
        proposed.extend(indexes.into_iter().map(|index| TopicPartition::new(topic, index)).zip(placed));
    }
    Ok(proposed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_racks_when_only_some_brokers_have_one() {
        let node = |id, rack: Option<&str>| Node {
            id,
            address: ("a".into(), 1),
            rack: rack.map(Into::into),
            fenced: false,
        };
        let nodes = [node(1, Some("x")), node(2, Some("y")), node(3, None)];
        let racks = |ids: &[NodeId], by_rack| {
            usable(&nodes, ids, by_rack).ok().map(|all| all.iter().filter(|one| one.rack.is_some()).count())
        };
        assert_eq!(racks(&[1, 2, 3], true), None);
        assert_eq!(racks(&[1, 2, 3], false), Some(0));
        assert_eq!(racks(&[1, 2], true), Some(2));
    }
}
