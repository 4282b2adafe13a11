//! Sends small Produce requests over one connection, as a producer without linger does. Each has one record
//! of 100 bytes.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};

use crate::{
    args::Args,
    connections::{self, Connection, Connector},
};

/// Number of pipelined requests. The next ones are sent once all their responses have arrived.
const PIPELINE_DEPTH: usize = 5;
const VALUE: usize = 100;

/// The fields of a batch with which a broker detects duplicates.
#[derive(Clone, Copy)]
pub struct ProducerSequence {
    pub producer_id: i64,
    pub epoch: i16,
    pub sequence: i32,
}

impl ProducerSequence {
    /// The values of a producer without idempotence.
    const NONE: Self = Self { producer_id: -1, epoch: -1, sequence: -1 };
}

pub fn run(args: &Args) -> Result<()> {
    let topic: &str = args.text("topic")?;
    let count: usize = args.number("count")?;
    let request = request(topic, 0, 1, &batch(ProducerSequence::NONE)?)?;
    let together = request.repeat(PIPELINE_DEPTH);
    let mut connection = Connector::new(args)?.connect()?;
    let started = Instant::now();
    for _ in 0..count / PIPELINE_DEPTH {
        connection.write_all(&together)?;
        for _ in 0..PIPELINE_DEPTH {
            receive_ack(&mut *connection, topic)?;
        }
    }
    println!(
        "{{\"seconds\": {:.3}, \"requests\": {}}}",
        started.elapsed().as_secs_f64(),
        count / PIPELINE_DEPTH * PIPELINE_DEPTH
    );
    Ok(())
}

/// Reads the response to a `request`, and fails if it has an error.
pub fn receive_ack(connection: &mut dyn Connection, topic: &str) -> Result<()> {
    let response = connections::receive(connection)?;
    // The error code follows the correlation id, the topic count, the topic name, the partition count and the
    // partition index.
    let code = response.get(18 + topic.len()..20 + topic.len());
    ensure!(code == Some(&[0, 0]), "the broker has refused a record: {response:?}");
    Ok(())
}

/// Returns a Produce v3 request for one partition, including its length prefix.
pub fn request(topic: &str, partition: i32, acks: i16, records: &[u8]) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    body.extend([0, 0, 0, 3, 0, 0, 0, 1, 0, 5]);
    body.extend(b"bench");
    // No transactional id, the acks, a timeout of 30 s, one topic.
    body.extend([0xff, 0xff]);
    body.extend(acks.to_be_bytes());
    body.extend(30_000_i32.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    body.extend(i16::try_from(topic.len())?.to_be_bytes());
    body.extend(topic.as_bytes());
    body.extend(1_i32.to_be_bytes());
    body.extend(partition.to_be_bytes());
    body.extend(i32::try_from(records.len())?.to_be_bytes());
    body.extend(records);
    Ok([&i32::try_from(body.len())?.to_be_bytes()[..], &body].concat())
}

/// Returns a batch of one record.
pub fn batch(producer: ProducerSequence) -> Result<Vec<u8>> {
    // Attributes, timestamp and offset deltas, no key, the value's length, the value, no headers. Lengths are
    // zigzag varints.
    let mut record = vec![0, 0, 0, 1, (VALUE as u8 * 2) | 0x80, 1];
    record.extend([b'v'; VALUE]);
    record.push(0);
    let length = u8::try_from(record.len())? * 2;
    let now = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis())?;
    let mut covered = vec![0; 6];
    covered.extend(now.to_be_bytes().repeat(2));
    covered.extend(producer.producer_id.to_be_bytes());
    covered.extend(producer.epoch.to_be_bytes());
    covered.extend(producer.sequence.to_be_bytes());
    covered.extend(1_i32.to_be_bytes());
    covered.extend([length | 0x80, 1]);
    covered.extend(record);
    let mut batch = vec![0; 8];
    batch.extend(i32::try_from(4 + 1 + 4 + covered.len())?.to_be_bytes());
    batch.extend([0, 0, 0, 0, 2]);
    batch.extend(crc32c::crc32c(&covered).to_be_bytes());
    batch.extend(covered);
    Ok(batch)
}
