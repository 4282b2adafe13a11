//! Requests that a node sends in the name of a user (ADR 0065).
//!
//! A principal does not show whether its sender is a node. So a node proves that it has the metadata log. The
//! key is the incarnation id of a node: a random number that no response to a client contains.

use core::net::{IpAddr, Ipv6Addr};

use bytes::{Buf as _, Bytes};
use ottla_codec::messages::OttlaActAsRequest;
use ottla_metadata::Image;
use ottla_types::NodeId;
use subtle::ConstantTimeEq as _;

use crate::{Principal, sasl::scram::Hash};

/// Maximum number of signatures in a proof. Further ones are ignored.
const MAX_SIGNATURES: usize = 8;
/// Size of a signature in bytes: the id of a node, and an HMAC with its key.
const SIGNATURE_BYTES: usize = 4 + 32;

/// The true sender of a request that names another user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Relay {
    /// The identity with which the sender has authenticated.
    pub principal: Principal,
    /// Address of the sender.
    pub address: IpAddr,
}

impl Relay {
    /// Tag of the field in which an Envelope names the sender of OttlaActAs. Kafka ignores it.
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

/// Adds the proof that a node sends this request. It uses the keys of the first few `nodes`, because the
/// receiver's metadata may be older or newer than the sender's.
pub fn sign(mut request: OttlaActAsRequest, image: &Image, nodes: &[NodeId]) -> OttlaActAsRequest {
    let signatures = nodes.iter().filter_map(|id| signature(&request, image, *id));
    request.proof = signatures.take(MAX_SIGNATURES).flatten().collect();
    request
}

/// True if a holder of the metadata log has signed this user and address.
pub fn is_from_node(request: &OttlaActAsRequest, image: &Image) -> bool {
    request.proof.chunks_exact(SIGNATURE_BYTES).take(MAX_SIGNATURES).any(|given| {
        let id = (&given[..4]).get_i32();
        signature(request, image, id).is_some_and(|expected| expected.ct_eq(given).into())
    })
}

fn signature(request: &OttlaActAsRequest, image: &Image, id: NodeId) -> Option<Vec<u8>> {
    let of_broker = image.broker(id).map(|broker| broker.incarnation_id);
    let key = of_broker.or_else(|| Some(image.controllers.get(&id)?.incarnation_id));
    // Only Ottla's ids have the version 8. Apache Kafka prints its own, and a stopped controller has zeros.
    let key = key.filter(|key| key.get_version_num() == 8)?;
    let of_user = Hash::Sha256.hmac(key.as_bytes(), &request.principal);
    Some([&id.to_be_bytes()[..], &Hash::Sha256.hmac(&of_user, request.address.as_bytes())].concat())
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::RegisterBrokerRecord;
    use ottla_metadata::Fact;
    use uuid::{Builder, Uuid};

    use super::*;

    /// Returns metadata whose brokers 0, 1, ... have these keys. The key 0 is not Ottla's.
    fn image(keys: &[u8]) -> Image {
        let mut image = Image::new();
        for (id, key) in (0..).zip(keys) {
            let key =
                if *key == 0 { Uuid::nil() } else { Builder::from_custom_bytes([*key; 16]).into_uuid() };
            let record = RegisterBrokerRecord::default().with_broker_id(id).with_incarnation_id(key);
            image.apply(&Fact::at_level(record, i16::MAX));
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
    fn decodes_a_relay_only_when_it_is_whole() {
        for address in ["10.0.0.1", "::1"] {
            let relay = Relay { principal: Principal::user("node"), address: address.parse().expect("IP") };
            let bytes = relay.encode();
            assert!((0..bytes.len() - 1).all(|end| Relay::decode(bytes.slice(..end)).is_none()));
            assert_eq!(Relay::decode(bytes), Some(relay));
        }
    }
}
