//! Validates new TLS settings of the inter-broker listener by running in-memory handshakes against the old
//! ones.

use std::{io, net::Ipv4Addr, sync::Arc};

use ottla_tls::{Settings, SettingsError};
use rustls::{ClientConnection, Connection, ServerConnection};

/// Maximum number of round trips in a handshake. TLS needs at most three.
const ROUND_TRIPS: usize = 4;

/// Checks that a broker with the new settings and one with the old settings can connect to each other.
pub(super) fn check(old: &Settings, new: &Settings) -> Result<(), SettingsError> {
    // An operator must be able to replace settings that no longer work, such as an expired certificate.
    if connect(old, old).is_err() {
        return Ok(());
    }
    connect(old, new).and_then(|()| connect(new, old)).map_err(|error| {
        SettingsError(format!(
            "brokers with the old and the new settings could not connect to each other: {}. First add the new CA \
             to all trust stores, then change the key stores, and then remove the old CA",
            super::cause(&error)
        ))
    })
}

/// Runs an in-memory handshake between a client and a server with these settings.
fn connect(client: &Settings, server: &Settings) -> io::Result<()> {
    let client = Arc::new(client.trial_client().map_err(io::Error::other)?);
    let server = Arc::new(server.server(&Arc::default()).map_err(io::Error::other)?);
    let mut client =
        ClientConnection::new(client, Ipv4Addr::LOCALHOST.into()).map_err(io::Error::other)?.into();
    let mut server = ServerConnection::new(server).map_err(io::Error::other)?.into();
    for _ in 0..ROUND_TRIPS {
        deliver(&mut client, &mut server)?;
        deliver(&mut server, &mut client)?;
    }
    Ok(())
}

fn deliver(from: &mut Connection, to: &mut Connection) -> io::Result<()> {
    let mut sent = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut sent)?;
    }
    let mut rest = &sent[..];
    while !rest.is_empty() && to.read_tls(&mut rest)? > 0 {
        to.process_new_packets().map_err(io::Error::other)?;
    }
    Ok(())
}
