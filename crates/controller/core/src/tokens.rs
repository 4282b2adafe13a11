//! Delegation tokens (KIP-48): creation, renewal and removal.

use ottla_security_core::{Principal, token};
use ottla_types::show_id;

use crate::{brokers::Timer, prelude::*};

/// Maximum number of expired tokens that one decision removes. The next decision follows at once.
const REMOVED_AT_ONCE: usize = 10_000;

impl State {
    /// Returns `delegation.token.secret.key`.
    ///
    /// # Errors
    /// Delegation tokens are disabled, or `metadata.version` is too old for them.
    fn token_secret(&self) -> Result<String, ErrorCode> {
        let secret = self.settings.config.tokens.secret_text();
        let secret = secret.ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)?;
        if self.metadata_version() < levels::DELEGATION_TOKENS {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        Ok(secret.to_owned())
    }
}

impl DecisionBuilder<'_, '_> {
    /// Creates a token for the owner that the request names, or for the client itself.
    pub(crate) fn create_token(
        &mut self,
        request: &CreateDelegationTokenRequest,
        client: &Principal,
    ) -> CreateDelegationTokenResponse {
        let owner = token::owner(request, client);
        let response = CreateDelegationTokenResponse::default()
            .with_principal_type(wire(owner.kind()))
            .with_principal_name(wire(owner.name()))
            .with_token_requester_principal_type(wire(client.kind()))
            .with_token_requester_principal_name(wire(client.name()));
        let secret = match self.state.token_secret() {
            Ok(secret) => secret,
            Err(code) => return response.with_error_code(code.0),
        };
        if !token::renewers_are_users(request) {
            return response.with_error_code(ErrorCode::INVALID_PRINCIPAL_TYPE.0);
        }
        if !token::fits(request, client) {
            return response.with_error_code(ErrorCode::INVALID_REQUEST.0);
        }
        if !token::is_below_owner_limit(&owner, self.state.image.security.tokens.values()) {
            return response.with_error_code(ErrorCode::POLICY_VIOLATION.0);
        }
        let config = &self.state.settings.config.tokens;
        let now = self.ctx.wall;
        let longest = config.max_lifetime_ms;
        let requested_ms = Some(request.max_lifetime_ms).filter(|ms| *ms > 0);
        let max = now.plus(requested_ms.map_or(longest, |ms| ms.min(longest)));
        let expires = max.min(now.plus(config.expiry_time_ms));
        let id = show_id(self.new_id());
        let hmac = token::hmac(&secret, &id);
        if let Some(index) = &mut self.soft_state.tokens {
            index.insert(token::index_key(&hmac), id.clone());
        }
        let renewers =
            request.renewers.iter().map(|one| wire(&format!("User:{}", one.principal_name.as_str())));
        self.add(
            DelegationTokenRecord::default()
                .with_owner(wire(owner.as_str()))
                .with_requester(wire(client.as_str()))
                .with_renewers(renewers.collect())
                .with_issue_timestamp(now.0)
                .with_max_timestamp(max.0)
                .with_expiration_timestamp(expires.0)
                .with_token_id(wire(&id)),
        );
        response
            .with_issue_timestamp_ms(now.0)
            .with_expiry_timestamp_ms(expires.0)
            .with_max_timestamp_ms(max.0)
            .with_token_id(wire(&id))
            .with_hmac(hmac.into())
    }

    /// Extends the lifetime of a token, at most to its maximum.
    pub(crate) fn renew_token(
        &mut self,
        request: &RenewDelegationTokenRequest,
        client: &Principal,
    ) -> RenewDelegationTokenResponse {
        let response = RenewDelegationTokenResponse::default();
        let longest = self.state.settings.config.tokens.expiry_time_ms;
        let requested_ms = Some(request.renew_period_ms).filter(|ms| *ms > 0);
        let found = self.find_token(&request.hmac).and_then(|token| {
            self.check_not_expired(&token)?;
            check_owner(&token, client)?;
            Ok(token)
        });
        match found {
            Ok(token) => {
                let expires = self.set_expiry(token, requested_ms.map_or(longest, |ms| ms.min(longest)));
                response.with_expiry_timestamp_ms(expires)
            }
            Err(code) => response.with_error_code(code.0),
        }
    }

    /// Changes the lifetime of a token, or removes the token if the period is negative.
    pub(crate) fn expire_token(
        &mut self,
        request: &ExpireDelegationTokenRequest,
        client: &Principal,
    ) -> ExpireDelegationTokenResponse {
        let response = ExpireDelegationTokenResponse::default();
        let period = request.expiry_time_period_ms;
        let found = self.find_token(&request.hmac).and_then(|token| {
            check_owner(&token, client)?;
            // A token that has expired can still be removed.
            if period >= 0 {
                self.check_not_expired(&token)?;
            }
            Ok(token)
        });
        match found {
            Ok(token) if period < 0 => {
                self.remove_token(token);
                response.with_expiry_timestamp_ms(period)
            }
            Ok(token) => response.with_expiry_timestamp_ms(self.set_expiry(token, period)),
            Err(code) => response.with_error_code(code.0),
        }
    }

    /// Removes the tokens that have expired, and schedules the next check. Does nothing if delegation tokens
    /// are disabled.
    pub(crate) fn remove_expired_tokens(&mut self) {
        if self.state.token_secret() == Err(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED) {
            return;
        }
        let now = self.ctx.earliest;
        let tokens = &self.state.image.security.tokens;
        let expired = tokens.values().filter(|one| token::has_expired(one, now)).take(REMOVED_AT_ONCE);
        let expired: Vec<_> = expired.cloned().collect();
        let interval = match expired.len() == REMOVED_AT_ONCE {
            true => 0,
            false => self.state.settings.config.tokens.expiry_check_interval_ms,
        };
        expired.into_iter().for_each(|token| self.remove_token(token));
        self.soft_state.timers.set(Timer::ExpiredTokens, self.ctx.now.plus(interval));
    }

    fn remove_token(&mut self, token: DelegationTokenRecord) {
        if let (Some(index), Ok(secret)) = (&mut self.soft_state.tokens, self.state.token_secret()) {
            index.remove(&token::index_key(&token::hmac(&secret, &token.token_id)));
        }
        self.add(RemoveDelegationTokenRecord::default().with_token_id(token.token_id));
    }

    /// Finds the token with this HMAC.
    fn find_token(&mut self, hmac: &[u8]) -> Result<DelegationTokenRecord, ErrorCode> {
        let secret = self.state.token_secret()?;
        let tokens = &self.state.image.security.tokens;
        // The metadata contains no HMACs, so the first lookup computes them for all tokens and builds an
        // index.
        let index = self.soft_state.tokens.get_or_insert_with(|| {
            let key = |id: &String| (token::index_key(&token::hmac(&secret, id)), id.clone());
            tokens.keys().map(key).collect()
        });
        let found = index.get(&token::index_key(hmac)).and_then(|id| tokens.get(id));
        found.cloned().ok_or(ErrorCode::DELEGATION_TOKEN_NOT_FOUND)
    }

    fn check_not_expired(&self, token: &DelegationTokenRecord) -> Result<(), ErrorCode> {
        let has_expired = token::has_expired(token, self.ctx.wall);
        if has_expired { Err(ErrorCode::DELEGATION_TOKEN_EXPIRED) } else { Ok(()) }
    }

    /// Sets the end of a token's lifetime to `period` milliseconds from now, but not beyond the maximum.
    fn set_expiry(&mut self, token: DelegationTokenRecord, period: i64) -> i64 {
        let expires = Millis(token.max_timestamp).min(self.ctx.wall.plus(period)).0;
        self.add(token.with_expiration_timestamp(expires));
        expires
    }
}

/// Checks that the client may change a token.
fn check_owner(token: &DelegationTokenRecord, client: &Principal) -> Result<(), ErrorCode> {
    let is_owner = token::is_owner_or_renewer(token, client.as_str());
    if is_owner { Ok(()) } else { Err(ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH) }
}
