//! Runs transactions one after another, and measures each from its beginning until its commit completes.

use std::{
    sync::mpsc::{Sender, channel},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use rdkafka::{
    ClientContext,
    message::DeliveryResult,
    producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer},
};

use crate::{
    args::Args,
    latency::{histogram, quantiles, record},
};

/// Time limit of each call to the client.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Reports for each record whether it was acknowledged.
struct Acks(Sender<bool>);

impl ClientContext for Acks {}

impl ProducerContext for Acks {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        // This fails only after the measurement, when the receiver is dropped.
        let _ = self.0.send(result.is_ok());
    }
}

pub fn run(args: &Args) -> Result<()> {
    let topic: &str = args.text("topic")?;
    let partitions: i32 = args.number("partitions")?;
    let count: u64 = args.number("count")?;
    let records: i32 = args.number("records")?;
    let pause = Duration::from_millis(args.number_or("pause", 0)?);
    let payload = vec![b'x'; args.number("size")?];
    let (acks, acked) = channel();
    let mut config = args.client()?;
    config.set("transactional.id", topic).set("linger.ms", "0");
    let producer: ThreadedProducer<Acks> = config.create_with_context(Acks(acks))?;
    producer.init_transactions(TIMEOUT)?;
    let mut durations = histogram();
    for _ in 0..count {
        std::thread::sleep(pause);
        let begin = Instant::now();
        producer.begin_transaction()?;
        for i in 0..records {
            let record = BaseRecord::<(), [u8]>::to(topic).partition(i % partitions).payload(&payload);
            producer.send(record).map_err(|(error, _)| error)?;
        }
        for _ in 0..records {
            ensure!(acked.recv()?, "a record was not acknowledged");
        }
        // Wait here, because librdkafka's commit sleeps for 100 ms if a record still counts as in flight.
        while producer.in_flight_count() > 0 {
            std::thread::yield_now();
        }
        producer.commit_transaction(TIMEOUT)?;
        record(&mut durations, begin.elapsed());
    }
    println!("{{{}}}", quantiles("commit", &durations));
    Ok(())
}
