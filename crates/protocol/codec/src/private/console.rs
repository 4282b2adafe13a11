//! Requests of the console (ADR 0034).

use anyhow::Result;
use bytes::Bytes;
use kafka_protocol::protocol::{StrBytes, buf::ByteBuf};

use super::always;
use crate::{
    ErrorCodes,
    guard::{FieldType, MessageShape, Shape},
    wire::{self, Sink, Wire},
};

pub(super) static ACT_AS: MessageShape = MessageShape {
    min: 0,
    max: 0,
    flexible: 0,
    root: &Shape(&[always(FieldType::Bytes), always(FieldType::String)]),
};
pub(super) static REPORT: MessageShape = MessageShape {
    min: 0,
    max: 0,
    flexible: 0,
    root: &Shape(&[always(FieldType::Fixed(4)), always(FieldType::Fixed(1)), always(FieldType::String)]),
};
pub(super) static RESPONSE: MessageShape = MessageShape {
    min: 0,
    max: 0,
    flexible: 0,
    root: &Shape(&[always(FieldType::Fixed(2)), always(FieldType::Bytes)]),
};

/// Lets all later requests of a connection count as those of a user.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaActAsRequest {
    /// The user, in the format of an Envelope's principal.
    pub principal: Bytes,
    /// IP address and port of the user's browser.
    pub address: StrBytes,
    /// Shows that the sender is a node (ADR 0065). Tag 0.
    pub proof: Bytes,
}

impl Wire for OttlaActAsRequest {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        wire::put_bytes(out, Some(&self.principal), true, false)?;
        wire::put_string(out, Some(&self.address), true, false)?;
        wire::put_unknown_tags(out, &[(0, self.proof.clone())].into());
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let principal = wire::get_bytes(buf, true)?;
        let address = wire::get_string(buf, true)?;
        let proof = wire::get_unknown_tags(buf)?.remove(&0).unwrap_or_default();
        Ok(Self { principal, address, proof })
    }
}

wire::message!(OttlaActAsRequest);
wire::request!(OttlaActAsRequest, 30_001, OttlaConsoleResponse, 0);

/// Asks a node for facts that Kafka's requests do not show.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaReportRequest {
    /// The wanted parts of the report, as bits.
    pub parts: i32,
    /// Limits the topics or groups to the one with this name.
    pub name: Option<StrBytes>,
    /// Offsets at which the broker is to look into its logs, as JSON (ADR 0067). Tag 0.
    pub probes: Bytes,
}

impl Wire for OttlaReportRequest {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        out.i32(self.parts);
        out.bool(self.name.is_some());
        wire::put_string(out, Some(&self.name.clone().unwrap_or_default()), true, false)?;
        wire::put_unknown_tags(out, &[(0, self.probes.clone())].into());
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let parts = wire::get_i32(buf)?;
        let has_name = wire::get_bool(buf)?;
        let name = wire::get_string(buf, true)?;
        let probes = wire::get_unknown_tags(buf)?.remove(&0).unwrap_or_default();
        Ok(Self { parts, name: has_name.then_some(name), probes })
    }
}

wire::message!(OttlaReportRequest);
wire::request!(OttlaReportRequest, 30_002, OttlaConsoleResponse, 0);

/// The response to both requests, to OttlaNetwork, and to the requests about mirrors.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OttlaConsoleResponse {
    /// 0, or the reason for a refusal.
    pub error_code: i16,
    /// A report as JSON, or nothing.
    pub report: Bytes,
}

impl Wire for OttlaConsoleResponse {
    const MIN: i16 = 0;
    const MAX: i16 = 0;

    fn write<S: Sink>(&self, out: &mut S, _: i16) -> Result<()> {
        out.i16(self.error_code);
        wire::put_bytes(out, Some(&self.report), true, false)?;
        wire::put_unknown_tags(out, &Default::default());
        Ok(())
    }

    fn read<B: ByteBuf>(buf: &mut B, _: i16) -> Result<Self> {
        let error_code = wire::get_i16(buf)?;
        let report = wire::get_bytes(buf, true)?;
        wire::get_unknown_tags(buf)?;
        Ok(Self { error_code, report })
    }
}

impl ErrorCodes for OttlaConsoleResponse {
    fn error_codes(&self, _: i16, each: &mut dyn FnMut(i16)) {
        each(self.error_code);
    }
}

wire::message!(OttlaConsoleResponse);
wire::response!(OttlaConsoleResponse, 30_001, 0);

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;
    use crate::{
        Encodable, Request, decode,
        messages::{
            OttlaAlterMirrorRequest, OttlaMirrorRequest, OttlaNetworkRequest, OttlaSchemasRequest,
            SchemasAction,
        },
    };

    fn round_trip<R: Request + PartialEq + Debug>(request: &R) {
        let mut bytes = Vec::new();
        Encodable::encode(request, &mut bytes, 0).expect("version 0 has these fields");
        for cut in 0..bytes.len() {
            decode::<R>(R::KEY, 0, &mut Bytes::copy_from_slice(&bytes[..cut])).expect_err("truncated");
        }
        assert_eq!(&decode::<R>(R::KEY, 0, &mut bytes.into()).expect("whole"), request);
    }

    #[test]
    fn decodes_requests_only_when_they_are_whole() {
        round_trip(&OttlaActAsRequest {
            principal: "ann".into(),
            address: "127.0.0.1:9".into(),
            proof: "p".into(),
        });
        round_trip(&OttlaReportRequest { parts: 5, name: Some("".into()), probes: "[]".into() });
        round_trip(&OttlaReportRequest { parts: -1, ..Default::default() });
        round_trip(&OttlaNetworkRequest { node_id: Some(0) });
        round_trip(&OttlaNetworkRequest::default());
        round_trip(&OttlaMirrorRequest { json: "{}".into() });
        round_trip(&OttlaAlterMirrorRequest { json: "{}".into() });
        let action = SchemasAction::Append;
        round_trip(&OttlaSchemasRequest { action, offset: 7, batch: "b".into(), ..Default::default() });
    }
}
