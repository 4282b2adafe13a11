//! Remembers which topic descriptions in the bucket are up to date, so that they are not read again.

use std::sync::Arc;

use ottla_config::BrokerConfig;

/// The inputs from which a description is built, in a form that is cheap to compare.
pub(crate) struct DescriptionInputs {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) overrides: Arc<ottla_config::Overrides>,
    pub(crate) partitions: i32,
    pub(crate) replicas: i16,
    pub(crate) is_first_leader: bool,
}
