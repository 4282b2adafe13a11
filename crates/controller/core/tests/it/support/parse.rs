//! Parses script lines into requests about the cluster as a whole.

use std::error::Error;

use goldenscript::{ArgumentConsumer, Command as Line};
use ottla_codec::{StrBytes, messages::*};
use ottla_config::state::StateWrite;
use ottla_controller_core::{BrokerLossEvidence, Command, State, state_request, supported_features};
use ottla_security_core::{Principal, token};
use ottla_types::Millis;
use uuid::Uuid;

fn text(s: &str) -> StrBytes {
    StrBytes::from_string(s.to_owned())
}

fn numbers<T: std::str::FromStr>(list: &str) -> Vec<T> {
    list.split(',').filter_map(|number| number.parse().ok()).collect()
}

fn key<T: std::str::FromStr>(
    args: &mut ArgumentConsumer<'_>,
    name: &str,
    default: T,
) -> Result<T, Box<dyn Error>>
where
    T::Err: Error + 'static,
{
    Ok(args.take_key(name).map(str::parse).transpose()?.unwrap_or(default))
}

fn list(args: &mut ArgumentConsumer<'_>, name: &str) -> Option<Vec<i32>> {
    args.take_key(name).map(numbers)
}

/// Parses `topic:0,1` into a name and partition indexes.
fn partitions(args: &mut ArgumentConsumer<'_>) -> Vec<(TopicName, Vec<i32>)> {
    let parse = |word: &str| {
        let (name, indexes) = word.split_once(':').unwrap_or((word, "0"));
        (TopicName(text(name)), numbers(indexes))
    };
    std::iter::from_fn(|| args.next_pos().map(parse)).collect()
}

/// Returns the command that a line stands for; `None` if it is not one of these.
pub(crate) fn parse_command(
    state: &State,
    now: Millis,
    line: &Line,
    args: &mut ArgumentConsumer<'_>,
) -> Result<Option<Command>, Box<dyn Error>> {
    Ok(Some(match line.name.as_str() {
        "lost" => {
            let id = key(args, "id", 1)?;
            let epoch = state.image.broker(id).map_or(-1, |broker| broker.epoch);
            let since = Millis(now.0 - key(args, "ago", 0i64)?);
            let evidence = match args.next_pos() {
                Some("refused") => BrokerLossEvidence::RefusedConnection,
                _ => BrokerLossEvidence::Restart,
            };
            Command::BrokerLost { id, epoch: key(args, "epoch", epoch)?, since, evidence }
        }
        "mirror" => {
            // Scripts write JSON with single quotes, and `ID` for the id of the topic `t`.
            let id = state.image.topic("t").map(|topic| topic.id.to_string()).unwrap_or_default();
            let change = args.next_pos().ok_or("a change is missing")?.replace("'ID'", &format!("'{id}'"));
            let change = change.replace('\'', "\"");
            let json = bytes::Bytes::from(format!(r#"{{"mirror":"m","change":{change}}}"#));
            Command::AlterMirror(OttlaAlterMirrorRequest::default().with_json(json.into()))
        }
        "state" => {
            // The key, the expected value and the new one. An empty text stands for no value.
            let mut next = || args.next_pos().filter(|word| !word.is_empty()).map(Into::into);
            let write =
                StateWrite { key: next().ok_or("a key is missing")?, expected: next(), value: next() };
            Command::IncrementalAlterConfigs(state_request(&[write]))
        }
        "balance" => Command::ElectPreferredLeaders,
        "elect" => elect(args)?,
        "reassign" => reassign(args)?,
        "reassignments" => {
            let all = partitions(args);
            let topics = all.into_iter().map(|(name, indexes)| {
                list_partition_reassignments_request::ListPartitionReassignmentsTopics::default()
                    .with_name(name)
                    .with_partition_indexes(indexes)
            });
            let topics: Vec<_> = topics.collect();
            let request = ListPartitionReassignmentsRequest::default();
            Command::ListPartitionReassignments(request.with_topics((!topics.is_empty()).then_some(topics)))
        }
        "features" => features(args)?,
        "assign_dirs" => assign_dirs(state, args)?,
        "replace" => replace(args)?,
        "register_controller" => Command::RegisterController(
            ControllerRegistrationRequest::default()
                .with_incarnation_id(Uuid::from_u128(key(args, "incarnation", 1)?))
                .with_controller_id(key(args, "id", 1)?)
                .with_features(
                    supported_features()
                        .into_iter()
                        .map(|range| {
                            controller_registration_request::Feature::default()
                                .with_name(text(&range.name))
                                .with_min_supported_version(range.min)
                                .with_max_supported_version(range.max)
                        })
                        .collect(),
                ),
        ),
        "unregister_controller" => Command::UnregisterController(
            UnregisterControllerRequest::default().with_controller_id(key(args, "id", 1)?),
        ),
        "allow" => create_acl(args, 3)?,
        "deny" => create_acl(args, 2)?,
        "delete_acls" => delete_acls(args)?,
        "scram" => scram(args)?,
        "quota" => quota(args)?,
        "create_token" => create_token(args)?,
        "renew_token" => {
            let (client, hmac) = token(state, args);
            let request = RenewDelegationTokenRequest::default().with_hmac(hmac.into());
            Command::RenewToken(request.with_renew_period_ms(key(args, "period", -1)?), client)
        }
        "expire_token" => {
            let (client, hmac) = token(state, args);
            let request = ExpireDelegationTokenRequest::default().with_hmac(hmac.into());
            Command::ExpireToken(request.with_expiry_time_period_ms(key(args, "period", -1)?), client)
        }
        _ => return Ok(None),
    }))
}

/// Returns the command for `allow PRINCIPAL [type=] [name=] [pattern=] [host=] [operation=]`, with Kafka's
/// codes.
fn create_acl(args: &mut ArgumentConsumer<'_>, permission: i8) -> Result<Command, Box<dyn Error>> {
    let acl = create_acls_request::AclCreation::default()
        .with_resource_type(key(args, "type", 2)?)
        .with_resource_name(text(&key(args, "name", "a".to_owned())?))
        .with_resource_pattern_type(key(args, "pattern", 3)?)
        .with_principal(text(args.next_pos().unwrap_or("User:ann")))
        .with_host(text(&key(args, "host", "*".to_owned())?))
        .with_operation(key(args, "operation", 3)?)
        .with_permission_type(key(args, "permission", permission)?);
    // The request contains the ACL twice, to check that the duplicate is not created.
    Ok(Command::CreateAcls(CreateAclsRequest::default().with_creations(vec![acl.clone(), acl])))
}

fn delete_acls(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    let name = args.take_key("name").map(text);
    let filter = delete_acls_request::DeleteAclsFilter::default()
        .with_resource_type_filter(key(args, "type", 1)?)
        .with_resource_name_filter(name)
        .with_pattern_type_filter(key(args, "pattern", 1)?)
        .with_principal_filter(args.next_pos().map(text))
        .with_host_filter(None)
        .with_operation(key(args, "operation", 1)?)
        .with_permission_type(key(args, "permission", 1)?);
    Ok(Command::DeleteAcls(DeleteAclsRequest::default().with_filters(vec![filter])))
}

/// Parses changes of SCRAM credentials: `USER:MECHANISM:ITERATIONS`, and `USER:MECHANISM` for a deletion.
fn scram(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion};
    let mut request = AlterUserScramCredentialsRequest::default();
    while let Some(change) = args.next_pos() {
        let parts: Vec<&str> = change.split(':').collect();
        let name = parts[0].to_owned().into();
        let mechanism = parts[1].parse()?;
        match parts.get(2) {
            Some(iterations) => request.upsertions.push(
                ScramCredentialUpsertion::default()
                    .with_name(name)
                    .with_mechanism(mechanism)
                    .with_iterations(iterations.parse()?)
                    .with_salt("salt".into())
                    .with_salted_password("salted".into()),
            ),
            None => request
                .deletions
                .push(ScramCredentialDeletion::default().with_name(name).with_mechanism(mechanism)),
        }
    }
    Ok(Command::AlterScramCredentials(request))
}

/// Parses changes of one entity's quotas: `user:ann client-id:* producer_byte_rate=5
/// request_percentage=none`. `*` stands for the default entity, `none` removes a value.
fn quota(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use alter_client_quotas_request::{EntityData, EntryData, OpData};
    let validate = key(args, "validate", false)?;
    let mut entry = EntryData::default();
    while let Some(part) = args.next_pos() {
        let (kind, name) = part.split_once(':').unwrap_or((part, "*"));
        let name = Some(name).filter(|name| *name != "*").map(text);
        entry.entity.push(EntityData::default().with_entity_type(text(kind)).with_entity_name(name));
    }
    while let Some((key, value)) = args.next_key() {
        let value = (value != "none").then(|| value.parse()).transpose()?;
        let change = OpData::default().with_key(text(key)).with_remove(value.is_none());
        entry.ops.push(change.with_value(value.unwrap_or_default()));
    }
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    Ok(Command::AlterClientQuotas(request.with_validate_only(validate)))
}

/// Parses `CLIENT [RENEWER]... [owner=] [lifetime=] [type=] [length=]`. The names of renewers are padded to
/// `length`.
fn create_token(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use create_delegation_token_request::CreatableRenewers;
    let client = Principal::user(args.next_pos().unwrap_or("ann"));
    let owner = args.take_key("owner").map(text);
    let kind = text(&key(args, "type", "User".to_owned())?);
    let lifetime = key(args, "lifetime", -1)?;
    let length = key(args, "length", 0)?;
    let renewers = std::iter::from_fn(|| args.next_pos()).map(|name| {
        let name = text(&format!("{name:_<length$}"));
        CreatableRenewers::default().with_principal_type(kind.clone()).with_principal_name(name)
    });
    let request = CreateDelegationTokenRequest::default()
        .with_renewers(renewers.collect())
        .with_owner_principal_type(owner.as_ref().map(|_| text("User")))
        .with_owner_principal_name(owner)
        .with_max_lifetime_ms(lifetime);
    Ok(Command::CreateToken(request, client))
}

/// Parses `CLIENT OWNER`. Returns the client, and the HMAC of the owner's token.
fn token(state: &State, args: &mut ArgumentConsumer<'_>) -> (Principal, Vec<u8>) {
    let client = Principal::user(args.next_pos().unwrap_or("ann"));
    let owner = format!("User:{}", args.next_pos().unwrap_or("ann"));
    let found = state.image.security.tokens.values().find(|token| *token.owner == *owner);
    (client, found.map_or_else(Vec::new, |token| token::hmac("secret", &token.token_id)))
}

fn elect(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use elect_leaders_request::TopicPartitions;
    let kind = key(args, "type", 0)?;
    let one = |(name, indexes)| TopicPartitions::default().with_topic(name).with_partitions(indexes);
    let all: Vec<_> = partitions(args).into_iter().map(one).collect();
    let all = (!all.is_empty()).then_some(all);
    Ok(Command::ElectLeaders(
        ElectLeadersRequest::default().with_election_type(kind).with_topic_partitions(all),
    ))
}

fn reassign(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
    let to = list(args, "to").map(|ids| ids.into_iter().map(BrokerId).collect::<Vec<_>>());
    let grow = key(args, "grow", true)?;
    let safe = key(args, "safe", false)?.then(|| (ottla_codec::SAFE_CANCEL_TAG, Default::default()));
    let topics = partitions(args).into_iter().map(|(name, indexes)| {
        let one =
            |index| ReassignablePartition::default().with_partition_index(index).with_replicas(to.clone());
        ReassignableTopic::default().with_name(name).with_partitions(indexes.into_iter().map(one).collect())
    });
    let mut request =
        AlterPartitionReassignmentsRequest::default().with_allow_replication_factor_change(grow);
    request.unknown_tagged_fields.extend(safe);
    Ok(Command::AlterPartitionReassignments(request.with_topics(topics.collect())))
}

fn features(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use update_features_request::FeatureUpdateKey;
    let upgrade_type = key(args, "type", 1i8)?;
    let validate = key(args, "validate", false)?;
    let kraft = key(args, "kraft", 1)?;
    let mut updates = Vec::new();
    while let Some((name, level)) = args.next_key() {
        updates.push(
            FeatureUpdateKey::default()
                .with_feature(text(name))
                .with_max_version_level(level.parse()?)
                .with_upgrade_type(upgrade_type),
        );
    }
    let request = UpdateFeaturesRequest::default().with_feature_updates(updates);
    Ok(Command::UpdateFeatures(request.with_validate_only(validate), kraft))
}

fn assign_dirs(state: &State, args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData};
    let id = key(args, "id", 1)?;
    let epoch = state.image.broker(id).map_or(-1, |broker| broker.epoch);
    let dir = Uuid::from_u128(key(args, "dir", 1001)?);
    let topics = partitions(args).into_iter().map(|(name, indexes)| {
        let topic = state.image.topic(&name).map_or(Uuid::from_u128(77), |topic| topic.id.0);
        let one = |index| PartitionData::default().with_partition_index(index);
        TopicData::default().with_topic_id(topic).with_partitions(indexes.into_iter().map(one).collect())
    });
    let dir = DirectoryData::default().with_id(dir).with_topics(topics.collect());
    Ok(Command::AssignReplicasToDirs(
        AssignReplicasToDirsRequest::default()
            .with_broker_id(BrokerId(id))
            .with_broker_epoch(key(args, "epoch", epoch)?)
            .with_directories(vec![dir]),
    ))
}

fn replace(args: &mut ArgumentConsumer<'_>) -> Result<Command, Box<dyn Error>> {
    use alter_configs_request::{AlterConfigsResource, AlterableConfig};
    let validate = key(args, "validate", false)?;
    let kind = match args.next_pos() {
        Some("topic") => 2,
        Some("broker") => 4,
        other => return Err(format!("no resource type {other:?}").into()),
    };
    let name = text(args.next_pos().unwrap_or(""));
    let configs = std::iter::from_fn(|| args.next_key()).map(|(key, value)| {
        let value = (value != "null").then(|| text(value));
        AlterableConfig::default().with_name(text(key)).with_value(value)
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(name)
        .with_configs(configs.collect());
    Ok(Command::AlterConfigs(
        AlterConfigsRequest::default().with_resources(vec![resource]).with_validate_only(validate),
    ))
}
