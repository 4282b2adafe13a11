//! Topic names of requests as keys of maps.

use std::{
    cmp::Ordering,
    hash::{BuildHasher, Hash, Hasher, RandomState},
    ops::Deref,
    sync::LazyLock,
};

use ottla_codec::messages::TopicName;
use ottla_types::MAX_TOPIC_NAME;

/// A topic name that is cheap to hash and compare, even if the client has sent 32 kB.
///
/// Create one key per topic, and clone it for each partition.
#[derive(Clone, Debug, Default)]
pub(crate) struct TopicKey {
    name: TopicName,
    /// Is hashed and compared instead of a name that is too long to be valid. The hash is keyed with a
    /// secret, so clients cannot cause collisions.
    hash: Option<u64>,
}

impl TopicKey {
    /// Returns the value that is hashed and compared.
    fn identity(&self) -> (Option<u64>, &str) {
        (self.hash, if self.hash.is_some() { "" } else { self.name.as_str() })
    }
}

impl From<TopicName> for TopicKey {
    fn from(name: TopicName) -> Self {
        static SECRET: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let hash = (name.as_str().len() > MAX_TOPIC_NAME).then(|| SECRET.hash_one(name.as_str()));
        Self { name, hash }
    }
}

impl Deref for TopicKey {
    type Target = TopicName;

    fn deref(&self) -> &TopicName {
        &self.name
    }
}

impl Hash for TopicKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.identity().hash(state);
    }
}

impl PartialEq for TopicKey {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

impl Eq for TopicKey {}

impl PartialOrd for TopicKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for TopicKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.identity().cmp(&other.identity())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::text::wire;

    /// Counts the bytes that it gets.
    struct Count(u64);

    impl Hasher for Count {
        fn finish(&self) -> u64 {
            self.0
        }

        fn write(&mut self, bytes: &[u8]) {
            self.0 += bytes.len() as u64;
        }
    }

    fn key(length: usize, end: &str) -> TopicKey {
        TopicName(wire(&("t".repeat(length) + end))).into()
    }

    #[test]
    fn hashes_few_bytes_when_the_name_is_huge() {
        let mut count = Count(0);
        key(30_000, "").hash(&mut count);
        assert!(count.finish() < 100);
    }

    #[test]
    fn tells_names_apart_when_only_their_ends_differ() {
        for length in [0, MAX_TOPIC_NAME - 1, MAX_TOPIC_NAME, 30_000] {
            assert_eq!(key(length, "a"), key(length, "a"));
            assert_ne!(key(length, "a"), key(length, "b"));
            assert_eq!(key(length, "a").as_str().len(), length + 1);
        }
        assert!(key(1, "a") < key(1, "b"));
    }
}
