//! The request for a node's clock and its unreachable peers (ADR 0049).

use anyhow::Result;
use kafka_protocol::protocol::buf::ByteBuf;

use super::always;
use crate::{
    guard::{FieldType, MessageShape, Shape},
    wire::{self, Sink, Wire},
};

pub(super) static REQUEST: MessageShape = MessageShape {
    min: 0,
    max: 0,
    flexible: 0,
    root: &Shape(&[always(FieldType::Fixed(4)), always(FieldType::Fixed(1)), always(FieldType::Fixed(8))]),
};

/// Asks a node for its view of the network. The response has a list of views as JSON, the receiver's first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaNetworkRequest {
    /// The node that asks. `None` for an operator, who also gets the views of the controllers.
    pub node_id: Option<i32>,
}

impl Wire for OttlaNetworkRequest {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        out.i32(self.node_id.unwrap_or(-1));
        // Version 0.3.0 expects two more fields, which are no longer used.
        out.bool(false);
        out.i64(0);
        wire::put_unknown_tags(out, &Default::default());
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let node_id = wire::get_i32(buf)?;
        wire::get_bool(buf)?;
        wire::get_i64(buf)?;
        wire::get_unknown_tags(buf)?;
        Ok(Self { node_id: (node_id >= 0).then_some(node_id) })
    }
}

wire::message!(OttlaNetworkRequest);
wire::request!(OttlaNetworkRequest, 30_003, OttlaConsoleResponse, 0);
