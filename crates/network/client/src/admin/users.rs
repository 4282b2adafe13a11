//! SCRAM users (KIP-554).

use ottla_codec::messages::{
    AlterUserScramCredentialsRequest,
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
};
use ottla_security_core::sasl::{
    Random,
    scram::{Hash, MIN_ITERATIONS, random_text},
};
use ottla_types::SharedSort as _;

use super::text;
use crate::{Client, Error};

/// The names of the SCRAM mechanisms, the preferred one first.
pub const SCRAM_MECHANISMS: [(&str, Hash); 2] =
    [("SCRAM-SHA-512", Hash::Sha512), ("SCRAM-SHA-256", Hash::Sha256)];

/// Salts and hashes a password, so that it is never sent to the cluster.
pub fn scram_credential(
    user: &str,
    hash: Hash,
    password: &str,
    iterations: i32,
    random: &mut dyn FnMut() -> u64,
) -> ScramCredentialUpsertion {
    let mut bytes = Random::default();
    bytes.as_chunks_mut().0.fill_with(|| random().to_le_bytes());
    let salt = random_text(&bytes).into_bytes();
    ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(hash.id())
        .with_iterations(iterations)
        .with_salted_password(hash.salted_password(password, &salt, iterations).into())
        .with_salt(salt.into())
}

impl Client {
    /// Returns each user with each of its mechanisms, sorted.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn scram_users(&self) -> Result<Vec<(String, &'static str)>, Error> {
        let mut users = Vec::new();
        for user in self.users(&[]).await? {
            let has = |hash: &Hash| user.credential_infos.iter().any(|it| it.mechanism == hash.id());
            let own = SCRAM_MECHANISMS.iter().filter(|(_, hash)| has(hash));
            users.extend(own.map(|(name, _)| (user.user.to_string(), *name)));
        }
        users.shared_sort_by(Ord::cmp);
        Ok(users)
    }

    /// Sets a user's password for one mechanism, and creates the user if necessary.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn set_password(
        &self,
        user: &str,
        hash: Hash,
        password: &str,
        random: &mut dyn FnMut() -> u64,
    ) -> Result<(), Error> {
        let credential = scram_credential(user, hash, password, MIN_ITERATIONS, random);
        self.alter_users(AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential])).await
    }

    /// Deletes a user's password for one mechanism.
    ///
    /// # Errors
    /// The cluster's error.
    pub async fn delete_password(&self, user: &str, hash: Hash) -> Result<(), Error> {
        let deletion = ScramCredentialDeletion::default().with_name(text(user)).with_mechanism(hash.id());
        self.alter_users(AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])).await
    }
}
