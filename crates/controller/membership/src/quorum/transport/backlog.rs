//! Chooses the path ([`Lane`]) that each raft message takes from this controller to one other member of the
//! quorum. `route.rs` keeps one [`Backlog`] per member, sends the messages, and reports the outcomes here.
//!
//! Messages normally use the main connection. There are two exceptions:
//!
//! - On a slow link, a *payload* (entries or a snapshot) takes seconds to transfer, and a heartbeat that
//!   queued up behind it would be late enough to cause an election. Heartbeats and votes therefore overtake a
//!   long transfer on a second connection, the *bypass*.
//! - If this node is the leader and its requests do not get through, the member *polls*: it sends requests of
//!   its own, and this node returns its messages in the responses. This ends as soon as the member responds
//!   to one of this node's requests again.
//!
//! Overtaking is harmful if small messages get through but large ones never do, as with a wrong MTU, because
//! the heartbeats would keep a leader in office that cannot commit anything. [`LinkState`] detects this:
//!
//! | Transition | Cause |
//! |---|---|
//! | `Healthy` to `Slow` | A bypass response or a poll arrives while a payload is still in flight. |
//! | `Slow` to `Stuck` | A payload could not be delivered. Messages no longer overtake. |
//! | any state to `Healthy` | A payload is delivered. |

use std::collections::HashMap;

use ottla_raft::{Message, MessageType};

/// Maximum number of pending bytes that a heartbeat or vote queues behind. With more, it overtakes them.
const MAX_BYTES_AHEAD: usize = 32 << 10;

/// The path that a message takes to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lane {
    /// The usual connection. It keeps entries and snapshots in order.
    Main,
    /// The connection for other messages during a long transfer, which would otherwise cause an election.
    Bypass,
    /// The responses to the member's polls, used while this node's outgoing requests get no response.
    Poll,
}

/// Identifies the payload of a message: its type, its term and the index before its entries.
pub(super) type Payload = (i32, u64, u64);

/// Returns the payload of a message; `None` if the message has neither entries nor a snapshot.
pub(super) fn payload(message: &Message) -> Option<Payload> {
    let has_payload = !message.entries.is_empty() || is_snapshot(message);
    has_payload.then_some((message.msg_type, message.term, message.index))
}

pub(super) fn is_snapshot(message: &Message) -> bool {
    message.msg_type == MessageType::MsgSnapshot as i32
}

/// What has been observed about a link since it last delivered a payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LinkState {
    /// There is no sign of a problem.
    #[default]
    Healthy,
    /// A small message has overtaken a transfer.
    Slow,
    /// The overtaken transfer then failed, as happens with a wrong MTU. Messages no longer overtake, because
    /// heartbeats would keep a leader in office that cannot commit.
    Stuck,
}

/// The state of this node's outgoing requests to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum RequestState {
    /// The member responded to the last request, perhaps with a refusal.
    #[default]
    Answered,
    /// A request is waiting for its response.
    Waiting,
    /// A request has failed since the last response.
    Failed,
}

/// The payloads that are queued or being sent, and the state of the lanes.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Size of each payload in bytes.
    sizes: HashMap<Payload, usize>,
    link: LinkState,
    requests: RequestState,
    /// True if the member has polled since its last response.
    is_polled: bool,
}

impl Backlog {
    /// Returns the lane for a message, or `None` if its payload is already in flight. Raft resends
    /// unacknowledged entries after each heartbeat, and these duplicates would saturate a slow link.
    pub(super) fn admit(&mut self, message: &Message) -> Option<Lane> {
        let lane = self.lane(message);
        let Some(payload) = payload(message) else { return Some(lane) };
        let entries: usize = message.entries.iter().map(|entry| entry.data.len()).sum();
        let snapshot = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len());
        self.sizes.insert(payload, entries + snapshot).is_none().then_some(lane)
    }

    /// Chooses the lane. Appends and snapshots must stay in order, so they never take the bypass, and are
    /// returned in polls only after an outgoing request has failed.
    fn lane(&self, message: &Message) -> Lane {
        let keeps_order = message.msg_type == MessageType::MsgAppend as i32 || payload(message).is_some();
        let may_overtake = !keeps_order && self.link != LinkState::Stuck;
        if self.is_polled && (may_overtake || self.requests == RequestState::Failed) {
            Lane::Poll
        } else if may_overtake && self.has_long_transfer() {
            Lane::Bypass
        } else {
            Lane::Main
        }
    }

    /// True if so many bytes are pending that small messages should overtake them.
    fn has_long_transfer(&self) -> bool {
        self.sizes.values().sum::<usize>() > MAX_BYTES_AHEAD
    }

    /// Records that the member has answered on [`Lane::Bypass`].
    pub(super) fn record_bypass_response(&mut self) {
        if self.link == LinkState::Healthy && self.has_long_transfer() {
            self.link = LinkState::Slow;
        }
    }

    /// Records the start of an outgoing request.
    pub(super) fn record_request(&mut self) {
        if self.requests == RequestState::Answered {
            self.requests = RequestState::Waiting;
        }
    }

    /// Records a response to an outgoing request, which ends the use of polls. A response with an error
    /// counts too, because otherwise polls would deliver the messages that the member has just refused.
    pub(super) fn record_response(&mut self) {
        self.requests = RequestState::Answered;
        self.is_polled = false;
    }

    /// Records that an outgoing request got no response.
    pub(super) fn record_failure(&mut self) {
        self.requests = RequestState::Failed;
    }

    /// Records a poll from the member. It has no effect if this node's last request was answered, because the
    /// connection then works, and the member polled only because this node was late in sending.
    pub(super) fn record_poll(&mut self) {
        self.is_polled = self.requests != RequestState::Answered;
        // The poll has arrived while a payload is still in flight, so it has overtaken that transfer.
        if self.requests == RequestState::Waiting && self.link == LinkState::Healthy && !self.sizes.is_empty()
        {
            self.link = LinkState::Slow;
        }
    }

    /// Records that a payload was delivered or dropped.
    pub(super) fn remove(&mut self, payload: Payload, delivered: bool) {
        self.sizes.remove(&payload);
        if delivered {
            self.link = LinkState::Healthy;
        } else if self.link == LinkState::Slow {
            self.link = LinkState::Stuck;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(kind: MessageType) -> Message {
        Message { msg_type: kind.into(), ..Message::default() }
    }

    fn append(index: u64, bytes: usize) -> Message {
        let mut append = Message { index, ..message(MessageType::MsgAppend) };
        append.entries.resize_with(1, Default::default);
        append.entries[0].data = vec![0; bytes];
        append
    }

    #[test]
    fn lets_heartbeats_overtake_only_a_long_transfer() {
        let mut backlog = Backlog::default();
        let heartbeat = message(MessageType::MsgHeartbeat);
        assert_eq!(backlog.admit(&append(1, MAX_BYTES_AHEAD)), Some(Lane::Main));
        assert_eq!(backlog.admit(&heartbeat), Some(Lane::Main));
        assert_eq!(backlog.admit(&append(2, 1)), Some(Lane::Main));
        assert_eq!(backlog.admit(&heartbeat), Some(Lane::Bypass));
        assert_eq!(backlog.admit(&message(MessageType::MsgAppend)), Some(Lane::Main));
    }

    #[test]
    fn holds_heartbeats_when_only_small_messages_arrive() {
        let mut backlog = Backlog::default();
        let entries = append(1, MAX_BYTES_AHEAD + 1);
        // Each row is one transfer: the lane of its heartbeat, and whether heartbeat and entries arrive.
        for (lane, is_overtaken, delivered) in [
            (Lane::Bypass, false, false),
            (Lane::Bypass, true, false),
            (Lane::Main, false, false),
            (Lane::Main, false, true),
            (Lane::Bypass, true, true),
        ] {
            backlog.admit(&entries);
            assert_eq!(backlog.admit(&message(MessageType::MsgHeartbeat)), Some(lane));
            if is_overtaken {
                backlog.record_bypass_response();
            }
            backlog.remove(payload(&entries).expect("has entries"), delivered);
        }
    }

    #[test]
    fn uses_polls_only_while_own_requests_get_no_answer() {
        let mut backlog = Backlog::default();
        let heartbeat = message(MessageType::MsgHeartbeat);
        let steps: [(fn(&mut Backlog), _, _); 7] = [
            (Backlog::record_poll, Lane::Main, Lane::Main),
            (Backlog::record_request, Lane::Main, Lane::Main),
            (Backlog::record_poll, Lane::Poll, Lane::Main),
            (Backlog::record_failure, Lane::Poll, Lane::Poll),
            (Backlog::record_request, Lane::Poll, Lane::Poll),
            (Backlog::record_response, Lane::Main, Lane::Main),
            (Backlog::record_failure, Lane::Main, Lane::Main),
        ];
        for (index, (step, of_heartbeat, of_entries)) in (1..).zip(steps) {
            step(&mut backlog);
            assert_eq!(backlog.admit(&heartbeat), Some(of_heartbeat), "step {index}");
            assert_eq!(backlog.admit(&append(index, 10)), Some(of_entries), "step {index}");
        }
    }

    #[test]
    fn gives_polls_nothing_when_only_small_requests_arrive() {
        let mut backlog = Backlog::default();
        let entries = append(1, 2000);
        for lane in [Lane::Poll, Lane::Main] {
            backlog.admit(&entries);
            backlog.record_request();
            backlog.record_poll();
            assert_eq!(backlog.admit(&message(MessageType::MsgHeartbeat)), Some(lane));
            backlog.record_failure();
            backlog.remove(payload(&entries).expect("has entries"), false);
            backlog.record_response();
        }
    }

    #[test]
    fn drops_entries_when_they_are_on_their_way() {
        let mut backlog = Backlog::default();
        let entries = append(1, 10);
        assert_eq!(backlog.admit(&entries), Some(Lane::Main));
        assert_eq!(backlog.admit(&entries), None);
        backlog.remove(payload(&entries).expect("has entries"), true);
        assert_eq!(backlog.admit(&entries), Some(Lane::Main));
    }
}
