//! AlterUserScramCredentials (KIP-554): credentials of users for SCRAM.

use ottla_codec::messages::{
    alter_user_scram_credentials_request::{ScramCredentialDeletion, ScramCredentialUpsertion},
    alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
};
use ottla_security_core::sasl::scram::{Credential, Hash, MAX_ITERATIONS, MIN_ITERATIONS};

use crate::prelude::*;

impl DecisionBuilder<'_, '_> {
    /// Adds, replaces and removes credentials. Each user succeeds or fails alone, and a request may name a
    /// user only once.
    pub(crate) fn alter_scram_credentials(
        &mut self,
        request: &AlterUserScramCredentialsRequest,
    ) -> AlterUserScramCredentialsResponse {
        let deletions = request.deletions.iter().map(|one| (&one.name, self.scram_deletion(one)));
        let upsertions = request.upsertions.iter().map(|one| (&one.name, self.scram_upsertion(one)));
        let mut outcomes = BTreeMap::new();
        for (user, outcome) in deletions.chain(upsertions) {
            let twice = "A user credential cannot be altered twice in the same request";
            outcomes
                .entry(user)
                .and_modify(|known: &mut Result<MetadataRecord, ApiError>| {
                    // If the user already has an error, that error is kept.
                    if known.is_ok() {
                        *known = Err(ApiError::new(ErrorCode::DUPLICATE_RESOURCE, twice));
                    }
                })
                .or_insert(outcome);
        }
        let mut response = AlterUserScramCredentialsResponse::default();
        for (user, outcome) in outcomes {
            let (code, message) = error_fields(outcome.map(|record| self.add(record)));
            let result = AlterUserScramCredentialsResult::default().with_user(user.clone());
            response.results.push(result.with_error_code(code).with_error_message(message));
        }
        response
    }

    fn scram_deletion(&self, deletion: &ScramCredentialDeletion) -> Result<MetadataRecord, ApiError> {
        self.check_scram_user(&deletion.name, deletion.mechanism)?;
        if !self.image().security.scram.contains_key(&(deletion.name.to_string(), deletion.mechanism)) {
            let missing = "Attempt to delete a user credential that does not exist";
            return Err(ApiError::new(ErrorCode::RESOURCE_NOT_FOUND, missing));
        }
        let record = RemoveUserScramCredentialRecord::default();
        Ok(record.with_name(deletion.name.clone()).with_mechanism(deletion.mechanism).into())
    }

    fn scram_upsertion(&self, upsertion: &ScramCredentialUpsertion) -> Result<MetadataRecord, ApiError> {
        let hash = self.check_scram_user(&upsertion.name, upsertion.mechanism)?;
        let unacceptable = |text: &'static str| ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, text);
        if upsertion.iterations < MIN_ITERATIONS {
            return Err(unacceptable("Too few iterations"));
        }
        if upsertion.iterations > MAX_ITERATIONS {
            return Err(unacceptable("Too many iterations"));
        }
        Ok(Credential::new(hash, &upsertion.salted_password, &upsertion.salt, upsertion.iterations)
            .record(hash, &upsertion.name)
            .into())
    }

    /// Checks what deletions and upsertions have in common, and returns the hash function of the mechanism.
    fn check_scram_user(&self, name: &str, mechanism: i8) -> Result<Hash, ApiError> {
        if self.state.metadata_version() < levels::SCRAM {
            let old = "The current metadata.version does not support SCRAM";
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, old));
        }
        if name.is_empty() {
            return Err(ApiError::new(ErrorCode::UNACCEPTABLE_CREDENTIAL, "Username must not be empty"));
        }
        let unknown = || ApiError::new(ErrorCode::UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism");
        Hash::of_id(mechanism).ok_or_else(unknown)
    }
}
