//! Simulates thousands of idempotent producers, which take turns to send one record of 100 bytes with
//! acks=all. Each has its own connection, and writes to one partition of a single broker.
//!
//! The requests are written by hand, because librdkafka needs several threads for each producer, which would
//! take the processors from the broker.

use std::{
    io::Write,
    net::{Shutdown, TcpStream},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use hdrhistogram::Histogram;
use rustix::{buffer::spare_capacity, event::epoll, io::retry_on_intr, time::Timespec};

use crate::{
    args::Args,
    connections,
    latency::{Schedule, TIMEOUT, histogram, quantiles, wait_for_caller},
    requests::{self, ProducerSequence},
};

/// An InitProducerId v0 request with correlation id 1, client id "bench" and no transactional id.
const INIT_PRODUCER_ID: [u8; 25] = *b"\0\0\0\x15\0\x16\0\0\0\0\0\x01\0\x05bench\xff\xff\0\0\0\0";
const ACKS_ALL: i16 = -1;

struct SmallProducer {
    stream: TcpStream,
    id: i64,
}

impl SmallProducer {
    fn connect(broker: &str) -> Result<Self> {
        let mut stream = TcpStream::connect(broker)?;
        stream.set_nodelay(true)?;
        let began = Instant::now();
        loop {
            stream.write_all(&INIT_PRODUCER_ID)?;
            let response = connections::receive(&mut stream)?;
            // The error code and the producer id follow the correlation id and the throttle time.
            if let Some([0, 0, id @ ..]) = response.get(8..18) {
                return Ok(Self { stream, id: i64::from_be_bytes(id.try_into()?) });
            }
            // Kafka refuses the request while it waits for its next block of producer ids.
            ensure!(began.elapsed() < TIMEOUT, "the broker has refused a producer id: {response:?}");
            std::thread::sleep(Duration::from_millis(10));
        }
    }
}

pub fn run(args: &Args) -> Result<()> {
    let topic = args.text("topic")?;
    let partitions: u64 = args.number("partitions")?;
    let producers = (0..args.number("producers")?)
        .map(|_: usize| SmallProducer::connect(args.text("brokers")?))
        .collect::<Result<Vec<_>>>()?;
    wait_for_caller()?;
    let schedule = Schedule::new(args)?;
    let acks = std::thread::scope(|scope| {
        scope.spawn(|| {
            if let Err(error) = send(&producers, topic, partitions, &schedule) {
                eprintln!("sending a record failed: {error}");
            }
        });
        let acks = receive(&producers, topic, &schedule);
        if acks.is_err() {
            // Otherwise the sender could wait forever for a broker that no longer reads.
            for producer in &producers {
                producer.stream.shutdown(Shutdown::Both).ok();
            }
        }
        acks
    })?;
    println!("{{{}, \"records\": {}}}", quantiles("ack", &acks), schedule.total);
    Ok(())
}

/// Sends each record when it is due, without waiting for earlier responses.
fn send(producers: &[SmallProducer], topic: &str, partitions: u64, schedule: &Schedule) -> Result<()> {
    let count = producers.len() as u64;
    for (number, producer) in (0..schedule.total).zip(producers.iter().cycle()) {
        let sequence = i32::try_from(number / count)?;
        let batch = requests::batch(ProducerSequence { producer_id: producer.id, epoch: 0, sequence })?;
        let request =
            requests::request(topic, i32::try_from(number % count % partitions)?, ACKS_ALL, &batch)?;
        schedule.sleep_until(schedule.due(number));
        (&producer.stream).write_all(&request)?;
    }
    Ok(())
}

/// Returns the acknowledgement latencies. Responses are in order, so counting them identifies their records.
fn receive(producers: &[SmallProducer], topic: &str, schedule: &Schedule) -> Result<Histogram<u64>> {
    let poller = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    for (index, producer) in (0..).zip(producers) {
        epoll::add(&poller, &producer.stream, epoll::EventData::new_u64(index), epoll::EventFlags::IN)?;
    }
    let timeout = Timespec::try_from(TIMEOUT)?;
    let mut next_record: Vec<u64> = (0..).take(producers.len()).collect();
    let mut events = Vec::with_capacity(producers.len());
    let mut latencies = histogram();
    let mut missing = schedule.total;
    while missing > 0 {
        retry_on_intr(|| epoll::wait(&poller, spare_capacity(&mut events), Some(&timeout)))?;
        ensure!(!events.is_empty(), "{missing} records were not acknowledged");
        for event in events.drain(..) {
            let index = usize::try_from(event.data.u64())?;
            requests::receive_ack(&mut &producers[index].stream, topic).context("a producer has failed")?;
            schedule.record(&mut latencies, schedule.due(next_record[index]));
            next_record[index] += producers.len() as u64;
            missing -= 1;
        }
    }
    Ok(latencies)
}
