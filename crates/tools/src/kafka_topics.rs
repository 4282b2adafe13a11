//! `kafka-topics`: lists, describes, creates, changes and deletes topics.

mod change;
mod describe;

use ottla_client::{Client, Topic};
use ottla_types::{TopicId, is_internal_topic};

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings,
    admin::topic_pattern,
    connect, console, hints, java,
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to create, delete, describe, or change a topic.",
    options: &[
        flag("alter", "Increases the number of partitions. kafka-configs changes configurations."),
        flag(
            "at-min-isr-partitions",
            "With --describe: only partitions with exactly min.insync.replicas in sync.",
        ),
        SERVERS,
        CONFIG,
        value("config", "KEY=VALUE", "With --create: a configuration of the topic. May be repeated."),
        flag("create", "Creates a topic."),
        flag("delete", "Deletes topics."),
        value("delete-config", "KEY", "Has no effect since Kafka 4.0."),
        flag("describe", "Shows topics and their partitions."),
        flag("exclude-internal", "With --list or --describe: without internal topics."),
        flag("if-exists", "With --alter, --delete or --describe: ignores a missing topic."),
        flag("if-not-exists", "With --create: succeeds if the topic already exists."),
        flag("list", "Lists the names of all topics."),
        value("partition-size-limit-per-response", "N", "With --describe: maximum partitions per response."),
        value("partitions", "N", "Number of partitions. The default is that of the brokers."),
        value("replica-assignment", "ID:ID,...", "Brokers of each partition: 1:2,2:3 has two partitions."),
        value("replication-factor", "N", "Replicas of each partition. The default is that of the brokers."),
        value(
            "topic",
            "NAME",
            "The topic. Except with --create, a regular expression can select several topics.",
        ),
        value("topic-id", "ID", "With --describe: the topic with this id."),
        flag("topics-with-overrides", "With --describe: only topics with their own configuration."),
        flag("unavailable-partitions", "With --describe: only partitions without a leader."),
        flag("under-min-isr-partitions", "With --describe: only partitions with too few replicas in sync."),
        flag(
            "under-replicated-partitions",
            "With --describe: only partitions with replicas that are not in sync.",
        ),
    ],
};

const ACTIONS: [&str; 5] = ["create", "list", "alter", "describe", "delete"];

/// Options that show only some partitions.
const REPORTS: [&str; 4] = [
    "under-replicated-partitions",
    "under-min-isr-partitions",
    "at-min-isr-partitions",
    "unavailable-partitions",
];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    execute(args, console).map_err(Exit::with_message)
}

fn execute(args: &[String], console: &mut Console) -> Result<(), Exit> {
    if args.is_empty() {
        return Err(SYNTAX.usage("Create, delete, describe, or change a topic."));
    }
    let options = SYNTAX.parse(args)?;
    let action = check(&options, console)?;
    let client = connect(&Settings::of(&options)?)?;
    wait(run(action, &client, &options, console)).map_err(|exception| {
        console.line(format_args!("Error while executing topic command : {exception}"));
        console.flush();
        console::error(&exception.trace());
        Exit::code(1)
    })
}

async fn run(action: &str, client: &Client, options: &ParsedOptions, console: &mut Console) -> Result<()> {
    match action {
        "create" => change::create(client, options, console).await,
        "alter" => change::alter(client, options).await,
        "delete" => change::delete(client, options).await,
        "describe" => describe::describe(client, options, console).await,
        _ => selected(client, options)
            .await
            .map(|topics| console.line(java::join(topics.iter().map(|it| &it.name), "\n"))),
    }
}

/// Validates the combination of options, and returns the action.
fn check(options: &ParsedOptions, console: &mut Console) -> Result<&'static str, Exit> {
    let action = options.action(&ACTIONS, "--list, --describe, --create, --alter or --delete")?;
    if options.has("delete-config") {
        console::error(
            "delete-config option is no longer supported and deprecated since version 4.0. The config will be \
             fully removed in future releases.\n",
        );
    }
    if !options.has("bootstrap-server") {
        hints::print_at_exit("Add --bootstrap-server HOST:PORT, or use `ottla topic`, which has a default.");
        return Err(Exception::illegal_argument("--bootstrap-server must be specified").into());
    }
    if options.has("describe") && options.has("if-exists") {
        match (options.has("topic"), options.has("topic-id")) {
            (false, false) => return Err(options.usage("--topic or --topic-id is required to describe a topic")),
            (true, true) => console.line(
                "Only topic id will be used when both --topic and --topic-id are specified and topicId is not \
                 Uuid.ZERO_UUID",
            ),
            _ => {}
        }
    }
    if !options.has("list") && !options.has("describe") {
        options.require(&["topic"])?;
    }
    if options.has("alter") {
        if options.has("config") {
            return Err(options.usage(
                "Option combination \"[[config], [bootstrap-server]]\" can't be used with option \"[alter]\" (To \
                 alter topic configurations, the kafka-configs tool can be used.)",
            ));
        }
        options.require(&["partitions"])?;
    }
    check_pairs(options).map(|()| action)
}

/// Rejects options that cannot be used with the action or with each other.
fn check_pairs(options: &ParsedOptions) -> Result<(), Exit> {
    /// Each option with the actions that it can be used with.
    const NEEDS: [(&str, &[&str]); 7] = [
        ("config", &["alter", "create"]),
        ("partitions", &["alter", "create"]),
        ("replication-factor", &["create"]),
        ("replica-assignment", &["alter", "create"]),
        ("if-exists", &["alter", "delete", "describe"]),
        ("if-not-exists", &["create"]),
        ("exclude-internal", &["list", "describe"]),
    ];
    let other_actions = |allowed: &[&str]| -> Vec<&str> {
        ACTIONS.into_iter().filter(|action| !allowed.contains(action)).collect()
    };
    for (option, actions) in NEEDS {
        options.exclude(option, &other_actions(actions))?;
    }
    if options.has("create") {
        options.exclude("replica-assignment", &["partitions", "replication-factor"])?;
    }
    for report in REPORTS {
        options.exclude(report, &other_actions(&["describe"]))?;
        options.exclude(report, &["topics-with-overrides"])?;
    }
    options.exclude("topics-with-overrides", &other_actions(&["describe"]))
}

/// Returns the topics that `--topic` and `--exclude-internal` select, sorted by name.
async fn selected(client: &Client, options: &ParsedOptions) -> Result<Vec<Topic>> {
    let pattern = options.value("topic")?.map(topic_pattern).transpose()?;
    let mut topics = client.topics().await?;
    topics.retain(|topic| {
        pattern.as_ref().is_none_or(|pattern| pattern.is_match(&topic.name))
            && !(options.has("exclude-internal") && is_internal_topic(&topic.name))
    });
    Ok(topics)
}

/// Fails if `--topic` selected no topic, unless `--if-exists` was given.
fn ensure_found(options: &ParsedOptions, found: bool) -> Result<()> {
    match options.value("topic")? {
        Some(name) if !found && !name.is_empty() && !options.has("if-exists") => {
            Err(Exception::illegal_argument(format!("Topic '{name}' does not exist as expected")))
        }
        _ => Ok(()),
    }
}

/// Parses the value of `--topic-id`. The zero id is treated as absent.
fn topic_id(options: &ParsedOptions) -> Result<Option<TopicId>> {
    let Some(text) = options.value("topic-id")? else { return Ok(None) };
    let id: TopicId = text.parse().map_err(|error| {
        Exception::illegal_argument(format!("Input string `{text}` is not a topic id: {error}"))
    })?;
    Ok(Some(id).filter(|id| !id.is_zero()))
}
