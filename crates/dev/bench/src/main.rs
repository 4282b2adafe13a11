//! The load generator of `scripts/bench`. The same client is used for every broker under test.
//!
//! Each command prints one line of JSON. Rates are in 10^6 payload bytes per second, and times are in
//! milliseconds unless their names say otherwise. Latency is measured from the time at which a record was
//! *scheduled* to be sent, so that every record delayed by a stalled broker is counted (no coordinated
//! omission).
//!
//! A command with a long setup first prints the line `{}`, so that the caller can leave the setup out of the
//! broker's CPU time.

mod args;
mod baseline;
mod baseline_requests;
mod connections;
mod consume;
mod first_ack;
mod latency;
mod limits;
mod mix;
mod partitions;
mod payloads;
mod produce;
mod requests;
mod small_producers;
mod tls;
mod transactional_ids;
mod transactions;

use anyhow::{Result, bail};
use args::Args;

const USAGE: &str = "usage: ottla-bench COMMAND [key=value]... [-- PROGRAM ARGUMENT...]
  produce      brokers topic partitions size count acks producers [linger] [keys] [client settings]
  consume      brokers topic partitions size count [client settings]
  latency      brokers topic size rate seconds acks [partitions] [warm] [groups]   does not count the first `warm` seconds
  small-producers brokers topic partitions producers rate seconds warm  sends single records over many connections
  mix          brokers topic partitions size rate batch seconds warm late  sends `rate` batches a second to three groups
  first-ack    brokers topic -- PROGRAM ARGUMENT...    starts PROGRAM, stops it after the first acknowledged record
  partitions   brokers topic partitions [replication] [topic settings]  creates a topic, waits for an ack on its last partition
  configure    brokers topic [topic settings]          changes the settings of a topic
  probe        brokers topic partition                 waits for an ack on a partition
  transactions brokers topic partitions records size count [pause]  commits transactions, with a pause in ms before each
  transactional-ids brokers count                      creates idle transactional ids, and lists all
  limits                                               measures the limits of the machine
  tls          certificate ca                          measures the minimum cost of encryption and decryption
  requests     brokers topic count                     sends small Produce requests
  connections  brokers count                           holds idle connections until standard input ends
`latency` and `small-producers` connect, print {}, and begin when standard input ends.
Clients use TLS if ca=FILE names the certificate of the broker's CA.";

fn main() -> Result<()> {
    let args = Args::parse(std::env::args().skip(1));
    match args.command.as_str() {
        "produce" => produce::run(&args),
        "consume" => consume::run(&args),
        "latency" => latency::run(&args),
        "small-producers" => small_producers::run(&args),
        "mix" => mix::run(&args),
        "transactions" => transactions::run(&args),
        "transactional-ids" => transactional_ids::run(&args),
        "limits" => limits::run(),
        "first-ack" => first_ack::run(&args),
        "partitions" => partitions::run(&args),
        "configure" => partitions::configure(&args),
        "probe" => partitions::probe(&args),
        "tls" => tls::run(&args),
        "requests" => requests::run(&args),
        "connections" => connections::run(&args),
        other => bail!("unknown command {other:?}\n{USAGE}"),
    }
}
