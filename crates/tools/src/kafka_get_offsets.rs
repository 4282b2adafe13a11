//! `kafka-get-offsets`: prints offsets of partitions, for example where each log ends.

use ottla_client::{Client, OffsetSpec};
use ottla_types::TopicPartition;
use regex::Regex;

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings,
    admin::topic_pattern,
    connect, console,
    exception::Class,
    hints, java,
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool prints offsets of partitions.",
    options: &[
        SERVERS,
        CONFIG,
        flag("exclude-internal-topics", "Leaves out internal topics, such as __consumer_offsets."),
        value("partitions", "N,...", "Only these partitions of each topic."),
        value(
            "time",
            "TIME",
            "A time in milliseconds: prints the first offset since then. Or one of latest (-1, the default), earliest \
             (-2), max-timestamp (-3), earliest-local (-4), latest-tiered (-5), earliest-pending-upload (-6).",
        ),
        value("topic", "NAME", "Only topics that match this regular expression."),
        value(
            "topic-partitions",
            "TOPIC:PARTITIONS,...",
            "Only these partitions, for example a:1,b:0-3,c,d:5-,e:-3. Topics are regular expressions, and ranges end \
             before their second number.",
        ),
    ],
};

/// The special timestamps of ListOffsets, by name.
const TIMES: [(&str, i64); 6] = [
    ("latest", -1),
    ("earliest", -2),
    ("max-timestamp", -3),
    ("earliest-local", -4),
    ("latest-tiered", -5),
    ("earliest-pending-upload", -6),
];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let refuse = |error: Exception| {
        let terse = matches!(error.class, Class::Terse | Class::OptionParser(_));
        Exit::refused(format!(
            "Error occurred: {error}\n{}",
            if terse { String::new() } else { error.trace() }
        ))
    };
    execute(args, console).map_err(|exit| exit.catch(refuse))
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse(args)?;
    options.require(&["bootstrap-server"])?;
    check_servers(&options, options.value("bootstrap-server")?.unwrap_or_default())?;
    let spec = spec(options.value("time")?.unwrap_or("latest"))?;
    let rules = rules(&options)?;
    let mut settings = Settings::of(&options)?;
    settings.set("client.id", "GetOffsetShell");
    let client = connect(&settings)?;
    let partition_offsets = wait(offsets(&client, &rules, options.has("exclude-internal-topics"), spec))?;
    for (at, offset) in partition_offsets {
        console.line(format_args!("{}:{}:{offset}", at.topic, at.partition));
    }
    Ok(())
}

/// Checks that every server has a port.
fn check_servers(options: &ParsedOptions, servers: &str) -> Result<(), Exit> {
    options.refuse_if(servers.trim().is_empty(), "Error while validating the bootstrap address\n")?;
    let has_port = |server: &&str| {
        let port = server.rsplit_once(':').map_or("", |(_, port)| port);
        !port.is_empty() && port.bytes().all(|digit| digit.is_ascii_digit())
    };
    let servers = java::split(servers, ',');
    if servers.is_empty() || !servers.iter().all(has_port) {
        return Err(options.usage("Please provide valid host:port like host1:9091,host2:9092\n"));
    }
    Ok(())
}

fn spec(time: &str) -> Result<OffsetSpec> {
    if let Some((_, number)) = TIMES.iter().find(|(name, _)| *name == time) {
        return Ok(OffsetSpec(*number));
    }
    time.parse().map(OffsetSpec).map_err(|_| {
        let choices: Vec<_> = TIMES.iter().map(|(name, number)| format!("{number} or {name}")).collect();
        let choices = choices.join(" / ");
        Exception::terse(format!(
            "Malformed time argument {time}. Please use {choices}, or a specified long format timestamp"
        ))
    })
}

/// A selection of partitions.
#[derive(Debug)]
struct Rule {
    topic: Regex,
    partitions: Partitions,
}

#[derive(Debug, PartialEq, Eq)]
enum Partitions {
    All,
    These(Vec<i32>),
    /// A half-open range, which excludes the second number.
    Range(i32, i32),
}

impl Rule {
    fn selects(&self, topic: &str, partition: i32) -> bool {
        let selected = match &self.partitions {
            Partitions::All => true,
            Partitions::These(some) => some.contains(&partition),
            Partitions::Range(from, to) => (*from..*to).contains(&partition),
        };
        selected && self.topic.is_match(topic)
    }
}

/// Returns the selection rules. A partition is selected if any rule matches it.
fn rules(options: &ParsedOptions) -> Result<Vec<Rule>> {
    let Some(patterns) = options.value("topic-partitions")? else {
        let topic = topic_pattern(options.value("topic")?.unwrap_or(".*"))?;
        let partitions = match options.value("partitions")?.filter(|text| !text.is_empty()) {
            None => Partitions::All,
            Some(text) => {
                let numbers: Result<Vec<_>, _> = java::split(text, ',').into_iter().map(str::parse).collect();
                Partitions::These(numbers.map_err(|_| {
                    let expected = "--partitions expects a comma separated list of numeric partition ids";
                    Exception::terse(format!("{expected}, but received: {text}"))
                })?)
            }
        };
        return Ok(vec![Rule { topic, partitions }]);
    };
    if options.has("topic") || options.has("partitions") {
        return Err(Exception::terse("--topic-partitions cannot be used with --topic or --partitions"));
    }
    java::split(patterns, ',').into_iter().map(rule).collect()
}

/// Parses `topic`, `topic:1`, `topic:1-3`, `topic:1-` or `topic:-3`. The topic may be missing.
fn rule(text: &str) -> Result<Rule> {
    let invalid =
        || Exception::terse(format!("Invalid rule specification: {text}")).wrap_in_runtime_exception();
    let (topic, partitions) = text.split_once(':').unwrap_or((text, ""));
    let number = |text: &str, missing| if text.is_empty() { Ok(missing) } else { java::parse_int(text) };
    if !partitions.bytes().all(|char| char.is_ascii_digit() || char == b'-') {
        return Err(invalid());
    }
    let partitions = match partitions.split_once('-') {
        Some((_, to)) if to.contains('-') => return Err(invalid()),
        Some((from, to)) => Partitions::Range(number(from, 0)?, number(to, i32::MAX)?),
        None if partitions.is_empty() => Partitions::All,
        None => Partitions::These(vec![java::parse_int(partitions)?]),
    };
    Ok(Rule { topic: topic_pattern(if topic.is_empty() { ".*" } else { topic })?, partitions })
}

/// Fetches the offsets of the selected partitions. As in Kafka, the result is sorted by string, so partition
/// 10 comes before partition 2.
async fn offsets(
    client: &Client,
    rules: &[Rule],
    without_internal: bool,
    spec: OffsetSpec,
) -> Result<Vec<(TopicPartition, i64)>> {
    let mut selected = Vec::new();
    let mut offline = Vec::new();
    for topic in client.topics().await?.iter().filter(|topic| !(without_internal && topic.internal)) {
        for (at, partition) in topic.named_partitions() {
            if rules.iter().any(|rule| rule.selects(&topic.name, partition.index)) {
                offline.extend((partition.leader < 0).then(|| at.clone()));
                selected.push(at);
            }
        }
    }
    if let Some(first) = offline.first() {
        let count = offline.len();
        let all = selected.len();
        hints::print(format_args!(
            "Waiting for leaders: {count} of {all} partitions are offline, such as {first}."
        ));
    }
    if selected.is_empty() {
        return Err(Exception::terse("Could not match any topic-partitions with the specified filters"));
    }
    let mut results: Vec<_> = match client.offsets(&selected, spec).await {
        Ok(results) => results.into_iter().collect(),
        Err(_) => one_by_one(client, &selected, spec).await,
    };
    results.retain(|(_, offset)| *offset >= 0);
    results.sort_by_cached_key(|(at, _)| at.to_string());
    Ok(results)
}

/// Sends a separate request for each partition, so that an error in one does not hide the offsets of the
/// others.
async fn one_by_one(
    client: &Client,
    selected: &[TopicPartition],
    spec: OffsetSpec,
) -> Vec<(TopicPartition, i64)> {
    let mut results = Vec::new();
    for at in selected {
        match client.offsets(std::slice::from_ref(at), spec).await {
            Ok(offsets) => results.extend(offsets),
            Err(error) => console::error(&format!(
                "Skip getting offsets for topic-partition {at} due to error: {}\n",
                Exception::from(error).with_class_name()
            )),
        }
    }
    results
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_patterns_of_partitions() {
        let shown = |text| rule(text).map(|rule| rule.partitions).map_err(|error| error.to_string());
        assert_eq!(shown("a"), Ok(Partitions::All));
        assert_eq!(shown("a:"), Ok(Partitions::All));
        assert_eq!(shown("a:7"), Ok(Partitions::These(vec![7])));
        assert_eq!(shown(":1-3"), Ok(Partitions::Range(1, 3)));
        assert_eq!(shown("a:-3"), Ok(Partitions::Range(0, 3)));
        assert_eq!(shown("a:5-"), Ok(Partitions::Range(5, i32::MAX)));
        for wrong in ["a:x", "a:1-2-3", "a:1:2"] {
            let text = format!("{}: Invalid rule specification: {wrong}", Class::Terse);
            assert_eq!(shown(wrong), Err(text));
        }
    }

    #[test]
    fn selects_partitions_before_the_end_of_a_range() {
        let rule = rule("a.*:1-3").expect("a rule");
        let selected: Vec<_> = (0..5).filter(|index| rule.selects("abc", *index)).collect();
        assert_eq!(selected, [1, 2]);
        assert!(!rule.selects("b", 1));
    }

    #[test]
    fn knows_special_times_by_name() {
        assert_eq!(spec("earliest"), Ok(OffsetSpec::EARLIEST));
        assert_eq!(spec("-1"), Ok(OffsetSpec::LATEST));
        assert_eq!(spec("1700000000000"), Ok(OffsetSpec(1_700_000_000_000)));
        let wrong = spec("soon").map_err(|error| error.to_string()).expect_err("no time");
        assert!(
            wrong.starts_with("Malformed time argument soon. Please use -1 or latest / -2 or earliest / "),
            "{wrong}"
        );
    }
}
