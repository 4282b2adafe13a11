//! Counts requests as the router and the replicas do, to measure the cost:
//!
//!     cargo build --release -p ottla-metrics --example cost
//!     valgrind --tool=callgrind --callgrind-out-file=/dev/null target/release/examples/cost 1000000
//!
//! Run it again with 0 requests, and divide the difference in instruction counts by the number of requests.

use std::time::Duration;

use ottla_metrics::{Metrics, TopicCounter, Traffic};

fn main() {
    let requests: u64 = std::env::args().nth(1).and_then(|count| count.parse().ok()).unwrap_or(0);
    let metrics = Metrics::default();
    let topic = Traffic::default();
    let produce = metrics.requests.api("Produce");
    for number in 0..requests {
        let waiting = produce.wait();
        topic.add(TopicCounter::TotalProduceRequests, 1);
        topic.add(TopicCounter::MessagesIn, 10);
        topic.add(TopicCounter::BytesIn, 1000);
        waiting.record_response(11, Duration::from_micros(number % 50), Duration::from_micros(number % 900));
    }
    println!("{requests} requests, {} bytes", topic.get(TopicCounter::BytesIn));
}
