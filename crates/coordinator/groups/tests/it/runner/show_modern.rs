//! Formats the records and responses of consumer groups, Streams groups and share groups.

use std::collections::BTreeMap;

use ottla_groups::{
    GroupResponse,
    consumer::{Consumer, ConsumerGroupRecord, Subscription},
    modern::{CurrentAssignment, DescribedModernGroup, GroupKind, MemberHeartbeatResult, ModernRecord},
    share::{Share, StateTopic, TopicNames},
    streams::{Process, Role, Streams, StreamsHeartbeatResult, Task},
};
use ottla_metadata::Image;
use ottla_types::{ApiError, TopicId, TopicPartitionId};

pub(super) trait Show: GroupKind {
    fn item(unit: &Self::Assignable, image: &Image) -> String;
    fn details(details: &Self::Details) -> String;
    fn own(own: &Self::SpecificRecord) -> String;
}

fn joined<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(",")
}

fn optional(key: &str, value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| format!(" {key}={}", value.to_string()))
}

impl Show for Consumer {
    fn item(unit: &TopicPartitionId, image: &Image) -> String {
        format!("{}{}", image.topic_by_id(unit.topic).map_or("?", |topic| &topic.name), unit.partition)
    }

    fn details(it: &Subscription) -> String {
        let regex = optional("regex", Some(&it.regex).filter(|regex| !regex.is_empty()));
        let classic =
            optional("classic", it.classic.as_ref().map(|it| joined(it.protocols.iter().map(|it| &it.name))));
        format!(
            "topics={}{regex}{}{classic}",
            joined(&*it.topics),
            optional("assignor", it.assignor.as_ref())
        )
    }

    fn own(own: &ConsumerGroupRecord) -> String {
        match own {
            ConsumerGroupRecord::Regex(regex, it) => {
                format!("regex {regex}{}", optional("topics", it.as_ref().map(|it| joined(&it.topics))))
            }
            ConsumerGroupRecord::LegacyPartitionMetadata(_) => "old topics".to_owned(),
        }
    }
}

impl Show for Streams {
    fn item(task: &Task, _: &Image) -> String {
        format!("{}{}", if task.role == Role::Active { "A" } else { "S" }, task.partition)
    }

    fn details(it: &Process) -> String {
        format!("process={}{}", it.process_id, optional("host", it.endpoint.as_ref().map(|it| &it.host)))
    }

    fn own(own: &Self::SpecificRecord) -> String {
        format!("topology{}", optional("epoch", own.as_ref().map(|it| it.epoch)))
    }
}

impl Show for Share {
    fn item(unit: &TopicPartitionId, image: &Image) -> String {
        Consumer::item(unit, image)
    }

    fn details(it: &TopicNames) -> String {
        format!("topics={}", joined(it.iter()))
    }

    fn own(own: &Self::SpecificRecord) -> String {
        let Some(it) = own else { return "partitions".to_owned() };
        let lists = [
            ("initializing", state_topics(&it.initializing)),
            ("initialized", state_topics(&it.initialized)),
            ("deleting", joined(it.deleting.values())),
        ];
        let lists = lists.map(|(key, list)| optional(key, Some(list).filter(|list| !list.is_empty())));
        format!("partitions{}", lists.concat())
    }
}

fn state_topics(topics: &BTreeMap<TopicId, StateTopic>) -> String {
    joined(
        topics.values().flat_map(|it| it.partitions.iter().map(move |index| format!("{}{index}", it.name))),
    )
}

fn refusal(error: &ApiError) -> String {
    format!("{} {}", error.code.name(), error.message.as_deref().unwrap_or("-"))
}

fn units<'a, K: Show>(units: impl IntoIterator<Item = &'a K::Assignable>, image: &Image) -> String {
    let units: Vec<String> = units.into_iter().map(|unit| K::item(unit, image)).collect();
    if units.len() > 20 { format!("[{} units]", units.len()) } else { format!("[{}]", joined(units)) }
}

fn current<K: Show>(it: &CurrentAssignment<K>, image: &Image) -> String {
    let show = |units: &BTreeMap<K::Assignable, i32>| {
        joined(units.iter().map(|(unit, epoch)| format!("{}@{epoch}", K::item(unit, image))))
    };
    let revoking = optional("revoking", Some(show(&it.revoking)).filter(|text| !text.is_empty()));
    format!("epoch={}/{} {:?} [{}]{revoking}", it.epoch, it.previous_epoch, it.state, show(&it.assigned))
}

pub(super) fn record<K: Show>(record: &ModernRecord<K>, image: &Image) -> String {
    let (key, value) = match record {
        ModernRecord::Epoch(it) => ("epoch".to_owned(), it.as_ref().map(|it| it.epoch.to_string())),
        ModernRecord::TargetEpoch(it) => ("target epoch".to_owned(), it.map(|it| it.epoch.to_string())),
        ModernRecord::Member(id, it) => {
            let value = it
                .as_ref()
                .map(|it| K::details(&it.details) + &optional("instance", it.instance_id.as_ref()));
            (format!("member {id}"), value)
        }
        ModernRecord::Target(id, it) => {
            (format!("target {id}"), it.as_ref().map(|it| units::<K>(&**it, image)))
        }
        ModernRecord::Current(id, it) => (format!("current {id}"), it.as_ref().map(|it| current(it, image))),
        ModernRecord::Specific(own) => return K::own(own) + if K::is_tombstone(own) { " gone" } else { "" },
    };
    format!("{key} {}", value.as_deref().unwrap_or("gone"))
}

fn member<K: Show>(it: &MemberHeartbeatResult<K>, image: &Image) -> String {
    let assignment = it.assignment.as_ref().map(|current| units::<K>(current.assigned.keys(), image));
    format!(
        "epoch={} next={}{}",
        it.member_epoch,
        it.heartbeat_interval_ms,
        optional("assignment", assignment)
    )
}

fn streams(it: &StreamsHeartbeatResult, image: &Image) -> String {
    let mut text = member(&it.member, image);
    text.extend(it.status.iter().map(|status| format!(" {:?}", status.code)));
    text.extend(it.missing_topics.iter().map(|topic| format!(" create={}:{}", topic.name, topic.partitions)));
    if let Some(endpoints) = &it.endpoints {
        let each = endpoints.partitions(image).into_iter();
        let each = each.map(|it| format!("{}:{:?}:{:?}", it.endpoint.host, it.active, it.standby));
        text += &format!(" endpoints@{}=[{}]", it.endpoints_epoch, joined(each));
    }
    text + if it.wants_description { " send-description" } else { "" }
}

fn described<K: Show>(it: &DescribedModernGroup<K>, image: &Image) -> String {
    let members = it.members.iter().map(|it| {
        format!("\n    {} {} target={}", it.id, current(&it.current, image), units::<K>(&*it.target, image))
    });
    format!(
        "{} epoch={} target={}{}",
        it.state.name(),
        it.epoch,
        it.target_epoch,
        members.collect::<String>()
    )
}

pub(super) fn answer(answer: &GroupResponse, image: &Image) -> String {
    let text = match answer {
        GroupResponse::ConsumerHeartbeat(it) => it.as_ref().map(|it| member(it, image)),
        GroupResponse::StreamsHeartbeat(it) => it.as_ref().map(|it| streams(it, image)),
        GroupResponse::ConsumerDescribe(it) => {
            it.as_ref().map(|it| format!("{} {}", it.assignor.name(), described(&it.group, image)))
        }
        GroupResponse::StreamsDescribe(it) => it.as_ref().map(|it| {
            described(&it.group, image) + &optional("description", it.description.as_ref().map(|it| it.len()))
        }),
        GroupResponse::DescriptionUpdate(it) => it.as_ref().map(|()| "stored".to_owned()),
        GroupResponse::ShareHeartbeat(it) => it.as_ref().map(|it| member(it, image)),
        GroupResponse::ShareDescribe(it) => it.as_ref().map(|it| described(it, image)),
        GroupResponse::ShareMember(it) => Ok(format!("{it:?}")),
        GroupResponse::SharePartitions(it) => Ok(format!("[{}]", state_topics(it))),
        GroupResponse::ShareOffsetsAlter(it) => it.as_ref().map(|errors| {
            let each =
                errors.iter().map(|(unit, error)| format!("{} {}", Share::item(unit, image), refusal(error)));
            format!("altered failed=[{}]", joined(each))
        }),
        GroupResponse::ShareOffsetsDelete(it) => {
            it.as_ref().map(|errors| format!("deleted failed=[{}]", joined(errors.values().map(refusal))))
        }
        other => unreachable!("{other:?} is classic"),
    };
    text.unwrap_or_else(refusal)
}
