//! Opens raw connections to a broker, with or without TLS.

use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::Arc,
    time::Instant,
};

use anyhow::Result;
use rustls::{ClientConfig, ClientConnection, StreamOwned, pki_types::ServerName};

use crate::{args::Args, tls};

/// An ApiVersions v0 request with correlation id 1 and client id "bench".
const REQUEST: [u8; 19] = *b"\0\0\0\x0f\0\x12\0\0\0\0\0\x01\0\x05bench";

/// A connection to a broker.
pub trait Connection: Read + Write {}

impl<T: Read + Write> Connection for T {}

/// Opens any number of connections to one broker.
pub struct Connector<'a> {
    broker: &'a str,
    tls: Option<Arc<ClientConfig>>,
}

impl<'a> Connector<'a> {
    pub fn new(args: &'a Args) -> Result<Self> {
        Ok(Self { broker: args.text("brokers")?, tls: args.ca().map(tls::client).transpose()? })
    }

    pub fn connect(&self) -> Result<Box<dyn Connection>> {
        let stream = TcpStream::connect(self.broker)?;
        stream.set_nodelay(true)?;
        let Some(config) = &self.tls else { return Ok(Box::new(stream)) };
        let client = ClientConnection::new(config.clone(), ServerName::try_from("localhost")?)?;
        Ok(Box::new(StreamOwned::new(client, stream)))
    }
}

/// Reads a response and returns it without its length prefix.
pub fn receive(connection: &mut dyn Connection) -> Result<Vec<u8>> {
    let mut length = [0; 4];
    connection.read_exact(&mut length)?;
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    connection.read_exact(&mut body)?;
    Ok(body)
}

/// Holds idle connections. Each sends one ApiVersions request and then nothing more.
pub fn run(args: &Args) -> Result<()> {
    let count: usize = args.number("count")?;
    let connector = Connector::new(args)?;
    let started = Instant::now();
    let mut held = Vec::with_capacity(count);
    for _ in 0..count {
        let mut connection = connector.connect()?;
        connection.write_all(&REQUEST)?;
        receive(&mut *connection)?;
        held.push(connection);
    }
    println!("{{\"seconds\": {:.3}}}", started.elapsed().as_secs_f64());
    std::io::stdout().flush()?;
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    Ok(())
}
