//! Caches the SCRAM credentials of delegation tokens (KIP-48).
//!
//! A client authenticates with a delegation token through SCRAM, using the token id as the user name and the
//! token's HMAC as the password. Unlike a user's credential, that of a token is not stored in the metadata,
//! so the SCRAM server derives it from the id and the cluster's secret when the token is first used.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use ottla_metadata::Image;

use super::{Credential, Hash};
use crate::token;

/// Cache entries per token in the metadata, one for each mechanism. When the cache grows beyond this, the
/// entries of removed tokens are evicted.
const PER_TOKEN: usize = 2;

/// The credentials of the delegation tokens that clients have used. Deriving one takes thousands of hash
/// iterations, so all connections that authenticate with the same token share it.
#[derive(Debug)]
pub struct TokenCredentials {
    cache: Mutex<BTreeMap<(String, i8), Arc<Credential>>>,
    block_in_place: fn(&mut dyn FnMut()),
}

impl Default for TokenCredentials {
    fn default() -> Self {
        Self::new(|work| work())
    }
}

impl TokenCredentials {
    /// `block_in_place` is given the key derivation, which takes milliseconds, and should run it without
    /// delaying other clients.
    pub fn new(block_in_place: fn(&mut dyn FnMut())) -> Self {
        Self { cache: Mutex::default(), block_in_place }
    }

    /// Returns the credential of the token `id`, deriving it unless it is cached. `secret` is
    /// `delegation.token.secret.key`, and must be the same in all calls because it is not part of the cache
    /// key.
    ///
    /// The salt and the iteration count are copied from `template`, the fake credential that the server would
    /// present if the token did not exist, so that its response does not reveal which tokens exist. A cached
    /// credential is derived again if the template has changed.
    pub(super) fn get(
        &self,
        hash: Hash,
        (secret, id): (&str, &str),
        template: &Credential,
        image: &Image,
    ) -> Arc<Credential> {
        let key = (id.to_owned(), hash.id());
        let fits = |cached: &&Arc<Credential>| {
            cached.salt == template.salt && cached.iterations == template.iterations
        };
        if let Some(cached) = self.lock().get(&key).filter(fits) {
            return cached.clone();
        }
        let password = token::password(secret, id);
        let mut credential = None;
        (self.block_in_place)(&mut || {
            credential = Some(Credential::of_password(hash, &password, &template.salt, template.iterations));
        });
        let credential = Arc::new(credential.expect("the calculation has run"));
        let mut all = self.lock();
        all.insert(key, credential.clone());
        let tokens = &image.security.tokens;
        if all.len() > tokens.len() * PER_TOKEN {
            all.retain(|(id, _), _| tokens.contains_key(id));
        }
        credential
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<(String, i8), Arc<Credential>>> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ottla_codec::persisted::metadata::DelegationTokenRecord;
    use ottla_metadata::MetadataEntry;

    use super::*;

    fn image(ids: &[&str]) -> Image {
        let mut image = Image::new();
        for id in ids {
            let record = DelegationTokenRecord::default().with_token_id((*id).to_owned().into());
            image.apply(&MetadataEntry::at_level(record, i16::MAX));
        }
        image
    }

    fn form(salt: &str) -> Credential {
        Credential { salt: salt.into(), iterations: 1, stored_key: Vec::new(), server_key: Vec::new() }
    }

    #[test]
    fn computes_credential_again_only_for_another_salt() {
        let credentials = TokenCredentials::default();
        let image = image(&["a"]);
        let get = |hash, salt: &str| credentials.get(hash, ("secret", "a"), &form(salt), &image);
        let first = get(Hash::Sha256, "salt");
        assert!(*first == Credential::of_password(Hash::Sha256, &token::password("secret", "a"), b"salt", 1));
        assert!(get(Hash::Sha512, "salt") != first);
        assert!(Arc::ptr_eq(&first, &get(Hash::Sha256, "salt")));
        assert!(get(Hash::Sha256, "other") != first);
    }

    #[test]
    fn moves_only_the_calculation_off_the_worker() {
        thread_local!(static RUNS: Cell<u32> = const { Cell::new(0) });
        let image = image(&["a"]);
        let credentials = TokenCredentials::new(|work| {
            work();
            RUNS.set(RUNS.get() + 1);
        });
        let get = || credentials.get(Hash::Sha256, ("secret", "a"), &form("salt"), &image);
        assert!(Arc::ptr_eq(&get(), &get()));
        assert_eq!(RUNS.get(), 1);
    }

    #[test]
    fn drops_credentials_of_removed_tokens() {
        let credentials = TokenCredentials::default();
        let get = |id: &str, ids: &[&str]| {
            let _ = credentials.get(Hash::Sha256, ("secret", id), &form("salt"), &image(ids));
            credentials.lock().keys().map(|(id, _)| id.clone()).collect::<Vec<_>>()
        };
        assert_eq!(get("a", &["a"]), ["a"]);
        assert_eq!(get("b", &["b"]), ["a", "b"]);
        assert_eq!(get("c", &["c"]), ["c"]);
    }
}
