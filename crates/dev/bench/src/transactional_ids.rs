//! Creates many transactional ids over one connection, because a separate client for each id would need too
//! many threads.

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use crate::args::Args;

const INIT_PRODUCER_ID: [u8; 2] = [0, 22];
const LIST_TRANSACTIONS: [u8; 2] = [0, 66];
/// Backoff before a retry. The broker rejects requests while it loads the transactional ids or fetches
/// producer ids.
const RETRY: Duration = Duration::from_millis(1);

/// Creates `count` ids. Then prints the time that the broker needs to list all of them.
pub fn run(args: &Args) -> Result<()> {
    let mut broker = TcpStream::connect(args.text("brokers")?)?;
    for number in 0..args.number("count")? {
        let id = format!("transactional-id-{number:06}");
        // Version 0: the id, and a timeout of a minute.
        let mut body = u16::try_from(id.len())?.to_be_bytes().to_vec();
        body.extend(id.as_bytes());
        body.extend(60_000_i32.to_be_bytes());
        // The correlation id and the throttle time come before the error.
        repeat(&mut broker, INIT_PRODUCER_ID, &body, 8)?;
    }
    let started = Instant::now();
    // Version 0: the header's empty tagged fields, and no filters. The response header also has tagged
    // fields, which add one byte before the throttle time.
    repeat(&mut broker, LIST_TRANSACTIONS, &[0, 1, 1, 0], 9)?;
    println!("{{\"listed_ms\": {:.1}}}", started.elapsed().as_secs_f64() * 1e3);
    Ok(())
}

/// Retries a version 0 request until it succeeds. `error_at` is the position of the error code in the
/// response.
fn repeat(broker: &mut TcpStream, api: [u8; 2], body: &[u8], error_at: usize) -> Result<()> {
    let header = *b"\0\0\0\0\0\x01\0\x05bench";
    let mut request = u32::try_from(api.len() + header.len() + body.len())?.to_be_bytes().to_vec();
    request.extend([&api[..], &header, body].concat());
    loop {
        broker.write_all(&request)?;
        let mut len = [0; 4];
        broker.read_exact(&mut len)?;
        let mut response = vec![0; u32::from_be_bytes(len) as usize];
        broker.read_exact(&mut response)?;
        ensure!(response.len() >= error_at + 2, "the response is too short");
        if response[error_at..error_at + 2] == [0, 0] {
            return Ok(());
        }
        std::thread::sleep(RETRY);
    }
}
