//! JSON Web Key Sets (RFC 7517): the public keys that verify the signatures of tokens.

use std::{collections::BTreeMap, ops::RangeInclusive, sync::Arc};

use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

use super::{TokenError, truncate_for_log};

/// Supported lengths of an RSA modulus in bytes. Other keys are ignored.
const MODULUS_BYTES: RangeInclusive<usize> = 256..=1024;
/// Values of an RSA exponent that ring accepts. Other keys are ignored.
const EXPONENTS: RangeInclusive<u64> = 3..=(1 << 33) - 1;
/// Decodes the numeric parameters of a key. Like Kafka, it ignores the unused bits of the last character.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::URL_SAFE, NO_PAD.with_decode_allow_trailing_bits(true));

/// The signing keys of identity providers, by the URL that they came from.
pub type KeySets = BTreeMap<String, Arc<KeySet>>;

/// The signing keys of an identity provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeySet {
    keys: Vec<Key>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    /// The key id (`kid`) by which tokens refer to the key.
    id: Option<String>,
    /// The algorithm that the key is restricted to. `None` allows any algorithm for its key type.
    algorithm: Option<String>,
    /// The key material, or the reason why the key is ignored.
    material: Result<Material, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Material {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// A point of the curve, uncompressed.
    Ec {
        curve: String,
        point: Vec<u8>,
    },
}

impl KeySet {
    /// Parses a JWKS document. An unusable key is not an error (RFC 7517). Instead, the reason is reported
    /// when a token that refers to the key is rejected.
    ///
    /// # Errors
    /// The document is not JSON, or has no list of keys.
    pub fn parse(text: &[u8]) -> Result<Self, String> {
        let document: Value =
            serde_json::from_slice(text).map_err(|e| format!("the document is not JSON: {e}"))?;
        let keys = document["keys"].as_array().ok_or("the document has no list \"keys\"")?;
        Ok(Self { keys: keys.iter().map(Key::parse).collect() })
    }

    /// Verifies a signature. Without a key `id`, the first key that supports the algorithm is used.
    pub(super) fn verify(
        &self,
        algorithm: &str,
        id: Option<&str>,
        signed: &[u8],
        signature: &[u8],
    ) -> Result<(), TokenError> {
        let named = || self.keys.iter().filter(|key| id.is_none() || key.id.as_deref() == id);
        let fitting = named().filter(|key| key.algorithm.as_deref().is_none_or(|only| only == algorithm));
        let mut usable = fitting.filter_map(|key| key.material.as_ref().ok());
        if let Some((key, verification)) = usable.find_map(|key| Some((key, key.verification(algorithm)?))) {
            return match key.verifies(verification, signed, signature) {
                true => Ok(()),
                false => Err("the signature of the token is wrong".into()),
            };
        }
        let name = |id: Option<&str>| truncate_for_log(id.unwrap_or_default());
        let text = match named().find_map(|key| Some((key.id.as_deref(), key.material.as_ref().err()?))) {
            Some((id, why)) => format!("the key {:?} of the identity provider is ignored: {why}", name(id)),
            None => format!(
                "the identity provider has no key {:?} for the algorithm {:?}",
                name(id),
                truncate_for_log(algorithm)
            ),
        };
        Err(TokenError::NoKey(text))
    }
}

/// A signature verification algorithm, by key type.
#[derive(Clone, Copy)]
enum Verification {
    Rsa(&'static signature::RsaParameters),
    Ec(&'static dyn VerificationAlgorithm),
}

impl Key {
    fn parse(key: &Value) -> Self {
        let text = |name: &str| key[name].as_str().map(str::to_owned);
        Self { id: text("kid"), algorithm: text("alg"), material: Material::parse(key) }
    }
}

impl Material {
    fn parse(key: &Value) -> Result<Self, String> {
        if !key["use"].is_null() && key["use"] != "sig" {
            return Err("its \"use\" is not \"sig\"".into());
        }
        let verifies = |operations: &Vec<Value>| operations.iter().any(|one| one == "verify");
        if !key["key_ops"].is_null() && !key["key_ops"].as_array().is_some_and(verifies) {
            return Err("its \"key_ops\" lack \"verify\"".into());
        }
        match key["kty"].as_str().unwrap_or_default() {
            "RSA" => Self::rsa(number(key, "n")?, number(key, "e")?),
            "EC" => Self::ec(key["crv"].as_str().unwrap_or_default(), [number(key, "x")?, number(key, "y")?]),
            other => Err(format!("its type {:?} is neither RSA nor EC", truncate_for_log(other))),
        }
    }

    fn rsa(modulus: Vec<u8>, exponent: Vec<u8>) -> Result<Self, String> {
        if !MODULUS_BYTES.contains(&modulus.len()) {
            return Err(format!("its modulus has {} bits, and not 2048 to 8192", modulus.len() * 8));
        }
        let value = exponent.iter().fold(0_u64, |value, byte| value.saturating_mul(256) | u64::from(*byte));
        if !EXPONENTS.contains(&value) {
            return Err("its exponent is less than 3, or has more than 33 bits".into());
        }
        Ok(Self::Rsa { modulus, exponent })
    }

    fn ec(curve: &str, coordinates: [Vec<u8>; 2]) -> Result<Self, String> {
        let length: usize = match curve {
            "P-256" => 32,
            "P-384" => 48,
            other => {
                return Err(format!("its curve {:?} is neither P-256 nor P-384", truncate_for_log(other)));
            }
        };
        // The prefix 4 marks an uncompressed point.
        let mut point = vec![4];
        for coordinate in coordinates {
            let zeros = length.checked_sub(coordinate.len()).ok_or("its point is too long for its curve")?;
            point.extend(std::iter::repeat_n(0, zeros).chain(coordinate));
        }
        Ok(Self::Ec { curve: curve.to_owned(), point })
    }

    fn verifies(&self, verification: Verification, signed: &[u8], signature: &[u8]) -> bool {
        match (self, verification) {
            (Self::Rsa { modulus, exponent }, Verification::Rsa(parameters)) => {
                RsaPublicKeyComponents { n: modulus, e: exponent }
                    .verify(parameters, signed, signature)
                    .is_ok()
            }
            (Self::Ec { point, .. }, Verification::Ec(algorithm)) => {
                UnparsedPublicKey::new(algorithm, point).verify(signed, signature).is_ok()
            }
            _ => false,
        }
    }

    /// Returns the verification algorithm for a token's `alg`, or `None` if this key does not support it.
    /// This prevents an attacker from using a public key as an HMAC secret (HS256) or omitting the signature
    /// (`none`).
    fn verification(&self, algorithm: &str) -> Option<Verification> {
        Some(match (self, algorithm) {
            (Self::Rsa { .. }, "RS256") => Verification::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
            (Self::Rsa { .. }, "RS384") => Verification::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
            (Self::Rsa { .. }, "RS512") => Verification::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
            (Self::Rsa { .. }, "PS256") => Verification::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
            (Self::Rsa { .. }, "PS384") => Verification::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
            (Self::Rsa { .. }, "PS512") => Verification::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
            (Self::Ec { curve, .. }, "ES256") if curve == "P-256" => {
                Verification::Ec(&signature::ECDSA_P256_SHA256_FIXED)
            }
            (Self::Ec { curve, .. }, "ES384") if curve == "P-384" => {
                Verification::Ec(&signature::ECDSA_P384_SHA384_FIXED)
            }
            _ => return None,
        })
    }
}

/// Returns a numeric parameter of a key, big-endian and without leading zeros.
///
/// Some providers violate RFC 7518 with leading zeros, padding, line breaks or standard base64. Kafka accepts
/// these.
fn number(key: &Value, name: &str) -> Result<Vec<u8>, String> {
    let text = key[name].as_str().ok_or_else(|| format!("it has no string field {name:?}"))?;
    let text = text.replace('+', "-").replace('/', "_").replace(['=', ' ', '\r', '\n'], "");
    let bytes = BASE64.decode(text).map_err(|_| format!("its {name:?} is not base64"))?;
    Ok(bytes.into_iter().skip_while(|byte| *byte == 0).collect())
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE};
    use serde_json::json;

    use super::*;

    /// Its base64 has the characters in which the two alphabets differ.
    const MODULUS: [u8; 256] = [0xfb; 256];

    fn rsa(modulus: &str) -> Value {
        json!({ "kty": "RSA", "kid": "k", "n": modulus, "e": "AQAB" })
    }

    #[test]
    fn reads_modulus_when_its_encoding_is_unusual() {
        let expected = Ok(Material::Rsa { modulus: MODULUS.into(), exponent: vec![1, 0, 1] });
        for modulus in [
            BASE64.encode(MODULUS),
            BASE64.encode([&[0][..], &MODULUS[..]].concat()),
            BASE64_URL_SAFE.encode(MODULUS),
            BASE64_STANDARD.encode(MODULUS) + "\r\n",
        ] {
            assert_eq!(Material::parse(&rsa(&modulus)), expected, "{modulus}");
        }
    }

    #[test]
    fn reads_point_when_coordinates_have_other_lengths() {
        let x = BASE64.encode([&[0][..], &[0xfb; 32][..]].concat());
        let y = BASE64.encode([7; 31]);
        let key = json!({ "kty": "EC", "crv": "P-256", "x": x, "y": y });
        let point = [vec![4], vec![0xfb; 32], vec![0], vec![7; 31]].concat();
        assert_eq!(Material::parse(&key), Ok(Material::Ec { curve: "P-256".into(), point }));
    }

    #[test]
    fn names_the_cause_when_a_key_is_ignored() {
        let cases = [
            (json!({ "key_ops": ["sign", "verify"] }), "the signature of the token is wrong"),
            (json!({ "key_ops": ["encrypt"] }), "lack \"verify\""),
            (json!({ "key_ops": "verify" }), "lack \"verify\""),
            (json!({ "use": "enc" }), "is not \"sig\""),
            (json!({ "kty": "OKP" }), "its type \"OKP\""),
            (json!({ "n": null }), "it has no string field \"n\""),
            (json!({ "n": "?" }), "its \"n\" is not base64"),
            (json!({ "n": BASE64.encode(&MODULUS[..128]) }), "its modulus has 1024 bits"),
            (json!({ "e": "AQ" }), "its exponent"),
            (json!({ "e": "AQAAAAAAAAAAAQAB" }), "its exponent"),
            (json!({ "kty": "EC", "crv": "P-521", "x": "AQ", "y": "AQ" }), "its curve \"P-521\""),
            (json!({ "kty": "EC", "crv": "P-256", "x": "AQ", "y": BASE64.encode(MODULUS) }), "too long"),
            (json!({ "kid": "other", "use": "enc" }), "has no key \"k\""),
        ];
        for (changes, cause) in cases {
            let mut key = rsa(&BASE64.encode(MODULUS));
            for (name, value) in changes.as_object().expect("an object") {
                key[name] = value.clone();
            }
            let set = KeySet::parse(json!({ "keys": [key] }).to_string().as_bytes()).expect("valid");
            let error = set.verify("RS256", Some("k"), b"", b"").expect_err(cause);
            assert!(error.to_string().contains(cause), "{changes}: {error:?}");
        }
    }
}
