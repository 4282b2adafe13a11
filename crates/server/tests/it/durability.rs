//! Kills a node with kill -9 under idempotent producers with acks=all. No acknowledged record is lost,
//! duplicated or reordered.

use std::{collections::VecDeque, net::SocketAddr, sync::mpsc, thread};

use bytes::Bytes;
use ottla_codec::messages::ProduceRequest;
use ottla_records::Producer;

use crate::size::sized;
use crate::support::{
    self, Client, NodeDir,
    requests::{PRODUCE, batch, create_topic, produce_request, producer_id, read_all},
};

const PARTITIONS: i32 = 3;
const IN_FLIGHT: usize = 5;
const TOPIC: &str = "kept";

/// One producer on one partition. It numbers its records from 0. If nothing is lost, duplicated or reordered,
/// then number, sequence and offset of each record are the same.
struct Sender {
    partition: i32,
    producer: Producer,
    /// Batches without an acknowledgement, oldest first, each with the number of its first record.
    pending: VecDeque<(i32, Bytes)>,
    /// Number of the first record without an acknowledgement.
    acknowledged: i32,
    /// Number of the next record that has not been in a batch.
    next: i32,
}

impl Sender {
    fn new(partition: i32, id: i64) -> Self {
        let producer = Producer { id, epoch: 0, base_sequence: 0 };
        Self { partition, producer, pending: VecDeque::new(), acknowledged: 0, next: 0 }
    }

    fn grow(&mut self) {
        let first = self.next;
        let count = 1 + self.next % 17;
        let values: Vec<Vec<u8>> = (first..first + count).map(value).collect();
        let producer = Producer { base_sequence: first, ..self.producer };
        self.pending.push_back((first, batch(values.iter().map(Vec::as_slice), producer)));
        self.next += count;
    }

    /// Produces until the node is gone. Starts with the unacknowledged batches, in their order. Sends to
    /// `acknowledged` after each acknowledgement.
    fn produce(mut self, address: SocketAddr, acknowledged: &mpsc::Sender<()>) -> Self {
        let mut client = Client::connect(address);
        let mut sent = 0;
        loop {
            while sent < IN_FLIGHT {
                if sent == self.pending.len() {
                    self.grow();
                }
                let request = produce_request(TOPIC, self.partition, self.pending[sent].1.clone(), -1);
                if client.send(PRODUCE, &request).is_err() {
                    return self;
                }
                sent += 1;
            }
            let Some(mut answer) = client.try_receive::<ProduceRequest>(PRODUCE) else { return self };
            let answer = answer.responses.remove(0).partition_responses.remove(0);
            let (first, _) = self.pending.pop_front().expect("it was in flight");
            assert_eq!((answer.error_code, answer.base_offset), (0, first.into()), "{answer:?}");
            self.acknowledged = self.pending.front().map_or(self.next, |(first, _)| *first);
            sent -= 1;
            // The receiver is gone after the kill.
            let _ = acknowledged.send(());
        }
    }

    /// Checks that each acknowledged record is present exactly once and in order. Only a prefix of the
    /// unacknowledged records may follow them.
    fn verify(&self, client: &mut Client) {
        let read = read_all(client, TOPIC, self.partition);
        let have = i32::try_from(read.len()).expect("few");
        let partition = self.partition;
        assert!(
            (self.acknowledged..=self.next).contains(&have),
            "partition {partition}: {have} records, {} acknowledged, {} sent",
            self.acknowledged,
            self.next
        );
        for (number, (offset, found)) in (0..).zip(&read) {
            assert_eq!((*offset, found), (number.into(), &value(number)), "partition {partition}");
        }
    }
}

/// Returns the value of the record with this number. The lengths differ, so that a shifted byte is noticed.
fn value(number: i32) -> Vec<u8> {
    let mut value = number.to_be_bytes().to_vec();
    value.resize(4 + (number as usize * 37) % 300, number as u8);
    value
}

#[test]
fn keeps_each_record_once_and_in_order_over_many_kills() {
    let home = NodeDir::new();
    // With small segments, some kills happen while a new segment is created.
    let overrides = ["log.segment.bytes=1048576"];
    let mut node = home.start(&overrides);
    let mut client = node.connect();
    create_topic(&mut client, TOPIC, PARTITIONS, &[]);
    let mut senders: Vec<Sender> =
        (0..PARTITIONS).map(|partition| Sender::new(partition, producer_id(&mut client))).collect();
    for round in 0..sized(4, 10_usize) {
        let (acknowledged, acknowledgements) = mpsc::channel();
        let address = node.address;
        let working: Vec<_> = senders
            .into_iter()
            .map(|sender| {
                let acknowledged = acknowledged.clone();
                thread::spawn(move || sender.produce(address, &acknowledged))
            })
            .collect();
        drop(acknowledged);
        for _ in 0..600 + 211 * round {
            acknowledgements.recv().expect("producers go on until the kill");
        }
        node.kill();
        senders = working.into_iter().map(|worker| worker.join().expect("no answer was wrong")).collect();
        node = home.start(&overrides);
        let mut client = node.connect();
        for sender in &senders {
            assert!(sender.acknowledged > 0, "partition {} took part", sender.partition);
            sender.verify(&mut client);
        }
    }
    // Send the unacknowledged batches of the last kill again. Then all records are there.
    let mut client = node.connect();
    for mut sender in senders {
        for (first, batch) in std::mem::take(&mut sender.pending) {
            let answer = support::requests::produce(&mut client, TOPIC, sender.partition, batch);
            assert_eq!((answer.error_code, answer.base_offset), (0, first.into()));
        }
        sender.acknowledged = sender.next;
        sender.verify(&mut client);
    }
    node.assert_healthy();
}
