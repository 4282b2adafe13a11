//! Script commands for share groups, and simulated responses of the share coordinators.

use std::{collections::BTreeMap, fmt::Write, sync::Arc};

use ottla_groups::{
    Command, Work,
    modern::MemberHeartbeat,
    share::{
        AlterShareOffsets, DeleteShareOffsets, DescribeShareGroup, HasShareMember, InitializedPartitions,
        Share, ShareHeartbeat, StartOffsets, StateChange,
    },
};
use ottla_state_machine::CoreRequest;
use ottla_types::{ApiError, ErrorCode, TopicId};

use super::{
    Result, ScriptRunner, UNASKED,
    modern::{Args, member},
    parse_offset,
    show_modern::Show,
};

impl ScriptRunner {
    pub(super) fn share_command(
        &self,
        name: &str,
        sender: &str,
        group_id: Arc<str>,
        args: Args<'_, '_>,
    ) -> Result<Command> {
        let id_of = |name: &str| self.cluster.image.topic(name).map(|topic| topic.id).ok_or("no such topic");
        Ok(match name {
            "share" => {
                let member =
                    MemberHeartbeat { rebalance_timeout_ms: None, ..member(sender, group_id, args)? };
                let topics =
                    args.take_key("topics").map(|it| it.split_terminator(',').map(Arc::from).collect());
                ShareHeartbeat { member, topics: topics.map(Arc::new) }.command()
            }
            "describe-share" => DescribeShareGroup(group_id).command(),
            "has-member" => HasShareMember { group_id, member_id: sender.into() }.command(),
            "partitions" => InitializedPartitions(group_id).command(),
            "alter" => {
                let mut topics: BTreeMap<TopicId, StartOffsets> = BTreeMap::new();
                while let Some(offset) = args.next_pos() {
                    let (name, start) = parse_offset(offset)?;
                    let topic = topics.entry(id_of(&name)?).or_default();
                    topic.name = name;
                    topic.partitions.insert(start.partition, start.offset);
                }
                AlterShareOffsets { group_id, topics }.command()
            }
            "delete-share-offsets" => {
                let mut delete = DeleteShareOffsets { group_id, topics: Default::default() };
                while let Some(name) = args.next_pos() {
                    delete.topics.insert(id_of(name)?);
                }
                delete.command()
            }
            other => return Err(format!("no such command: {other}").into()),
        })
    }

    /// Performs the work that the coordinator has requested so far.
    pub(super) fn finish_work(&mut self, args: Args<'_, '_>) -> Result<String> {
        let failure = args.take_key("fail").map(str::parse).transpose()?.map(ErrorCode);
        let only = args.take_key("only");
        let mut out = String::new();
        for work in std::mem::take(&mut self.work) {
            let command = match work {
                Work::Compute(computation) => computation.run(),
                Work::State(work) => {
                    let mut errors = BTreeMap::new();
                    for (index, (tp, change)) in work.changes.iter().enumerate() {
                        let name = Share::item(tp, &self.cluster.image);
                        if let Some(code) = failure
                            && only.is_none_or(|only| only == name)
                        {
                            errors.insert(*tp, ApiError::from(code));
                        }
                        match change {
                            _ if index >= 8 => {}
                            StateChange::Initialize { state_epoch, start } => {
                                writeln!(out, "state {name} epoch={state_epoch} start={start}")?;
                            }
                            StateChange::Delete => writeln!(out, "state {name} gone")?,
                        }
                    }
                    work.done(errors)
                }
            };
            out += &self.decide(UNASKED, command);
        }
        Ok(out)
    }
}
