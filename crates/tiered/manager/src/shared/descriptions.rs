//! Remembers which topic descriptions in the bucket are up to date, so that they are not read again.

use std::{collections::HashMap, sync::Arc};

use ottla_config::BrokerConfig;
use ottla_types::{Millis, TopicId};
use parking_lot::Mutex;

/// The topics whose descriptions this broker has checked, with the monotonic time of each check.
#[derive(Default)]
pub(crate) struct Descriptions(pub(crate) Mutex<HashMap<TopicId, (DescriptionInputs, Millis)>>);

/// The inputs from which a description is built, in a form that is cheap to compare.
pub(crate) struct DescriptionInputs {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) overrides: Arc<ottla_config::Overrides>,
    pub(crate) partitions: i32,
    pub(crate) replicas: i16,
    pub(crate) is_first_leader: bool,
}
