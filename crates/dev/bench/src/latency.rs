//! Sends records to the partitions round-robin at a fixed rate, and measures the time from each scheduled
//! send to the acknowledgement and to the record's arrival at a consumer. With `groups`, that many consumer
//! groups each read all records.

use std::{
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use hdrhistogram::Histogram;
use rdkafka::{
    ClientContext, Message, Offset, TopicPartitionList,
    consumer::{BaseConsumer, Consumer},
    message::DeliveryResult,
    producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer},
};

use crate::{args::Args, partitions::wait_for_ack};

/// Timeout for getting an assignment and for the last acknowledgements, after which the command fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The time without records after which a consumer stops, once the producer has finished.
const SILENCE: Duration = Duration::from_secs(5);

/// Measures the time until each record is acknowledged.
pub struct Acks {
    start: Instant,
    /// The warm-up period for client and broker. Records that are scheduled during it are not counted.
    warm_up: Duration,
    micros: Mutex<Histogram<u64>>,
}

impl Acks {
    pub fn new(start: Instant, warm_up: Duration) -> Self {
        Self { start, warm_up, micros: Mutex::new(histogram()) }
    }

    /// Returns the latencies of the records after the warm-up. Fails if fewer than `sent` were acknowledged.
    pub fn all(&self, sent: u64) -> Result<Histogram<u64>> {
        let times = self.micros.lock().expect("no thread panics while it holds the lock").clone();
        let missing = sent.saturating_sub(times.len());
        ensure!(missing == 0, "{missing} records were not acknowledged");
        Ok(times)
    }
}

impl ClientContext for Acks {}

impl ProducerContext for Acks {
    type DeliveryOpaque = Box<Duration>;

    fn delivery(&self, result: &DeliveryResult<'_>, meant: Box<Duration>) {
        if result.is_ok() && *meant >= self.warm_up {
            let late = self.start.elapsed().saturating_sub(*meant);
            record(&mut self.micros.lock().expect("no thread panics while it holds the lock"), late);
        }
    }
}

pub fn record(histogram: &mut Histogram<u64>, late: Duration) {
    histogram.saturating_record(u64::try_from(late.as_micros()).unwrap_or(u64::MAX));
}

pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 60_000_000, 3).expect("the bounds are legal")
}

/// Reports that the clients are connected, and waits for the end of standard input. Meanwhile, the caller can
/// run a load that must directly precede the measurement.
pub fn wait_for_caller() -> Result<()> {
    println!("{{}}");
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    Ok(())
}

/// The times at which records are due, relative to `start`.
pub struct Schedule {
    pub start: Instant,
    /// Records that are due during this period are not counted.
    pub warm_up: Duration,
    /// Records per second.
    rate: u64,
    /// The number of records, including those of the warm-up.
    pub total: u64,
}

impl Schedule {
    /// Returns a schedule that starts in a moment, so that a producer can connect first.
    pub fn new(args: &Args) -> Result<Self> {
        let rate: u64 = args.number("rate")?;
        let warm_up = Duration::from_secs(args.number_or("warm", 3)?);
        let total = rate * (args.number::<u64>("seconds")? + warm_up.as_secs());
        Ok(Self { start: Instant::now() + Duration::from_millis(100), warm_up, rate, total })
    }

    pub fn due(&self, number: u64) -> Duration {
        Duration::from_nanos(number * 1_000_000_000 / self.rate)
    }

    pub fn sleep_until(&self, due: Duration) {
        std::thread::sleep((self.start + due).saturating_duration_since(Instant::now()));
    }

    /// Records the time since `due`, unless that was during the warm-up.
    pub fn record(&self, histogram: &mut Histogram<u64>, due: Duration) {
        if due >= self.warm_up {
            record(histogram, self.start.elapsed().saturating_sub(due));
        }
    }
}

pub fn run(args: &Args) -> Result<()> {
    wait_for_ack(args, args.text("topic")?, 0)?;
    let consumers = match args.number_or("groups", 0)? {
        0 => vec![assigned_consumer(args)?],
        groups => join_groups(args, groups)?,
    };
    // The consumers look up the end of each partition in the background.
    std::thread::sleep(Duration::from_millis(1500));
    wait_for_caller()?;
    let schedule = Schedule::new(args)?;
    let is_sent = AtomicBool::new(false);
    let mut end_to_end = histogram();
    let acks = std::thread::scope(|scope| {
        let readers: Vec<_> = consumers
            .iter()
            .map(|consumer| scope.spawn(|| arrivals(consumer, &schedule, &is_sent)))
            .collect();
        let acks = send(args, &schedule);
        is_sent.store(true, Ordering::Relaxed);
        for reader in readers {
            end_to_end += reader.join().ok().context("a consumer panicked")??;
        }
        acks
    })?;
    let times = [quantiles("ack", &acks), quantiles("e2e", &end_to_end)].join(", ");
    println!("{{{times}, \"records\": {}, \"arrivals\": {}}}", schedule.total, end_to_end.len());
    // Each consumer waits for the broker while it leaves its group, so they leave in parallel.
    std::thread::scope(|scope| {
        for consumer in consumers {
            scope.spawn(|| drop(consumer));
        }
    });
    Ok(())
}

/// Returns a consumer of all partitions that joins no group.
fn assigned_consumer(args: &Args) -> Result<BaseConsumer> {
    let consumer: BaseConsumer =
        args.client()?.set("group.id", "bench").set("enable.auto.commit", "false").create()?;
    let mut assignment = TopicPartitionList::new();
    for partition in 0..args.number_or("partitions", 1)? {
        assignment.add_partition_offset(args.text("topic")?, partition, Offset::End)?;
    }
    consumer.assign(&assignment)?;
    Ok(consumer)
}

/// Returns the only member of each of `count` new groups, once all have their partitions. They send
/// heartbeats and commit their offsets at the default intervals.
fn join_groups(args: &Args, count: usize) -> Result<Vec<BaseConsumer>> {
    let mut consumers = Vec::with_capacity(count);
    for number in 0..count {
        let group = format!("bench-{}-{number}", std::process::id());
        let consumer: BaseConsumer = args.client()?.set("group.id", group).create()?;
        consumer.subscribe(&[args.text("topic")?])?;
        consumers.push(consumer);
    }
    let began = Instant::now();
    for consumer in &consumers {
        while consumer.assignment()?.count() == 0 {
            ensure!(began.elapsed() < TIMEOUT, "a group got no partitions within {TIMEOUT:?}");
            consumer.poll(Duration::from_millis(5));
        }
    }
    Ok(consumers)
}

/// Sends all records, and returns their acknowledgement latencies.
fn send(args: &Args, schedule: &Schedule) -> Result<Histogram<u64>> {
    let topic = args.text("topic")?;
    let mut payload = vec![b'x'; args.number::<usize>("size")?.max(16)];
    let mut config = args.client()?;
    config.set("acks", args.text("acks")?).set("linger.ms", "0").set("enable.idempotence", "false");
    let producer: ThreadedProducer<Acks> =
        config.create_with_context(Acks::new(schedule.start, schedule.warm_up))?;
    producer.client().fetch_metadata(Some(topic), TIMEOUT)?;
    let mut measured = 0;
    for (number, partition) in (0..schedule.total).zip((0..args.number_or("partitions", 1)?).cycle()) {
        let due = schedule.due(number);
        schedule.sleep_until(due);
        payload[..8].copy_from_slice(&u64::try_from(due.as_nanos())?.to_be_bytes());
        let record = BaseRecord::<(), [u8], Box<Duration>>::with_opaque_to(topic, Box::new(due));
        producer.send(record.partition(partition).payload(&payload)).map_err(|(error, _)| error)?;
        measured += u64::from(due >= schedule.warm_up);
    }
    producer.flush(TIMEOUT)?;
    producer.context().all(measured)
}

/// Returns the end-to-end latencies. A consumer that found the end of a partition too late misses the first
/// records, so it also stops if the producer has finished and nothing arrives anymore.
fn arrivals(consumer: &BaseConsumer, schedule: &Schedule, is_sent: &AtomicBool) -> Result<Histogram<u64>> {
    let mut histogram = histogram();
    let mut seen = 0;
    let mut last = Instant::now();
    while seen < schedule.total && (!is_sent.load(Ordering::Relaxed) || last.elapsed() < SILENCE) {
        let Some(message) = consumer.poll(Duration::from_millis(200)).transpose()? else { continue };
        let Some(stamp) = message.payload().and_then(|payload| payload.first_chunk::<8>()) else { continue };
        schedule.record(&mut histogram, Duration::from_nanos(u64::from_be_bytes(*stamp)));
        seen += 1;
        last = Instant::now();
    }
    Ok(histogram)
}

pub fn quantiles(name: &str, histogram: &Histogram<u64>) -> String {
    let at = |q| histogram.value_at_quantile(q) as f64 / 1000.0;
    let named = [("p50", 0.5), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)];
    named.map(|(label, q)| format!("\"{name}_{label}\": {:.3}", at(q))).join(", ")
}
