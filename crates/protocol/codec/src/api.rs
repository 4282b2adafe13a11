//! The tables of Kafka 4.4's APIs and Ottla's private APIs: keys, names, versions, header versions and
//! listeners.
//!
//! The tables list every version whose wire format is defined. A broker advertises only those that its
//! handlers implement.

pub use crate::{generated::api_table::*, private::generated::api_table::*};

/// A Kafka API.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Api {
    /// The API key in request headers.
    pub key: i16,
    /// Kafka's name of the API, such as `ListOffsets`.
    pub name: &'static str,
    /// The lowest defined version.
    pub min: i16,
    /// The highest stable version.
    pub max: i16,
    /// True if broker listeners serve the API.
    pub broker: bool,
    /// True if controller listeners serve the API.
    pub controller: bool,
    /// The first flexible version (compact lengths, tag sections), or [`i16::MAX`].
    pub flexible: i16,
}

impl Api {
    /// True if `version` is defined.
    pub const fn has(&self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }

    /// Returns 2 for flexible requests, whose client id is followed by a tag section, otherwise 1.
    pub const fn request_header_version(&self, version: i16) -> i16 {
        if version >= self.flexible { 2 } else { 1 }
    }

    /// Returns 1 for flexible responses, whose correlation id is followed by a tag section, otherwise 0.
    ///
    /// ApiVersions always has 0: its client does not know the broker's versions yet (KIP-511).
    pub const fn response_header_version(&self, version: i16) -> i16 {
        if self.key != API_VERSIONS && version >= self.flexible { 1 } else { 0 }
    }
}

/// Returns Kafka's [`APIS`] and Ottla's [`PRIVATE_APIS`], by ascending key.
pub fn all() -> impl Iterator<Item = &'static Api> + Clone {
    APIS.iter().chain(PRIVATE_APIS)
}

/// Returns the API with this key, which may be a private one.
pub fn by_key(key: i16) -> Option<&'static Api> {
    if key >= OTTLA_RAFT {
        return PRIVATE_APIS.iter().find(|api| api.key == key);
    }
    let index = *INDEX.get(usize::try_from(key).ok()?)?;
    APIS.get(usize::from(index))
}

/// Returns the version of the request header of API `key` in `version`, or `None` for an unknown key.
pub fn request_header_version(key: i16, version: i16) -> Option<i16> {
    by_key(key).map(|api| api.request_header_version(version))
}

/// Returns the version of the response header of API `key` in `version`, or `None` for an unknown key.
pub fn response_header_version(key: i16, version: i16) -> Option<i16> {
    by_key(key).map(|api| api.response_header_version(version))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_exactly_the_apis_of_the_table() {
        for api in all() {
            assert_eq!(by_key(api.key), Some(api));
        }
        // LeaderAndIsr, StopReplica, UpdateMetadata and ControlledShutdown were removed together with
        // ZooKeeper.
        for gone in [-1, 4, 5, 6, 7, 95, i16::MAX, i16::MIN] {
            assert_eq!(by_key(gone), None, "{gone}");
        }
    }

    #[test]
    fn returns_header_versions_with_their_exceptions() {
        assert_eq!((request_header_version(18, 2), request_header_version(18, 3)), (Some(1), Some(2)));
        assert_eq!((response_header_version(18, 2), response_header_version(18, 5)), (Some(0), Some(0)));
        // These two APIs are never flexible.
        assert_eq!((request_header_version(17, 1), response_header_version(17, 1)), (Some(1), Some(0)));
        assert_eq!((request_header_version(47, 0), response_header_version(47, 0)), (Some(1), Some(0)));
        assert_eq!((request_header_version(3, 9), response_header_version(3, 9)), (Some(2), Some(1)));
    }

    #[test]
    fn has_the_versions_of_kafka_4_4() {
        let range = |key| by_key(key).map(|api| (api.min, api.max));
        assert_eq!(range(PRODUCE), Some((3, 13)));
        assert_eq!(range(FETCH), Some((4, 18)));
        assert_eq!(range(LIST_OFFSETS), Some((1, 11)));
        assert_eq!(range(OFFSET_FETCH), Some((1, 10)));
        assert_eq!(range(INIT_PRODUCER_ID), Some((0, 5)));
        assert_eq!(range(UNREGISTER_CONTROLLER), Some((0, 0)));
        assert_eq!(APIS.len(), 91);
    }
}
