//! Sends compressed batches at a fixed rate while three consumer groups read them, one of which deliberately
//! lags behind.
//!
//! Batches go to the partitions round-robin. The line `{}` is printed when the warm-up ends.

use std::{
    sync::{
        LazyLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use hdrhistogram::Histogram;
use rdkafka::{
    Message,
    consumer::{BaseConsumer, Consumer},
    producer::{BaseRecord, Producer, ThreadedProducer},
};

use crate::{
    args::Args,
    latency::{Acks, histogram, quantiles, record},
    payloads::Payloads,
};

/// Timeout for getting an assignment and for receiving the last records, after which the command fails.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The id of this process. It distinguishes our records from those that earlier runs left in the topic.
static PROCESS: LazyLock<[u8; 4]> = LazyLock::new(|| std::process::id().to_be_bytes());

/// The parameters of the workload, and the progress that its threads share.
struct Mix<'a> {
    topic: &'a str,
    size: usize,
    /// Batches per second.
    rate: u64,
    /// Records per batch.
    batch: u64,
    batches: u64,
    start: Instant,
    warm_up: Duration,
    /// Payload bytes that were sent or received after the warm-up.
    bytes: AtomicU64,
    is_sent: AtomicBool,
}

pub fn run(args: &Args) -> Result<()> {
    let warm_up = Duration::from_secs(args.number("warm")?);
    let late = Duration::from_secs(args.number("late")?);
    let rate: u64 = args.number("rate")?;
    let [first, second, third] = join_groups(args)?;
    let mix = Mix {
        topic: args.text("topic")?,
        size: args.number("size")?,
        rate,
        batch: args.number("batch")?,
        batches: rate * (args.number::<u64>("seconds")? + warm_up.as_secs()),
        start: Instant::now() + Duration::from_secs(1),
        warm_up,
        bytes: AtomicU64::new(0),
        is_sent: AtomicBool::new(false),
    };
    let (acks, arrivals) = std::thread::scope(|scope| {
        let prompt = [scope.spawn(|| mix.read(&first, None)), scope.spawn(|| mix.read(&second, None))];
        let behind = scope.spawn(|| mix.read(&third, Some(late)));
        let acks = mix.write(args)?;
        let mut arrivals = histogram();
        for reader in prompt {
            arrivals += reader.join().ok().context("a consumer panicked")??;
        }
        behind.join().ok().context("the late consumer panicked")??;
        anyhow::Ok((acks, arrivals))
    })?;
    let bytes = mix.bytes.load(Ordering::Relaxed);
    println!("{{{}, {}, \"bytes\": {bytes}}}", quantiles("ack", &acks), quantiles("e2e", &arrivals));
    Ok(())
}

/// Creates one consumer in each of three groups, and waits until all have their partitions. The last one is
/// the lagging consumer.
fn join_groups(args: &Args) -> Result<[BaseConsumer; 3]> {
    let mut config = args.client()?;
    config.set("auto.offset.reset", "earliest").set("fetch.queue.backoff.ms", "10");
    let first: BaseConsumer = config.set("group.id", "first").create()?;
    let second: BaseConsumer = config.set("group.id", "second").create()?;
    // With its usual 64 MB prefetch queue, the lagging consumer would still fetch each record immediately.
    config.set("queued.max.messages.kbytes", "1024").set("fetch.max.bytes", "1048576");
    let consumers = [first, second, config.set("group.id", "late").create()?];
    for consumer in &consumers {
        consumer.subscribe(&[args.text("topic")?])?;
    }
    let began = Instant::now();
    for consumer in &consumers {
        while consumer.assignment()?.count() == 0 {
            ensure!(began.elapsed() < TIMEOUT, "a group got no partitions within {TIMEOUT:?}");
            consumer.poll(Duration::from_millis(50));
        }
    }
    Ok(consumers)
}

impl Mix<'_> {
    /// Returns when the batch with this number is due to be sent, relative to the start.
    fn scheduled(&self, batch: u64) -> Duration {
        Duration::from_nanos(batch * 1_000_000_000 / self.rate)
    }

    fn sleep_until(&self, time: Duration) {
        std::thread::sleep((self.start + time).saturating_duration_since(Instant::now()));
    }

    fn count(&self, records: u64) {
        if self.start.elapsed() >= self.warm_up {
            self.bytes.fetch_add(records * self.size as u64, Ordering::Relaxed);
        }
    }

    /// Sends all batches, and returns the acknowledgement latencies of their records.
    fn write(&self, args: &Args) -> Result<Histogram<u64>> {
        let mut config = args.client()?;
        config
            .set("enable.idempotence", "true")
            .set("compression.type", "lz4")
            .set("batch.num.messages", self.batch.to_string())
            .set("queue.buffering.max.messages", "1000000");
        let producer: ThreadedProducer<Acks> =
            config.create_with_context(Acks::new(self.start, self.warm_up))?;
        let payloads = Payloads::varied(self.size);
        let unmeasured = self.rate * self.warm_up.as_secs();
        for (batch, partition) in (0..self.batches).zip((0..args.number::<i32>("partitions")?).cycle()) {
            let meant = self.scheduled(batch);
            self.sleep_until(meant);
            if batch == unmeasured {
                println!("{{}}");
            }
            let key = key(batch);
            for number in batch * self.batch..(batch + 1) * self.batch {
                let record = BaseRecord::<[u8], [u8], _>::with_opaque_to(self.topic, Box::new(meant));
                let record = record.partition(partition).key(&key).payload(payloads.get(number));
                producer.send(record).map_err(|(error, _)| error)?;
            }
            self.count(self.batch);
        }
        self.is_sent.store(true, Ordering::Relaxed);
        producer.flush(TIMEOUT)?;
        producer.context().all((self.batches - unmeasured) * self.batch)
    }

    /// Reads all records, and returns their end-to-end latencies. If `late` is set, the consumer lags behind
    /// the producer by that duration until the producer has finished.
    fn read(&self, consumer: &BaseConsumer, late: Option<Duration>) -> Result<Histogram<u64>> {
        let mut arrivals = histogram();
        let mut seen = 0;
        while seen < self.batches * self.batch {
            if let Some(late) = late {
                let due = self.scheduled(seen / self.batch) + late;
                while self.start.elapsed() < due && !self.is_sent.load(Ordering::Relaxed) {
                    std::thread::sleep(Duration::from_millis(20));
                }
            }
            ensure!(
                self.start.elapsed() < self.scheduled(self.batches) + TIMEOUT,
                "a consumer group did not receive all records in time"
            );
            // An offset commit also makes `poll` return, without a record.
            let Some(message) = consumer.poll(Duration::from_secs(1)).transpose()? else { continue };
            let Some(batch) = message.key().and_then(batch_of) else { continue };
            let meant = self.scheduled(batch);
            if meant >= self.warm_up {
                record(&mut arrivals, self.start.elapsed().saturating_sub(meant));
            }
            self.count(1);
            seen += 1;
        }
        Ok(arrivals)
    }
}

/// Returns the key of a batch's records: the id of this process, and the number of the batch.
fn key(batch: u64) -> Vec<u8> {
    [&PROCESS[..], &batch.to_be_bytes()[..]].concat()
}

/// Returns the number of the batch with this key. `None` for the records of other processes.
fn batch_of(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(&PROCESS[..])?.try_into().ok()?))
}
