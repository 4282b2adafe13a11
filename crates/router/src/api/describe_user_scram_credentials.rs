//! DescribeUserScramCredentials (50), version 0 (KIP-554).
//!
//! Lists the SCRAM mechanisms of users, with the number of iterations. Never returns keys or salts.

use std::collections::BTreeMap;

use ottla_codec::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use ottla_metadata::Security;

use crate::prelude::*;

pub(crate) struct DescribeUserScramCredentials {
    pub(crate) image: Arc<ImageCell>,
}

impl Handler for DescribeUserScramCredentials {
    type Request = DescribeUserScramCredentialsRequest;
    type Response = DescribeUserScramCredentialsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        if let Err(code) = ctx.check(Operation::Describe, Resource::CLUSTER) {
            return Reply::Now(DescribeUserScramCredentialsResponse::default().with_error_code(code.0));
        }
        let image = self.image.load();
        let credentials = &image.security;
        // The number of times that each user is named.
        let mut users: BTreeMap<StrBytes, usize> = BTreeMap::new();
        match request.users.filter(|users| !users.is_empty()) {
            Some(named) => named.into_iter().for_each(|user| *users.entry(user.name).or_default() += 1),
            None => users.extend(credentials.scram.values().map(|record| (record.name.clone(), 1))),
        }
        let results = users.into_iter().map(|(user, times)| describe(credentials, user, times > 1));
        let response = DescribeUserScramCredentialsResponse::default().with_error_message(None);
        Reply::Now(response.with_results(results.collect()))
    }
}

fn describe(credentials: &Security, user: StrBytes, twice: bool) -> DescribeUserScramCredentialsResult {
    let refuse = |code: ErrorCode, text: &str| {
        DescribeUserScramCredentialsResult::default()
            .with_user(user.clone())
            .with_error_code(code.0)
            .with_error_message(Some(StrBytes::from_string(format!("{text}: {user}"))))
    };
    if twice {
        let text = "Cannot describe SCRAM credentials for the same user twice in a single request";
        return refuse(ErrorCode::DUPLICATE_RESOURCE, text);
    }
    let own = credentials.scram.range((user.to_string(), i8::MIN)..=(user.to_string(), i8::MAX));
    let infos: Vec<_> = own
        .map(|((_, mechanism), record)| {
            CredentialInfo::default().with_mechanism(*mechanism).with_iterations(record.iterations)
        })
        .collect();
    if infos.is_empty() {
        let text = "Attempt to describe a user credential that does not exist";
        return refuse(ErrorCode::RESOURCE_NOT_FOUND, text);
    }
    DescribeUserScramCredentialsResult::default()
        .with_user(user)
        .with_error_message(None)
        .with_credential_infos(infos)
}
