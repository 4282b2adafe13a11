//! `kafka-console-consumer`: prints the records of topics.
//!
//! With a group id, the consumer joins that group and commits offsets, using either the classic protocol or
//! the consumer protocol of KIP-848, which the code calls modern. Without a group id, it assigns the
//! partitions to itself.
//!
//! A single loop, `ConsoleConsumer::read`, waits for fetch responses and for the timers of heartbeats,
//! commits and metadata refreshes. Fetching is done by the [`Consumer`] of Ottla's client, which tracks the
//! position in each partition. The module `group` handles rebalances and commits those positions.

mod classic;
mod group;
mod modern;

use std::time::Duration;

use ottla_client::{Client, Consumer, FetchOptions, FetchedRecord, LeaderFetchResult, OffsetSpec, Topic};
use ottla_types::{CollectTree as _, TopicPartition, is_internal_topic};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};

use crate::{
    Console, Exit, ParsedOptions, Result, Settings,
    admin::topic_pattern,
    connect, console,
    console_consumers::{
        self, ConsumedRecord, Formatter, Limits, MAX_BYTES, MAX_WAIT, end, formatter, none_if_retriable,
        options, output_closed, report_fatal_error, timed_out, until_signal,
    },
    hints,
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};
use group::Membership;

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to read data from Kafka topics and outputs it to standard output.",
    options: &[
        SERVERS,
        CONFIG,
        options::COMMAND_PROPERTY,
        options::CONSUMER_PROPERTY,
        value("consumer.config", "FILE", "Deprecated. Use --command-config."),
        options::ENABLE_SYSTEST_EVENTS,
        options::FORMATTER,
        options::FORMATTER_CONFIG,
        options::FORMATTER_PROPERTY,
        flag("from-beginning", "Begins with the first record, unless the group has committed an offset."),
        value("group", "ID", "Joins this consumer group, and commits offsets."),
        value("include", "REGEX", "Reads all topics whose names match."),
        value(
            "isolation-level",
            "LEVEL",
            "read_committed leaves out records of open and aborted transactions.",
        ),
        options::KEY_DESERIALIZER,
        options::MAX_MESSAGES,
        value("offset", "OFFSET", "With --partition: a number, earliest or latest."),
        value("partition", "N", "Reads only this partition."),
        options::PROPERTY,
        flag("skip-message-on-error", "Skips records that cannot be printed, instead of exiting."),
        options::TIMEOUT_MS,
        options::TOPIC,
        options::VALUE_DESERIALIZER,
    ],
};

/// Time in milliseconds within which members must complete a rebalance.
const REBALANCE_TIMEOUT: i32 = 300_000;
/// Maximum number of bytes per partition in a fetch response.
const PARTITION_BYTES: i32 = 1 << 20;

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse_or_usage(args)?;
    check(&options)?;
    let settings = settings(&options, console)?;
    let start = start(&options)?;
    let formatter = formatter(&options, console)?;
    console.flush();
    let run = async {
        let client = connect(&settings)?;
        let mut run = ConsoleConsumer::new(&client, &options, &settings, start, formatter)?;
        let result = until_signal(Box::pin(run.read(console))).await;
        run.close().await;
        console::error(&format!("Processed a total of {} messages\n", run.printed));
        result
    };
    end(wait(run), &options, console)
}

fn check(options: &ParsedOptions) -> Result<(), Exit> {
    let text = "Exactly one of the following arguments is required: [topic], [include]";
    options.refuse_if(options.has("topic") == options.has("include"), text)?;
    if options.has("partition") {
        options.refuse_if(!options.has("topic"), "The topic is required when partition is specified.")?;
        options.reject_both("from-beginning", "offset")?;
    } else if options.has("offset") {
        return Err(options.usage("The partition is required when offset is specified."));
    }
    options.require(&["bootstrap-server"])
}

fn settings(options: &ParsedOptions, console: &mut Console) -> Result<Settings, Exit> {
    let mut settings = console_consumers::settings(options, "consumer.config", console)?;
    if settings.get("group.id").is_some() && options.has("partition") {
        return Err(options.usage("Options group and partition cannot be specified together."));
    }
    let reset = if options.has("from-beginning") { "earliest" } else { "latest" };
    match settings.get("auto.offset.reset") {
        Some(other) if options.has("from-beginning") && other != "earliest" => {
            return Err(Exit::refused(format!(
                "Can't simultaneously specify --from-beginning and 'auto.offset.reset={other}', please remove one \
                 option\n"
            )));
        }
        _ => settings.set_default("auto.offset.reset", reset),
    }
    settings.set_default("client.id", "console-consumer");
    if let Some(level) = options.value("isolation-level")? {
        settings.set("isolation.level", level);
    }
    Ok(settings)
}

/// Where to start reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// At this offset.
    Offset(i64),
    /// At the first record or at the end.
    At(OffsetSpec),
}

fn start(options: &ParsedOptions) -> Result<Start, Exit> {
    let text = options.value("offset")?;
    Ok(match text.map(str::to_ascii_lowercase).as_deref() {
        None if options.has("from-beginning") => Start::At(OffsetSpec::EARLIEST),
        None | Some("latest") => Start::At(OffsetSpec::LATEST),
        Some("earliest") => Start::At(OffsetSpec::EARLIEST),
        Some(number) => match number.parse().ok().filter(|offset| *offset >= 0) {
            Some(offset) => Start::Offset(offset),
            None => {
                return Err(options.usage(format_args!(
                    "The provided offset value '{}' is incorrect. Valid values are 'earliest', 'latest', or a \
                     non-negative long.",
                    text.unwrap_or_default()
                )));
            }
        },
    })
}

/// A running consumer.
struct ConsoleConsumer<'a> {
    client: &'a Client,
    options: &'a ParsedOptions,
    consumer: Consumer<'a>,
    member: Option<Membership<'a>>,
    formatter: Formatter,
    start: Start,
    limits: Limits,
    /// Interval between commits. `None` if offsets are not committed.
    commit_interval: Option<Duration>,
    printed: u64,
    /// True while a classic member has to join or rejoin its group. It owns no partitions during that time.
    must_join: bool,
    next_heartbeat: Instant,
}

impl<'a> ConsoleConsumer<'a> {
    fn new(
        client: &'a Client,
        given: &'a ParsedOptions,
        settings: &Settings,
        start: Start,
        formatter: Formatter,
    ) -> Result<Self> {
        let fetch_options = FetchOptions {
            wait_ms: MAX_WAIT,
            max_bytes: MAX_BYTES,
            partition_bytes: PARTITION_BYTES,
            read_committed: settings.get("isolation.level") == Some("read_committed"),
        };
        let reset = match settings.get("auto.offset.reset") {
            Some("earliest") => Some(OffsetSpec::EARLIEST),
            Some("none") => None,
            _ => Some(OffsetSpec::LATEST),
        };
        let member = Membership::of(client, settings)?;
        let must_join = matches!(member, Some(Membership::Classic(_)));
        let commits = member.is_some() && settings.get("enable.auto.commit") != Some("false");
        Ok(Self {
            client,
            options: given,
            consumer: Consumer::new(client, fetch_options, reset),
            member,
            formatter,
            start,
            limits: Limits::of(given)?,
            commit_interval: commits.then(|| settings.millis("auto.commit.interval.ms", 5000)).transpose()?,
            printed: 0,
            must_join,
            next_heartbeat: Instant::now(),
        })
    }

    /// Prints records until the limit or the timeout is reached. Returns the exit code. The future can be
    /// canceled.
    async fn read(&mut self, console: &mut Console) -> Result<u8, Exit> {
        let mut commit =
            interval(self.commit_interval.unwrap_or(Duration::from_secs(5)).max(Duration::from_millis(1)));
        // Kafka's clients check for new partitions at this interval.
        let mut refresh = interval(Duration::from_secs(300));
        for ticks in [&mut commit, &mut refresh] {
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            // The first tick of an interval completes immediately, so skip it.
            ticks.tick().await;
        }
        self.assign().await?;
        // The periodic refresh finds new topics and partitions. It is disabled for a classic member, for
        // which `assign` means joining the group again, so such a member only finds them in a rebalance.
        let refreshes = !matches!(self.member, Some(Membership::Classic(_)));
        let mut last_record_at = Instant::now();
        while self.limits.records.is_none_or(|limit| self.printed < limit) {
            if !console.is_open() {
                return Ok(output_closed());
            }
            let idle_deadline = self.limits.idle_timeout.map(|timeout| last_record_at + timeout);
            tokio::select! {
                fetched = self.consumer.next_response() => {
                    if self.print(fetched, console).await? {
                        last_record_at = Instant::now();
                    }
                }
                () = sleep_until(self.next_heartbeat), if self.member.is_some() => {
                    if let Err(error) = self.heartbeat().await {
                        return Ok(report_fatal_error(&error));
                    }
                }
                _ = commit.tick(), if self.commit_interval.is_some() => self.commit().await,
                _ = refresh.tick(), if refreshes => {
                    none_if_retriable(self.assign().await)?;
                }
                () = sleep_until(idle_deadline.unwrap_or_else(Instant::now)), if idle_deadline.is_some() => {
                    return Ok(timed_out());
                }
            }
        }
        Ok(0)
    }

    /// Prints the records of a fetch response, and returns true if there were any. If writing fails, the
    /// consumer is rewound to the records that were not written, so that they are not committed as consumed.
    async fn print(&mut self, fetched: LeaderFetchResult, console: &mut Console) -> Result<bool> {
        let before = self.printed;
        let limit = self.limits.records;
        let skips = self.options.has("skip-message-on-error");
        let Self { consumer, formatter, printed, .. } = self;
        // For each partition, the offset of the first record that is still in the console's buffer. These are
        // the offsets to rewind to if the buffer cannot be written.
        let mut buffered: Vec<(TopicPartition, i64)> = Vec::new();
        let mut formatted = Ok(());
        let consumed = consumer.consume(fetched, &mut |at, FetchedRecord { record, batch, .. }| {
            if !console.is_open() || limit.is_some_and(|limit| *printed >= limit) {
                return false;
            }
            if buffered.last().is_none_or(|(last, _)| last != at) {
                buffered.push((at.clone(), record.offset));
            }
            *printed += 1;
            let header = &batch.header;
            match formatter.write(&ConsumedRecord { at, record, header, delivery_count: None }) {
                Ok(bytes) => console.bytes(bytes),
                Err(error) if skips => {
                    console::error(&format!(
                        "ERROR Error processing message, skipping this message: \n{}",
                        error.trace()
                    ));
                }
                Err(error) => formatted = Err(error),
            }
            if console.has_written_all() {
                buffered.clear();
            }
            formatted.is_ok()
        });
        console.flush();
        if !console.is_open() {
            consumer.rewind(buffered);
        }
        formatted?;
        consumed?;
        let on_reset = |at: &TopicPartition, requested: i64, offset: i64| {
            hints::print(format_args!(
                "{at} has no offset {requested}. Reading continues at offset {offset}."
            ));
        };
        // If the response had such errors, reset out-of-range positions and look up moved leaders.
        consumer.recover(on_reset).await?;
        Ok(self.printed > before)
    }

    /// Chooses the partitions to read, and where to begin.
    async fn assign(&mut self) -> Result<()> {
        let topics = self.topics().await?;
        if self.member.is_some() {
            return self.subscribe(topics).await;
        }
        let mut new = self.partitions(&topics).await?;
        new.retain(|at| !self.consumer.positions().contains_key(at));
        let offsets = match self.start {
            Start::Offset(offset) => new.into_iter().map(|at| (at, offset)).collect_tree(),
            Start::At(spec) => self.client.offsets(&new, spec).await?,
        };
        Ok(self.consumer.add(offsets).await?)
    }

    /// Returns the topics that `--topic` and `--include` select.
    async fn topics(&self) -> Result<Vec<String>> {
        if let Some(topic) = self.options.value("topic")? {
            let count = hints::leaders_for_writing(self.client, topic).await?.len();
            if let Some(partition) = self.options.number::<i32>("partition")?
                && !usize::try_from(partition).is_ok_and(|index| index < count)
            {
                let last = count.saturating_sub(1);
                hints::print(format_args!(
                    "Waiting for partition {partition}: {topic} has only 0 to {last}."
                ));
            }
            return Ok(vec![topic.to_owned()]);
        }
        let pattern = topic_pattern(self.options.value("include")?.unwrap_or_default())?;
        let topics = self.client.topics().await?.into_iter().map(|topic| topic.name);
        Ok(topics.filter(|name| pattern.is_match(name) && !is_internal_topic(name)).collect())
    }

    async fn partitions(&self, topics: &[String]) -> Result<Vec<TopicPartition>> {
        if let Some(partition) = self.options.number("partition")? {
            return Ok(topics.iter().map(|topic| TopicPartition::new(topic.as_str(), partition)).collect());
        }
        let mut metadata = self.client.topics().await?;
        metadata.retain(|topic| topics.contains(&topic.name));
        Ok(metadata.iter().flat_map(Topic::named_partitions).map(|(at, _)| at).collect())
    }
}
