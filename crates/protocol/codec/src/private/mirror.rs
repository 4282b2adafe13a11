//! Requests about mirrors of other clusters (ADR 0079). The crates `mirror-core` and `mirror-state` define
//! their JSON.
//!
//! The response has JSON, too. With an error code, it has the error's text instead.

use std::fmt;

use anyhow::Result;
use bytes::Bytes;
use kafka_protocol::protocol::buf::ByteBuf;

use super::always;
use crate::{
    guard::{FieldType, MessageShape, Shape},
    wire::{self, Sink, Wire},
};

pub(super) static REQUEST: MessageShape =
    MessageShape { min: 0, max: 0, flexible: 0, root: &Shape(&[always(FieldType::Bytes)]) };

macro_rules! json_request {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Default, PartialEq, Eq)]
        pub struct $name {
            /// The content. It may have passwords, so `Debug` leaves it out.
            pub json: Bytes,
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_struct(stringify!($name)).finish_non_exhaustive()
            }
        }

        impl Wire for $name {
            const MIN: i16 = 0;
            const MAX: i16 = 0;

            fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
                wire::put_bytes(out, Some(&self.json), true, false)?;
                wire::put_unknown_tags(out, &Default::default());
                Ok(())
            }

            fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
                let json = wire::get_bytes(buf, true)?;
                wire::get_unknown_tags(buf)?;
                Ok(Self { json })
            }
        }

        wire::message!($name);
    };
}

json_request! {
    /// Asks a broker for the state of its mirrors, or for a step of a switch.
    OttlaMirrorRequest
}
wire::request!(OttlaMirrorRequest, 30_005, OttlaConsoleResponse, 0);

json_request! {
    /// Asks the active controller to change a mirror or its topics.
    OttlaAlterMirrorRequest
}
wire::request!(OttlaAlterMirrorRequest, 30_006, OttlaConsoleResponse, 0);
