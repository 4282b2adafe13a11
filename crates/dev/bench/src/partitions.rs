//! Creates many partitions, and waits until one accepts records.

use std::{
    net::TcpStream,
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Result, bail};
use rdkafka::{
    ClientContext,
    admin::{AdminClient, AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication},
    client::DefaultClientContext,
    message::DeliveryResult,
    producer::{BaseProducer, BaseRecord, Producer, ProducerContext},
};

use crate::args::Args;

/// The timeout is this long because Kafka needs minutes to recover ten thousand partitions after a kill.
const TIMEOUT: Duration = Duration::from_secs(600);

pub fn run(args: &Args) -> Result<()> {
    let topic: &str = args.text("topic")?;
    let partitions: i32 = args.number("partitions")?;
    let started = Instant::now();
    let admin: AdminClient<DefaultClientContext> = args.client()?.create()?;
    let mut new =
        NewTopic::new(topic, partitions, TopicReplication::Fixed(args.number_or("replication", 1)?));
    for (key, value) in args.settings() {
        new = new.set(key, value);
    }
    let options = AdminOptions::new().operation_timeout(Some(TIMEOUT)).request_timeout(Some(TIMEOUT));
    let results = block_on(admin.create_topics([&new], &options))?;
    for result in results {
        if let Err((name, code)) = result {
            bail!("{name}: {code}");
        }
    }
    wait_for_ack(args, topic, partitions - 1)?;
    println!("{{\"created_ms\": {:.1}}}", started.elapsed().as_secs_f64() * 1e3);
    Ok(())
}

/// Changes the settings of a topic.
pub fn configure(args: &Args) -> Result<()> {
    let admin: AdminClient<DefaultClientContext> = args.client()?.create()?;
    let mut change = AlterConfig::new(ResourceSpecifier::Topic(args.text("topic")?));
    for (key, value) in args.settings() {
        change = change.set(key, value);
    }
    for result in block_on(admin.alter_configs([&change], &AdminOptions::new()))? {
        if let Err((resource, code)) = result {
            bail!("{resource:?}: {code}");
        }
    }
    println!("{{}}");
    Ok(())
}

pub fn probe(args: &Args) -> Result<()> {
    let started = Instant::now();
    wait_for_ack(args, args.text("topic")?, args.number("partition")?)?;
    println!("{{\"acked_ms\": {:.1}}}", started.elapsed().as_secs_f64() * 1e3);
    Ok(())
}

#[derive(Default)]
struct Acked(AtomicBool);

impl ClientContext for Acked {}

impl ProducerContext for Acked {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if result.is_ok() {
            self.0.store(true, Ordering::Relaxed);
        }
    }
}

/// Waits until the partition has acknowledged a record with acks=all. Creates the topic if necessary.
pub fn wait_for_ack(args: &Args, topic: &str, partition: i32) -> Result<()> {
    let until = Instant::now() + TIMEOUT;
    // librdkafka backs off for a long time after a failed connection attempt, so the producer is not created
    // until a broker accepts connections.
    let brokers = args.text("brokers")?;
    while !brokers.split(',').any(|broker| TcpStream::connect(broker).is_ok()) {
        if Instant::now() > until {
            bail!("no broker of {brokers} accepts connections");
        }
        std::thread::sleep(Duration::from_micros(500));
    }
    let mut config = args.client()?;
    config.set("acks", "all").set("linger.ms", "0").set("allow.auto.create.topics", "true");
    let producer: BaseProducer<Acked> = config.create_with_context(Acked::default())?;
    let mut sent = false;
    while !producer.context().0.load(Ordering::Relaxed) {
        if Instant::now() > until {
            bail!("no acknowledgement within {TIMEOUT:?}");
        }
        if !sent {
            // Compacted topics accept only records with a key.
            let record = BaseRecord::to(topic).partition(partition).key(b"first").payload(b"first");
            sent = producer.send(record).is_ok();
        }
        producer.poll(Duration::from_millis(1));
        sent &= producer.in_flight_count() > 0;
    }
    Ok(())
}

/// Runs a future that another thread completes.
fn block_on<F: Future>(future: F) -> F::Output {
    struct Unpark(std::thread::Thread);
    impl std::task::Wake for Unpark {
        fn wake(self: std::sync::Arc<Self>) {
            self.0.unpark();
        }
    }
    let waker = std::sync::Arc::new(Unpark(std::thread::current())).into();
    let mut context = std::task::Context::from_waker(&waker);
    let mut future = std::pin::pin!(future);
    loop {
        if let std::task::Poll::Ready(output) = future.as_mut().poll(&mut context) {
            return output;
        }
        std::thread::park();
    }
}
