//! Tests of the checks and partition counts of topologies.

use std::sync::Arc;

use ottla_codec::{
    StrBytes,
    persisted::metadata::{MetadataRecord, PartitionRecord, TopicRecord},
};
use ottla_metadata::{Image, MetadataEntry};
use ottla_types::ErrorCode;
use proptest::{collection::vec, prelude::*};
use uuid::Uuid;

use super::{ConfiguredTopology, CopartitionGroup, Subtopology, TopicInfo, Topology};
use crate::types::streams::StatusCode;

/// Splits a list such as `a=3 b` into names and partition counts. The default count is 0.
fn infos(list: &str) -> Vec<TopicInfo> {
    let info = |word: &str| {
        let (name, count) = word.split_once('=').unwrap_or((word, "0"));
        TopicInfo { name: name.into(), partitions: count.parse().expect("a number"), ..TopicInfo::default() }
    };
    list.split_whitespace().map(info).collect()
}

fn names(list: &str) -> Vec<Arc<str>> {
    list.split_whitespace().map(Arc::from).collect()
}

/// Returns an image with topics such as `a=3 b=2`.
pub(crate) fn image(topics: &str) -> Image {
    let mut image = Image::new();
    for (number, topic) in (100_u128..).zip(infos(topics)) {
        let name = StrBytes::from_string(topic.name.to_string());
        let topic_id = Uuid::from_u128(number);
        let record = TopicRecord { name, topic_id, ..Default::default() };
        image.apply(&MetadataEntry::Record(MetadataRecord::Topic(record), 0));
        for partition_id in 0..topic.partitions {
            let record = PartitionRecord { topic_id, partition_id, ..Default::default() };
            image.apply(&MetadataEntry::Record(MetadataRecord::Partition(record), 0));
        }
    }
    image
}

/// Parses `sources | repartition sources | sinks | changelogs`. Empty lists at the end may be left out.
fn part(text: &str) -> Subtopology {
    let list = |at: usize| text.split('|').nth(at).unwrap_or("");
    Subtopology {
        source_topics: names(list(0)),
        repartition_source_topics: infos(list(1)),
        repartition_sink_topics: names(list(2)),
        changelog_topics: infos(list(3)),
        ..Subtopology::default()
    }
}

/// Returns a topology whose subtopologies have the ids 0, 1 and so on.
pub(crate) fn topology(parts: &[&str]) -> Topology {
    let parts = parts.iter().enumerate().map(|(id, text)| (Arc::from(id.to_string()), part(text)));
    Topology { epoch: 0, subtopologies: parts.collect() }
}

fn first(topology: &mut Topology) -> &mut Subtopology {
    topology.subtopologies.get_mut("0").expect("a subtopology")
}

/// Returns a topology in which the first subtopology joins all its inputs.
fn joined(parts: &[&str]) -> Topology {
    let mut topology = topology(parts);
    let join = first(&mut topology);
    join.copartition_groups = vec![CopartitionGroup {
        source_topics: (0..join.source_topics.len() as i16).collect(),
        source_regexes: Vec::new(),
        repartition_source_topics: (0..join.repartition_source_topics.len() as i16).collect(),
    }];
    topology
}

fn configure(topology: &Topology, topics: &str) -> ConfiguredTopology {
    topology.configure(&image(topics)).expect("a valid topology")
}

fn tasks(configured: &ConfiguredTopology) -> Vec<i32> {
    configured.subtopologies.values().map(|it| it.tasks).collect()
}

/// Returns the text of a status that leaves the topology without subtopologies.
fn problem(topology: &Topology, topics: &str, code: StatusCode) -> String {
    let configured = configure(topology, topics);
    assert!(configured.subtopologies.is_empty() && configured.missing_topics.is_empty());
    let status = configured.problem.expect("a status");
    assert_eq!(status.code, code);
    status.detail.to_string()
}

fn misfit(topology: &Topology, topics: &str) -> String {
    problem(topology, topics, StatusCode::IncorrectlyPartitionedTopics)
}

fn refusal(topology: &Topology) -> String {
    let error = topology.configure(&image("a=2")).expect_err("an invalid topology");
    assert_eq!(error.code, ErrorCode::STREAMS_INVALID_TOPOLOGY);
    error.message.expect("a message").into_owned()
}

#[test]
fn asks_for_internal_topics_until_they_exist() {
    let topology = topology(&["a b | | r | c0", "| r | | c1"]);
    assert_eq!(topology.check(), Ok(()));
    assert!(topology.required_topics().into_iter().eq(&names("a b c0 c1 r")));
    let waiting = configure(&topology, "a=2 b=5 c0=5");
    assert_eq!(waiting.missing_topics, infos("c1=5 r=5"));
    let status = waiting.problem.expect("a status");
    assert_eq!(status.code, StatusCode::MissingInternalTopics);
    assert_eq!(&*status.detail, "Internal topics are missing: c1, r");

    let ready = configure(&topology, "a=2 b=5 c0=5 c1=5 r=5");
    assert!(ready.problem.is_none() && ready.missing_topics.is_empty());
    assert_eq!(ready.subtopologies, waiting.subtopologies);
    assert_eq!(ready.subtopologies["1"].topics, part("| r=5 | | c1=5"));
    assert_eq!(tasks(&ready), [5, 5]);
}

#[test]
fn names_three_topics_when_sources_are_missing() {
    let text = problem(&topology(&["f e a", "d c b b"]), "a=1", StatusCode::MissingSourceTopics);
    assert_eq!(text, "Source topics b, c, d and 2 additional topics are missing.");
}

#[test]
fn keeps_count_when_a_repartition_topic_is_fixed() {
    let configured = configure(&topology(&["a | | r", "| r=7 | s", "| s | | c"]), "a=2");
    assert_eq!(configured.missing_topics, infos("c=7 r=7 s=7"));
    assert_eq!(tasks(&configured), [2, 7, 7]);
}

#[test]
fn reports_count_when_an_internal_topic_does_not_fit() {
    let text = misfit(&topology(&["a | | | c"]), "a=3 c=2");
    assert_eq!(text, "Existing topic c has different number of partitions: expected 3, found 2");
}

#[test]
fn aligns_repartition_topics_when_they_are_joined() {
    let missing = |parts: &[&str]| configure(&joined(parts), "a=2 b=5").missing_topics;
    assert_eq!(missing(&["a | r | | c", "b | | r"]), infos("c=2 r=2"));
    assert_eq!(missing(&["| r s", "a | | r", "b | | s"]), infos("r=5 s=5"));
    assert_eq!(missing(&["| r=3 s", "a | | r", "b | | s"]), infos("r=3 s=3"));
}

#[test]
fn reports_counts_when_joined_topics_do_not_fit() {
    let unequal = "Following topics do not have the same number of partitions:";
    assert_eq!(misfit(&joined(&["b a"]), "a=2 b=5"), format!("{unequal} [{{a=2, b=5}}]"));
    assert_eq!(misfit(&joined(&["| r=3 s=4", "a | | r s"]), "a=2"), format!("{unequal} [{{r=3, s=4}}]"));
    assert_eq!(
        misfit(&joined(&["a | r=3", "a | | r"]), "a=2"),
        "Number of partitions [3] of repartition topic [r] doesn't match number of partitions [2] of the \
         source topic."
    );
}

#[test]
fn shortens_status_when_many_topics_do_not_fit() {
    let many: String = (1..=500).map(|count| format!("r{count}={count}")).collect::<Vec<_>>().join(" ");
    let text = misfit(&joined(&[&format!("| {many}")]), "");
    assert!(text.len() < 500 && text.ends_with(", ...}]"), "{text}");
}

#[test]
fn follows_kafkas_order_when_the_count_depends_on_it() {
    // Kafka visits 1 before 2, but 10 after 2, and the count of r is only known after 2 was visited.
    for (id, count) in [("1", 2), ("10", 6)] {
        let parts = [(id, "a | r | s"), ("2", "b | | r"), ("3", "| s")];
        let subtopologies = parts.into_iter().map(|(id, text)| (Arc::from(id), part(text))).collect();
        let configured = configure(&Topology { epoch: 0, subtopologies }, "a=2 b=6");
        assert_eq!(configured.subtopologies["3"].tasks, count);
    }
}

#[test]
fn derives_counts_when_a_long_chain_runs_backwards() {
    let mut parts: Vec<String> = (0..3000).map(|at| format!("| r{} | r{at}", at + 1)).collect();
    parts.push("a | | r3000".to_owned());
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    assert_eq!(tasks(&configure(&topology(&parts), "a=3")), vec![3; 3001]);
}

#[test]
fn refuses_topology_when_counts_cannot_be_derived() {
    assert!(refusal(&topology(&["| r | s", "| s | r"])).contains("topics. There may be loops"));
    assert!(refusal(&topology(&["a | r"])).ends_with("is never used as a sink topic."));
    assert_eq!(refusal(&topology(&["a", "| | | c"])), "No source topics found for subtopology 1");
    // A loop can be resolved if it also reads a source topic.
    assert_eq!(tasks(&configure(&topology(&["a | r | s", "| s | r"]), "a=2")), [2, 2]);
}

#[test]
fn refuses_topology_when_its_form_is_wrong() {
    let changed = |change: fn(&mut Subtopology)| {
        let mut topology = joined(&["a | r | r | c"]);
        change(first(&mut topology));
        topology
    };
    let cases = [
        (
            topology(&["a | | | c=4"]),
            "Changelog topic c must have an undefined partition count, but it is set to 4.",
        ),
        (topology(&["a | r=-1 | r"]), "negative partition count"),
        (topology(&["a | r r | r"]), "listed twice"),
        (topology(&["a | | | c c"]), "listed twice"),
        (
            changed(|it| it.changelog_topics[0].configs = vec![(Arc::from("k"), Arc::from("v")); 2].into()),
            "k twice",
        ),
        (changed(|it| it.copartition_groups[0].source_topics.push(1)), "index"),
        (changed(|it| it.copartition_groups[0].repartition_source_topics.push(-1)), "index"),
        (Topology { epoch: -1, ..topology(&["a"]) }, "epoch"),
        (Topology { epoch: 0, subtopologies: [(Arc::from("é".repeat(500)), part("a"))].into() }, "longer"),
    ];
    for (topology, text) in cases {
        assert!(refusal(&topology).contains(text), "{text}");
        assert_eq!(topology.check().map_err(|error| error.code), Err(ErrorCode::STREAMS_INVALID_TOPOLOGY));
    }
}

#[test]
fn refuses_join_when_a_source_is_a_regex() {
    let mut topology = topology(&["a"]);
    first(&mut topology).source_regexes = names("a.*");
    assert_eq!(topology.check().map_err(|error| error.code), Err(ErrorCode::INVALID_REQUEST));
}

#[test]
fn gives_status_when_the_topology_is_too_large() {
    assert_eq!(tasks(&configure(&topology(&["| r=100000"]), "")), [100_000]);
    assert!(misfit(&topology(&["| r=100000", "a"]), "a=1").contains("100001 tasks"));
    assert!(misfit(&topology(&["| r=2147483647", "| s=2147483647"]), "").contains("4294967294 tasks"));
    assert!(misfit(&topology(&["| r=100000 | | a b c d e f g h i j"]), "").contains("1100000 partitions"));
}

/// Generates subtopologies that reuse a few topic names in every role.
fn any_part() -> impl Strategy<Value = Subtopology> {
    let list = |words: &'static [&'static str]| {
        vec(proptest::sample::select(words), 0..3).prop_map(|words| words.join(" "))
    };
    let lists = (
        list(&["a", "b"]),
        list(&["r", "s", "t", "a", "r=3", "s=2", "t=2147483647"]),
        list(&["r", "s", "t", "a"]),
        list(&["c", "d", "e", "r", "a"]),
    );
    (lists, vec(0..2_i16, 0..2), vec(0..2_i16, 0..2)).prop_map(
        |(lists, source_topics, repartition_source_topics)| {
            let group =
                CopartitionGroup { source_topics, source_regexes: Vec::new(), repartition_source_topics };
            let text = [lists.0, lists.1, lists.2, lists.3].join("|");
            Subtopology { copartition_groups: vec![group], ..part(&text) }
        },
    )
}

proptest! {
    #[test]
    fn derives_only_usable_counts_for_any_topology(parts in vec(any_part(), 1..3)) {
        let parts = parts.into_iter().enumerate().map(|(id, it)| (Arc::from(id.to_string()), it));
        let topology = Topology { epoch: 0, subtopologies: parts.collect() };
        match topology.configure(&image("a=2 b=3 s=2")) {
            Err(error) => assert_eq!(error.code, ErrorCode::STREAMS_INVALID_TOPOLOGY),
            Ok(configured) => {
                prop_assert!(tasks(&configured).iter().all(|count| (1..=3).contains(count)));
                prop_assert!(configured.missing_topics.iter().all(|it| it.partitions > 0));
                prop_assert!(configured.problem.is_some() || !configured.subtopologies.is_empty());
            }
        }
    }
}
