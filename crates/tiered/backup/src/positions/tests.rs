//! Tests of how a restore chooses positions. The group `app` reads the first topic.

use ottla_metadata::Image;
use ottla_tiered_core::backup::object::{BackupObjectName, BackupSection};
use ottla_types::{Millis, TopicId};
use uuid::Uuid;

use super::{
    choose::Chooser,
    ends::{LogEndHistory, LogEnds, Offsets},
    snapshot::{Group, Position},
    *,
};
use crate::contents::tests::{image, topic};

fn id(topic: usize) -> TopicPartitionId {
    TopicPartitionId { topic: TopicId(Uuid::from_u128(10 + topic as u128)), partition: 0 }
}

/// Returns one offset for each of the first topics.
fn by_topic(offsets: &[Offset]) -> Offsets {
    offsets.iter().enumerate().map(|(topic, offset)| (id(topic), *offset)).collect()
}

struct Cluster {
    image: Image,
    logs: RestoredLogs,
    groups: Vec<(BackupObjectName, Snapshot)>,
    sources: Vec<(BackupObjectName, Offsets)>,
    ends: Vec<LogEnds>,
}

impl Cluster {
    /// The first topics are restored from offset 1 up to the offsets `restored`. The others start empty.
    fn new(topics: &[&'static str], restored: &[Offset]) -> Self {
        let image = image(topics.iter().zip(10..).flat_map(|(name, id)| topic(name, id, &[1])));
        let log =
            |(id, end)| (id, RestoredLog { start: 1, end, complete_until: end, has_source_offsets: false });
        let logs = by_topic(restored).into_iter().map(log).collect();
        Self { image, logs, groups: Vec::new(), sources: Vec::new(), ends: Vec::new() }
    }

    /// Adds a round of the backup. Topics without an end do not exist yet.
    fn round(mut self, committed: &[Offset], ends: &[Offset]) -> Self {
        let at = Millis(self.ends.len() as i64);
        let names = [BackupSection::Offsets(0), BackupSection::Sources(1)].map(|section| BackupObjectName {
            section,
            epoch: 0,
            at,
        });
        let positions = by_topic(committed).into_iter().map(|(id, at)| (id, Position::at(at))).collect();
        self.groups.insert(0, (names[0], [("app".into(), Group { is_share: false, positions })].into()));
        let end_offsets = by_topic(ends);
        self.sources.push((names[1], end_offsets.clone()));
        let topics = end_offsets.keys().map(|id| (id.topic, 1)).collect();
        self.ends.push(LogEnds {
            preceding_objects: names.map(|name| (name.section, name)).into(),
            topics,
            end_offsets,
        });
        self
    }

    fn restore(&self, choice: Option<OffsetChoice>) -> Result<Positions, String> {
        let ends = LogEndHistory::new(self.ends.clone());
        let groups = ["app".into(), "app-two".into()].into();
        let mut chooser = Chooser::new(&self.image, &self.logs, &ends, &groups, choice);
        chooser.add_groups(&self.groups);
        chooser.add_sources(&self.sources);
        chooser.finish()
    }

    fn offset(&self, choice: Option<OffsetChoice>) -> Offset {
        self.restore(choice).expect("needs no choice").groups["app"].positions[&id(0)].offset
    }
}

fn copier(restored: &[Offset]) -> Cluster {
    Cluster::new(&["in", "out"], restored)
        .round(&[10], &[50, 10])
        .round(&[20], &[50, 20])
        .round(&[30], &[50, 30])
}

#[test]
fn takes_newest_commit_whose_output_is_restored() {
    assert_eq!([9, 10, 19, 20, 30].map(|end| copier(&[50, end]).offset(None)), [1, 10, 10, 20, 30]);
    let totals = copier(&[50, 19]).restore(None).expect("needs no choice").totals().join("\n");
    assert!(
        totals.contains("app reads 20 offsets again") && totals.contains("out-0 is furthest"),
        "{totals}"
    );
}

#[test]
fn needs_ends_from_the_leader_of_each_partition() {
    let mut cluster = copier(&[50, 30]);
    cluster.ends[2].end_offsets.remove(&id(1));
    assert_eq!(cluster.offset(None), 20);
    cluster.ends.clear();
    assert_eq!(cluster.offset(None), 1);
}

#[test]
fn keeps_commit_from_before_a_topic_existed() {
    assert_eq!(
        Cluster::new(&["in", "out"], &[50, 1]).round(&[10], &[50]).round(&[20], &[50, 9]).offset(None),
        10
    );
}

#[test]
fn takes_lowest_commit_when_group_was_set_back() {
    assert_eq!(copier(&[50, 30]).round(&[5], &[50, 35]).round(&[40], &[50, 70]).offset(None), 5);
    assert_eq!(copier(&[50, 30]).round(&[], &[50, 35]).round(&[40], &[50, 70]).offset(None), 1);
}

#[test]
fn asks_when_output_may_be_outside_of_the_bucket() {
    let cluster = copier(&[50]).round(&[60], &[60, 60]);
    assert!(cluster.restore(None).expect_err("needs a choice").contains("these topics: out."));
    assert_eq!(
        ["earliest", "covered", "newest"].map(|choice| cluster.offset(choice.parse().ok())),
        [1, 30, 50]
    );
}

#[test]
fn goes_back_once_for_each_repartition_topic() {
    let busy = |topics: &[&'static str]| {
        let round = |cluster: Cluster, at| cluster.round(&[at, at - 5, at - 5], &[50, at, at]);
        [10, 20, 30].into_iter().fold(Cluster::new(topics, &[50]), round)
    };
    assert_eq!(busy(&["in", "app-a-repartition", "app-two-b-repartition"]).offset(None), 20);
    let both = busy(&["in", "app-a-repartition", "app-b-repartition"]);
    assert_eq!(both.offset(None), 10);
    assert_eq!(both.round(&[30, 30, 30], &[50, 30, 30]).offset(None), 30);
}

#[test]
fn truncates_source_offsets_when_their_output_is_lost() {
    let mut cluster = Cluster::new(&["offsets", "out"], &[4, 15]).round(&[], &[2, 10]).round(&[], &[4, 20]);
    cluster.logs.entry(id(0)).or_default().has_source_offsets = true;
    let ends = |choice: &str| cluster.restore(choice.parse().ok()).expect("has a choice").source_ends;
    assert_eq!(["earliest", "covered", "newest"].map(ends), [1, 2, 4].map(|end| by_topic(&[end])));
}

#[test]
fn drops_offsets_when_their_topic_was_replaced() {
    let cluster = Cluster { image: image(topic("in", 99, &[1])), ..copier(&[]) };
    assert_eq!(snapshot::encode(&cluster.groups[0].1, &cluster.image), Ok(Vec::new()));
    assert!(cluster.restore(None).expect("needs no choice").groups.is_empty());
}

#[test]
fn reads_entries_back_unless_they_are_truncated() {
    let cluster = copier(&[]);
    let position = Position { offset: 5, leader_epoch: 2, metadata: "note".into() };
    let group = |is_share| Group { is_share, positions: [(id(1), position.clone())].into() };
    let groups = Snapshot::from([("a".into(), group(true)), ("b".into(), group(false))]);
    let entries = snapshot::encode(&groups, &cluster.image).expect("encodes");
    assert_eq!(snapshot::decode(&entries), Some(groups));
    assert_eq!(snapshot::decode(&entries[..4]), None);

    let entries = cluster.ends[0].encode();
    assert_eq!(LogEnds::decode(&entries).as_ref(), cluster.ends.first());
    for index in 0..entries.len() {
        let mut cut = entries.clone();
        cut[index] = cut[index].slice(1..);
        assert_eq!(LogEnds::decode(&cut), None, "entry {index}");
    }
}
