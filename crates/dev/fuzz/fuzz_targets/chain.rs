//! Fuzzes certificate verification. A certificate chain that has been tampered with must never be accepted.
//!
//! The first byte selects a prepared chain, and each following group of six bytes describes one mutation.
//! Most mutations change a DER element and then fix the lengths of the enclosing elements, so that the result
//! still parses.
//!
//! Because a peer may send unused certificates with arbitrary content, not every mutated chain has to be
//! rejected. It may be accepted only if its first certificate is unchanged, and if its unchanged certificates
//! are also accepted on their own. (Every ECDSA signature has a second valid form, but no mutation here
//! computes it.)

#![no_main]

use std::{
    fs,
    sync::{Arc, LazyLock},
    time::Duration,
};

use libfuzzer_sys::fuzz_target;
use ottla_config::{ClientAuth, KeyStoreConfig, TlsConfig};
use ottla_tls::Settings;
use rustls::{
    client::danger::ServerCertVerifier,
    pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject},
    server::danger::ClientCertVerifier,
};

/// Maximum number of mutations. Further ones are ignored.
const MAX_CHANGES: usize = 8;

type Chain = Vec<Vec<u8>>;

/// The chains of the unit tests, and verifiers that trust their CAs.
struct Prepared {
    chains: Vec<Chain>,
    /// All certificates of the chains and of the trust store.
    known: Chain,
    /// One verifier without revocation lists, and one with them.
    clients: [Arc<dyn ClientCertVerifier>; 2],
    nodes: Arc<dyn ServerCertVerifier>,
}

static PREPARED: LazyLock<Prepared> = LazyLock::new(|| {
    let path = |name: &str| {
        format!("{}/../../security/tls/tests/certificates/cases/{name}", env!("CARGO_MANIFEST_DIR"))
    };
    let read = |name: &str| fs::read_to_string(path(name)).expect("a file of the tests");
    let chains: Vec<Chain> = read("chains.pem").split("\ncase ").map(certificates).collect();
    let known = [chains.concat(), certificates(&read("trusted.pem"))].concat();
    let location = Some(path("trusted.pem"));
    let config = TlsConfig {
        trust_store: KeyStoreConfig { format: "PEM".into(), location, ..KeyStoreConfig::default() },
        revocation_lists: vec![path("current.crl")],
        client_auth: ClientAuth::Required,
        checks_host_names: true,
        protocols: vec!["TLSv1.3".into()],
        ..TlsConfig::default()
    };
    let settings = Settings::read("FUZZ", config, &ottla_net::read_file).expect("usable settings");
    let lists = settings.read_lists(settings.config(), &ottla_net::read_file).expect("usable lists");
    let clients =
        [Arc::default(), Arc::new(lists)].map(|lists| settings.client_verifier(&lists).expect("CAs"));
    Prepared { chains, known, clients, nodes: settings.node_verifier(&Arc::default()) }
});

fn certificates(text: &str) -> Chain {
    CertificateDer::pem_slice_iter(text.as_bytes()).map(|one| one.expect("PEM").to_vec()).collect()
}

/// Returns for each verifier whether it accepts the chain in the year 2050.
fn accepts(chain: &[Vec<u8>]) -> [bool; 3] {
    let chain: Vec<_> = chain.iter().map(|one| CertificateDer::from(&one[..])).collect();
    let own = &chain[0];
    let others = &chain[1..];
    let now = UnixTime::since_unix_epoch(Duration::from_secs(80 * 31_557_600));
    let host = ServerName::try_from("localhost").expect("a host");
    let client = |index: usize| PREPARED.clients[index].verify_client_cert(own, others, now).is_ok();
    [client(0), client(1), PREPARED.nodes.verify_server_cert(own, others, &host, &[], now).is_ok()]
}

/// Splits off the first DER element. Returns the element, its content, and the remaining bytes.
fn split(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (head, length) = match *bytes {
        [_, length @ 0..=0x7f, ..] => (2, usize::from(length)),
        [_, 0x81, length, ..] => (3, usize::from(length)),
        [_, 0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
        _ => return None,
    };
    let (element, rest) = bytes.split_at_checked(head + length)?;
    Some((element, &element[head..], rest))
}

fn join(tag: u8, content: &[u8]) -> Vec<u8> {
    let head = match (content.len() as u16).to_be_bytes() {
        [0, length @ 0..=0x7f] => vec![tag, length],
        [0, length] => vec![tag, 0x81, length],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&head[..], content].concat()
}

/// Returns all elements with their contents, at every depth. It also descends into octet strings, because
/// those contain the extensions.
fn elements(mut bytes: &[u8]) -> Vec<(&[u8], &[u8])> {
    let mut all = Vec::new();
    while let Some((element, content, rest)) = split(bytes) {
        all.push((element, content));
        if element[0] & 0x20 != 0 || element[0] == 4 {
            all.extend(elements(content));
        }
        bytes = rest;
    }
    all
}

/// Returns a copy with `new` in place of the element `old`, which is a part of `bytes`.
fn replace(mut bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut copy = Vec::new();
    while let Some((element, content, rest)) = split(bytes) {
        if std::ptr::eq(element, old) {
            copy.extend_from_slice(new);
        } else if content.as_ptr_range().contains(&old.as_ptr()) {
            copy.extend(join(element[0], &replace(content, old, new)));
        } else {
            copy.extend_from_slice(element);
        }
        bytes = rest;
    }
    copy.extend_from_slice(bytes);
    copy
}

fn pick<T>(all: &[T], number: usize) -> Option<&T> {
    all.get(number.checked_rem(all.len())?)
}

/// Changes the order or the number of the certificates, or one of their elements.
fn change(chain: &mut Chain, [kind, which, place, high, low, byte]: [u8; 6]) -> Option<()> {
    let which = usize::from(which) % chain.len();
    let other = usize::from(place) % chain.len();
    let number = usize::from(u16::from_be_bytes([high, low]));
    let certificate = chain[which].clone();
    let donor = pick(&PREPARED.known, number)?;
    match kind % 16 {
        0 => chain.insert(other, certificate),
        1 => chain.insert(which, donor.clone()),
        2 => chain.swap(which, other),
        3 if chain.len() > 1 => drop(chain.remove(which)),
        4 => *chain[which].get_mut(number.checked_rem(certificate.len())?)? ^= byte,
        kind => {
            let (element, content) = *pick(&elements(&certificate), place.into())?;
            let (before, after) = content.split_at(number % (content.len() + 1));
            let new = match kind {
                5 => Vec::new(),
                6 => element.repeat(2),
                7 => join(byte, content),
                8 => join(element[0], before),
                9 => join(element[0], &[before, &[byte], after].concat()),
                10 => [&[element[0], 0x82], &(content.len() as u16).to_be_bytes()[..], content].concat(),
                11 => pick(&elements(donor), byte.into())?.0.to_vec(),
                12 => [element, pick(&elements(donor), byte.into())?.0].concat(),
                13 => pick(&elements(&chain[number % chain.len()]), place.into())?.0.to_vec(),
                _ => join(element[0], &[before, &[byte], after.get(1..)?].concat()),
            };
            chain[which] = replace(&certificate, element, &new);
        }
    }
    Some(())
}

fuzz_target!(|data: &[u8]| {
    let [case, changes @ ..] = data else { return };
    let mut chain = pick(&PREPARED.chains, usize::from(*case)).expect("a chain").clone();
    for bytes in changes.as_chunks::<6>().0.iter().take(MAX_CHANGES) {
        let _ = change(&mut chain, *bytes);
    }
    let accepted = accepts(&chain);
    let unchanged: Chain = chain.iter().filter(|one| PREPARED.known.contains(one)).cloned().collect();
    if accepted.contains(&true) && unchanged != chain {
        assert!(PREPARED.known.contains(&chain[0]), "a changed certificate is accepted");
        let is_right = accepted.into_iter().zip(accepts(&unchanged)).all(|(whole, alone)| alone || !whole);
        assert!(is_right, "a changed issuer is accepted");
    }
});
