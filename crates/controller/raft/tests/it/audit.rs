//! A commit must be published before its line is written to the audit log.

use std::cell::RefCell;

use ottla_controller_core::Command;
use ottla_raft::{AUDIT_LOGGER, Output};
use tracing::{Event, Metadata, Subscriber, span};

use crate::{support, world::World};

thread_local! {
    static STEPS: RefCell<Vec<&'static str>> = const { RefCell::new(Vec::new()) };
}

/// A subscriber that adds a step to the current thread's `STEPS` for each line of the audit log.
struct Lines;

impl Subscriber for Lines {
    fn enabled(&self, line: &Metadata<'_>) -> bool {
        line.target() == AUDIT_LOGGER
    }

    fn event(&self, _: &Event<'_>) {
        STEPS.with_borrow_mut(|steps| steps.push("logged"));
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn publishes_a_commit_first_when_it_has_an_audit_line() {
    // The subscriber is global, because a thread-local one can miss log statements that other tests have
    // reached first.
    tracing::subscriber::set_global_default(Lines).expect("no other test has a subscriber");
    let mut world = World::new(1, 1);
    let leader = world.elected();
    world.run(10);
    STEPS.take();
    world.submit(leader, Command::RegisterBroker(support::registration(-1)));
    let processed = world.with(leader, |core, ctx| {
        core.process(ctx, &mut |output| match output {
            Output::Committed(_) => STEPS.with_borrow_mut(|steps| steps.push("published")),
            Output::Response(..) => STEPS.with_borrow_mut(|steps| steps.push("answered")),
            _ => {}
        })
    });
    processed.expect("runs").expect("no fault");
    assert_eq!(STEPS.take(), ["published", "logged", "answered"]);
}
