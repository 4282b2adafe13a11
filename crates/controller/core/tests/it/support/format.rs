//! Formats metadata records and responses for the golden scripts.

use std::fmt::Write;

use ottla_codec::{
    StrBytes,
    messages::BrokerId,
    persisted::metadata::{MetadataRecord, client_quota_record},
};
use ottla_controller_core::{CommandResponse, State};
use ottla_metadata::MetadataEntry;
use ottla_types::{ErrorCode, TopicId};
use uuid::Uuid;

fn topic_name(state: &State, id: Uuid) -> String {
    state.image.topic_by_id(TopicId(id)).map_or_else(|| "?".into(), |topic| topic.name.to_string())
}

/// Formats a record as one line.
pub(crate) fn format_record(state: &State, entry: &MetadataEntry) -> String {
    let MetadataEntry::Record(record, version) = entry else { return format!("{entry:?}") };
    let what = match record {
        MetadataRecord::Topic(it) => it.name.to_string(),
        MetadataRecord::Partition(it) => format!(
            "{}-{} replicas={:?} isr={:?} leader={} epochs={}/{} dirs={}",
            topic_name(state, it.topic_id),
            it.partition_id,
            it.replicas,
            it.isr,
            it.leader,
            it.leader_epoch,
            it.partition_epoch,
            it.directories.len()
        ),
        MetadataRecord::PartitionChange(it) => {
            let mut s = format!("{}-{}", topic_name(state, it.topic_id), it.partition_id);
            if let Some(isr) = &it.isr {
                let _ = write!(s, " isr={isr:?}");
            }
            if it.leader != -2 {
                let _ = write!(s, " leader={}", it.leader);
            }
            if it.leader_recovery_state >= 0 {
                let _ = write!(s, " recovery={}", it.leader_recovery_state);
            }
            if let Some(elr) = &it.eligible_leader_replicas {
                let _ = write!(s, " elr={elr:?}");
            }
            if let Some(elr) = &it.last_known_elr {
                let _ = write!(s, " lastKnownElr={elr:?}");
            }
            for (what, nodes) in [
                ("replicas", &it.replicas),
                ("adding", &it.adding_replicas),
                ("removing", &it.removing_replicas),
            ] {
                if let Some(nodes) = nodes {
                    let _ = write!(s, " {what}={nodes:?}");
                }
            }
            if let Some(dirs) = &it.directories {
                let dirs: Vec<u128> = dirs.iter().map(Uuid::as_u128).collect();
                let _ = write!(s, " dirs={dirs:?}");
            }
            s
        }
        MetadataRecord::Config(it) => format!(
            "{}:{} {}={:?}",
            it.resource_type,
            it.resource_name.as_str(),
            it.name.as_str(),
            it.value.as_deref()
        ),
        MetadataRecord::FeatureLevel(it) => format!("{}={}", it.name.as_str(), it.feature_level),
        MetadataRecord::RegisterBroker(it) => format!(
            "{} epoch={} fenced={} rack={:?}",
            it.broker_id,
            it.broker_epoch,
            it.fenced,
            it.rack.as_deref()
        ),
        MetadataRecord::BrokerRegistrationChange(it) => {
            let dirs = |dirs: &[Uuid]| dirs.iter().map(Uuid::as_u128).collect::<Vec<_>>();
            let cordoned = it.cordoned_log_dirs.as_deref().map(dirs);
            let mut s = format!(
                "{} epoch={} fenced={} shutdown={} cordoned={cordoned:?}",
                it.broker_id, it.broker_epoch, it.fenced, it.in_controlled_shutdown
            );
            if !it.log_dirs.is_empty() {
                let _ = write!(s, " dirs={:?}", dirs(&it.log_dirs));
            }
            s
        }
        MetadataRecord::ProducerIds(it) => {
            format!("broker={} next={}", it.broker_id, it.next_producer_id)
        }
        MetadataRecord::AccessControlEntry(it) => format!(
            "{}:{} pattern={} {} host={} operation={} permission={}",
            it.resource_type,
            it.resource_name.as_str(),
            it.pattern_type,
            it.principal.as_str(),
            it.host.as_str(),
            it.operation,
            it.permission_type
        ),
        MetadataRecord::ClientQuota(it) => {
            let part = |part: &client_quota_record::EntityData| {
                format!("{}:{}", part.entity_type.as_str(), part.entity_name.as_deref().unwrap_or("*"))
            };
            let entity = it.entity.iter().map(part).collect::<Vec<_>>().join(" ");
            let value = if it.remove { "none".to_owned() } else { it.value.to_string() };
            format!("{entity} {}={value}", it.key.as_str())
        }
        MetadataRecord::DelegationToken(it) => format!(
            "owner={} requester={} renewers={:?} expires={} max={}",
            it.owner.as_str(),
            it.requester.as_str(),
            it.renewers.iter().map(StrBytes::as_str).collect::<Vec<_>>(),
            it.expiration_timestamp,
            it.max_timestamp
        ),
        MetadataRecord::ClearElr(it) => format!("{:?}", it.topic_name.as_str()),
        MetadataRecord::BeginTransaction(it) => format!("{:?}", it.name.as_deref()),
        _ => String::new(),
    };
    format!("{} v{version} {what}", record.name()).trim_end().to_owned()
}

fn error(code: i16, message: Option<&StrBytes>) -> String {
    if code == 0 {
        return "ok".into();
    }
    format!("{:?} {:?}", ErrorCode(code), message.map(|message| message.as_str()))
}

/// Formats a response, with one line for each of its entries.
pub(crate) fn format_answer(answer: &CommandResponse) -> String {
    let mut out = String::new();
    let mut line = |name: &str, code, message: Option<&StrBytes>, more: String| {
        let _ = writeln!(out, "=> {}", format!("{name} {} {more}", error(code, message)).trim());
    };
    match answer {
        CommandResponse::RegisterBroker(it) => {
            line("registered", it.error_code, None, format!("epoch={}", it.broker_epoch))
        }
        CommandResponse::UnregisterController(it) => {
            line("", it.error_code, it.error_message.as_ref(), String::new());
        }
        CommandResponse::AlterConfigs(it) => it.responses.iter().for_each(|it| {
            line(&it.resource_name, it.error_code, it.error_message.as_ref(), String::new());
        }),
        CommandResponse::ElectLeaders(it) => {
            line("", it.error_code, None, String::new());
            for topic in &it.replica_election_results {
                for at in &topic.partition_result {
                    let name = format!("{}-{}", topic.topic.as_str(), at.partition_id);
                    line(&name, at.error_code, at.error_message.as_ref(), String::new());
                }
            }
        }
        CommandResponse::AlterPartitionReassignments(it) => {
            line("", it.error_code, it.error_message.as_ref(), String::new());
            for topic in &it.responses {
                for at in &topic.partitions {
                    let name = format!("{}-{}", topic.name.as_str(), at.partition_index);
                    line(&name, at.error_code, at.error_message.as_ref(), String::new());
                }
            }
        }
        CommandResponse::ListPartitionReassignments(it) => {
            line("", it.error_code, it.error_message.as_ref(), String::new());
            let ids = |list: &[BrokerId]| list.iter().map(|id| id.0).collect::<Vec<_>>();
            for topic in &it.topics {
                for at in &topic.partitions {
                    let replicas = ids(&at.replicas);
                    let adding = ids(&at.adding_replicas);
                    let more =
                        format!("{replicas:?} adding={adding:?} removing={:?}", ids(&at.removing_replicas));
                    line(&format!("{}-{}", topic.name.as_str(), at.partition_index), 0, None, more);
                }
            }
        }
        CommandResponse::UpdateFeatures(it) => {
            line("", it.error_code, it.error_message.as_ref(), String::new());
            for at in &it.results {
                line(&at.feature, at.error_code, at.error_message.as_ref(), String::new());
            }
        }
        CommandResponse::AssignReplicasToDirs(it) => {
            line("", it.error_code, None, String::new());
            for dir in &it.directories {
                for topic in &dir.topics {
                    for at in &topic.partitions {
                        line(
                            &format!("{} {}", dir.id, at.partition_index),
                            at.error_code,
                            None,
                            String::new(),
                        );
                    }
                }
            }
        }
        CommandResponse::UnregisterBroker(it) => {
            line("", it.error_code, it.error_message.as_ref(), String::new())
        }
        CommandResponse::RegisterController(it) => {
            line("", it.error_code, it.error_message.as_ref(), String::new())
        }
        CommandResponse::BrokerHeartbeat(it) => line(
            "",
            it.error_code,
            None,
            format!(
                "caught_up={} fenced={} shut_down={}",
                it.is_caught_up, it.is_fenced, it.should_shut_down
            ),
        ),
        CommandResponse::CreateTopics(it) if it.throttle_time_ms > 0 => it.topics.iter().for_each(|topic| {
            let more = format!("throttled={}", it.throttle_time_ms);
            line(&topic.name, topic.error_code, topic.error_message.as_ref(), more);
        }),
        CommandResponse::CreateTopics(it) => it.topics.iter().for_each(|it| {
            line(
                &it.name,
                it.error_code,
                it.error_message.as_ref(),
                format!(
                    "partitions={} rf={} configs={}",
                    it.num_partitions,
                    it.replication_factor,
                    it.configs.as_ref().map_or(0, Vec::len)
                ),
            )
        }),
        CommandResponse::DeleteTopics(it) => it.responses.iter().for_each(|it| {
            let name = it.name.as_ref().map_or("-", |name| name.as_str());
            line(name, it.error_code, it.error_message.as_ref(), String::new());
        }),
        CommandResponse::CreatePartitions(it) => it.results.iter().for_each(|it| {
            line(&it.name, it.error_code, it.error_message.as_ref(), String::new());
        }),
        CommandResponse::IncrementalAlterConfigs(it) => it.responses.iter().for_each(|it| {
            line(&it.resource_name, it.error_code, it.error_message.as_ref(), String::new());
        }),
        CommandResponse::AlterPartition(it) if it.error_code != 0 => {
            line("", it.error_code, None, String::new())
        }
        CommandResponse::AlterPartition(it) => {
            it.topics.iter().flat_map(|topic| &topic.partitions).for_each(|it| {
                let isr: Vec<i32> = it.isr.iter().map(|id| id.0).collect();
                line(
                    "",
                    it.error_code,
                    None,
                    format!(
                        "leader={} isr={isr:?} epochs={}/{}",
                        it.leader_id.0, it.leader_epoch, it.partition_epoch
                    ),
                );
            })
        }
        CommandResponse::CreateAcls(it) => it.results.iter().for_each(|it| {
            line("", it.error_code, it.error_message.as_ref(), String::new());
        }),
        CommandResponse::DeleteAcls(it) => it.filter_results.iter().for_each(|it| {
            let deleted = it.matching_acls.iter().map(|acl| {
                format!("{}:{} {}", acl.resource_type, acl.resource_name.as_str(), acl.principal.as_str())
            });
            let mut deleted: Vec<String> = deleted.collect();
            deleted.sort();
            line("", it.error_code, it.error_message.as_ref(), format!("{deleted:?}"));
        }),
        CommandResponse::AlterScramCredentials(it) => it.results.iter().for_each(|it| {
            line(&it.user, it.error_code, it.error_message.as_ref(), String::new());
        }),
        CommandResponse::AlterClientQuotas(it) => it.entries.iter().for_each(|it| {
            line("", it.error_code, it.error_message.as_ref(), String::new());
        }),
        CommandResponse::AlterMirror(it) => {
            line("", it.error_code, None, String::from_utf8_lossy(&it.error_message).into_owned());
        }
        CommandResponse::CreateToken(it) => {
            line(&it.principal_name, it.error_code, None, format!("expires={}", it.expiry_timestamp_ms));
        }
        CommandResponse::RenewToken(it) => {
            line("", it.error_code, None, format!("expires={}", it.expiry_timestamp_ms));
        }
        CommandResponse::ExpireToken(it) => {
            line("", it.error_code, None, format!("expires={}", it.expiry_timestamp_ms));
        }
        CommandResponse::AllocateProducerIds(it) => {
            line("", it.error_code, None, format!("{}+{}", it.producer_id_start.0, it.producer_id_len));
        }
    }
    out
}
