//! The server side of SCRAM.
//!
//! An attacker must not be able to find out which users exist. An unknown user therefore gets a plausible
//! decoy credential, and the exchange fails only at its end, as it does for a wrong password. Known and
//! unknown users go through the same work, so that the response time does not distinguish them either.

use std::{hint::black_box, sync::Arc};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_config::SaslMechanismConfig;
use ottla_metadata::{Image, feature::METADATA_VERSION};
use ottla_types::Millis;
use subtle::ConstantTimeEq;

use super::{ClientFinal, ClientFirst, Credential, Hash, MIN_ITERATIONS, ServerFirst, random_text};
use crate::{
    sasl::{
        Random,
        exchange::{Identity, Refusal, SaslContext, Step},
    },
    token,
};

/// Maximum number of stored credentials that a decoy is derived from. More would slow down every exchange.
const SAMPLE: usize = 64;
/// Length in bytes of Kafka's salts.
const SALT: usize = 25;

/// An exchange in progress.
#[derive(Debug)]
pub(crate) struct Server {
    hash: Hash,
    /// State after the first message. `None` before it.
    proof: Option<ExpectedProof>,
}

/// The state that is needed to verify the client's proof.
#[derive(Debug)]
struct ExpectedProof {
    credential: Arc<Credential>,
    /// `None` if the user does not exist. The exchange then fails at its end.
    identity: Option<Identity>,
    client_nonce: String,
    /// The client's nonce, followed by the server's.
    nonce: String,
    /// The first messages of the client and the server, which the proof covers.
    messages: String,
}

impl Server {
    pub(crate) fn new(hash: Hash) -> Self {
        Self { hash, proof: None }
    }

    /// Processes a message from the client.
    pub(crate) fn step(
        &mut self,
        token: &[u8],
        config: &SaslMechanismConfig,
        sasl_context: &SaslContext<'_>,
    ) -> Result<Step, Refusal> {
        match self.proof.take() {
            None => self.first(token, config, sasl_context),
            Some(proof) => proof.check(self.hash, token),
        }
    }

    /// Responds to the client's first message with the nonce, salt and iteration count, and stores what is
    /// needed to verify its proof.
    fn first(
        &mut self,
        token: &[u8],
        config: &SaslMechanismConfig,
        sasl_context: &SaslContext<'_>,
    ) -> Result<Step, Refusal> {
        let message = ClientFirst::parse(token)
            .ok_or_else(|| Refusal::LogOnly("Invalid SCRAM client first message format".into()))?;
        let id = message.authorization_id;
        let user = &message.username;
        // Kafka compares the still-escaped id with the unescaped name, so a client whose name needs escaping
        // must not send an authorization id.
        if !id.is_empty() && id != user {
            let text =
                "Authentication failed: Client requested an authorization id that is different from username";
            return Err(Refusal::Public(text.into()));
        }
        // Compute a decoy for known users too, so that timing does not reveal which users exist.
        let decoy = Arc::new(decoy(self.hash, user, sasl_context.image));
        let known = match message.is_token {
            true => of_token(self.hash, user, sasl_context, &decoy),
            // Both lookups always run, for the same reason.
            false => {
                let node = black_box(of_node(self.hash, user, config, sasl_context.image, &decoy));
                of_user(self.hash, user, sasl_context.image, &decoy).or(node)
            }
        };
        let (credential, identity) = match known {
            Some((credential, identity)) => (credential, Some(identity)),
            None => (decoy, None),
        };
        let client_nonce = message.nonce.to_owned();
        let nonce = format!("{client_nonce}{}", random_text(&sasl_context.random));
        let server_first = ServerFirst::write(&nonce, &credential.salt, credential.iterations);
        let messages = format!("{},{server_first}", message.bare);
        self.proof = Some(ExpectedProof { credential, identity, client_nonce, nonce, messages });
        Ok(Step::Challenge(server_first.into_bytes()))
    }
}

impl ExpectedProof {
    /// True if the client's last message has the nonce of this exchange.
    ///
    /// librdkafka before 2.6.1 prepends its own nonce a second time. Kafka 3 accepted any prefix
    /// (CVE-2024-56128), and Kafka 4 accepts none. Accepting just this one prefix does not allow a replay,
    /// because the server's random part must still follow and is covered by the proof.
    fn has_nonce(&self, nonce: &str) -> bool {
        nonce == self.nonce || nonce.strip_prefix(&self.client_nonce) == Some(&self.nonce)
    }

    /// Verifies the proof in the client's last message, and responds with the server's signature.
    fn check(self, hash: Hash, token: &[u8]) -> Result<Step, Refusal> {
        let log_only = |text: &str| Refusal::LogOnly(text.into());
        let message =
            ClientFinal::parse(token).ok_or_else(|| log_only("Invalid SCRAM client final message format"))?;
        if !self.has_nonce(message.nonce) {
            return Err(log_only("Invalid client nonce in the final client message."));
        }
        let auth_message = format!("{},{}", self.messages, message.without_proof);
        let signature = hash.hmac(&self.credential.stored_key, auth_message.as_bytes());
        // `zip` truncates a proof that is too long, so the length is compared separately below.
        let client_key: Vec<u8> = message.proof.iter().zip(&signature).map(|(a, b)| a ^ b).collect();
        let is_right = bool::from(hash.digest(&client_key).ct_eq(&self.credential.stored_key))
            && message.proof.len() == signature.len();
        let identity = match self.identity {
            Some(identity) if is_right => identity,
            _ => return Err(log_only("Invalid client credentials")),
        };
        let signature = hash.hmac(&self.credential.server_key, auth_message.as_bytes());
        Ok(Step::Done(format!("v={}", BASE64_STANDARD.encode(signature)).into_bytes(), identity))
    }
}

/// A credential, and the identity of the client that proves it.
type KnownCredential = (Arc<Credential>, Identity);

/// Returns the credential of a user.
fn of_user(hash: Hash, user: &str, image: &Image, decoy: &Credential) -> Option<KnownCredential> {
    let record = image.security.scram.get(&(user.to_owned(), hash.id()));
    // Cloning the credential takes a microsecond, which clients can measure, so do the same for unknown
    // users.
    let credential = record.map_or_else(|| decoy.clone(), Credential::from);
    let known = black_box((Arc::new(credential), Identity::user(user)));
    record.map(|_| known)
}

/// Returns the credential of a delegation token and the identity of its owner (KIP-48). The session ends when
/// the token expires.
fn of_token(
    hash: Hash,
    id: &str,
    sasl_context: &SaslContext<'_>,
    decoy: &Credential,
) -> Option<KnownCredential> {
    let secret = sasl_context.token_secret?;
    let record = sasl_context.image.security.tokens.get(id)?;
    if token::has_expired(record, sasl_context.wall) {
        return None;
    }
    let credential = sasl_context.token_credentials.get(hash, (secret, id), decoy, sasl_context.image);
    let mut principal = token::principal(&record.owner);
    principal.has_token = true;
    Some((credential, Identity { principal, expires: Some(Millis(record.expiration_timestamp)) }))
}

/// Returns the credential of the user that nodes use to connect to each other, but only while this node has
/// no metadata. SCRAM credentials are stored in the metadata, so new controllers could otherwise never
/// authenticate each other to replicate it.
fn of_node(
    hash: Hash,
    user: &str,
    config: &SaslMechanismConfig,
    image: &Image,
    decoy: &Credential,
) -> Option<KnownCredential> {
    let is_new = image.feature_level(METADATA_VERSION) == 0;
    let password = if is_new { config.users.get(user)? } else { return None };
    let credential = Credential::of_password(hash, &password.0, &decoy.salt, decoy.iterations);
    Some((Arc::new(credential), Identity::user(user)))
}

/// Returns a credential for a user who does not exist, so that attackers cannot find out who exists.
///
/// The iteration count and the format of the salt are copied from an existing credential. The salt must be
/// the same for every attempt and on every broker, yet no user may be able to predict it. It is therefore
/// derived from the keys of many users, of which each user knows only their own, and from the ids of one
/// broker's log directories, which are known only to nodes and to clients that may list all users anyway.
fn decoy(hash: Hash, user: &str, image: &Image) -> Credential {
    let sample = || image.security.scram.values().take(SAMPLE);
    let dirs = image.brokers.values().next().into_iter().flat_map(|broker| &broker.log_dirs);
    let mut key_material: Vec<u8> = dirs.flat_map(|id| id.into_bytes()).collect();
    key_material.extend(sample().flat_map(|record| record.server_key.iter().copied()));
    let secret = hash.hmac(&hash.digest(&key_material), user.as_bytes());
    let same: Vec<_> = sample().filter(|record| record.mechanism == hash.id()).collect();
    let chosen = same.get(usize::from(u16::from_be_bytes([secret[0], secret[1]])) % same.len().max(1));
    let iterations = chosen.map_or(MIN_ITERATIONS, |record| record.iterations);
    let length = chosen.map_or(SALT, |record| record.salt.len());
    // Kafka's tools generate alphanumeric salts, whereas other clients use arbitrary bytes.
    let is_text = chosen.is_none_or(|record| record.salt.iter().all(u8::is_ascii_alphanumeric));
    let blocks = (0_u32..).map(|block| hash.hmac(&secret, &block.to_be_bytes()));
    let salt = match is_text {
        true => blocks.flat_map(|block| random_text(&first_32(&block)).into_bytes()).take(length).collect(),
        false => blocks.flatten().take(length).collect(),
    };
    // No client can produce a valid proof for these keys.
    Credential { salt, iterations, stored_key: secret.clone(), server_key: secret }
}

fn first_32(block: &[u8]) -> Random {
    *block.first_chunk().expect("hashes have at least 32 bytes")
}

#[cfg(test)]
mod tests {
    use ottla_codec::persisted::metadata::{DelegationTokenRecord, RegisterBrokerRecord};
    use ottla_metadata::MetadataEntry;
    use uuid::Uuid;

    use super::*;

    fn image(users: &[(&str, &[u8], i32)]) -> Image {
        let mut image = Image::new();
        for (user, salt, iterations) in users {
            let credential = Credential::new(Hash::Sha256, user.as_bytes(), salt, *iterations);
            image.apply(&MetadataEntry::at_level(credential.record(Hash::Sha256, user), i16::MAX));
        }
        image
    }

    /// True if the server accepts a final message with this nonce and a matching proof. The client's nonce is
    /// `own`, to which the server has appended `server`.
    fn accepts_nonce(nonce: &str) -> bool {
        let hash = Hash::Sha256;
        let credential = Arc::new(Credential::new(hash, b"salted", b"salt", 4096));
        let last = ClientFinal::write_without_proof(nonce);
        let signature = hash.hmac(&credential.stored_key, format!("first,{last}").as_bytes());
        let proof: Vec<u8> = hash.client_key(b"salted").iter().zip(signature).map(|(a, b)| a ^ b).collect();
        let expected = ExpectedProof {
            credential,
            identity: Some(Identity::user("ann")),
            client_nonce: "own".into(),
            nonce: "ownserver".into(),
            messages: "first".into(),
        };
        expected.check(hash, format!("{last},p={}", BASE64_STANDARD.encode(proof)).as_bytes()).is_ok()
    }

    #[test]
    fn accepts_nonce_when_the_client_repeats_its_own_part() {
        assert!(accepts_nonce("ownserver"));
        assert!(accepts_nonce("ownownserver"));
    }

    #[test]
    fn refuses_nonce_when_it_differs_in_any_other_way() {
        let partial = ["own", "server", "ownown", "ownownserve"];
        let prefixed = ["xownserver", "owownserver", "xownownserver", "ownxownserver", "ownownownserver"];
        let others = ["ownother", "ownownother", "ownserverx", "ownownserverx", "ownserverownserver"];
        for nonce in partial.into_iter().chain(prefixed).chain(others) {
            assert!(!accepts_nonce(nonce), "{nonce}");
        }
    }

    #[test]
    fn decoys_look_like_existing_credentials() {
        let users: [(&str, &[u8], i32); 2] = [("ann", b"letters", 8192), ("bob", &[200; 64], 5000)];
        let image = image(&users);
        let mut seen = [false; 2];
        for name in 0..64 {
            let decoy = decoy(Hash::Sha256, &name.to_string(), &image);
            let like = users.iter().position(|(_, salt, iterations)| {
                (salt.len(), *iterations) == (decoy.salt.len(), decoy.iterations)
            });
            let like = like.expect("the form of an existing credential");
            seen[like] = true;
            assert_eq!(decoy.salt.iter().all(u8::is_ascii_alphanumeric), like == 0);
        }
        assert_eq!(seen, [true; 2]);
    }

    #[test]
    fn salts_of_decoys_depend_on_the_keys_of_all_users() {
        let salt = |users: &[(&str, &[u8], i32)]| decoy(Hash::Sha256, "eve", &image(users)).salt;
        let [ann, bob] = ["ann", "bob"].map(|name| (name, &b"0123456789"[..], 4096));
        assert_eq!(salt(&[ann, bob]), salt(&[ann, bob]));
        assert_ne!(salt(&[ann, bob]), salt(&[ann]));
        assert_ne!(salt(&[ann, bob]), salt(&[bob]));
    }
    #[test]
    fn only_user_cannot_predict_salts_of_decoys() {
        let salt = |dir: u128| {
            let mut image = image(&[("ann", b"0123456789", 4096)]);
            let register =
                RegisterBrokerRecord::default().with_broker_id(1).with_log_dirs(vec![Uuid::from_u128(dir)]);
            image.apply(&MetadataEntry::at_level(register, i16::MAX));
            decoy(Hash::Sha256, "eve", &image).salt
        };
        assert_eq!(salt(1), salt(1));
        assert_ne!(salt(1), salt(2));
    }

    #[test]
    fn authentications_with_the_same_token_share_a_credential() {
        let token = DelegationTokenRecord::default().with_token_id("id".into()).with_owner("User:ann".into());
        let mut image = Image::new();
        image.apply(&MetadataEntry::at_level(token, i16::MAX));
        let sasl_context = SaslContext::of(&image);
        let decoy = decoy(Hash::Sha256, "id", &image);
        let authenticate = || of_token(Hash::Sha256, "id", &sasl_context, &decoy).expect("a valid token").0;
        assert!(Arc::ptr_eq(&authenticate(), &authenticate()));
    }
}
