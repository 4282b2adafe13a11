//! Functions and traits that the generated types use to read and write themselves.
//!
//! kafka-protocol does not export its encoders, so these are our own. Unlike kafka-protocol's decoders, these
//! functions never trust a length: a vector starts with a capacity of at most a thousand elements, and grows
//! only as elements are read. The generated types are therefore safe to decode without the
//! [guard](crate::guard).

mod get;
mod put;

use anyhow::{Result, bail, ensure};
use kafka_protocol::protocol::buf::ByteBuf;

pub(crate) use get::*;
pub(crate) use put::*;

/// A structure of a message that can be written and read in its versions.
///
/// The methods do not check the version. [`write()`] and [`read()`] do that once for the whole message.
pub(crate) trait Wire: Sized {
    /// Lowest version.
    const MIN: i16;
    /// Highest version.
    const MAX: i16;

    /// Writes the structure in the format of `version`.
    fn write<S: Sink>(&self, out: &mut S, version: i16) -> Result<()>;

    /// Reads the structure in the format of `version`.
    fn read<B: ByteBuf>(buf: &mut B, version: i16) -> Result<Self>;
}

/// Writes a whole message.
pub(crate) fn write<T: Wire, S: Sink>(message: &T, out: &mut S, version: i16) -> Result<()> {
    check_version(version, T::MIN, T::MAX)?;
    message.write(out, version)
}

/// Reads a whole message.
pub(crate) fn read<T: Wire, B: ByteBuf>(buf: &mut B, version: i16) -> Result<T> {
    check_version(version, T::MIN, T::MAX)?;
    T::read(buf, version)
}

#[inline]
fn check_version(version: i16, min: i16, max: i16) -> Result<()> {
    ensure!((min..=max).contains(&version), "version {version} is not in {min}-{max}");
    Ok(())
}

/// Returns the error for a field that is set, but that `version` does not have. The value must not be lost
/// silently.
pub(crate) fn absent(field: &str, version: i16) -> Result<()> {
    bail!("field {field} is set, but version {version} does not have it")
}

/// Returns the error for a tag that only other versions have.
pub(crate) fn misplaced<T>(tag: u32, version: i16) -> Result<T> {
    bail!("version {version} has no tag {tag}")
}

/// Defines a generated structure with a setter for each field, as the types of kafka-protocol have them.
///
/// `field / with_field: type = default;` is a field, its setter and its default. `+ unknown_tagged_fields`
/// adds the map that flexible versions need.
macro_rules! structure {
    ($(#[$about:meta])* $name:ident $(+ $tags:ident)? {
        $($(#[$doc:meta])* $field:ident / $setter:ident: $type:ty = $default:expr;)*
    }) => {
        $(#[$about])*
        #[derive(Debug, Clone, PartialEq)]
        pub struct $name {
            $($(#[$doc])* pub $field: $type,)*
            $(
                /// Unknown tags by their number. They are kept, but not interpreted.
                pub $tags: std::collections::BTreeMap<i32, bytes::Bytes>,
            )?
        }

        impl $name {$(
            #[doc = concat!("Sets [`Self::", stringify!($field), "`].")]
            #[must_use]
            pub fn $setter(mut self, value: $type) -> Self {
                self.$field = value;
                self
            }
        )*}

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* $($tags: std::collections::BTreeMap::new(),)? }
            }
        }

        $crate::wire::message!($name);
    };
}

/// Implements kafka-protocol's traits for a [`Wire`] type.
macro_rules! message {
    ($name:ident) => {
        impl kafka_protocol::protocol::Message for $name {
            const VERSIONS: kafka_protocol::protocol::VersionRange = kafka_protocol::protocol::VersionRange {
                min: <Self as $crate::wire::Wire>::MIN,
                max: <Self as $crate::wire::Wire>::MAX,
            };
            const DEPRECATED_VERSIONS: Option<kafka_protocol::protocol::VersionRange> = None;
        }

        impl kafka_protocol::protocol::Encodable for $name {
            fn encode<B: kafka_protocol::protocol::buf::ByteBufMut>(
                &self,
                buf: &mut B,
                version: i16,
            ) -> anyhow::Result<()> {
                $crate::wire::write(self, &mut $crate::wire::BufSink(buf), version)
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                let mut size = $crate::wire::SizeCounter::default();
                $crate::wire::write(self, &mut size, version)?;
                Ok(size.0)
            }
        }

        impl kafka_protocol::protocol::Decodable for $name {
            fn decode<B: kafka_protocol::protocol::buf::ByteBuf>(
                buf: &mut B,
                version: i16,
            ) -> anyhow::Result<Self> {
                $crate::wire::read(buf, version)
            }
        }
    };
}

/// Implements the traits for the request of an API.
macro_rules! request {
    ($name:ident, $key:literal, $response:ident, $flexible:expr) => {
        impl kafka_protocol::protocol::HeaderVersion for $name {
            fn header_version(version: i16) -> i16 {
                if version >= $flexible { 2 } else { 1 }
            }
        }

        impl kafka_protocol::protocol::Request for $name {
            const KEY: i16 = $key;
            type Response = $crate::messages::$response;
        }
    };
}

/// Implements the traits for the response of an API. The response header of ApiVersions never has tags.
macro_rules! response {
    ($name:ident, $key:literal, $flexible:expr) => {
        impl kafka_protocol::protocol::HeaderVersion for $name {
            fn header_version(version: i16) -> i16 {
                if $key != $crate::api::API_VERSIONS && version >= $flexible { 1 } else { 0 }
            }
        }
    };
}

pub(crate) use {message, request, response, structure};
