//! SCRAM credentials and their key derivation.

use hmac::{Hmac, KeyInit, Mac};
use ottla_codec::persisted::metadata::UserScramCredentialRecord;
use sha2::{Digest, Sha256, Sha512};

use crate::sasl::Random;

/// Minimum number of iterations of a credential. Kafka refuses fewer.
pub const MIN_ITERATIONS: i32 = 4096;
/// Maximum number of iterations of a credential. Kafka refuses more.
pub const MAX_ITERATIONS: i32 = 16384;

/// Hash function of a SCRAM mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hash {
    /// SCRAM-SHA-256.
    Sha256,
    /// SCRAM-SHA-512.
    Sha512,
}

impl Hash {
    /// Returns the mechanism's id in requests and metadata records (KIP-554).
    pub fn id(self) -> i8 {
        match self {
            Self::Sha256 => 1,
            Self::Sha512 => 2,
        }
    }

    /// Returns the mechanism with this id.
    pub fn of_id(id: i8) -> Option<Self> {
        [Self::Sha256, Self::Sha512].into_iter().find(|hash| hash.id() == id)
    }

    pub(crate) fn digest(self, data: &[u8]) -> Vec<u8> {
        match self {
            Self::Sha256 => Sha256::digest(data).to_vec(),
            Self::Sha512 => Sha512::digest(data).to_vec(),
        }
    }

    pub(crate) fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        fn mac<M: Mac + KeyInit>(key: &[u8], data: &[u8]) -> Vec<u8> {
            let mac = <M as KeyInit>::new_from_slice(key).expect("HMAC takes keys of any length");
            mac.chain_update(data).finalize().into_bytes().to_vec()
        }
        match self {
            Self::Sha256 => mac::<Hmac<Sha256>>(key, data),
            Self::Sha512 => mac::<Hmac<Sha512>>(key, data),
        }
    }

    /// Returns the salted password (`Hi` in RFC 5802). The cost is proportional to the iteration count.
    pub fn salted_password(self, password: &str, salt: &[u8], iterations: i32) -> Vec<u8> {
        let password = password.as_bytes();
        let iterations = iterations.max(1).unsigned_abs();
        match self {
            Self::Sha256 => pbkdf2::pbkdf2_hmac_array::<Sha256, 32>(password, salt, iterations).to_vec(),
            Self::Sha512 => pbkdf2::pbkdf2_hmac_array::<Sha512, 64>(password, salt, iterations).to_vec(),
        }
    }

    pub(crate) fn client_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Client Key")
    }

    pub(crate) fn server_key(self, salted_password: &[u8]) -> Vec<u8> {
        self.hmac(salted_password, b"Server Key")
    }
}

/// What the server stores in place of a password. It does not reveal the password to an attacker who reads
/// it.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    /// Salt of the password.
    pub salt: Vec<u8>,
    /// Number of iterations.
    pub iterations: i32,
    /// Verifies the client.
    pub stored_key: Vec<u8>,
    /// Proves to the client that the server knows the credential.
    pub server_key: Vec<u8>,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credential([hidden])")
    }
}

impl Credential {
    /// Creates the credential for a salted password.
    pub fn new(hash: Hash, salted_password: &[u8], salt: &[u8], iterations: i32) -> Self {
        Self {
            salt: salt.to_vec(),
            iterations,
            stored_key: hash.digest(&hash.client_key(salted_password)),
            server_key: hash.server_key(salted_password),
        }
    }

    /// Derives the credential from a password. The cost is proportional to the iteration count.
    pub fn of_password(hash: Hash, password: &str, salt: &[u8], iterations: i32) -> Self {
        Self::new(hash, &hash.salted_password(password, salt, iterations), salt, iterations)
    }

    /// Returns the metadata record that gives this credential to a user.
    pub fn record(self, hash: Hash, user: &str) -> UserScramCredentialRecord {
        UserScramCredentialRecord::default()
            .with_name(user.to_owned().into())
            .with_mechanism(hash.id())
            .with_salt(self.salt.into())
            .with_stored_key(self.stored_key.into())
            .with_server_key(self.server_key.into())
            .with_iterations(self.iterations)
    }
}

impl From<&UserScramCredentialRecord> for Credential {
    fn from(record: &UserScramCredentialRecord) -> Self {
        Self {
            salt: record.salt.to_vec(),
            iterations: record.iterations,
            stored_key: record.stored_key.to_vec(),
            server_key: record.server_key.to_vec(),
        }
    }
}

/// Returns 25 letters and digits, for nonces and salts. Kafka's salts have the same form.
pub fn random_text(random: &Random) -> String {
    const LETTERS: &[u8; 36] = b"0123456789abcdefghijklmnopqrstuvwxyz";
    random[..25].iter().map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()])).collect()
}
