//! Describes decisions for the audit log: what changed, why, and who requested it.
//!
//! The lines are derived from the metadata records of a decision, so a refused request produces none. All
//! changes of one kind share a line. A long list of objects is abbreviated, unless the log must name each of
//! them, in which case it continues in further lines. The quorum logs the lines once the records are
//! committed.

mod cause;
mod event;
mod partitions;
mod records;

use std::{
    fmt::{self, Write as _},
    iter::repeat,
};

use ottla_state_machine::AuditLine;
use ottla_types::{FirstFew, is_protected_topic};

use crate::prelude::*;
use event::Event;

pub(crate) use cause::AuditCause;
pub use cause::RequestSender;

/// Maximum length in bytes of one client-supplied string, after escaping. Longer strings are truncated.
const MAX_TEXT: usize = 256;
/// Maximum bytes of object names in one line. Further objects are only counted, or continue in a new line.
/// Lines about partitions have a lower limit.
const MAX_NAMES: usize = 2000;

/// Returns the audit lines for a decision. `state` is the state before the records in `records` are applied.
pub(crate) fn describe(state: &State, cause: &AuditCause, records: &[MetadataEntry]) -> Vec<AuditLine> {
    if records.is_empty() {
        return Vec::new();
    }
    let mut changes = ChangesByEvent::default();
    for record in records.iter().filter_map(MetadataEntry::record) {
        records::describe(&state.image, record, &mut changes);
    }
    partitions::describe_new(&state.image, records, &mut changes);
    partitions::describe_changed(state, cause, records, &mut changes);
    let lists = changes.0.into_iter().flat_map(|(event, lists)| repeat(event).zip(lists));
    let is_internal = is_internal(&state.image, records);
    lists.map(|(event, names)| AuditLine { is_internal, ..line(state, cause, event, &names) }).collect()
}

/// True if a decision only creates internal topics, or changes their partitions.
fn is_internal(image: &Image, records: &[MetadataEntry]) -> bool {
    let mut creates = false;
    records.iter().filter_map(MetadataEntry::record).all(|record| match record {
        MetadataRecord::Topic(topic) => {
            creates = true;
            is_protected_topic(&topic.name)
        }
        MetadataRecord::Partition(_) | MetadataRecord::Config(_) => creates,
        MetadataRecord::PartitionChange(change) => {
            image.topic_by_id(TopicId(change.topic_id)).is_some_and(|topic| is_protected_topic(&topic.name))
        }
        _ => false,
    })
}

/// The objects that one decision changes, grouped by the kind of change. Each list becomes one line.
///
/// A record adds at most one name of less than 1 kB, so the limits on requests also limit the size of the
/// output.
#[derive(Default)]
struct ChangesByEvent(BTreeMap<Event, Vec<FirstFew>>);

impl ChangesByEvent {
    fn add(&mut self, event: Event, name: impl fmt::Display) {
        let lists = self.0.entry(event).or_default();
        // A full list only counts further names, so an event that must name every object starts a new list.
        if let Some(list) = lists.last_mut().filter(|list| !(list.is_full() && event.lists_every_object())) {
            return list.push(name);
        }
        let mut list = match event.wording().noun {
            event::PARTITION => FirstFew::default(),
            _ => FirstFew::new(MAX_NAMES),
        };
        list.push(name);
        lists.push(list);
    }
}

/// Builds the audit line for one kind of change of the objects in `names`.
fn line(state: &State, cause: &AuditCause, event: Event, names: &FirstFew) -> AuditLine {
    let event::EventWording { name, before, noun, after } = event.wording();
    let change = match names.count() {
        1 => format!("{before} {noun} {names}{after}"),
        count => format!("{before} {count} {noun}s{after}: {names}"),
    };
    let reason = cause.reason(event);
    let principal = cause.principal(state);
    let requester = cause.sender().map_or_else(
        || principal.clone(),
        |RequestSender { principal, address, client_id, .. }| {
            format!(
                "{} at {address} with client id \"{}\"",
                QuotedIfNeeded(principal.as_str()),
                Escaped(client_id)
            )
        },
    );
    let through = cause.sender().and_then(describe_relays);
    let senders = through.as_ref().map(|senders| format!(", through {senders}")).unwrap_or_default();
    let message = format!("{change}. Reason: {reason}. Asked by {requester}{senders}");
    let client = cause.sender().map(|it| (it.address.to_string(), Escaped(&it.client_id).to_string()));
    let (address, client_id) = client.unzip();
    // In a single-broker cluster, all partitions go offline at each shutdown, which needs no warning.
    let is_outage = event == Event::Offline && state.image.brokers.len() > 1;
    let is_warning =
        is_outage || matches!(event, Event::UncleanElection | Event::RecoveryElection | Event::DirFailed);
    AuditLine {
        event: name,
        is_warning,
        message,
        change,
        is_internal: false,
        count: names.count(),
        reason,
        principal,
        address,
        client_id,
        through,
    }
}

/// Lists the senders that relayed a request. Returns `None` if the client sent it directly.
fn describe_relays(sender: &RequestSender) -> Option<String> {
    let names =
        sender.relays.iter().map(|it| format!("{} at {}", QuotedIfNeeded(it.principal.as_str()), it.address));
    names.reduce(|first, next| format!("{first} and {next}"))
}

/// Formats a client-supplied string for use inside an audit line. It is escaped, and also quoted if it may
/// contain a space, so that it cannot forge the rest of the sentence.
struct QuotedIfNeeded<'a>(&'a str);

impl fmt::Display for QuotedIfNeeded<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Many characters outside ASCII look like a space.
        let is_quoted = self.0.bytes().take(MAX_TEXT).any(|byte| byte == b' ' || !byte.is_ascii());
        let quote = if is_quoted { "\"" } else { "" };
        write!(f, "{quote}{}{quote}", Escaped(self.0))
    }
}

/// Escapes and truncates a client-supplied string, so that it cannot close a quotation, start a new line or
/// flood the log.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = 0;
        for c in self.0.chars() {
            // Unicode has further line breaks, and marks that change the direction of text.
            let is_escaped =
                c.is_control() || matches!(c, '"' | '\\' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
            bytes += if is_escaped { c.escape_default().len() } else { c.len_utf8() };
            match is_escaped {
                _ if bytes > MAX_TEXT => return f.write_str("..."),
                true => write!(f, "{}", c.escape_default())?,
                false => f.write_char(c)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_and_truncates_a_text_when_it_is_hostile() {
        assert_eq!(Escaped("a\r\n\"é\u{1b}\u{2028}").to_string(), "a\\r\\n\\\"é\\u{1b}\\u{2028}");
        assert_eq!(QuotedIfNeeded(&"\n".repeat(32_000)).to_string(), "\\n".repeat(MAX_TEXT / 2) + "...");
    }

    #[test]
    fn quotes_a_text_when_it_seems_to_have_a_space() {
        let printed = ["a.b", "a\" b", "a\u{a0}b"].map(|text| QuotedIfNeeded(text).to_string());
        assert_eq!(printed, ["a.b", "\"a\\\" b\"", "\"a\u{a0}b\""]);
    }

    #[test]
    fn names_each_acl_when_filler_comes_first() {
        let mut changes = ChangesByEvent::default();
        for event in [Event::AclCreated, Event::Throttle] {
            (0..8).for_each(|_| changes.add(event, "x".repeat(800)));
            changes.add(event, "evil");
        }
        let acls = &changes.0[&Event::AclCreated];
        assert_eq!(acls.iter().map(FirstFew::count).collect::<Vec<_>>(), [3, 3, 3]);
        assert!(acls[2].to_string().ends_with("x, evil"));
        assert!(matches!(&changes.0[&Event::Throttle][..], [only] if only.to_string().ends_with("6 more")));
    }
}
