//! AlterUserScramCredentials (51), version 0 (KIP-554).
//!
//! Adds, replaces and removes the SCRAM credentials of users.

use std::collections::BTreeSet;

use ottla_codec::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;

use crate::{
    prelude::*,
    revocations::{Results, Revocation},
};

impl ControllerRequest for AlterUserScramCredentialsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;

    fn refuse(&self, _: i16, error: &ApiError) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.iter().map(|one| &one.name);
        let users: BTreeSet<_> = deleted.chain(self.upsertions.iter().map(|one| &one.name)).collect();
        let result = |user: &StrBytes| {
            AlterUserScramCredentialsResult::default()
                .with_user(user.clone())
                .with_error_code(error.code.0)
                .with_error_message(message(error))
        };
        AlterUserScramCredentialsResponse::default().with_results(users.into_iter().map(result).collect())
    }
}

impl Revocation for AlterUserScramCredentialsRequest {
    fn results(response: &mut AlterUserScramCredentialsResponse) -> Results<'_> {
        response.results.iter_mut().map(|one| (&mut one.error_code, &mut one.error_message)).collect()
    }
}
