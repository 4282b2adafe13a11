//! Serves versions 0 and 1 of CreateTopics, which Kafka 4 has removed (KIP-896) but some programs still send.
//!
//! Both versions merely lack some fields of version 2, so requests are converted to version 2, which also
//! lets a Kafka 4 controller accept them when they are forwarded. ApiVersions does not advertise the old
//! versions, so that no client prefers them.

use bytes::{BufMut, Bytes};
use futures::FutureExt;
use ottla_codec::{api, decode_response, messages::CreateTopicsResponse};
use ottla_net::{CallOutcome, Frame, FramePart};

/// The oldest version that Kafka 4 has.
const CURRENT: i16 = 2;
/// Bytes of a response's length and correlation id.
const HEAD: usize = 8;

/// True for the versions of CreateTopics that need a conversion.
pub(crate) fn is_old(key: i16, version: i16) -> bool {
    key == api::CREATE_TOPICS && (0..CURRENT).contains(&version)
}

/// Converts the frame of an old request. Version 0 lacks the last field, `validateOnly`.
pub(crate) fn upgrade(version: i16, frame: &[u8]) -> Bytes {
    let validate_only: &[u8] = if version == 0 { &[0] } else { &[] };
    [&frame[..2], &CURRENT.to_be_bytes(), &frame[4..], validate_only].concat().into()
}

/// Converts the response to an old request.
pub(crate) fn downgrade(version: i16, outcome: CallOutcome) -> CallOutcome {
    match outcome {
        CallOutcome::Now(frame) => old_frame(version, &frame).map_or(CallOutcome::Close, CallOutcome::Now),
        CallOutcome::Later { answer, retained_bytes, next } => CallOutcome::Later {
            answer: answer.map(move |frame| old_frame(version, &frame?)).boxed(),
            retained_bytes,
            next,
        },
        other => other,
    }
}

/// Re-encodes a version 2 response. Both old versions lack the throttle time, and version 0 also lacks the
/// error messages.
fn old_frame(version: i16, frame: &Frame) -> Option<Frame> {
    let [FramePart::Bytes(bytes)] = &frame.0[..] else { return None };
    let response: CreateTopicsResponse =
        decode_response(api::CREATE_TOPICS, CURRENT, &mut bytes.slice(HEAD..)).ok()?;
    let mut old = bytes[..HEAD].to_vec();
    old.put_i32(i32::try_from(response.topics.len()).ok()?);
    for topic in &response.topics {
        put_string(&mut old, Some(&topic.name));
        old.put_i16(topic.error_code);
        if version == 1 {
            put_string(&mut old, topic.error_message.as_deref());
        }
    }
    let length = i32::try_from(old.len() - size_of::<i32>()).ok()?;
    (&mut old[..]).put_i32(length);
    Some(Bytes::from(old).into())
}

/// Writes a nullable string. Its length fits into an `i16`, because it was decoded from version 2.
fn put_string(out: &mut Vec<u8>, text: Option<&str>) {
    out.put_i16(text.map_or(-1, |text| text.len() as i16));
    out.put_slice(text.unwrap_or_default().as_bytes());
}
