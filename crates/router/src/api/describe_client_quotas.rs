//! DescribeClientQuotas (48), versions 0–1 (KIP-546, KIP-612).
//!
//! Lists the quotas whose entity matches all components of the filter. A component selects a user, a client
//! id or an IP address, and matches an exact name, the default entity, or any name. With `strict`, the entity
//! must have no other components. Version 1 is flexible.

use std::collections::BTreeMap;

use ottla_codec::messages::{
    describe_client_quotas_request::ComponentData,
    describe_client_quotas_response::{EntityData, EntryData, ValueData},
};
use ottla_metadata::QuotaEntity;

use crate::{access::denied::denied, prelude::*};

pub(crate) struct DescribeClientQuotas {
    pub(crate) image: Arc<ImageCell>,
}

/// How one component of the filter matches entity names.
#[derive(Clone, Copy, PartialEq)]
enum Match<'a> {
    /// This name. `None` stands for the default entity.
    Name(Option<&'a str>),
    Any,
}

impl Handler for DescribeClientQuotas {
    type Request = DescribeClientQuotasRequest;
    type Response = DescribeClientQuotasResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=1;

    fn authorize(&self, ctx: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::require(ctx, Operation::DescribeConfigs, Resource::CLUSTER, |code| {
            refused(&denied(code))
        })
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let filter = match parse_filter(&request.components) {
            Ok(filter) => filter,
            Err(error) => return Reply::Now(refused(&error)),
        };
        let image = self.image.load();
        let mut entries: Vec<EntryData> = Vec::new();
        let mut last: Option<&QuotaEntity> = None;
        // The quotas of one entity are adjacent in the map.
        for ((entity, key), quota) in image.security.quotas.iter() {
            if !accepts(&filter, request.strict, entity) {
                continue;
            }
            if last != Some(entity) {
                let part = |(kind, name): &(String, Option<String>)| {
                    EntityData::default()
                        .with_entity_type(wire(kind))
                        .with_entity_name(name.as_deref().map(wire))
                };
                entries.push(EntryData::default().with_entity(entity.iter().map(part).collect()));
                last = Some(entity);
            }
            let value = ValueData::default().with_key(wire(key)).with_value(quota.value);
            entries.last_mut().expect("the entity has an entry").values.push(value);
        }
        Reply::Now(DescribeClientQuotasResponse::default().with_entries(Some(entries)))
    }
}

fn refused(error: &ApiError) -> DescribeClientQuotasResponse {
    DescribeClientQuotasResponse::default()
        .with_error_code(error.code.0)
        .with_error_message(message(error))
        .with_entries(None)
}

/// Parses the filter into one matcher per entity type.
///
/// # Errors
/// INVALID_REQUEST or UNSUPPORTED_VERSION with Kafka's texts.
fn parse_filter(components: &[ComponentData]) -> Result<BTreeMap<&str, Match<'_>>, ApiError> {
    let invalid = |text: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, text));
    let mut filter = BTreeMap::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return invalid("Invalid empty entity type.".into());
        }
        if filter.contains_key(kind) {
            return invalid(format!("Entity type {kind} cannot appear more than once in the filter."));
        }
        if !matches!(kind, "user" | "client-id" | "ip") {
            return Err(ApiError::new(
                ErrorCode::UNSUPPORTED_VERSION,
                format!("Unsupported entity type {kind}"),
            ));
        }
        let name = component._match.as_deref();
        // The match types are 0 for an exact name, 1 for the default entity, and 2 for any name.
        let how = match (component.match_type, name) {
            (0, Some(_)) => Match::Name(name),
            (0, None) => {
                return invalid("Request specified MATCH_TYPE_EXACT, but set match string to null.".into());
            }
            (1, None) => Match::Name(None),
            (2, None) => Match::Any,
            (1 | 2, Some(_)) => {
                let how = if component.match_type == 1 { "DEFAULT" } else { "SPECIFIED" };
                return invalid(format!(
                    "Request specified MATCH_TYPE_{how}, but also specified a match string."
                ));
            }
            (other, _) => return invalid(format!("Unknown match type {other}")),
        };
        filter.insert(kind, how);
    }
    if filter.contains_key("ip") && filter.len() > 1 {
        return invalid(
            "Invalid entity filter component combination. IP filter component should not be used with user or clientId \
             filter component."
                .into(),
        );
    }
    Ok(filter)
}

/// True if the entity matches every component of the filter and, with `strict`, has no others.
fn accepts(filter: &BTreeMap<&str, Match<'_>>, strict: bool, entity: &QuotaEntity) -> bool {
    let has = |(kind, how): (&&str, &Match<'_>)| {
        entity
            .iter()
            .any(|(own, name)| own == kind && (*how == Match::Any || *how == Match::Name(name.as_deref())))
    };
    (!strict || entity.len() == filter.len()) && filter.iter().all(has)
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{ClientQuotaRecord, client_quota_record};
    use ottla_metadata::{Image, MetadataEntry};

    use super::*;
    use crate::testing::ask;

    type Entity = &'static [(&'static str, Option<&'static str>)];

    fn image() -> Arc<ImageCell> {
        let mut image = Image::new();
        let entities: [Entity; 5] = [
            &[("user", Some("ann"))],
            &[("user", Some("ann")), ("client-id", Some("app"))],
            &[("user", None), ("client-id", None)],
            &[("client-id", Some("app"))],
            &[("ip", Some("10.0.0.1"))],
        ];
        for entity in entities {
            let part = |(kind, name): &(&'static str, Option<&'static str>)| {
                client_quota_record::EntityData::default()
                    .with_entity_type((*kind).into())
                    .with_entity_name(name.map(Into::into))
            };
            let record = ClientQuotaRecord::default().with_entity(entity.iter().map(part).collect());
            for key in ["b", "a"] {
                image.apply(&MetadataEntry::at_level(
                    record.clone().with_key(key.into()).with_value(2.0),
                    i16::MAX,
                ));
            }
        }
        Arc::new(ImageCell::new(Arc::new(image)))
    }

    fn component((kind, how, name): &(&'static str, i8, Option<&'static str>)) -> ComponentData {
        ComponentData::default()
            .with_entity_type((*kind).into())
            .with_match_type(*how)
            .with_match(name.map(Into::into))
    }

    async fn describe(strict: bool, components: &[(&'static str, i8, Option<&'static str>)]) -> Vec<String> {
        let handler = DescribeClientQuotas { image: image() };
        let request = DescribeClientQuotasRequest::default().with_strict(strict);
        let request = request.with_components(components.iter().map(component).collect());
        let response = ask(&handler, 1, request).await;
        let Some(entries) = response.entries else {
            return vec![format!("{} {}", response.error_code, response.error_message.expect("a text"))];
        };
        let entries = entries.into_iter().map(|entry| {
            let keys: Vec<&str> = entry.values.iter().map(|value| value.key.as_str()).collect();
            assert_eq!(keys, ["a", "b"]);
            let parts = entry.entity.iter().map(|part| {
                format!("{}={}", part.entity_type.as_str(), part.entity_name.as_deref().unwrap_or("*"))
            });
            parts.collect::<Vec<_>>().join(",")
        });
        entries.collect()
    }

    #[tokio::test]
    async fn finds_quotas_by_the_parts_of_their_entity() {
        let pair = "client-id=app,user=ann";
        assert_eq!(describe(false, &[]).await.len(), 5);
        assert_eq!(describe(true, &[]).await.len(), 0);
        assert_eq!(describe(true, &[("user", 0, Some("ann"))]).await, ["user=ann"]);
        assert_eq!(describe(false, &[("user", 0, Some("ann"))]).await, [pair, "user=ann"]);
        assert_eq!(describe(false, &[("user", 1, None)]).await, ["client-id=*,user=*"]);
        assert_eq!(describe(true, &[("user", 2, None), ("client-id", 0, Some("app"))]).await, [pair]);
        assert_eq!(describe(true, &[("ip", 2, None)]).await, ["ip=10.0.0.1"]);
    }

    #[tokio::test]
    async fn refuses_senseless_filters() {
        assert_eq!(describe(true, &[("", 0, None)]).await, ["42 Invalid empty entity type."]);
        assert_eq!(describe(true, &[("group", 0, None)]).await, ["35 Unsupported entity type group"]);
        assert_eq!(describe(true, &[("user", 7, None)]).await, ["42 Unknown match type 7"]);
        let twice = "42 Entity type user cannot appear more than once in the filter.";
        assert_eq!(describe(true, &[("user", 2, None), ("user", 2, None)]).await, [twice]);
        assert!(describe(true, &[("user", 0, None)]).await[0].ends_with("but set match string to null."));
        assert!(
            describe(true, &[("user", 2, Some("x"))]).await[0].contains("MATCH_TYPE_SPECIFIED, but also")
        );
        assert!(describe(true, &[("user", 2, None), ("ip", 2, None)]).await[0].contains("IP filter"));
    }
}
