//! Formats records and responses as lines of text.

use std::fmt::Write;

use ottla_groups::{GroupResponse, JoinResult, Record};
use ottla_types::ErrorCode;

use super::{EPOCH_MS, Entry, ScriptRunner, show_modern};
use crate::cluster;

pub(super) fn entry(entry: &Entry, talk: &ScriptRunner) -> String {
    match entry {
        Entry::Plain(plain) => record(plain, talk),
        Entry::Transactional(producer, written) => format!("txn {producer} {}", record(written, talk)),
        Entry::Marker(producer, committed) => format!("marker {producer} committed={committed}\n"),
    }
}

pub(super) fn record(record: &Record, talk: &ScriptRunner) -> String {
    let text = match record {
        Record::Offset { group, topic, partition, value } => {
            let mut text = format!("log offset {group} {topic}:{partition} = {}", value.offset);
            if !value.metadata.is_empty() {
                let _ = write!(text, " metadata={}", value.metadata);
            }
            if let Some(at) = value.expire_timestamp_ms {
                let _ = write!(text, " expires=@{}", at - EPOCH_MS);
            }
            if !value.topic_id.is_zero() {
                let _ = write!(text, " id={}", value.topic_id.0.as_u128());
            }
            text
        }
        Record::OffsetTombstone { group, topic, partition } => {
            format!("log offset {group} {topic}:{partition} gone")
        }
        Record::Group { group, value } => {
            let since =
                value.state_since_ms.map_or_else(|| "?".to_owned(), |at| format!("@{}", at - EPOCH_MS));
            let mut text =
                format!("log group {group} generation={} type={:?}", value.generation, value.protocol_type);
            let _ = write!(text, " protocol={} leader={}", or_none(&value.protocol), or_none(&value.leader));
            let _ = write!(text, " since={since}");
            for member in &value.members {
                let _ = write!(text, " {}={:?}", member.member_id, assignment(&member.assignment));
                if let Some(instance) = &member.group_instance_id {
                    let _ = write!(text, "({instance})");
                }
            }
            text
        }
        Record::GroupTombstone { group } => format!("log group {group} gone"),
        Record::Consumer(group, record) => {
            format!("log consumer {group} {}", show_modern::record(record, &talk.cluster.image))
        }
        Record::Streams(group, record) => {
            format!("log streams {group} {}", show_modern::record(record, &talk.cluster.image))
        }
        Record::Share(group, record) => {
            format!("log share {group} {}", show_modern::record(record, &talk.cluster.image))
        }
        Record::TransactionalOffset { producer: (id, epoch), offset } => {
            return format!("txn {id}/{epoch} {}", self::record(offset, talk));
        }
        Record::TransactionEnd { producer: (id, epoch), marker } => {
            format!("marker {id}/{epoch} committed={}", marker.commit)
        }
    };
    finish(text, &talk.members)
}

pub(super) fn answer(to: &str, answer: &GroupResponse, talk: &ScriptRunner) -> String {
    let text = match answer {
        GroupResponse::Join(join) => joined(join),
        GroupResponse::Sync(sync) if sync.error == ErrorCode::NONE => {
            let kind = or_none(&sync.protocol_type);
            let name = or_none(&sync.protocol_name);
            format!("sync {:?} type={kind} protocol={name}", assignment(&sync.assignment))
        }
        GroupResponse::Sync(sync) => format!("sync {}", sync.error.name()),
        GroupResponse::Heartbeat(error) => format!("heartbeat {}", error.name()),
        GroupResponse::Leave(leave) => {
            let mut text = format!("leave {}", leave.error.name());
            for member in &leave.members {
                let id = &member.member_id;
                let instance = or_none(&member.group_instance_id);
                let _ = write!(text, " {id:?}/{instance}={}", member.error.name());
            }
            text
        }
        GroupResponse::OffsetCommit(commit) => {
            let errors: Vec<&str> = commit.topics.iter().flatten().map(|error| error.name()).collect();
            format!("commit {} {}", commit.error.name(), errors.join(" "))
        }
        GroupResponse::OffsetFetch(fetch) => {
            let mut text = format!("fetch {}", fetch.error.name());
            for topic in &fetch.topics {
                for partition in &topic.partitions {
                    let _ = write!(text, " {}:{}={}", topic.name, partition.partition, partition.offset);
                    if !partition.metadata.is_empty() {
                        let _ = write!(text, ":{}", partition.metadata);
                    }
                    if partition.error != ErrorCode::NONE {
                        let _ = write!(text, "({})", partition.error.name());
                    }
                }
            }
            text
        }
        GroupResponse::OffsetDelete(delete) => {
            let errors: Vec<&str> = delete.topics.iter().map(|error| error.name()).collect();
            format!("delete-offsets {} {}", delete.error.name(), errors.join(" "))
        }
        GroupResponse::Describe(Err(_)) => "describe no such group".to_owned(),
        GroupResponse::Describe(Ok(group)) => {
            let mut text = format!("describe {} type={:?}", group.state.name(), group.protocol_type);
            let _ = write!(text, " protocol={:?}", group.protocol);
            for member in &group.members {
                let metadata = member.metadata.clone();
                let assignment = member.assignment.clone();
                let _ = write!(text, " {} {}{}", member.member_id, member.client_id, member.client_host);
                let _ = write!(text, " metadata={metadata:?} assignment={assignment:?}");
            }
            text
        }
        GroupResponse::List(groups) => {
            let shown = groups.iter().map(|group| {
                format!(
                    " {}:{}:{}:{}",
                    group.group_id,
                    group.protocol_type,
                    group.state,
                    group.group_type.name()
                )
            });
            format!("list{}", shown.collect::<String>())
        }
        GroupResponse::Done(error) => format!("done {}", error.name()),
        modern => show_modern::answer(modern, &talk.cluster.image),
    };
    finish(format!("{to} <- {text}"), &talk.members)
}

fn joined(join: &JoinResult) -> String {
    if join.error != ErrorCode::NONE {
        return format!("join {} member={:?}", join.error.name(), join.member_id);
    }
    let mut text = format!("join generation={} member={}", join.generation_id, join.member_id);
    let kind = or_none(&join.protocol_type);
    let name = or_none(&join.protocol_name);
    let _ = write!(text, " leader={} type={kind} protocol={name}", join.leader);
    if join.skip_assignment {
        text.push_str(" skip-assignment");
    }
    for member in &join.members {
        let _ = write!(text, " [{} {:?}", member.member_id, String::from_utf8_lossy(&member.metadata));
        if let Some(instance) = &member.group_instance_id {
            let _ = write!(text, " {instance}");
        }
        text.push(']');
    }
    text
}

fn or_none(text: &Option<std::sync::Arc<str>>) -> &str {
    text.as_deref().unwrap_or("-")
}

/// Shows a consumer's assignment as its partitions, and other bytes as text.
fn assignment(bytes: &[u8]) -> String {
    match cluster::assigned(bytes) {
        Some(partitions) => partitions.iter().map(|(topic, index)| format!("/{topic}{index}")).collect(),
        None => String::from_utf8_lossy(bytes).into_owned(),
    }
}

fn finish(text: String, members: &[String]) -> String {
    let mut text = text;
    for (at, id) in members.iter().enumerate() {
        text = text.replace(id.as_str(), &format!("m{}", at + 1));
    }
    text.push('\n');
    text
}
