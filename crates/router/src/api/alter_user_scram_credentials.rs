//! AlterUserScramCredentials (51), version 0 (KIP-554).
//!
//! Adds, replaces and removes the SCRAM credentials of users.

use std::{collections::BTreeSet, ops::RangeInclusive};

use ottla_codec::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    alter_user_scram_credentials_response::AlterUserScramCredentialsResult,
};
use ottla_types::ApiError;

use crate::{
    controller_request::{CommandRequest, ControllerRequest, OnController},
    revocations::{Results, Revocation},
    text::message,
};

pub(crate) type AlterUserScramCredentials = OnController<AlterUserScramCredentialsRequest>;

impl ControllerRequest for AlterUserScramCredentialsRequest {
    fn refuse(&self, _: i16, error: &ApiError) -> AlterUserScramCredentialsResponse {
        let deleted = self.deletions.iter().map(|one| &one.name);
        let users: BTreeSet<_> = deleted.chain(self.upsertions.iter().map(|one| &one.name)).collect();
        let result = |user: &ottla_codec::StrBytes| {
            AlterUserScramCredentialsResult::default()
                .with_user(user.clone())
                .with_error_code(error.code.0)
                .with_error_message(message(error))
        };
        AlterUserScramCredentialsResponse::default().with_results(users.into_iter().map(result).collect())
    }
}

impl CommandRequest for AlterUserScramCredentialsRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=0;
}

impl Revocation for AlterUserScramCredentialsRequest {
    fn results(response: &mut AlterUserScramCredentialsResponse) -> Results<'_> {
        response.results.iter_mut().map(|one| (&mut one.error_code, &mut one.error_message)).collect()
    }
}
