//! Encodes responses that contain records, for scatter-gather I/O. The records are not copied: the frame
//! refers to them where they are, in memory or in a file.

use bytes::{BufMut, BytesMut};
use ottla_codec::{EncodeError, put_varint};
use ottla_net::{Frame, FramePart};

use crate::topics::leader_hint::LeaderEndpoint;

/// A response being encoded. The buffer holds everything except the records, which are inserted by position.
pub(crate) struct GatherEncoder {
    pub(crate) out: BytesMut,
    is_flexible: bool,
    /// Parts of records, each with its position in `out`.
    records: Vec<(usize, FramePart)>,
}

impl GatherEncoder {
    /// Begins a response with its header. `capacity` is the expected size without records, in bytes.
    pub(crate) fn new(correlation_id: i32, is_flexible: bool, capacity: usize) -> Self {
        let mut gather = Self { out: BytesMut::with_capacity(capacity), is_flexible, records: Vec::new() };
        gather.out.put_i32(0); // length, set at the end
        gather.out.put_i32(correlation_id);
        gather.no_tags();
        gather
    }

    /// Writes an empty list of tagged fields, if the version is flexible.
    pub(crate) fn no_tags(&mut self) {
        if self.is_flexible {
            self.out.put_u8(0);
        }
    }

    /// Writes a null array or null records. In flexible versions, this also encodes a null string.
    pub(crate) fn null(&mut self) {
        if self.is_flexible {
            self.out.put_u8(0);
        } else {
            self.out.put_i32(-1);
        }
    }

    /// Writes the length of an array or of records. If it exceeds `i32`, `into_frame` fails later.
    pub(crate) fn count(&mut self, count: usize) {
        if self.is_flexible {
            put_varint(&mut self.out, u32::try_from(count).unwrap_or(u32::MAX - 1) + 1);
        } else {
            self.out.put_i32(i32::try_from(count).unwrap_or(i32::MAX));
        }
    }

    pub(crate) fn string(&mut self, text: &str) {
        if self.is_flexible {
            put_compact(&mut self.out, Some(text));
        } else {
            // Names come from the image (at most 249 bytes) or from a request with the same length field.
            self.out.put_i16(i16::try_from(text.len()).unwrap_or(0));
            self.out.put_slice(text.as_bytes());
        }
    }

    /// Writes the length of the records, and remembers where to insert them.
    pub(crate) fn records(&mut self, parts: impl AsRef<[FramePart]> + IntoIterator<Item = FramePart>) {
        self.count(parts.as_ref().iter().map(FramePart::len).sum());
        let at = self.out.len();
        self.records.extend(parts.into_iter().map(|part| (at, part)));
    }

    /// Sets the frame's length, and interleaves slices of the buffer with the records.
    pub(crate) fn into_frame(mut self) -> Result<Frame, EncodeError> {
        let size = self.out.len() - 4 + self.records.iter().map(|(_, part)| part.len()).sum::<usize>();
        let length = i32::try_from(size).map_err(|_| EncodeError::TooLong(size))?;
        self.out[..4].copy_from_slice(&length.to_be_bytes());
        let mut rest = self.out.freeze();
        let mut frame = Frame::default();
        let mut split = 0;
        for (at, part) in self.records {
            if at > split {
                frame.0.push(FramePart::Bytes(rest.split_to(at - split)));
                split = at;
            }
            frame.0.push(part);
        }
        if frame.0.is_empty() {
            // Split off the length, so that even a frame without records has two parts. The network layer
            // charges frames with several parts to the memory budget for fetch responses, which the responses
            // of other APIs cannot use up.
            frame.0.push(FramePart::Bytes(rest.split_to(4)));
        }
        frame.0.push(FramePart::Bytes(rest));
        Ok(frame)
    }
}

/// Writes a nullable string of a flexible version.
pub(crate) fn put_compact(out: &mut BytesMut, text: Option<&str>) {
    let Some(text) = text else { return out.put_u8(0) };
    put_varint(out, text.len() as u32 + 1);
    out.put_slice(text.as_bytes());
}

/// Writes the addresses of leaders as an array of a flexible version (KIP-951).
pub(crate) fn put_endpoints(out: &mut BytesMut, endpoints: &[LeaderEndpoint]) {
    put_varint(out, endpoints.len() as u32 + 1);
    for endpoint in endpoints {
        out.put_i32(endpoint.node);
        put_compact(out, Some(&endpoint.host));
        out.put_i32(endpoint.port);
        put_compact(out, endpoint.rack.as_deref());
        out.put_u8(0);
    }
}
