//! Collects what the current thread logs: the text of each warning or error, and "logged" for each line of
//! the audit log.

use std::{cell::RefCell, fmt::Debug, sync::Once};

use ottla_raft::AUDIT_LOGGER;
use tracing::{Event, Level, Metadata, Subscriber, field::Field, span};

thread_local! {
    static LINES: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Returns the lines since the last call. Nothing is collected before the first one.
pub(crate) fn take() -> Vec<String> {
    // The subscriber is global, because a thread-local one can miss log statements that other tests have
    // reached first.
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| tracing::subscriber::set_global_default(Lines).expect("the only subscriber"));
    LINES.take()
}

pub(crate) fn add(line: &str) {
    LINES.with_borrow_mut(|lines| lines.push(line.into()));
}

struct Lines;

impl Subscriber for Lines {
    fn enabled(&self, line: &Metadata<'_>) -> bool {
        line.target() == AUDIT_LOGGER || *line.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        if event.metadata().target() == AUDIT_LOGGER {
            add("logged");
        } else {
            event.record(&mut |_: &Field, text: &dyn Debug| add(&format!("{text:?}")));
        }
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}
