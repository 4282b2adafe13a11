//! Handles PKCS12 files whose keys have a different password than the file itself. The p12-keystore library
//! accepts only one password, so it is given a copy in which the keys are already decrypted.

use pkcs8::der::{Any, AnyRef, Decode, Encode, Tag, oid::db::rfc5911::ID_DATA};
use pkcs12::{
    AuthenticatedSafe, PKCS_12_KEY_BAG_OID, PKCS_12_PKCS8_KEY_BAG_OID, Pfx, safe_bag::SafeContents,
};

use super::encrypted;

/// Returns a copy of the file with decrypted keys, or `None` if the password is wrong or the file is corrupt.
///
/// The copy has no MAC, so the caller must already have verified the MAC of the original.
pub(super) fn decrypt_keys(file: &[u8], key_password: &str) -> Option<Vec<u8>> {
    let mut file = Pfx::from_der(file).ok()?;
    let mut safes = AuthenticatedSafe::from_der(file.auth_safe.content.value()).ok()?;
    // Keys are encrypted individually, so they are stored in the safes that are not encrypted as a whole.
    for safe in safes.iter_mut().filter(|safe| safe.content_type == ID_DATA) {
        let mut bags = SafeContents::from_der(safe.content.value()).ok()?;
        for bag in &mut bags {
            // The library includes the enclosing tag when it decodes a value, but expects none when it
            // encodes it.
            bag.bag_value = AnyRef::from_der(&bag.bag_value).ok()?.value().to_vec();
            if bag.bag_id == PKCS_12_PKCS8_KEY_BAG_OID {
                bag.bag_value = encrypted::decrypt(&bag.bag_value, key_password).ok()?;
                bag.bag_id = PKCS_12_KEY_BAG_OID;
            }
        }
        safe.content = octets(&bags)?;
    }
    file.auth_safe.content = octets(&safes)?;
    file.mac_data = None;
    file.to_der().ok()
}

fn octets(value: &impl Encode) -> Option<Any> {
    Any::new(Tag::OctetString, value.to_der().ok()?).ok()
}
