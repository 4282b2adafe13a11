//! ApiVersions (18), versions 0–5.
//!
//! Lists the supported APIs, and the supported and finalized features. Clients may send the request before
//! they authenticate. The router answers unknown versions with error 35 in version 0 (KIP-511); see
//! [`unsupported`].
//!
//! Versions: 3 adds the client's software name and version, and the features (KIP-584); 4 can list features
//! with minimum level 0, which older versions omit; 5 checks the cluster and node that the client expects
//! (KIP-1242).

use ottla_codec::{
    api,
    messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
};
use ottla_metadata::{BrokerRegistration, FeatureRange, ResourceType, feature};
use ottla_net::peer::SOURCE_PORT_TAG;
use ottla_replica_manager::CONNECTIVITY_TAG;

use crate::{KRaftVersion, SupportedApi, prelude::*};

/// Brokers test their connectivity with ApiVersions requests that carry padding in a tagged field. The
/// response echoes padding of up to this many bytes (ADR 0048).
const MAX_PADDING: usize = 16 << 10;

pub(crate) struct ApiVersions {
    advertised: Vec<ApiVersion>,
    image: Arc<ImageCell>,
    cluster_id: StrBytes,
    node_id: NodeId,
    kraft_version: KRaftVersion,
    /// Supported features of a controller. `None` on a broker, because its registration lists them.
    features: Option<Vec<FeatureRange>>,
}

impl ApiVersions {
    /// `served` are the APIs to list, in this order, including ApiVersions. Private APIs are listed only to
    /// clients whose software name is `ottla`.
    pub(crate) fn new(
        served: &[SupportedApi],
        image: Arc<ImageCell>,
        cluster_id: &str,
        node_id: NodeId,
        kraft_version: KRaftVersion,
    ) -> Self {
        let advertised = served.iter().map(|api| entry(api.key, &api.advertised)).collect();
        Self { advertised, image, cluster_id: wire(cluster_id), node_id, kraft_version, features: None }
    }

    /// Returns the handler for the listener of a controller that supports `features`.
    pub(crate) fn for_controller(self, features: Vec<FeatureRange>) -> Self {
        Self { features: Some(features), ..self }
    }
}

impl Handler for ApiVersions {
    type Request = ApiVersionsRequest;
    type Response = ApiVersionsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=5;
    const HAS_QUOTAS: bool = false;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::Open
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if has_client_software(ctx.api_version)
            && !(is_software_name(&request.client_software_name)
                && is_software_name(&request.client_software_version))
        {
            return refused(ErrorCode::INVALID_REQUEST);
        }
        if has_client_software(ctx.api_version) {
            ctx.client.set_software(&request.client_software_name, &request.client_software_version);
        }
        match (&request.cluster_id, request.node_id) {
            (None, -1) => {}
            // A client must name both cluster and node, or neither.
            (None, _) | (_, -1) => return refused(ErrorCode::INVALID_REQUEST),
            (Some(cluster), node) if *cluster == self.cluster_id && node == self.node_id => {
                ctx.client.set_verified_node();
                // Another node sends its local port. If we see a different one, there is a proxy in between.
                let port = request.unknown_tagged_fields.get(&SOURCE_PORT_TAG);
                if port.is_some_and(|port| **port != ctx.peer.port().to_be_bytes()) {
                    ctx.client.set_proxied();
                }
            }
            _ => return refused(ErrorCode::REBOOTSTRAP_REQUIRED),
        }
        let mut listed = self.listed();
        if &*request.client_software_name != "ottla" {
            listed.retain(|one| one.api_key < api::OTTLA_RAFT);
        }
        let mut response = ApiVersionsResponse::default().with_api_keys(listed);
        if let Some(padding) = request.unknown_tagged_fields.get(&CONNECTIVITY_TAG)
            && padding.len() <= MAX_PADDING
        {
            response.unknown_tagged_fields.insert(CONNECTIVITY_TAG, padding.clone());
        }
        let features = has_client_software(ctx.api_version);
        Reply::Now(if features { self.with_features(response, ctx.api_version) } else { response })
    }
}

impl ApiVersions {
    /// Returns the APIs to list. Client telemetry (KIP-714) is listed only while a subscription exists,
    /// because clients log a line when they see it. It is always served, though, because clients that are
    /// already connected may still use it.
    fn listed(&self) -> Vec<ApiVersion> {
        let mut listed = self.advertised.clone();
        if !self.image.load().configs.has_any(ResourceType::CLIENT_METRICS) {
            listed
                .retain(|one| !matches!(one.api_key, api::GET_TELEMETRY_SUBSCRIPTIONS | api::PUSH_TELEMETRY));
        }
        listed
    }

    /// Adds the features that this node supports, and those that the cluster has finalized.
    fn with_features(&self, response: ApiVersionsResponse, version: i16) -> ApiVersionsResponse {
        let image: &Image = &self.image.load();
        let registered = || image.broker(self.node_id).map_or(&[][..], |broker| &broker.features);
        let supported = self.features.as_deref().unwrap_or_else(registered);
        let supported = supported.iter().filter(|feature| feature.min > 0 || allows_min_level_zero(version));
        let supported = supported.filter(|feature| &*feature.name != BrokerRegistration::MIRRORS);
        let supported = supported.map(|feature| {
            SupportedFeatureKey::default()
                .with_name(wire(&feature.name))
                .with_min_version(feature.min)
                .with_max_version(feature.max)
        });
        // A feature at level 0 is off, so the response omits it.
        let raft = Some((feature::KRAFT_VERSION, (self.kraft_version)())).filter(|(_, level)| *level > 0);
        let finalized = image.features.iter().chain(raft).map(|(name, level)| {
            FinalizedFeatureKey::default()
                .with_name(wire(name))
                .with_min_version_level(level)
                .with_max_version_level(level)
        });
        response
            .with_supported_features(supported.collect())
            .with_finalized_features(finalized.collect())
            .with_finalized_features_epoch(image.position.offset)
    }
}

/// Returns the response to an unknown version: error 35 and the supported versions of this API. Encode this
/// response as version 0.
pub(crate) fn unsupported(versions: &RangeInclusive<i16>) -> ApiVersionsResponse {
    ApiVersionsResponse::default()
        .with_error_code(ErrorCode::UNSUPPORTED_VERSION.0)
        .with_api_keys(vec![entry(api::API_VERSIONS, versions)])
}

fn refused(code: ErrorCode) -> Reply<ApiVersionsResponse> {
    Reply::Now(ApiVersionsResponse::default().with_error_code(code.0))
}

fn entry(key: i16, versions: &RangeInclusive<i16>) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(key)
        .with_min_version(*versions.start())
        .with_max_version(*versions.end())
}

/// True if the request names the client's software and the response has features.
fn has_client_software(version: i16) -> bool {
    version >= 3
}

/// True if the minimum level of a feature may be 0.
fn allows_min_level_zero(version: i16) -> bool {
    version >= 4
}

/// True if the name has only letters, digits, dots and dashes, and starts and ends with a letter or digit
/// (KIP-511).
fn is_software_name(name: &str) -> bool {
    let ends = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.ends_with(|c: char| c.is_ascii_alphanumeric());
    ends && name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_software_names() {
        for good in ["librdkafka", "apache-kafka-java", "2.15.0", "x", "v1.2-rc.3"] {
            assert!(is_software_name(good), "{good}");
        }
        for bad in ["", "-x", "x-", "a b", "x_y", "ä"] {
            assert!(!is_software_name(bad), "{bad}");
        }
    }

    #[tokio::test]
    async fn lists_kraft_version_when_it_is_on() {
        for (level, finalized) in [(0, vec![]), (1, vec![("kraft.version", 1)])] {
            let node = ApiVersions::new(&[], Arc::default(), "c", 1, Arc::new(move || level));
            let request = ApiVersionsRequest::default()
                .with_client_software_name("x".into())
                .with_client_software_version("1".into());
            let answer = crate::testing::ask(&node, 4, request).await;
            let listed = answer.finalized_features.iter();
            let listed: Vec<_> = listed.map(|one| (one.name.as_str(), one.max_version_level)).collect();
            assert_eq!(listed, finalized);
        }
    }

    #[test]
    fn lists_own_versions_when_version_is_unknown() {
        let frame = ottla_codec::encode_response(18, 0, 7, &unsupported(&(0..=5))).expect("it encodes");
        assert_eq!(&frame[..], [0, 0, 0, 16, 0, 0, 0, 7, 0, 35, 0, 0, 0, 1, 0, 18, 0, 0, 0, 5]);
    }
}
