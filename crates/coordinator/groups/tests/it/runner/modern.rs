//! Commands of the scripts for consumer groups and Streams groups.

use std::sync::Arc;

use bytes::Bytes;
use goldenscript::ArgumentConsumer;
use ottla_groups::{
    Command, GroupsConfig,
    consumer::{ConsumerHeartbeat, DescribeConsumerGroup, TopicFilter},
    modern::MemberHeartbeat,
    streams::{
        DescribeStreamsGroup, Endpoint, Role, StreamsHeartbeat, Subtopology, Task, TopicInfo, Topology,
        UpdateDescription,
    },
};
use ottla_state_machine::CoreRequest;
use ottla_types::TopicPartitionId;

use super::{Result, ScriptRunner, UNASKED, list, number, required, show};

pub(super) type Args<'a, 'b> = &'a mut ArgumentConsumer<'b>;

pub(super) fn configure(config: &mut GroupsConfig, args: Args<'_, '_>) -> Result<()> {
    let interval = args.take_key("interval").map(str::parse).transpose()?;
    let heartbeat = args.take_key("heartbeat").map(str::parse).transpose()?;
    for modern in [&mut config.consumer.modern, &mut config.streams.modern, &mut config.share.modern] {
        modern.max_size = i32::try_from(config.max_size)?;
        modern.assignment_interval_ms.value = interval.unwrap_or(modern.assignment_interval_ms.value);
        modern.heartbeat_interval_ms.value = heartbeat.unwrap_or(modern.heartbeat_interval_ms.value);
    }
    config.share.is_assignment_interval_set = interval.is_some();
    config.streams.initial_rebalance_delay_ms = config.initial_rebalance_delay_ms;
    config.streams.description_plugin = number(args, "descriptions", false)?.then(String::new);
    config.consumer.allows_upgrade = number(args, "upgrade", true)?;
    config.consumer.allows_downgrade = number(args, "downgrade", true)?;
    Ok(())
}

/// Reads names such as `t0`: a topic, and a partition of one digit.
pub(super) fn partitions<'a>(names: impl Iterator<Item = &'a str>) -> Vec<(String, i32)> {
    let parts = names.filter(|name| !name.is_empty()).map(|name| name.split_at(name.len() - 1));
    parts.map(|(topic, index)| (topic.to_owned(), index.parse().expect("a partition"))).collect()
}

fn text(args: Args<'_, '_>, key: &str) -> Option<Arc<str>> {
    args.take_key(key).map(Into::into)
}

impl ScriptRunner {
    /// Runs a script line that is not a client request.
    pub(super) fn event(&mut self, name: &str, args: Args<'_, '_>) -> Result<String> {
        let mut next = |what| required(args.next_pos(), what).map(str::to_owned);
        let commands = match name {
            "topic" => Vec::from_iter(self.cluster.grow(&next("TOPIC")?, next("PARTITIONS")?.parse()?, None)),
            "drop-topic" => Vec::from_iter(self.cluster.delete(&next("TOPIC")?)),
            "group-config" => {
                Vec::from_iter(self.cluster.configure(&next("GROUP")?, &next("KEY")?, &next("VALUE")?))
            }
            "records" => {
                self.is_quiet = next("on|off")? == "off";
                Vec::new()
            }
            _ => {
                let pattern = next("TEXT")?;
                let log = std::mem::take(&mut self.log);
                self.log =
                    log.into_iter().filter(|entry| !show::entry(entry, self).contains(&pattern)).collect();
                Vec::new()
            }
        };
        Ok(commands.into_iter().map(|command| self.decide(UNASKED, command)).collect())
    }

    pub(super) fn modern_command(
        &self,
        name: &str,
        sender: &str,
        group: Arc<str>,
        args: Args<'_, '_>,
    ) -> Result<Command> {
        Ok(match name {
            "beat" => self.consumer_heartbeat(member(sender, group, args)?, args)?.command(),
            "streams" => streams_heartbeat(member(sender, group, args)?, args)?.command(),
            "describe-consumers" => DescribeConsumerGroup(group).command(),
            "describe-streams" => DescribeStreamsGroup(group).command(),
            "description" => UpdateDescription {
                group_id: group,
                member_id: sender.into(),
                topology_epoch: number(args, "topology-epoch", 0)?,
                description: Bytes::from(vec![b'x'; number(args, "bytes", 3)?]),
            }
            .command(),
            other => self.share_command(other, sender, group, args)?,
        })
    }

    fn consumer_heartbeat(&self, member: MemberHeartbeat, args: Args<'_, '_>) -> Result<ConsumerHeartbeat> {
        let id = |(name, partition): (String, i32)| TopicPartitionId {
            topic: self.cluster.image.topic(&name).map(|it| it.id).unwrap_or_default(),
            partition,
        };
        let owned = args.take_key("owned").or((member.member_epoch == 0).then_some(""));
        let owned = owned.map(|owned| partitions(owned.split(',')).into_iter().map(id).collect());
        let topics =
            args.take_key("topics").map(|topics| topics.split_terminator(',').map(Arc::from).collect());
        let regex = text(args, "regex");
        let denied = text(args, "denied");
        Ok(ConsumerHeartbeat {
            may_lack_member_id: number(args, "v", 1)? == 0,
            topics: topics.map(Arc::new),
            regex_error: regex
                .as_deref()
                .filter(|regex| ottla_config::Pattern::new(regex).is_none())
                .map(|_| "the caller's reason".into()),
            assignor: text(args, "assignor"),
            may_describe: denied.map(|denied| TopicFilter(Arc::new(move |topic| *topic != *denied))),
            regex,
            owned,
            member,
        })
    }
}

pub(super) fn member(sender: &str, group_id: Arc<str>, args: Args<'_, '_>) -> Result<MemberHeartbeat> {
    let member_epoch = number(args, "epoch", 0)?;
    let timeout = number(args, "rebalance", if member_epoch == 0 { 20_000 } else { -1 })?;
    Ok(MemberHeartbeat {
        group_id,
        member_id: text(args, "member").unwrap_or_else(|| sender.into()),
        member_epoch,
        instance_id: text(args, "instance"),
        rack_id: text(args, "rack"),
        rebalance_timeout_ms: Some(timeout).filter(|timeout| *timeout != -1),
        client_id: "c".into(),
        client_host: "/1.2.3.4".into(),
    })
}

fn streams_heartbeat(member: MemberHeartbeat, args: Args<'_, '_>) -> Result<StreamsHeartbeat> {
    let joins = member.member_epoch == 0;
    let task = |(role, partition): (String, i32)| Task {
        role: if role == "A" { Role::Active } else { Role::Standby },
        subtopology: "s".into(),
        partition,
    };
    let owned = args.take_key("owned").or(joins.then_some(""));
    let owned = owned.map(|owned| partitions(owned.split(',')).into_iter().map(task).collect());
    let changelogs = list(args.take_key("store")).into_iter();
    let changelog_topics =
        changelogs.map(|name| TopicInfo { name: name.into(), ..TopicInfo::default() }).collect();
    let epoch = number(args, "topology-epoch", 0)?;
    let topology = text(args, "source").map(|source| {
        let subtopology =
            Subtopology { source_topics: vec![source], changelog_topics, ..Subtopology::default() };
        Arc::new(Topology { epoch, subtopologies: [("s".into(), subtopology)].into() })
    });
    Ok(StreamsHeartbeat {
        endpoints_epoch: number(args, "endpoints", 0)?,
        process_id: text(args, "process").or_else(|| joins.then(|| member.member_id.clone())),
        endpoint: text(args, "host").map(|host| Endpoint { host, port: 80 }),
        tags: text(args, "tag").map(|tag| Arc::new([(tag.clone(), tag)].into())),
        shutdown_application: number(args, "shutdown", false)?,
        knows_descriptions: true,
        topology,
        owned,
        member,
        ..StreamsHeartbeat::default()
    })
}
