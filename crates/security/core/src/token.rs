//! Delegation tokens (KIP-48): an authenticated client obtains a token, which others can then use to
//! authenticate as that client.
//!
//! The cluster metadata describes each token, but does not store its HMAC, which is computed from the token
//! id and the cluster's secret. Anyone who knows the HMAC can use the token.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ottla_codec::{messages::CreateDelegationTokenRequest, persisted::metadata::DelegationTokenRecord};
use ottla_types::Millis;

use crate::{Principal, sasl::scram::Hash};

/// Maximum length of a principal in a token's record, in bytes. Longer strings cannot be stored.
const MAX_PRINCIPAL_LENGTH: usize = 32_767;
/// Maximum length of all renewers of a token together, in bytes. Requests with more are refused.
const MAX_RENEWERS_LENGTH: usize = 64 << 10;
/// An owner gets no more tokens once its existing ones occupy this many bytes of memory. The limit is needed
/// because creating a token requires no permission.
const MAX_OWNED_BYTES: usize = 4 << 20;

/// Returns the HMAC of a token. `secret` is `delegation.token.secret.key`.
pub fn hmac(secret: &str, id: &str) -> Vec<u8> {
    Hash::Sha512.hmac(secret.as_bytes(), id.as_bytes())
}

/// Returns the key for looking up a token by its HMAC. The HMAC is hashed, so that the timing of a lookup
/// reveals nothing about the HMACs in the index.
pub fn index_key(hmac: &[u8]) -> Vec<u8> {
    Hash::Sha512.digest(hmac)
}

/// Returns the password of a token for SCRAM.
pub(crate) fn password(secret: &str, id: &str) -> String {
    BASE64_STANDARD.encode(hmac(secret, id))
}

/// Parses a principal of a token's record, such as `User:alice`.
pub fn principal(text: &str) -> Principal {
    let (kind, name) = text.split_once(':').unwrap_or(("User", text));
    Principal::new(kind, name)
}

/// Returns the owner of a new token: the client itself, unless the request names another one (KIP-373).
pub fn owner(request: &CreateDelegationTokenRequest, client: &Principal) -> Principal {
    match request.owner_principal_name.as_deref().filter(|name| !name.is_empty()) {
        Some(name) => Principal::new(request.owner_principal_type.as_deref().unwrap_or_default(), name),
        None => client.clone(),
    }
}

/// True if all renewers of a new token are users. Others are not supported.
pub fn renewers_are_users(request: &CreateDelegationTokenRequest) -> bool {
    request.renewers.iter().all(|renewer| *renewer.principal_type == *"User")
}

/// True if the principals of a new token are short enough to be stored. The record prefixes each name with
/// its type, so a name that fits in the request may be too long for the record.
pub fn fits(request: &CreateDelegationTokenRequest, client: &Principal) -> bool {
    let renewers = request.renewers.iter().map(|one| "User:".len() + one.principal_name.len());
    let owners = [owner(request, client).as_str().len(), client.as_str().len()];
    renewers.clone().sum::<usize>() <= MAX_RENEWERS_LENGTH
        && renewers.chain(owners).all(|length| length <= MAX_PRINCIPAL_LENGTH)
}

/// True if the owner's existing tokens in `tokens` are below the memory limit, so that it may create another.
pub fn is_below_owner_limit<'a>(
    owner: &Principal,
    tokens: impl Iterator<Item = &'a DelegationTokenRecord>,
) -> bool {
    let size = |token: &DelegationTokenRecord| {
        let principals = token.renewers.iter().chain([&token.owner, &token.requester]);
        size_of_val(token) + principals.map(|name| size_of_val(name) + name.len()).sum::<usize>()
    };
    tokens.filter(|token| *token.owner == *owner.as_str()).map(size).sum::<usize>() < MAX_OWNED_BYTES
}

/// True if the client may renew or expire the token. `client` has the form `User:alice`.
pub fn is_owner_or_renewer(token: &DelegationTokenRecord, client: &str) -> bool {
    *token.owner == *client || token.renewers.iter().any(|renewer| **renewer == *client)
}

/// True if `matches` accepts a principal of the token: its owner, its requester or a renewer. All of them may
/// see the token (KIP-373). The requester may not renew it, see [`is_owner_or_renewer`].
pub fn involves_principal(token: &DelegationTokenRecord, matches: impl Fn(&str) -> bool) -> bool {
    matches(&token.owner)
        || matches(&token.requester)
        || token.renewers.iter().any(|renewer| matches(renewer))
}

/// True if the token can no longer be used.
pub fn has_expired(token: &DelegationTokenRecord, wall: Millis) -> bool {
    token.max_timestamp < wall.0 || token.expiration_timestamp < wall.0
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::create_delegation_token_request::CreatableRenewers;

    use super::*;

    /// The value comes from Python's `hmac`. Kafka uses HMAC-SHA-512, too.
    #[test]
    fn computes_the_hmac_as_kafka_does() {
        let hex: String = hmac("secret", "token").iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            hex,
            "a4866aa82ef1dbfa87a90605b24e7a19089ccc9e2f11127be20836468efd194878748391e31f4958868b7d320ac0a540e4bdfa6c130632faa9ca827047d3884f"
        );
        assert_eq!(password("secret", "token").len(), 88);
    }

    #[test]
    fn refuses_names_that_a_record_cannot_hold() {
        let fits = |client: usize, owner: usize, renewers: &[usize]| {
            let name = |length: &usize| "x".repeat(*length).into();
            let renewer = |length| CreatableRenewers::default().with_principal_name(name(length));
            let request = CreateDelegationTokenRequest::default()
                .with_owner_principal_type(Some("User".into()))
                .with_owner_principal_name(Some(name(&owner)))
                .with_renewers(renewers.iter().map(renewer).collect());
            super::fits(&request, &Principal::user(&"x".repeat(client)))
        };
        let most = 32_762;
        assert!(fits(most, most, &[most, most]));
        assert!(!fits(most + 1, 3, &[]) && !fits(3, most + 1, &[]) && !fits(3, 3, &[most + 1]));
        assert!(!fits(3, 3, &[most, most, 1]), "too many bytes together");
    }

    #[test]
    fn belongs_to_owner_and_renewers_until_it_expires() {
        let token = DelegationTokenRecord::default()
            .with_owner("User:ann".into())
            .with_requester("User:admin".into())
            .with_renewers(vec!["User:ben".into()])
            .with_max_timestamp(20)
            .with_expiration_timestamp(10);
        let concerned = |client: &str| involves_principal(&token, |principal| principal == client);
        assert!(["User:ann", "User:ben", "User:admin"].into_iter().all(concerned) && !concerned("User:eve"));
        let belongs = |client| is_owner_or_renewer(&token, client);
        assert!(belongs("User:ann") && belongs("User:ben") && !belongs("User:admin") && !belongs("ann"));
        assert!(!has_expired(&token, Millis(10)) && has_expired(&token, Millis(11)));
        assert_eq!(principal(&token.owner), Principal::user("ann"));
    }
}
