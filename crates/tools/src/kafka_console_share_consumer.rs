//! `kafka-console-share-consumer`: prints the records of a topic as a member of a share group (KIP-932).
//!
//! Two loops run concurrently on one thread. `Member` sends heartbeats and publishes the assigned partitions.
//! The read loop takes responses from `Fetcher`, which keeps a share session with each leader of those
//! partitions, prints the acquired records, and hands their acknowledgements back to `Fetcher`.
//!
//! A record is acknowledged only after it has been written to standard output, so that the group gets it
//! again if the output fails. On exit, the tool closes its share sessions, which releases all records that
//! were not acknowledged.

mod acquired;
mod fetcher;
mod member;
mod session;

use ottla_types::ErrorCode;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout},
};

use crate::{
    Console, Exception, Exit, ParsedOptions, Result, Settings,
    client::config,
    connect, console,
    console_consumers::{
        self, CLOSE_TIMEOUT, Formatter, Limits, end, formatter, options, output_closed, report_fatal_error,
        timed_out, until_signal,
    },
    options::{CONFIG, SERVERS, Syntax, flag, value},
    wait,
};
use acquired::AcknowledgeType;
use fetcher::Fetcher;
use member::{Assignment, Member};
use session::{AcquireLimit, FetchedRecords};

static SYNTAX: Syntax = Syntax {
    about: "This tool helps to read data from Kafka topics using share groups and outputs it to standard output.",
    options: &[
        SERVERS,
        CONFIG,
        options::COMMAND_PROPERTY,
        value("consumer-config", "FILE", "Deprecated. Use --command-config."),
        options::CONSUMER_PROPERTY,
        options::ENABLE_SYSTEST_EVENTS,
        options::FORMATTER,
        options::FORMATTER_CONFIG,
        options::FORMATTER_PROPERTY,
        value("group", "ID", "The share group. The default is console-share-consumer."),
        options::KEY_DESERIALIZER,
        options::MAX_MESSAGES,
        options::PROPERTY,
        flag("reject", "Rejects the printed records. The default is to accept them."),
        flag("reject-message-on-error", "Rejects a record that cannot be printed, and continues."),
        flag("release", "Releases the printed records, so that the group gets them again."),
        options::TIMEOUT_MS,
        options::TOPIC,
        options::VALUE_DESERIALIZER,
    ],
};

/// Default of the group id and of the client id.
const NAME: &str = "console-share-consumer";

/// Consumer settings that do not apply to share consumers. Some of them have a group config as their
/// equivalent.
const UNSUPPORTED: [&str; 10] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "isolation.level",
    "partition.assignment.strategy",
    "interceptor.classes",
    "session.timeout.ms",
    "heartbeat.interval.ms",
    "group.protocol",
    "group.remote.assignor",
];

pub(crate) fn main(args: &[String], console: &mut Console) -> Result<(), Exit> {
    let options = SYNTAX.parse_or_usage(args)?;
    options.refuse_if(!options.has("topic"), "--topic is a required argument")?;
    options.require(&["bootstrap-server"])?;
    if options.has("reject") && options.has("release") {
        return Err(options.usage("At most one of --reject and --release may be specified."));
    }
    let mut settings = console_consumers::settings(&options, "consumer-config", console)?;
    settings.set_default("client.id", NAME);
    let formatter = formatter(&options, console)?;
    console.flush();
    end(wait(consume(&options, &settings, formatter, console)), &options, console)
}

/// Joins the group, prints records, and leaves the group. Returns the exit code.
async fn consume(
    options: &ParsedOptions,
    settings: &Settings,
    formatter: Formatter,
    console: &mut Console,
) -> Result<u8, Exit> {
    let unsupported: Vec<&str> = UNSUPPORTED.into_iter().filter(|key| settings.get(key).is_some()).collect();
    if !unsupported.is_empty() {
        return Err(
            config(format!("{} cannot be set when using a share group.", unsupported.join(", "))).into()
        );
    }
    let acquire_limit = read_acquire_limit(settings)?;
    let client = connect(settings)?;
    let group = settings.get("group.id").unwrap_or(NAME);
    let topic = options.value("topic")?.unwrap_or_default();
    check_names(group, topic)?;
    let member = Member::new(&client, group, topic);
    let (assignment_tx, assignment) = watch::channel(Assignment::new());
    let mut run = ConsoleShareConsumer {
        options,
        fetcher: Fetcher::new(&member, assignment),
        formatter,
        limits: Limits::of(options)?,
        acquire_limit,
        printed: 0,
    };
    let read = async {
        tokio::select! {
            result = run.read(console) => result,
            error = member.run_heartbeats(&assignment_tx) => Ok(report_fatal_error(&error)),
        }
    };
    let result = until_signal(Box::pin(read)).await;
    if timeout(CLOSE_TIMEOUT, run.fetcher.close()).await.is_err() {
        console::error("WARN A leader did not answer. The group may get the last records again.\n");
    }
    member.leave().await;
    console::error(&format!("Processed a total of {} messages\n", run.printed));
    result
}

/// Reads from the settings how many records a fetch acquires.
fn read_acquire_limit(settings: &Settings) -> Result<AcquireLimit> {
    let records: i32 = settings.number("max.poll.records", 500)?;
    if records < 1 {
        let text = "for configuration max.poll.records: Value must be at least 1";
        return Err(config(format!("Invalid value {records} {text}")));
    }
    let mode = settings.get("share.acquire.mode").map_or("batch_optimized", str::trim);
    let is_exact = mode.eq_ignore_ascii_case("record_limit");
    if !is_exact && !mode.eq_ignore_ascii_case("batch_optimized") {
        let text = "for configuration share.acquire.mode: Use batch_optimized or record_limit";
        return Err(config(format!("Invalid value {mode} {text}")));
    }
    Ok(AcquireLimit { records, is_exact })
}

/// Rejects an empty group id or topic name before any request is sent. If the broker rejected them instead,
/// that would count as an error while consuming, after which this tool exits with code 0, as Kafka's does.
fn check_names(group: &str, topic: &str) -> Result<()> {
    if group.is_empty() {
        let text = "You must provide a valid group.id in the consumer configuration.";
        let cause = Exception::from_code(ErrorCode::INVALID_GROUP_ID, Some(text));
        return Err(Exception::kafka("Failed to construct Kafka share consumer").caused_by(cause));
    }
    if topic.trim().is_empty() {
        let text = "Topic collection to subscribe to cannot contain null or empty topic";
        return Err(Exception::illegal_argument(text));
    }
    Ok(())
}

/// A running consumer.
struct ConsoleShareConsumer<'a> {
    options: &'a ParsedOptions,
    fetcher: Fetcher<'a>,
    formatter: Formatter,
    limits: Limits,
    /// How many records a fetch acquires, according to the settings.
    acquire_limit: AcquireLimit,
    printed: u64,
}

impl ConsoleShareConsumer<'_> {
    /// Prints records until the limit or the timeout is reached. Returns the exit code. The future can be
    /// canceled.
    async fn read(&mut self, console: &mut Console) -> Result<u8, Exit> {
        let mut last_record_at = Instant::now();
        while let Some(acquire_limit) = self.next_acquire_limit() {
            let idle_deadline = self.limits.idle_timeout.map(|idle_timeout| last_record_at + idle_timeout);
            let fetched = tokio::select! {
                fetched = self.fetcher.next_response(acquire_limit) => fetched,
                () = sleep_until(idle_deadline.unwrap_or(last_record_at)), if idle_deadline.is_some() => return Ok(timed_out()),
            };
            let before = self.printed;
            match fetched {
                Ok(fetched) => self.print(&fetched, console)?,
                Err(error) => return Ok(report_fatal_error(&error)),
            }
            if !console.is_open() {
                return Ok(output_closed());
            }
            if self.printed > before {
                last_record_at = Instant::now();
            }
        }
        Ok(0)
    }

    /// Returns how many records the next fetch acquires, or `None` if enough records have been printed.
    fn next_acquire_limit(&self) -> Option<AcquireLimit> {
        let Some(limit) = self.limits.records else { return Some(self.acquire_limit) };
        // Acquire no more records than will be printed, because each extra record would use up a delivery
        // attempt.
        let left = i32::try_from(limit - self.printed).unwrap_or(i32::MAX);
        (left > 0).then_some(AcquireLimit { records: left.min(self.acquire_limit.records), is_exact: true })
    }

    /// Prints the records of a response. If a write fails, none of them is acknowledged.
    fn print(&mut self, fetched: &FetchedRecords, console: &mut Console) -> Result<()> {
        let default_ack_type = match (self.options.has("reject"), self.options.has("release")) {
            (true, _) => AcknowledgeType::Reject,
            (_, true) => AcknowledgeType::Release,
            _ => AcknowledgeType::Accept,
        };
        let rejects_errors = self.options.has("reject-message-on-error");
        let Self { formatter, limits, printed, .. } = self;
        let mut outcomes = acquired::Acknowledgements::default();
        let consumed = outcomes.decide(&fetched.partitions, |record| {
            if !console.is_open() || limits.records.is_some_and(|limit| *printed >= limit) {
                return Ok(AcknowledgeType::Release);
            }
            *printed += 1;
            match formatter.write(record) {
                Ok(bytes) => {
                    console.bytes(bytes);
                    Ok(default_ack_type)
                }
                Err(error) if rejects_errors => {
                    let trace = error.trace();
                    console::error(&format!(
                        "ERROR Error processing message, rejecting this message: \n{trace}"
                    ));
                    Ok(AcknowledgeType::Reject)
                }
                Err(error) => Err(error),
            }
        });
        console.flush();
        if console.is_open() {
            self.fetcher.acknowledge(fetched.leader, outcomes);
        }
        consumed
    }
}
