//! ListConfigResources (74), versions 0–1 (KIP-714, KIP-1142).
//!
//! Lists the resources that can have a configuration. Topics and brokers are always listed. Groups and client
//! metrics subscriptions are listed only if they have one. Versions: 0 lists client metrics subscriptions; 1
//! adds the types to list, and lists all types if none is named.

use ottla_codec::messages::list_config_resources_response::ConfigResource;
use ottla_metadata::ResourceType;

use crate::prelude::*;

/// Resource types of version 1, in the order of the response.
const TYPES: [ResourceType; 5] = [
    ResourceType::GROUP,
    ResourceType::CLIENT_METRICS,
    ResourceType::BROKER_LOGGER,
    ResourceType::BROKER,
    ResourceType::TOPIC,
];

pub(crate) struct ListConfigResources {
    pub(crate) image: Arc<ImageCell>,
}

impl Handler for ListConfigResources {
    type Request = ListConfigResourcesRequest;
    type Response = ListConfigResourcesResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::DescribeConfigs, Resource::CLUSTER, |code| {
            ListConfigResourcesResponse::default().with_error_code(code.0)
        })
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let requested_types = if !names_types(ctx.api_version) {
            vec![ResourceType::CLIENT_METRICS]
        } else if request.resource_types.is_empty() {
            TYPES.to_vec()
        } else {
            request.resource_types.iter().map(|kind| ResourceType(*kind)).collect()
        };
        if requested_types.iter().any(|kind| !TYPES.contains(kind)) {
            let code = ErrorCode::UNSUPPORTED_VERSION.0;
            return Reply::Now(ListConfigResourcesResponse::default().with_error_code(code));
        }
        let image = self.image.load();
        let listed = TYPES
            .iter()
            .filter(|kind| requested_types.contains(kind))
            .flat_map(|kind| list(&image, ctx, *kind));
        Reply::Now(ListConfigResourcesResponse::default().with_config_resources(listed.collect()))
    }
}

/// Lists the resources of one type. Only live brokers that have the request's listener are included.
fn list(image: &Image, ctx: &RequestContext, kind: ResourceType) -> Vec<ConfigResource> {
    let resource = |name: String| {
        ConfigResource::default().with_resource_name(StrBytes::from_string(name)).with_resource_type(kind.0)
    };
    match kind {
        ResourceType::TOPIC => image.topics.iter().map(|topic| resource(topic.name.to_string())).collect(),
        ResourceType::BROKER | ResourceType::BROKER_LOGGER => {
            let alive = image.alive_brokers().filter(|broker| broker.listener(&ctx.listener).is_some());
            alive.map(|broker| resource(broker.id.to_string())).collect()
        }
        _ => {
            let configured = image.configs.iter().filter(|(config_resource, _)| config_resource.kind == kind);
            configured.map(|(config_resource, _)| resource(config_resource.name.to_string())).collect()
        }
    }
}

/// True if the request names the types to list.
fn names_types(version: i16) -> bool {
    version >= 1
}

#[cfg(test)]
mod tests {
    use ottla_codec::{
        api,
        persisted::metadata::{ConfigRecord, TopicRecord},
    };
    use ottla_metadata::{BrokerRegistration, Endpoint, MetadataEntry};
    use uuid::Uuid;

    use super::*;
    use crate::testing::{ask, body};

    /// Returns the image of the recorded cluster: three brokers and a topic. A group and a client metrics
    /// subscription are configured.
    fn image() -> Arc<ImageCell> {
        let mut image = Image::new();
        let entries = [
            MetadataEntry::at_level(
                TopicRecord { name: "foo".into(), topic_id: Uuid::from_u128(7), ..Default::default() },
                33,
            ),
            config(32, "g1", "consumer.session.timeout.ms"),
            config(16, "cm", "interval.ms"),
        ];
        entries.iter().for_each(|entry| image.apply(entry));
        image.brokers = Arc::new((1..=3).map(|id| (id, Arc::new(broker(id)))).collect());
        Arc::new(ImageCell::new(Arc::new(image)))
    }

    fn config(kind: i8, resource: &'static str, name: &'static str) -> MetadataEntry {
        let record = ConfigRecord {
            resource_type: kind,
            resource_name: resource.into(),
            name: name.into(),
            value: Some("5000".into()),
            ..Default::default()
        };
        MetadataEntry::at_level(record, 33)
    }

    fn broker(id: i32) -> BrokerRegistration {
        let listener =
            Endpoint { name: "CONTROLLER".into(), host: "h".into(), port: 1, security_protocol: 0 };
        BrokerRegistration {
            id,
            epoch: 1,
            incarnation_id: Uuid::nil(),
            listeners: vec![listener],
            features: Vec::new(),
            rack: None,
            fenced: false,
            in_controlled_shutdown: false,
            log_dirs: Vec::new(),
            cordoned_log_dirs: None,
        }
    }

    #[tokio::test]
    async fn lists_resources_as_kafka_does() {
        let handler = ListConfigResources { image: image() };
        for (version, types, recorded) in [
            (0, vec![], "0000000000000203636d0000"),
            (
                1,
                vec![],
                "0000000000000a036731200003636d100002310800023208000233080002310400023204000233040004666f6f020000",
            ),
            (1, vec![4, 8], "0000000000000702310800023208000233080002310400023204000233040000"),
            (1, vec![99], "0000000000230100"),
        ] {
            let request = ListConfigResourcesRequest::default().with_resource_types(types);
            let answer = ask(&handler, version, request).await;
            assert_eq!(body(api::LIST_CONFIG_RESOURCES, version, answer), recorded);
        }
    }
}
