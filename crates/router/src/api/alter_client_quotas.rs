//! AlterClientQuotas (49), versions 0–1 (KIP-546, KIP-612).
//!
//! Sets and removes the quotas of users, client ids, pairs of both, and addresses. Version 1 is flexible.
//!
//! Not implemented: host names in place of IP addresses.

use std::collections::BTreeMap;

use ottla_codec::messages::alter_client_quotas_response::{EntityData, EntryData};

use crate::prelude::*;

impl ControllerRequest for AlterClientQuotasRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=1;
    const REQUIRED_OPERATION: Operation = Operation::AlterConfigs;

    fn refuse(&self, _: i16, error: &ApiError) -> AlterClientQuotasResponse {
        let entity = |entry: &ottla_codec::messages::alter_client_quotas_request::EntryData| {
            let parts = entry.entity.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone()));
            parts.collect::<BTreeMap<StrBytes, Option<StrBytes>>>()
        };
        let part = |(kind, name)| EntityData::default().with_entity_type(kind).with_entity_name(name);
        let refused = self.entries.iter().map(|entry| {
            EntryData::default()
                .with_error_code(error.code.0)
                .with_error_message(message(error))
                .with_entity(entity(entry).into_iter().map(part).collect())
        });
        AlterClientQuotasResponse::default().with_entries(refused.collect())
    }
}
