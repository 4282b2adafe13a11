//! Signs and verifies the requests that a node sends on behalf of a user (ADR 0065).
//!
//! Two requests name a user whose identity the receiver then uses for ACLs, quotas and the audit log:
//!
//! - Envelope (KIP-590), in which a broker forwards a client's request to the controller.
//! - OttlaActAs, a private API with which Ottla's web console switches its connection to a broker to the
//!   identity of the person who has logged in.
//!
//! An ordinary client must not be able to choose its identity in this way, but the receiver cannot tell from
//! the sender's principal whether the sender is a node. A node therefore proves that it can read the metadata
//! log. The secrets for this are the *incarnation ids*: the random UUIDs with which brokers and controllers
//! register after each startup, and which never appear in a response to a client.
//!
//! A *signature* is a node id plus an HMAC of the request's fields, keyed with that node's incarnation id.
//! The sender attaches a list of signatures, the *proof*, and the receiver recomputes them from its own
//! metadata. One match suffices, because the two may disagree about the id of a node that has just restarted.

use core::net::{IpAddr, Ipv6Addr};

use bytes::{Buf as _, Bytes};
use ottla_codec::messages::{EnvelopeRequest, OttlaActAsRequest};
use ottla_metadata::Image;
use ottla_types::NodeId;
use subtle::ConstantTimeEq as _;

use crate::{Principal, sasl::scram::Hash};

/// Maximum number of signatures in a proof. Further ones are ignored.
const MAX_SIGNATURES: usize = 8;
/// Size of a signature in bytes: a node id, followed by an HMAC under that node's key.
const SIGNATURE_BYTES: usize = 4 + 32;
/// The tagged field that carries the proof in an Envelope. Kafka ignores it.
const PROOF_TAG: i32 = 10_001;
/// The first signed field of an Envelope. It is not a valid principal, so a proof for an Envelope cannot be
/// used for OttlaActAs, or vice versa.
const ENVELOPE: &[u8] = b"Envelope";

/// The actual sender of a request that is made on behalf of another user. The audit log names it in addition
/// to that user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RelaySender {
    /// The identity with which the sender has authenticated.
    pub principal: Principal,
    /// Address of the sender.
    pub address: IpAddr,
}

impl RelaySender {
    /// The tagged field in which an Envelope names the console, if the broker received the inner request from
    /// a console that had sent OttlaActAs. Kafka ignores it.
    pub const TAG: i32 = 10_000;

    /// Encodes the value of that field.
    pub fn encode(&self) -> Bytes {
        let address = match self.address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        [&address.octets()[..], &self.principal.encode()].concat().into()
    }

    /// Decodes the value of that field. Returns `None` if it is malformed.
    pub fn decode(mut bytes: Bytes) -> Option<Self> {
        let address = Ipv6Addr::from(bytes.try_get_u128().ok()?).to_canonical();
        Some(Self { principal: Principal::decode(bytes)?, address })
    }
}

/// Adds the proof that this request comes from a node. It signs with the keys of the first few `nodes` rather
/// than just one, because the receiver's metadata may be older or newer than the sender's.
pub fn sign(mut request: OttlaActAsRequest, image: &Image, nodes: &[NodeId]) -> OttlaActAsRequest {
    request.proof = proof(&[&request.principal, request.address.as_bytes()], image, nodes).into();
    request
}

/// True if the request's user and address were signed by someone with access to the metadata log.
pub fn is_from_node(request: &OttlaActAsRequest, image: &Image) -> bool {
    verify_proof(&request.proof, &[&request.principal, request.address.as_bytes()], image)
}

/// Same as [`sign`] for an Envelope of the node `sender`. The proof also covers the inner request.
pub fn sign_envelope(mut envelope: EnvelopeRequest, image: &Image, sender: NodeId) -> EnvelopeRequest {
    let brokers = image.brokers.keys().filter(|id| !image.controllers.contains_key(*id));
    let others = image.controllers.keys().chain(brokers).filter(|id| **id != sender);
    let nodes: Vec<_> = [sender].into_iter().chain(others.copied()).collect();
    let proof = proof(&[ENVELOPE, &digest(&envelope)], image, &nodes);
    envelope.unknown_tagged_fields.insert(PROOF_TAG, proof);
    envelope
}

/// True if the Envelope was signed by someone with access to the metadata log.
pub fn is_envelope_from_node(envelope: &EnvelopeRequest, image: &Image) -> bool {
    let proof = envelope.unknown_tagged_fields.get(&PROOF_TAG);
    proof.is_some_and(|proof| verify_proof(proof, &[ENVELOPE, &digest(envelope)], image))
}

/// Hashes the Envelope, so that a large request is read only once rather than once per signature.
fn digest(envelope: &EnvelopeRequest) -> Vec<u8> {
    let principal = envelope.request_principal.as_deref().unwrap_or_default();
    let relay = envelope.unknown_tagged_fields.get(&RelaySender::TAG).map_or(&[][..], |it| &it[..]);
    chained_hmac(ENVELOPE, &[principal, &envelope.client_host_address, relay, &envelope.request_data])
}

/// Computes an HMAC of several fields by using the HMAC of each field as the key for the next, so that the
/// boundaries between the fields are covered too.
fn chained_hmac(key: &[u8], fields: &[&[u8]]) -> Vec<u8> {
    fields.iter().fold(key.to_vec(), |key, field| Hash::Sha256.hmac(&key, field))
}

fn proof(fields: &[&[u8]], image: &Image, nodes: &[NodeId]) -> Bytes {
    nodes.iter().filter_map(|id| signature(fields, image, *id)).take(MAX_SIGNATURES).flatten().collect()
}

fn verify_proof(proof: &[u8], fields: &[&[u8]], image: &Image) -> bool {
    proof.as_chunks::<SIGNATURE_BYTES>().0.iter().take(MAX_SIGNATURES).any(|given| {
        let id = (&given[..4]).get_i32();
        signature(fields, image, id).is_some_and(|expected| expected.ct_eq(given).into())
    })
}

/// Returns the node id followed by the HMAC of `fields` under that node's key. `None` if the image has no
/// secret incarnation id for the node.
fn signature(fields: &[&[u8]], image: &Image, id: NodeId) -> Option<Vec<u8>> {
    let of_broker = image.broker(id).map(|broker| broker.incarnation_id);
    let key = of_broker.or_else(|| Some(image.controllers.get(&id)?.incarnation_id));
    // Only Ottla's incarnation ids (UUID version 8) are secret. Apache Kafka logs its own, and that of a
    // stopped controller is all zeros.
    let key = key.filter(|key| key.get_version_num() == 8)?;
    Some([&id.to_be_bytes()[..], &chained_hmac(key.as_bytes(), fields)].concat())
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::RegisterBrokerRecord;
    use ottla_metadata::MetadataEntry;
    use uuid::{Builder, Uuid};

    use super::*;

    /// Returns an image whose brokers 0, 1, ... have these keys. The key 0 yields an id that is not Ottla's.
    fn image(keys: &[u8]) -> Image {
        let mut image = Image::new();
        for (id, key) in (0..).zip(keys) {
            let key =
                if *key == 0 { Uuid::nil() } else { Builder::from_custom_bytes([*key; 16]).into_uuid() };
            let record = RegisterBrokerRecord::default().with_broker_id(id).with_incarnation_id(key);
            image.apply(&MetadataEntry::at_level(record, i16::MAX));
        }
        image
    }

    fn signed(keys: &[u8]) -> OttlaActAsRequest {
        let request =
            OttlaActAsRequest { principal: "ann".into(), address: "here".into(), ..Default::default() };
        sign(request, &image(keys), &[0, 1])
    }

    #[test]
    fn accepts_a_proof_only_when_one_key_is_the_same() {
        assert!(is_from_node(&signed(&[1, 2]), &image(&[3, 2])), "broker 0 has restarted");
        assert!(!is_from_node(&signed(&[1, 2]), &image(&[3, 4])));
        assert!(!is_from_node(&signed(&[]), &image(&[1, 2])));
        assert!(!is_from_node(&signed(&[0]), &image(&[0])));
    }

    #[test]
    fn refuses_a_proof_when_it_is_for_another_user() {
        let other_user = OttlaActAsRequest { principal: "root".into(), ..signed(&[1]) };
        let other_address = OttlaActAsRequest { address: "there".into(), ..signed(&[1]) };
        assert!(!is_from_node(&other_user, &image(&[1])));
        assert!(!is_from_node(&other_address, &image(&[1])));
    }

    #[test]
    fn refuses_an_envelope_when_any_field_has_changed() {
        let signed = || sign_envelope(EnvelopeRequest::default(), &image(&[1, 2]), 0);
        assert!(is_envelope_from_node(&signed(), &image(&[3, 2])));
        assert!(!is_envelope_from_node(&signed(), &image(&[3, 4])));
        for changed in [
            signed().with_request_data("other".into()),
            signed().with_request_principal(Some("root".into())),
            signed().with_client_host_address("there".into()),
            signed().with_unknown_tagged_field(RelaySender::TAG, "node".into()),
        ] {
            assert!(!is_envelope_from_node(&changed, &image(&[1, 2])));
        }
    }

    #[test]
    fn decodes_a_relay_only_when_it_is_whole() {
        for address in ["10.0.0.1", "::1"] {
            let relay =
                RelaySender { principal: Principal::user("node"), address: address.parse().expect("IP") };
            let bytes = relay.encode();
            assert!((0..bytes.len() - 1).all(|end| RelaySender::decode(bytes.slice(..end)).is_none()));
            assert_eq!(RelaySender::decode(bytes), Some(relay));
        }
    }
}
