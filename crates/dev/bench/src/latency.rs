//! Sends records to the partitions round-robin at a fixed rate, and measures the time from each scheduled
//! send to the acknowledgement and to the record's arrival at a consumer.

use std::{
    sync::{
        Arc, Mutex,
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

pub fn run(args: &Args) -> Result<()> {
    let topic: String = args.text("topic")?.to_owned();
    let size: usize = args.number("size")?;
    let rate: u32 = args.number("rate")?;
    let seconds: u64 = args.number("seconds")?;
    let partitions: i32 = args.number_or("partitions", 1)?;
    let warm_up = Duration::from_secs(args.number_or("warm", 3)?);
    wait_for_ack(args, &topic, 0)?;
    let consumer: BaseConsumer = args
        .client()?
        .set("group.id", "bench")
        .set("enable.auto.commit", "false")
        .set("fetch.wait.max.ms", "500")
        .create()?;
    let mut assignment = TopicPartitionList::new();
    for partition in 0..partitions {
        assignment.add_partition_offset(&topic, partition, Offset::End)?;
    }
    consumer.assign(&assignment)?;
    let mut config = args.client()?;
    config.set("acks", args.text("acks")?).set("linger.ms", "0").set("enable.idempotence", "false");
    let start = Instant::now() + Duration::from_millis(1500);
    let producer: ThreadedProducer<Acks> = config.create_with_context(Acks::new(start, warm_up))?;
    let done = Arc::new(AtomicBool::new(false));
    let arrivals = std::thread::spawn({
        let done = done.clone();
        move || arrivals(&consumer, start, warm_up, &done)
    });
    let total = u64::from(rate) * (seconds + warm_up.as_secs());
    for (i, partition) in (0..total).zip((0..partitions).cycle()) {
        let meant = Duration::from_nanos(i * 1_000_000_000 / u64::from(rate));
        let ahead = (start + meant).saturating_duration_since(Instant::now());
        if !ahead.is_zero() {
            std::thread::sleep(ahead);
        }
        let mut payload = vec![b'x'; size.max(16)];
        payload[..8].copy_from_slice(&u64::try_from(meant.as_nanos())?.to_be_bytes());
        let record = BaseRecord::<(), [u8], Box<Duration>>::with_opaque_to(&topic, Box::new(meant));
        producer.send(record.partition(partition).payload(&payload)).map_err(|(error, _)| error)?;
    }
    producer.flush(Duration::from_secs(60))?;
    done.store(true, Ordering::Relaxed);
    let end_to_end = arrivals.join().ok().context("the consumer panicked")??;
    let acks = producer.context().all(u64::from(rate) * seconds)?;
    println!("{{{}, {}, \"records\": {total}}}", quantiles("ack", &acks), quantiles("e2e", &end_to_end));
    Ok(())
}

fn arrivals(
    consumer: &BaseConsumer,
    start: Instant,
    warm_up: Duration,
    done: &AtomicBool,
) -> Result<Histogram<u64>> {
    let mut histogram = histogram();
    while !done.load(Ordering::Relaxed) {
        let Some(message) = consumer.poll(Duration::from_millis(200)) else { continue };
        let message = message?;
        let now = start.elapsed();
        let Some(stamp) = message.payload().and_then(|payload| payload.first_chunk::<8>()) else { continue };
        let meant = Duration::from_nanos(u64::from_be_bytes(*stamp));
        if meant >= warm_up {
            record(&mut histogram, now.saturating_sub(meant));
        }
    }
    Ok(histogram)
}

pub fn quantiles(name: &str, histogram: &Histogram<u64>) -> String {
    let at = |q| histogram.value_at_quantile(q) as f64 / 1000.0;
    let named = [("p50", 0.5), ("p99", 0.99), ("p999", 0.999), ("max", 1.0)];
    named.map(|(label, q)| format!("\"{name}_{label}\": {:.3}", at(q))).join(", ")
}
