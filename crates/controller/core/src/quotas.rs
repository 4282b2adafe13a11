//! AlterClientQuotas (KIP-546, KIP-612), and the quota for new and deleted partitions (KIP-599).

use core::net::IpAddr;
use ottla_codec::{
    messages::{
        alter_client_quotas_request::EntryData as RequestEntry, alter_client_quotas_response as answered,
    },
    persisted::metadata::client_quota_record::EntityData,
};
use ottla_metadata::QuotaEntity;
use ottla_security_core::quotas::{Requester, Window};
use ottla_types::java_string_hash;

use crate::{Command, CommandResponse, prelude::*};

/// Maximum number of values that one request may change, as in Kafka.
const MAX_RECORDS: usize = 10_000;
/// Maximum bytes of a client id that are used to look up its quota. The rest is ignored, because the id is
/// hashed again for each topic of a request.
const MAX_CLIENT_ID: usize = 1000;

/// Names of a quota's entity by type. `None` stands for the default entity of the type.
type Entity<'a> = BTreeMap<&'a str, Option<&'a str>>;

/// The client whose quota is charged for a command.
pub(crate) struct ChargedClient {
    client: Requester,
    window: Window,
    /// The throttle time for the response.
    throttle_ms: i32,
}

/// The kind of value that a quota accepts.
#[derive(Clone, Copy)]
enum QuotaValueType {
    Any,
    /// An integer up to this limit, with the name of its type.
    Integer(f64, &'static str),
}

impl DecisionBuilder<'_, '_> {
    /// Runs a command, and charges the partitions that it creates or deletes to the client's quota.
    pub(crate) fn execute_metered(
        &mut self,
        mut client: Requester,
        command: Command,
    ) -> Option<CommandResponse> {
        client.client_id.truncate(client.client_id.floor_char_boundary(MAX_CLIENT_ID));
        let config = &self.state.settings.config.controller;
        let window = Window::new(config.quota_samples, config.quota_sample_seconds);
        self.charged_client = Some(ChargedClient { client, window, throttle_ms: 0 });
        let mut command_response = self.execute(command)?;
        let throttle_ms = self.charged_client.take().map_or(0, |payer| payer.throttle_ms);
        match &mut command_response {
            CommandResponse::CreateTopics(response) => response.throttle_time_ms = throttle_ms,
            CommandResponse::CreatePartitions(response) => response.throttle_time_ms = throttle_ms,
            CommandResponse::DeleteTopics(response) => response.throttle_time_ms = throttle_ms,
            _ => {}
        }
        Some(command_response)
    }

    /// Charges created or deleted partitions to the client's quota.
    ///
    /// # Errors
    /// THROTTLING_QUOTA_EXCEEDED if the client has used up its quota.
    pub(crate) fn charge_mutation_quota(&mut self, partitions: usize) -> Result<(), ApiError> {
        let Some(payer) = &mut self.charged_client else { return Ok(()) };
        let quotas = &self.state.image.security.quotas;
        let now = self.ctx.now;
        let charged = self.soft_state.mutations.charge(quotas, &payer.client, payer.window, now, partitions);
        let (Ok(throttle_ms) | Err(throttle_ms)) = charged;
        payer.throttle_ms = payer.throttle_ms.max(throttle_ms);
        charged.map(drop).map_err(|_| ErrorCode::THROTTLING_QUOTA_EXCEEDED.into())
    }

    /// Sets and removes quotas. Each entity succeeds or fails alone.
    pub(crate) fn alter_client_quotas(
        &mut self,
        request: &AlterClientQuotasRequest,
    ) -> AlterClientQuotasResponse {
        let too_many = request.entries.iter().map(|entry| entry.ops.len()).sum::<usize>() > MAX_RECORDS;
        let mut outcomes: BTreeMap<Entity<'_>, Result<(), ApiError>> = BTreeMap::new();
        for requested in &request.entries {
            let parts = requested.entity.iter();
            let entity: Entity<'_> =
                parts.map(|part| (part.entity_type.as_str(), part.entity_name.as_deref())).collect();
            let mut keys = HashSet::new();
            let outcome = if too_many {
                let large = "Unable to perform excessively large batch operation.";
                Err(ApiError::new(ErrorCode::POLICY_VIOLATION, large))
            } else if outcomes.contains_key(&entity) || !requested.ops.iter().all(|op| keys.insert(&op.key)) {
                Err(invalid_request(format!("Ignoring duplicate entity {}", show(&entity))))
            } else {
                self.quota_records(&entity, requested).map(|records| {
                    if !request.validate_only {
                        records.into_iter().for_each(|record| self.add(record));
                    }
                })
            };
            outcomes.insert(entity, outcome);
        }
        let entries = outcomes.into_iter().map(|(entity, outcome)| {
            let (code, message) = error_fields(outcome);
            let part = |(kind, name): (&str, Option<&str>)| {
                answered::EntityData::default().with_entity_type(wire(kind)).with_entity_name(name.map(wire))
            };
            answered::EntryData::default()
                .with_error_code(code)
                .with_error_message(message)
                .with_entity(entity.into_iter().map(part).collect())
        });
        AlterClientQuotasResponse::default().with_entries(entries.collect())
    }

    /// Returns the records for the changes of one entity. Values that stay the same need none.
    fn quota_records(
        &self,
        entity: &Entity<'_>,
        requested: &RequestEntry,
    ) -> Result<Vec<ClientQuotaRecord>, ApiError> {
        check_entity(entity)?;
        let key = entity.iter().map(|(kind, name)| ((*kind).to_owned(), name.map(str::to_owned)));
        let key: QuotaEntity = key.collect();
        let stored = self.image().security.quotas.range((key.clone(), String::new())..);
        let stored = stored.take_while(|((stored_entity, _), _)| *stored_entity == key);
        let stored: BTreeMap<&str, f64> =
            stored.map(|((_, name), quota)| (name.as_str(), quota.value)).collect();
        let parts = entity.iter().map(|(kind, name)| {
            EntityData::default().with_entity_type(wire(kind)).with_entity_name(name.map(wire))
        });
        let record = ClientQuotaRecord::default().with_entity(parts.collect());
        let mut records = Vec::new();
        for change in &requested.ops {
            let current = stored.get(change.key.as_str()).copied();
            let record = record.clone().with_key(wire(&change.key));
            if change.remove {
                records.extend(current.map(|_| record.with_remove(true)));
                continue;
            }
            check_value(entity.contains_key("ip"), &change.key, change.value)?;
            if current != Some(change.value) {
                records.push(record.with_value(change.value));
            }
        }
        Ok(records)
    }
}

/// Returns the parts of an entity in the order of Java's hash map. Kafka checks and shows them in this order.
fn in_java_order<'a>(entity: &Entity<'a>) -> Vec<(&'a str, Option<&'a str>)> {
    let size = entity.len().next_power_of_two();
    // The map grows when it is more than three quarters full.
    let slots = if entity.len() * 4 > size * 3 { size * 2 } else { size };
    let mut parts: Vec<_> = entity.iter().map(|(kind, name)| (*kind, *name)).collect();
    parts.sort_by_cached_key(|(kind, _)| {
        let hash = java_string_hash(kind).cast_unsigned();
        (hash ^ (hash >> 16)) as usize % slots
    });
    parts
}

fn show(entity: &Entity<'_>) -> String {
    let parts = in_java_order(entity).into_iter();
    let parts: Vec<_> = parts.map(|(kind, name)| format!("{kind}={}", name.unwrap_or("null"))).collect();
    format!("ClientQuotaEntity(entries={{{}}})", parts.join(", "))
}

/// Checks the types and names of an entity, in Kafka's order.
fn check_entity(entity: &Entity<'_>) -> Result<(), ApiError> {
    if entity.is_empty() {
        return Err(invalid_request("Invalid empty client quota entity"));
    }
    for (kind, name) in in_java_order(entity) {
        if !matches!(kind, "user" | "client-id" | "ip") {
            return Err(invalid_request(format!("Unhandled client quota entity type: {kind}")));
        }
        if name == Some("") {
            return Err(invalid_request(format!("Empty {kind} not supported")));
        }
    }
    match entity.get("ip") {
        Some(_) if entity.len() > 1 => Err(invalid_request(
            // Kafka's text lacks a space, too.
            "Invalid quota entity combination, IP entity shouldnot be combined with User or ClientId",
        )),
        Some(Some(name)) if name.parse::<IpAddr>().is_err() => {
            Err(invalid_request(format!("{name} is not a valid IP or resolvable host.")))
        }
        _ => Ok(()),
    }
}

/// Checks the key and the value of a quota.
fn check_value(is_address: bool, key: &str, value: f64) -> Result<(), ApiError> {
    let number = match key {
        "connection_creation_rate" if is_address => QuotaValueType::Integer(f64::from(i32::MAX), "an INT"),
        "producer_byte_rate" | "consumer_byte_rate" if !is_address => {
            QuotaValueType::Integer(i64::MAX as f64, "a LONG")
        }
        "request_percentage" | "controller_mutation_rate" if !is_address => QuotaValueType::Any,
        _ => return Err(invalid_request(format!("Invalid configuration key {key}"))),
    };
    // NaN passes these checks, as in Kafka, and means no limit.
    if value <= 0.0 {
        return Err(invalid_request(format!("Quota {key} must be greater than 0")));
    }
    match number {
        QuotaValueType::Integer(most, name) if value > most => {
            Err(invalid_request(format!("Proposed value for {key} is too large for {name}.")))
        }
        QuotaValueType::Integer(..) if (value % 1.0).abs() > 1e-6 => {
            Err(invalid_request(format!("{key} cannot be a fractional value.")))
        }
        _ => Ok(()),
    }
}
