//! The request with which a node's schema registry reads and writes the topic `_schemas`.

use anyhow::{Result, bail};
use bytes::Bytes;
use kafka_protocol::protocol::buf::ByteBuf;
use uuid::Uuid;

use super::always;
use crate::{
    ErrorCodes,
    guard::{
        FieldType::{self, Fixed},
        MessageShape, Shape,
    },
    wire::{self, Sink, Wire},
};

pub(super) static REQUEST: MessageShape = MessageShape {
    min: 0,
    max: 0,
    flexible: 0,
    root: &Shape(&[
        always(Fixed(1)),
        always(Fixed(16)),
        always(Fixed(8)),
        always(Fixed(4)),
        always(FieldType::Bytes),
    ]),
};
pub(super) static RESPONSE: MessageShape = MessageShape {
    min: 0,
    max: 0,
    flexible: 0,
    root: &Shape(&[always(Fixed(2)), always(Fixed(8)), always(Fixed(8)), always(FieldType::Bytes)]),
};

/// The purpose of an [`OttlaSchemasRequest`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SchemasAction {
    /// Returns committed batches from the offset on. Waits for some if there are none.
    Read = 0,
    /// Returns an offset before which all acknowledged records are.
    #[default]
    FindEnd = 1,
    /// Appends the batch with acks=all, but only if the log ends at the offset.
    Append = 2,
    /// Asks the coordinator of the group `schema-registry` whether that group is empty.
    CheckGroup = 3,
}

/// Asks the leader of `_schemas-0`, or the coordinator of another registry's group.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaSchemasRequest {
    /// The purpose.
    pub action: SchemasAction,
    /// The id of the topic.
    pub topic_id: Uuid,
    /// The end of the records that the sender has.
    pub offset: i64,
    /// The leader epoch of the sender's last batch, or -1.
    pub last_epoch: i32,
    /// The batch to append, or nothing.
    pub batch: Bytes,
}

impl Wire for OttlaSchemasRequest {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        out.i8(self.action as i8);
        out.uuid(self.topic_id);
        out.i64(self.offset);
        out.i32(self.last_epoch);
        wire::put_bytes(out, Some(&self.batch), true, false)?;
        wire::put_unknown_tags(out, &Default::default());
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let action = match wire::get_i8(buf)? {
            0 => SchemasAction::Read,
            1 => SchemasAction::FindEnd,
            2 => SchemasAction::Append,
            3 => SchemasAction::CheckGroup,
            other => bail!("OttlaSchemas has no action {other}"),
        };
        let topic_id = wire::get_uuid(buf)?;
        let offset = wire::get_i64(buf)?;
        let last_epoch = wire::get_i32(buf)?;
        let batch = wire::get_bytes(buf, true)?;
        wire::get_unknown_tags(buf)?;
        Ok(Self { action, topic_id, offset, last_epoch, batch })
    }
}

wire::message!(OttlaSchemasRequest);
wire::request!(OttlaSchemasRequest, 30_004, OttlaSchemasResponse, 0);

/// The response to an [`OttlaSchemasRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaSchemasResponse {
    /// 0, or the reason for a refusal.
    pub error_code: i16,
    /// A copy that has reached this offset has all records that were acknowledged before the request.
    pub end: i64,
    /// The offset at which the next read begins.
    pub next: i64,
    /// The batches of a read.
    pub batches: Bytes,
}

impl Wire for OttlaSchemasResponse {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        out.i16(self.error_code);
        out.i64(self.end);
        out.i64(self.next);
        wire::put_bytes(out, Some(&self.batches), true, false)?;
        wire::put_unknown_tags(out, &Default::default());
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let error_code = wire::get_i16(buf)?;
        let end = wire::get_i64(buf)?;
        let next = wire::get_i64(buf)?;
        let batches = wire::get_bytes(buf, true)?;
        wire::get_unknown_tags(buf)?;
        Ok(Self { error_code, end, next, batches })
    }
}

impl ErrorCodes for OttlaSchemasResponse {
    fn error_codes(&self, _: i16, each: &mut dyn FnMut(i16)) {
        each(self.error_code);
    }
}

wire::message!(OttlaSchemasResponse);
wire::response!(OttlaSchemasResponse, 30_004, 0);
