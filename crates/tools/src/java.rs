//! Reproduces the behavior of Java's standard library that is visible in the output of Kafka's tools, such as
//! the iteration order of a `HashMap` and the splitting of strings.

use ottla_types::{SharedSort as _, TopicPartition, java_string_hash};

use crate::{Exception, Result, exception::Class};

/// Default initial capacity of a Java `HashMap`.
pub(crate) const DEFAULT_CAPACITY: usize = 16;

/// Sorts elements as a Java `HashMap` iterates over them. Kafka's tools print maps without sorting them.
///
/// `capacity` is the argument of `new HashMap<>(capacity)`, and `hash` is Java's `hashCode` of the key.
/// `elements` must be in insertion order.
pub(crate) fn hash_order<T>(mut elements: Vec<T>, capacity: usize, hash: impl Fn(&T) -> i32) -> Vec<T> {
    let mut buckets = capacity.max(1).next_power_of_two();
    // A `HashMap` doubles its number of buckets when its load factor would exceed 0.75.
    while elements.len() > buckets * 3 / 4 {
        buckets *= 2;
    }
    let bucket = |element: &T| {
        let hash = hash(element).cast_unsigned();
        (hash ^ (hash >> 16)) as usize & (buckets - 1)
    };
    elements.shared_sort_by_key(bucket);
    elements
}

/// Sorts elements in the iteration order of a Java `HashMap` with string keys and the default capacity.
pub(crate) fn map_order<T>(elements: Vec<T>, key: impl Fn(&T) -> &str) -> Vec<T> {
    hash_order(elements, DEFAULT_CAPACITY, |element| java_string_hash(key(element)))
}

/// Same as [`map_order`] for a map whose keys are partitions.
pub(crate) fn partition_order<T>(elements: Vec<T>, key: fn(&T) -> &TopicPartition) -> Vec<T> {
    hash_order(elements, DEFAULT_CAPACITY, |element| partition_hash(key(element)))
}

/// Returns the `hashCode` of Kafka's `TopicPartition`.
pub(crate) fn partition_hash(at: &TopicPartition) -> i32 {
    at.partition.wrapping_add(31).wrapping_mul(31).wrapping_add(java_string_hash(&at.topic))
}

/// Splits a string like Java's `String.split`, which drops trailing empty parts.
pub(crate) fn split(text: &str, separator: char) -> Vec<&str> {
    // Java returns a string without separators unchanged, even if it is empty.
    let mut parts: Vec<&str> = text.split(separator).collect();
    while text.contains(separator) && parts.last().is_some_and(|last| last.is_empty()) {
        parts.pop();
    }
    parts
}

/// Removes the empty parts at the end, except for the first part.
pub(crate) fn without_trailing_empty(mut parts: Vec<&str>) -> Vec<&str> {
    parts.truncate(parts.iter().rposition(|part| !part.is_empty()).map_or(1, |last| last + 1));
    parts
}

/// Parses a number like `Integer.parseInt`.
///
/// # Errors
/// A `NumberFormatException` if `text` is not a number.
pub(crate) fn parse_int(text: &str) -> Result<i32> {
    text.parse().map_err(|_| Exception::of(Class::NumberFormat, format!("For input string: \"{text}\"")))
}

/// Formats all elements and joins them with a separator.
pub(crate) fn join(elements: impl IntoIterator<Item: ToString>, separator: &str) -> String {
    elements.into_iter().map(|element| element.to_string()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected orders were produced by Java 17.
    #[test]
    fn sorts_as_a_hash_map_does() {
        let names = |count: usize| (0..count).map(|i| format!("topic-{i}")).collect::<Vec<_>>();
        let ten = map_order(names(10), |name| name);
        assert_eq!(join(&ten, " "), TEN);
        let two = hash_order(names(2), 2, |name| java_string_hash(name));
        assert_eq!(join(&two, " "), TWO);
        let thirty = map_order(names(30), |name| name);
        assert_eq!(join(&thirty, " "), THIRTY);
    }

    const TEN: &str = "topic-6 topic-7 topic-8 topic-9 topic-0 topic-1 topic-2 topic-3 topic-4 topic-5";
    const TWO: &str = "topic-0 topic-1";
    const THIRTY: &str = "topic-6 topic-7 topic-8 topic-9 topic-0 topic-1 topic-2 topic-3 topic-10 topic-4 topic-11 \
        topic-5 topic-12 topic-24 topic-25 topic-26 topic-27 topic-28 topic-29 topic-20 topic-21 \
        topic-22 topic-23 topic-13 topic-14 topic-15 topic-16 topic-17 topic-18 topic-19";

    #[test]
    fn shows_numbers_like_java() {
        for (number, text) in [
            (0.0, "0.0"),
            (1024.0, "1024.0"),
            (0.5, "0.5"),
            (9_999_999.0, "9999999.0"),
            (1e7, "1.0E7"),
            (12_345_678.9, "1.23456789E7"),
            (-1e-4, "-1.0E-4"),
        ] {
            assert_eq!(ottla_types::java_double(number), text);
        }
    }

    #[test]
    fn splits_like_java() {
        assert_eq!(split("a,b,,", ','), ["a", "b"]);
        assert_eq!(split(",a", ','), ["", "a"]);
        assert_eq!(split("", ','), [""]);
        assert!(split(",", ',').is_empty());
    }
}
