//! StreamsGroupTopologyDescriptionUpdate (93), version 0 (KIP-1331).
//!
//! The coordinator stores a topology description as opaque bytes, encoded as in StreamsGroupDescribe.

use bytes::{Bytes, BytesMut};
use ottla_codec::{
    Decodable, Encodable,
    messages::{
        StreamsGroupTopologyDescriptionUpdateRequest as Request,
        StreamsGroupTopologyDescriptionUpdateResponse as Response,
        streams_group_describe_response::{
            TopologyDescription as Description, TopologyDescriptionGlobalStore as GlobalStore,
            TopologyDescriptionNode as Node, TopologyDescriptionSubtopology as Subtopology,
        },
        streams_group_topology_description_update_request as sent,
    },
};
use ottla_coordinator_manager::groups::streams::UpdateDescription;

use crate::{
    coordinators::{
        groups::ask,
        modern::{ModernGroups, flatten},
    },
    prelude::*,
    repeats::distinct,
};

/// The version of StreamsGroupDescribe in which stored descriptions are encoded.
const STORED_VERSION: i16 = 1;
/// Type of a node that reads topics.
const SOURCE: i8 = 1;
/// Type of a node that may use state stores.
const PROCESSOR: i8 = 2;
/// Type of a node that writes a topic.
const SINK: i8 = 3;

pub(crate) struct StreamsGroupTopologyDescriptionUpdate {
    pub(crate) groups: ModernGroups,
    /// True if `group.streams.topology.description.plugin.class` is set.
    pub(crate) has_plugin: bool,
}

impl StreamsGroupTopologyDescriptionUpdate {
    fn update(&self, ctx: &RequestContext, request: &Request) -> Result<UpdateDescription, ApiError> {
        self.groups.check(ctx, Operation::Read, &request.group_id)?;
        // This error takes precedence over errors in the description.
        if !self.has_plugin {
            let text = "The broker has no streams group topology description plugin configured.";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, text));
        }
        Ok(UpdateDescription {
            group_id: shared(&request.group_id),
            member_id: shared(&request.member_id),
            topology_epoch: request.topology_epoch,
            description: encode_description(&request.topology_description)?,
        })
    }
}

impl Handler for StreamsGroupTopologyDescriptionUpdate {
    type Request = Request;
    type Response = Response;
    const VERSIONS: RangeInclusive<i16> = 0..=0;
    const IS_LINEAR: bool = true;

    fn authorize(&self, _: &RequestContext, _: &mut Request) -> Authorization<Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Request) -> Reply<Response> {
        let result = match self.update(ctx, &request) {
            Ok(update) => ask(&self.groups.coordinators, &request.group_id, update).map(flatten),
            Err(error) => Reply::Now(Err(error)),
        };
        result.map(|result| match result {
            Ok(()) => Response::default(),
            Err(error) => {
                Response::default().with_error_code(error.code.0).with_error_message(message(&error))
            }
        })
    }
}

/// Decodes a description that the coordinator has stored.
pub(crate) fn decode_description(mut stored: Bytes) -> Option<Description> {
    Description::decode(&mut stored, STORED_VERSION).ok()
}

/// Checks a description, and encodes it for the coordinator.
fn encode_description(description: &sent::TopologyDescription) -> Result<Bytes, ApiError> {
    let mut stored = Description::default();
    for subtopology in &description.subtopologies {
        let nodes = subtopology.nodes.iter().map(node).collect::<Result<Vec<Node>, ApiError>>()?;
        let id = subtopology.subtopology_id.clone();
        stored.subtopologies.push(Subtopology::default().with_subtopology_id(id).with_nodes(nodes));
    }
    for store in &description.global_stores {
        let source = node(&store.source)?;
        let processor = node(&store.processor)?;
        if source.node_type != SOURCE || processor.node_type != PROCESSOR {
            let text = "Global store must be composed of a source and a processor node.";
            return Err(ApiError::new(ErrorCode::INVALID_REQUEST, text));
        }
        stored.global_stores.push(GlobalStore::default().with_source(source).with_processor(processor));
    }
    let mut bytes = BytesMut::new();
    stored.encode(&mut bytes, STORED_VERSION).map_err(|_| ErrorCode::UNKNOWN_SERVER_ERROR)?;
    Ok(bytes.freeze())
}

/// Returns the node with only the fields that apply to its type, as Kafka stores it.
fn node(node: &sent::TopologyDescriptionNode) -> Result<Node, ApiError> {
    let stored = Node::default()
        .with_name(node.name.clone())
        .with_node_type(node.node_type)
        .with_successors(distinct(&node.successors));
    match node.node_type {
        SOURCE => Ok(stored.with_source_topics(distinct(&node.source_topics))),
        PROCESSOR => Ok(stored.with_stores(distinct(&node.stores))),
        SINK => Ok(stored.with_sink_topic(node.sink_topic.clone())),
        other => {
            Err(ApiError::new(ErrorCode::INVALID_REQUEST, format!("Unknown topology node type: {other}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::TopicName;

    use super::*;
    use crate::text::wire;

    /// Returns a description with one global store. Each node has fields of all types.
    fn with_store(source: i8, processor: i8) -> sent::TopologyDescription {
        let node = |node_type| {
            sent::TopologyDescriptionNode::default()
                .with_node_type(node_type)
                .with_source_topics(vec![TopicName(wire("in"))])
                .with_stores(vec![wire("b"), wire("a"), wire("b")])
        };
        let store = sent::TopologyDescriptionGlobalStore::default().with_source(node(source));
        sent::TopologyDescription::default().with_global_stores(vec![store.with_processor(node(processor))])
    }

    #[test]
    fn keeps_only_the_fields_of_each_type_of_node() {
        let stored = encode_description(&with_store(SOURCE, PROCESSOR)).expect("a valid description");
        let store = GlobalStore::default()
            .with_source(
                Node::default().with_node_type(SOURCE).with_source_topics(vec![TopicName(wire("in"))]),
            )
            .with_processor(
                Node::default().with_node_type(PROCESSOR).with_stores(vec![wire("b"), wire("a")]),
            );
        assert_eq!(decode_description(stored), Some(Description::default().with_global_stores(vec![store])));
    }

    #[test]
    fn refuses_description_when_a_node_has_the_wrong_type() {
        for (source, processor) in [(SOURCE, 9), (SOURCE, SINK), (PROCESSOR, PROCESSOR)] {
            let error = encode_description(&with_store(source, processor)).expect_err("a refusal");
            assert_eq!(error.code, ErrorCode::INVALID_REQUEST);
        }
    }
}
