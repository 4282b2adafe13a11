//! Produces a number of records as fast as the broker accepts them.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use rdkafka::{
    ClientContext,
    message::DeliveryResult,
    producer::{BaseProducer, BaseRecord, Producer, ProducerContext},
    types::RDKafkaErrorCode,
};

use crate::{args::Args, payloads::Payloads};

#[derive(Default)]
struct DeliveryCounts {
    acknowledged: AtomicU64,
    failed: AtomicU64,
}

impl ClientContext for DeliveryCounts {}

impl ProducerContext for DeliveryCounts {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        let counter = if result.is_ok() { &self.acknowledged } else { &self.failed };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

pub fn run(args: &Args) -> Result<()> {
    let size: usize = args.number("size")?;
    let count: u64 = args.number("count")?;
    let producers: u64 = args.number_or("producers", 1)?;
    let started = Instant::now();
    let failed: u64 = std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..producers).map(|_| scope.spawn(|| run_producer(args, size, count / producers))).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a producer does not panic"))
            .sum::<Result<u64>>()
    })?;
    ensure!(failed == 0, "{failed} records were not acknowledged");
    let seconds = started.elapsed().as_secs_f64();
    let bytes = (count / producers * producers) as f64 * size as f64;
    println!("{{\"seconds\": {seconds:.3}, \"mb_per_s\": {:.1}, \"bytes\": {bytes}}}", bytes / 1e6 / seconds);
    Ok(())
}

fn run_producer(args: &Args, size: usize, count: u64) -> Result<u64> {
    let topic = args.text("topic")?;
    let partitions: i32 = args.number_or("partitions", 1)?;
    let mut config = args.client()?;
    config
        .set("acks", args.text("acks")?)
        .set("linger.ms", args.text("linger").unwrap_or("5"))
        .set("batch.size", "1000000")
        .set("queue.buffering.max.kbytes", "262144")
        .set("queue.buffering.max.messages", "1000000");
    for (key, value) in args.settings() {
        config.set(key, value);
    }
    let producer: BaseProducer<DeliveryCounts> = config.create_with_context(DeliveryCounts::default())?;
    let is_compressed = config.get("compression.type").is_some();
    let payloads = if is_compressed { Payloads::varied(size) } else { Payloads::equal(size) };
    let keys: u64 = args.number_or("keys", 0)?;
    for i in 0..count {
        let partition = i32::try_from(i % u64::from(partitions.unsigned_abs()))?;
        let mut record = BaseRecord::<[u8], [u8]>::to(topic).partition(partition).payload(payloads.get(i));
        let key;
        if keys > 0 {
            key = (hash(i) % keys).to_be_bytes();
            record = record.key(&key);
        }
        while let Err((error, back)) = producer.send(record) {
            ensure!(error.rdkafka_error_code() == Some(RDKafkaErrorCode::QueueFull), "{error}");
            producer.poll(Duration::from_millis(5));
            record = back;
        }
        if i % 1024 == 0 {
            producer.poll(Duration::ZERO);
        }
    }
    producer.flush(Duration::from_secs(120))?;
    let context = producer.context();
    ensure!(context.acknowledged.load(Ordering::Relaxed) + context.failed.load(Ordering::Relaxed) == count);
    Ok(context.failed.load(Ordering::Relaxed))
}

/// Hashes `i` to a pseudorandom number.
pub fn hash(i: u64) -> u64 {
    let hash = u128::from(i ^ 0x9E37_79B9_7F4A_7C15) * 0xD134_2543_DE82_EF95_9E37_79B9_7F4A_7C15;
    (hash >> 64) as u64 ^ hash as u64
}
